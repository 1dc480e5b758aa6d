/** Answers that come late, or not at all: what whoever asked is told. */
import assert from 'node:assert/strict'
import { delayRequest, type FaultPlan, faultyStore, hang, pass, refuse } from '../../../src/faults/index.js'
import { createLeases } from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { plainClaim } from '../../support/claims.js'
import { virtualTest } from './virtual-test.js'

virtualTest(
  'a majority whose fences cannot be raised in time grants nothing, and is not called none',
  async (environment) => {
    const servers = ['a', 'b', 'c'].map((name) => memoryServer({ environment: environment.machine(name) }))
    const call = { signal: new AbortController().signal }
    const ahead = plainClaim('ahead', { fenceFloor: 2n ** 62n })
    const first = servers[0]?.connect()
    await first?.acquire(ahead, call)
    await first?.release(ahead, call)
    const members = servers.map((server, index) =>
      faultyStore(server.connect(), {
        clock: environment.clock,
        plan: (operation) => (operation === 'renew' || (operation === 'acquire' && index === 2) ? hang : pass),
      }),
    )
    const leases = createLeases(quorumStore(members, { allowLocalMembers: true, environment }), {
      ttlMs: 2_000,
      environment,
    })
    await assert.rejects(leases.acquire('k', { waitMs: 0 }), {
      code: 'ERR_LEASE_UNAVAILABLE',
      message: /no majority in time \(2 of 3 are needed\): .*granted it, and was given it back/,
    })
    for (const server of servers) assert.equal(server.truth({ namespace: 'default', name: 'k' }), null)
    await leases.close()
  },
)

virtualTest('one member is down and another slow: a key that is held is held, and no outage', async (environment) => {
  const servers = ['a', 'b', 'c'].map((name) => memoryServer({ environment: environment.machine(name) }))
  const holder = createLeases(
    quorumStore(
      servers.map((server) => server.connect()),
      { allowLocalMembers: true, environment },
    ),
    { environment },
  )
  // Each member is the chair of some.
  const held = await Promise.all(Array.from({ length: 8 }, (_, number) => holder.acquire(`k${number}`)))
  const ask = async (key: string, down: number) => {
    const members = servers.map((server, index) => {
      const [slow, late] = [index === (down + 1) % 3 ? delayRequest(200) : pass, delayRequest(300)]
      // Nobody has said who it is when the question goes out: whose vote decides is anybody's guess.
      const plan: FaultPlan = (operation) => (index === down ? refuse : operation === 'probe' ? late : slow)
      return faultyStore(server.connect(), { clock: environment.clock, plan })
    })
    const leases = createLeases(quorumStore(members, { allowLocalMembers: true, environment }), { environment })
    assert.equal(await leases.tryAcquire(key), null, `${key}, without member ${down}`)
    await leases.close()
  }
  await Promise.all(held.flatMap(({ key }) => [0, 1, 2].map((down) => ask(key, down))))
  await Promise.all(held.map((lease) => lease.release()))
  await holder.close()
})
