/** Many who want one key of a quorum at the same moment. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { POLL } from '../../../src/backoff.js'
import { AcquireTimeoutError } from '../../../src/index.js'
import { contest } from '../../support/quorum-contest.js'
import { now } from '../../support/redis-bed.js'
import { establishedServers, redisQuorum } from '../../support/redis-quorum.js'

const SECONDS = 2

/** Eight processes, on so many members; how long the key was free at most while all wanted it. */
async function eight(t: TestContext, members: number): Promise<number> {
  const { servers } = await redisQuorum(t, establishedServers(members))
  const report = await contest({
    processes: 8,
    ports: servers.map(({ port }) => port),
    keys: ['k'],
    ttlMs: 5_000,
    maxTtlMs: 30_000,
    holdMs: 5,
    during: () => sleep(SECONDS * 1_000),
  })
  const { turns, overlaps, fencesOutOfOrder, errors, longestFreeMs } = report
  t.diagnostic(`members: ${members}; turns: ${turns}; longest free: ${longestFreeMs.toFixed(0)} ms`)
  assert.deepEqual([overlaps, fencesOutOfOrder, errors], [[], [], []])
  assert.ok(turns > 8)
  return longestFreeMs
}

describe('contenders', () => {
  test('8 processes on 3 members: votes are never split for longer than one back-off', async (t) => {
    const [alone, split] = [await eight(t, 1), await eight(t, 3)]
    // With one server nothing can be split: what it takes there is the machine's.
    assert.ok(split <= alone + POLL.capMs, `free for ${split} ms, with one server for ${alone} ms`)
  })

  test('4 members, two contenders at once: never two winners, and both are answered at once', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(4))
    const both = await Promise.all([quorum.leases(), quorum.leases()])
    await Promise.all(both.map((leases) => leases.inspect('k')))
    let [winners, longestMs] = [0, 0]
    const rounds = 100
    for (let round = 0; round < rounds; round++) {
      const began = now()
      const asked = both.map((leases) => leases.acquire(`k${round}`, { waitMs: 0, heartbeat: false }))
      const answers = await Promise.allSettled(asked)
      longestMs = Math.max(longestMs, now() - began)
      const leases = answers.flatMap((answer) => (answer.status === 'fulfilled' ? [answer.value] : []))
      for (const answer of answers)
        assert.ok(answer.status === 'fulfilled' || answer.reason instanceof AcquireTimeoutError)
      assert.ok(leases.length <= 1)
      winners += leases.length
      await leases[0]?.release()
    }
    t.diagnostic(`${winners} winners in ${rounds} rounds; the longest took ${longestMs.toFixed(0)} ms`)
    assert.ok(longestMs < 500, 'a time-out of a member was waited for')
    assert.ok(winners >= rounds * 0.9, 'both gave way')
  })

  test('4 members whose votes are split 2 to 2 by others: held, at once', async (t) => {
    const quorum = await redisQuorum(t, establishedServers(4))
    const ports = quorum.servers.map(({ port }) => port)
    const halves = [ports.slice(0, 2), ports.slice(2)]
    for (const [half, some] of halves.entries()) {
      const leases = await quorum.leases({ label: `half ${half}` }, { ports: some, quorum: { allowFewer: true } })
      await quorum.held(leases, 'k')
    }
    const leases = await quorum.leases()
    await leases.inspect('k')
    const began = now()
    await assert.rejects(leases.acquire('k', { waitMs: 0 }), { code: 'ERR_LEASE_HELD' })
    t.diagnostic(`${(now() - began).toFixed(0)} ms`)
    assert.ok(now() - began < 500)
  })
})
