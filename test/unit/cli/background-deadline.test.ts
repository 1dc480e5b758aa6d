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
    const timing = { catchUpMs: catchUp * 1_000, graceMs: 2_000 }
    const deadline = backgroundDeadline(new Calendar(cron, 'UTC', MIDNIGHT), MIDNIGHT + exit * 1_000, timing)
    assert.equal((deadline - MIDNIGHT) / 1_000, expected, `${cron}, window ${catchUp}, exit ${exit}`)
  }
})
