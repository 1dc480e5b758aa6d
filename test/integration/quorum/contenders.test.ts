/** Tests concurrent contenders for one key on a quorum. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { contest } from '../../support/quorum/contest.js'
import { fencesOverRestarts } from '../../support/quorum/fences.js'
import { establishedServers, redisQuorum } from '../../support/redis/quorum.js'
import { until } from '../../support/until.js'

describe('contenders', { concurrency: true }, () => {
  test('four processes share a key on three members without errors', async (t) => {
    const { servers } = await redisQuorum(t, establishedServers(3))
    const { overlaps, fencesOutOfOrder, errors } = await contest({
      processes: 4,
      ports: servers.map(({ port }) => port),
      keys: ['k'],
      ttlMs: 30_000,
      maxTtlMs: 30_000,
      holdMs: 5,
      during: (grants) => until('40 leases were granted', async () => grants() >= 40, 60_000),
    })
    assert.deepEqual([overlaps, fencesOutOfOrder, errors], [[], [], []])
  })

  test('fencing tokens increase and leases never overlap during rolling restarts with data loss', async () => {
    const { overlaps, fencesOutOfOrder } = await fencesOverRestarts(
      { grants: 100, restarts: 3 },
      { processes: 2, holdMs: 100 },
    )
    assert.deepEqual([overlaps, fencesOutOfOrder], [[], []])
  })

  test('4 members, two contenders at once: never two winners, and rarely none', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(4))
    const both = await Promise.all([quorum.connected(), quorum.connected()])
    const rounds = 40
    let winners = 0
    for (let round = 0; round < rounds; round++) {
      const results = await Promise.all(both.map((leases) => leases.tryAcquire(`k${round}`, { heartbeat: false })))
      const granted = results.filter((lease) => lease !== null)
      assert.ok(granted.length <= 1)
      winners += granted.length
      await granted[0]?.release()
    }
    assert.ok(winners >= rounds * 0.9, `only ${winners} of ${rounds} rounds had a winner`)
  })

  test('a key whose four votes are split between two other owners is reported as held', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(4))
    const ports = quorum.servers.map(({ port }) => port)
    const halves = [ports.slice(0, 2), ports.slice(2)]
    for (const [half, some] of halves.entries()) {
      const leases = await quorum.leases({ label: `half ${half}` }, { ports: some, quorum: { allowFewer: true } })
      await quorum.held(leases, 'k')
    }
    const leases = await quorum.leases()
    await assert.rejects(leases.acquire('k', { waitMs: 0 }), { code: 'ERR_LEASE_HELD' })
  })
})
