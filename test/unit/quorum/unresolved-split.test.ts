/** Split votes that last until the attempt's own limit, or until the caller's `waitMs` ends. */
import assert from 'node:assert/strict'
import { sleep } from '../../../src/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { cluster, KEYS } from './cluster.js'
import { call } from './fixture.js'
import { virtualTest } from './virtual-test.js'

const keyOf = (name) => ({ namespace: 'default', name })
const claimOf = (name, owner, fenceFloor = 0n) =>
  plainClaim(owner, { key: keyOf(name), ttlMs: 10_000, label: owner, fenceFloor })

/** Leaves a bare majority of the members running, so that a caller needs the vote of the first. */
function hangMinority(servers) {
  for (const server of servers.slice((servers.length >> 1) + 1)) server.hang()
}

for (const size of [3, 5]) {
  virtualTest(`${size} members: later contenders that take turns at one member cause no error`, async (environment) => {
    const { servers, client } = cluster(environment, size)
    const { leases } = client(Array(size).fill(60))
    await leases.run('warm-up', () => {})
    hangMinority(servers)
    // Each has a higher token than the caller, and leaves before its lease is old enough to give way to.
    const rivals = async () => {
      for (let turn = 0; turn < 9; turn++) {
        const claim = claimOf('k', `rival ${turn}`, 2n ** 60n)
        assert.equal((await servers[0].store.acquire(claim, call)).kind, 'granted')
        await sleep(environment.clock, 300)
        await servers[0].store.release(claim, call)
      }
    }
    const [, lease] = await Promise.all([rivals(), leases.tryAcquire('k')])
    assert.ok(lease)
  })
}

virtualTest('losing the majority during a split vote is an outage', async (environment) => {
  const { servers, client } = cluster(environment)
  const { leases } = client([2, 2, 2])
  await leases.run('warm-up', () => {})
  hangMinority(servers)
  await servers[0].store.acquire(claimOf('k', 'rival', 2n ** 60n), call)
  environment.clock.timer(100, () => servers[0].hang())
  await assert.rejects(leases.tryAcquire('k'), { code: 'ERR_LEASE_UNAVAILABLE' })
})

for (const size of [3, 5]) {
  for (const roundTripMs of [2, 60]) {
    const setting = `${size} members at ${roundTripMs} ms`

    virtualTest(`${setting}: a split vote ends with waitMs, and leaves no vote behind`, async (environment) => {
      for (const waitMs of [1, 100, 400, 1_500]) {
        for (const [index, name] of KEYS.entries()) {
          const { servers, client, timed } = cluster(environment, size)
          const { leases } = client(Array(size).fill(roundTripMs))
          await leases.run('warm-up', () => sleep(environment.clock, 100))
          hangMinority(servers)
          await servers[0].store.acquire(claimOf(name, 'dead', index % 2 ? 2n ** 60n : 0n), call)
          const refusal = { code: 'ERR_LEASE_HELD', holder: 'dead' }
          const { ms } = await timed(assert.rejects(leases.acquire(name, { waitMs }), refusal))
          assert.ok(ms >= waitMs && ms < waitMs + 120 + 12 * roundTripMs, `${name}: ${ms} ms for waitMs ${waitMs}`)
          await sleep(environment.clock, 2 * roundTripMs)
          for (const server of servers.slice(1, (size >> 1) + 1))
            assert.equal(server.memory.truth(keyOf(name))?.owner, undefined, name)
          await leases.close()
        }
      }
    })

    virtualTest(`${setting}: one of two callers with a short waitMs wins a split vote`, async (environment) => {
      const { servers, client } = cluster(environment, size)
      const clients = [0, 1].map((nearest) => {
        const roundTripsMs = servers.map((_, index) => (index === nearest ? roundTripMs / 2 : roundTripMs))
        return client(roundTripsMs, { label: `near ${nearest}` }).leases
      })
      for (const leases of clients) await leases.run('warm-up', () => sleep(environment.clock, 100))
      hangMinority(servers)
      for (const name of KEYS) {
        const results = await Promise.all(clients.map((leases) => leases.acquire(name, { waitMs: 1 }).catch((e) => e)))
        assert.deepEqual(results.map(({ code }) => code).sort(), ['ERR_LEASE_HELD', undefined], name)
      }
    })
  }
}

virtualTest('a holder whose tokens differ after a split vote is no cause for a warning', async (environment) => {
  const { servers, client } = cluster(environment)
  const warnings = []
  const { leases } = client([2, 2, 2], { onWarning: ({ code }) => warnings.push(code) })
  for (const name of KEYS) {
    for (const index of [0, 1])
      await servers[index].store.acquire(claimOf(name, 'holder', 2n ** 60n + BigInt(index)), call)
    assert.equal(await leases.tryAcquire(name), null)
  }
  assert.deepEqual(warnings, [])
})

virtualTest('a holder is recognized although a distant member completes its majority', async (environment) => {
  const { servers, client } = cluster(environment, 4)
  const { leases } = client([2, 2, 2, 100])
  await leases.run('warm-up', () => sleep(environment.clock, 300))
  for (const name of KEYS) {
    for (const index of [1, 2, 3])
      await servers[index].store.acquire(claimOf(name, 'holder', 2n ** 60n + BigInt(index)), call)
    await sleep(environment.clock, 1_000)
    await assert.rejects(leases.acquire(name, { waitMs: 0 }), { code: 'ERR_LEASE_HELD', attempts: 1 })
  }
})
