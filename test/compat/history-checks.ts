/** What must hold when two versions share job histories. Each store has its own way to read and list them. */
import assert from 'node:assert/strict'
import type { Leases } from '../../src/index.js'
import { type OpenStore, pairTest, WAIT } from './pair.js'
import { runSlot } from './pattern-checks.js'
import { BOTH_ORDERS } from './versions.js'

/** In the order of a listing. The history of the last is named after its hash. */
export const JOBS = ['a/b:c', 'na\u00efve "%" \u{1f512}', 'x'.repeat(1_024)] as const

export async function listJobs(leases: Leases, prefix?: string): Promise<string[]> {
  const keys: string[] = []
  for await (const { key } of leases.jobs(prefix)) keys.push(key)
  return keys
}

export function historyChecks(open: OpenStore): void {
  const title = 'FIRST records runs, SECOND lists, extends and clears the histories'
  pairTest(open, BOTH_ORDERS, title, async ({ first, second, order }) => {
    for (const key of JOBS) await runSlot(first, key, 'a')
    assert.deepEqual(await listJobs(second), JOBS)
    assert.deepEqual(await listJobs(second, 'na\u00efve "'), [JOBS[1]])

    for (const key of JOBS) {
      const failing = second.once(key, { slot: 'b', ...WAIT }, () => Promise.reject(new Error('the work failed')))
      await assert.rejects(failing, /the work failed/)
      const runs = (await first.history(key))?.runs.map(({ slot, outcome, label }) => `${slot} ${outcome} ${label}`)
      assert.deepEqual(runs, [`b failed ${order[1].name}`, `a succeeded ${order[0].name}`])
    }

    assert.equal(await second.clearHistory(JOBS[0]), true)
    assert.deepEqual(await listJobs(first), JOBS.slice(1))
    assert.equal(await runSlot(first, JOBS[0], 'a'), 'done')
  })

  const pausing = 'FIRST pauses a job, and SECOND skips and resumes it'
  pairTest(open, BOTH_ORDERS, pausing, async ({ first, second }) => {
    for (const key of JOBS) {
      await runSlot(first, key, 'a')
      const pause = await first.pauseJob(key, { reason: JOBS[1] })
      assert.equal(await runSlot(second, key, 'b'), 'paused')
      assert.deepEqual((await second.history(key))?.pause, pause)
      assert.equal(await second.resumeJob(key), true)
      assert.equal((await first.once(key, { slot: 'b', ...WAIT }, () => {})).ran, true)
    }
  })
}
