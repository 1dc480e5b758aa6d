import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Calendar } from '../../../src/jobs/schedule/calendar.js'

test("whether the host's zone gives other times does not depend on when that is checked", () => {
  const moments = ['2030-01-08T12:01Z', '2030-01-12T23:01Z', '2030-07-09T03:01Z'].map(Date.parse)
  for (const [zone, differs, ...expressions] of [
    ['Europe/Berlin', true, '*/15 9-17 * * *', '*/5 * * * 1-5', '0 */2 * * *', '* * * 1 *', '0 * L * *', '@daily'],
    ['Europe/Berlin', false, '*/5 * * * *', '@hourly', '7 0-23 * * 0-7', '*/10 * * * * *', '0 * ? * *', '@every 1d'],
    ['Europe/London', true, '0 9 * * *'],
    ['America/Bogota', true, '0 */2 * * *'],
    ['Asia/Tokyo', false, '0 */3 * * *', 'CRON_TZ=UTC 0 9 * * *'],
    ['Asia/Kolkata', true, '@hourly', '*/20 * * * *'],
    ['Asia/Kolkata', false, '*/15 * * * *'],
    ['JST-9', true, '0 9 * * *'],
    ['Atlantic/Reykjavik', false, '0 9 * * 1'],
  ] as const) {
    process.env.TZ = zone
    for (const cron of expressions)
      for (const wallMs of moments)
        assert.equal(new Calendar(cron, undefined, wallMs).ignoresHostZone(wallMs), differs, `${cron} in ${zone}`)
  }
})
