/** Tests the outcome that a caller gets when members reply late or never. */
import assert from 'node:assert/strict'
import { createLeases } from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import {
  delayRequest,
  type FaultPlan,
  faultyStore,
  hang,
  pass,
  refuse,
} from '../../../src/verification/faults/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { virtualTest } from './virtual-test.js'

virtualTest(
  'a write-back timeout releases the grants and is reported as "no majority in time"',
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
      message: /no majority in time \(2 of 3 are needed\): .*granted, then released/,
    })
    for (const server of servers) assert.equal(server.truth({ namespace: 'default', name: 'k' }), null)
    await leases.close()
  },
)

virtualTest('a held key is reported as held while one member is down and another is slow', async (environment) => {
  const servers = ['a', 'b', 'c'].map((name) => memoryServer({ environment: environment.machine(name) }))
  const holder = createLeases(
    quorumStore(
      servers.map((server) => server.connect()),
      { allowLocalMembers: true, environment },
    ),
    { environment },
  )
  // Use enough keys for every member to be an arbiter.
  const held = await Promise.all(Array.from({ length: 8 }, (_, number) => holder.acquire(`k${number}`)))
  const assertHeld = async (key: string, down: number) => {
    const members = servers.map((server, index) => {
      const [slow, late] = [index === (down + 1) % 3 ? delayRequest(200) : pass, delayRequest(300)]
      // No probe has finished when the request is sent, so any member may be selected as the arbiter.
      const plan: FaultPlan = (operation) => (index === down ? refuse : operation === 'probe' ? late : slow)
      return faultyStore(server.connect(), { clock: environment.clock, plan })
    })
    const leases = createLeases(quorumStore(members, { allowLocalMembers: true, environment }), { environment })
    assert.equal(await leases.tryAcquire(key), null, `${key}, without member ${down}`)
    await leases.close()
  }
  await Promise.all(held.flatMap(({ key }) => [0, 1, 2].map((down) => assertHeld(key, down))))
  await Promise.all(held.map((lease) => lease.release()))
  await holder.close()
})
