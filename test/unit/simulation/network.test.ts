import assert from 'node:assert/strict'
import test from 'node:test'
import { connect, Link, SimulatedServer, virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases } from '../../../src/index.js'
import { plainClaim } from '../../support/core/claims.js'

test('a request whose connection was refused is not duplicated', async () => {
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

test('a duplicated acquire is reported as an unknown grant only if the first reply was lost', async () => {
  for (const isDelivered of [false, true]) {
    const world = virtualEnvironment(1)
    const server = new SimulatedServer('server', world.machine('server'), { memory: 'kept', silenceMs: 0 })
    const link = new Link(world.random.fork('way'), { delayMs: [1, 2], loss: 0, duplicates: 1 })
    const store = connect(server, world.machine('client'), link)
    const reported: string[] = []
    server.onUnknownGrant = (owner) => void reported.push(owner)
    const claim = plainClaim('owner', { ttlMs: 10_000 })
    link.cut('back', !isDelivered)
    const reply = store.acquire(claim, { signal: new AbortController().signal })
    await world.advance(5)
    link.cut('back', false)
    assert.ok(server.memory.truth(claim.key), 'the original request is granted')
    await server.memory.connect().revoke?.(claim.key, { force: true }, { signal: new AbortController().signal })
    await world.advance(200)
    assert.equal((await world.runUntil(reply)).kind, 'granted')
    assert.ok(server.memory.truth(claim.key), 'the duplicate is granted')
    assert.deepEqual(reported, isDelivered ? [] : ['owner'])
  }
})
