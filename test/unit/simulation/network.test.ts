import assert from 'node:assert/strict'
import test from 'node:test'
import { createLeases } from '../../../src/index.js'
import { connect, Link, SimulatedServer, virtualEnvironment } from '../../../src/simulation/index.js'
import { plainClaim } from '../../support/claims.js'

test('where the connection was refused nothing was sent: it does not arrive a second time either', async () => {
  const world = virtualEnvironment(1)
  const server = new SimulatedServer('server', world.machine('server'), { memory: 'kept', silenceMs: 0 })
  const client = world.machine('client')
  const link = new Link(world.random.fork('way'), { delayMs: [1, 2], loss: 0, duplicates: 1 })
  const leases = createLeases(connect(server, client, link), { environment: client, ttlMs: 1_000 })
  server.crash()
  await world.runUntil(assert.rejects(leases.tryAcquire('k'), /refused the connection/))
  server.restart()
  await world.advance(200)
  assert.equal(server.memory.size(), 0)
})

test('what a claim that arrives twice was granted first counts only where its client has heard of it', async () => {
  for (const isHeard of [false, true]) {
    const world = virtualEnvironment(1)
    const server = new SimulatedServer('server', world.machine('server'), { memory: 'kept', silenceMs: 0 })
    const link = new Link(world.random.fork('way'), { delayMs: [1, 2], loss: 0, duplicates: 1 })
    const store = connect(server, world.machine('client'), link)
    const told: string[] = []
    server.onUnknownGrant = (owner) => void told.push(owner)
    const claim = plainClaim('owner', { ttlMs: 10_000 })
    link.cut('back', !isHeard)
    const answer = store.acquire(claim, { signal: new AbortController().signal })
    await world.advance(5)
    link.cut('back', false)
    assert.ok(server.memory.truth(claim.key), 'it was granted')
    await server.memory.connect().revoke?.(claim.key, { force: true }, { signal: new AbortController().signal })
    await world.advance(200)
    assert.equal((await world.runUntil(answer)).kind, 'granted')
    assert.ok(server.memory.truth(claim.key), 'and again')
    assert.deepEqual(told, isHeard ? [] : ['owner'])
  }
})
