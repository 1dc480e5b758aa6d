import assert from 'node:assert/strict'
import { test } from 'node:test'
import { backgroundDeadline } from '../../../src/cli/cron/background-deadline.js'
import { Calendar } from '../../../src/jobs/schedule/calendar.js'

const MIDNIGHT = Date.UTC(2026, 2, 27)

test("background work gets a period, but ends in time for the next run's catch-up window", () => {
  for (const [cron, catchUp, exit, expected] of [
    ['*/20 * * * * *', 3_600, 0, 20],
    ['*/20 * * * * *', 3_600, 10, 30],
    ['*/20 * * * * *', 3_600, 19, 36],
    ['*/20 * * * * *', Number.POSITIVE_INFINITY, 19, 36],
    ['*/20 * * * * *', 10, 10, 26],
    ['*/20 * * * * *', 1, 10, 20],
    ['* * * * * *', 3_600, 0.5, 1],
    ['@daily', 3_600, 600, 86_400 + 600],
    ['@daily', 3_600, 43_200, 86_400 + 3_238],
    ['0,5 0 * * *', 3_600, 60, 360],
    ['0,5 0 * * *', 3_600, 3_000, 86_400 + 268],
  ] as const) {
    const timing = { startedAt: MIDNIGHT + exit * 1_000, catchUpMs: catchUp * 1_000, graceMs: 2_000 }
    const deadline = backgroundDeadline(new Calendar(cron, 'UTC', MIDNIGHT), MIDNIGHT + exit * 1_000, timing)
    assert.equal((deadline - MIDNIGHT) / 1_000, expected, `${cron}, window ${catchUp}, exit ${exit}`)
  }
})

test('endless background work makes no later time miss, however long the command takes within its period', () => {
  const calendar = new Calendar('* * * * *', 'UTC', MIDNIGHT)
  const timing = { catchUpMs: 3_600_000, graceMs: 10_000 }
  for (const durationMs of [1_000, 20_000, 45_000, 59_000]) {
    let startedAt = MIDNIGHT
    for (let run = 0; run < 60; run++) {
      assert.equal(calendar.latest(startedAt), MIDNIGHT + run * 60_000, `run ${run} of ${durationMs}ms`)
      startedAt = backgroundDeadline(calendar, startedAt + durationMs, { ...timing, startedAt }) + 100
    }
  }
  // A command that outlasts its period by itself does not cut its work short.
  assert.equal(backgroundDeadline(calendar, MIDNIGHT + 70_000, { ...timing, startedAt: MIDNIGHT }), MIDNIGHT + 130_000)
})
