/** A few days of the soak `calendar` in each zone, and mutants that show what its checks detect. */
import assert from 'node:assert/strict'
import { symlinkSync } from 'node:fs'
import { test } from 'node:test'
import { runCalendar } from '../support/simulation/calendar-year.js'
import { mutate } from '../support/simulation/mutants.js'

/** Each day contains a clock change or the start of a month. */
const DAYS = {
  UTC: '2030-12-31T12:00Z',
  'Europe/Berlin': '2030-03-30T23:00Z',
  'America/New_York': '2030-11-02T12:00Z',
  'Australia/Lord_Howe': '2030-10-05T00:00Z',
  'Asia/Kathmandu': '2030-01-31T00:00Z',
}
const runDay = (timeZone: string, code = undefined) =>
  runCalendar({ seed: timeZone, timeZone, start: DAYS[timeZone], days: 1, code })

test('under faults and wrong clocks, each planned time starts once or is reported', async () => {
  const total = { punctual: 0, late: 0, retried: 0, missed: 0 }
  for (const timeZone of Object.keys(DAYS)) {
    const { violations, tally } = await runDay(timeZone)
    assert.deepEqual(violations, [], timeZone)
    for (const name of Object.keys(total)) total[name] += tally[name]
  }
  assert.ok(
    Object.values(total).every((count) => count > 0),
    JSON.stringify(total),
  )
})

for (const [name, message, edit] of [
  [
    'a replica does not catch up times from before its start',
    /although it could have/,
    { file: 'jobs/schedule/registrar.js', from: 'plannedAt > this.#since;', to: 'plannedAt > this.#createdAt;' },
  ],
  [
    'a run may start until the next planned time',
    /started outside its window/,
    { file: 'jobs/schedule/schedule.js', from: '+ catchUpMs', to: '+ Infinity' },
  ],
  [
    'attempts are not counted in the store',
    /repeated an attempt|started \d+ times/,
    {
      file: 'jobs/run/start.js',
      from: 'if (countsAttempt)',
      to: 'if (countsAttempt) recorder.start = recorder.prepare = () => true; if (false)',
    },
  ],
]) {
  test(`mutant: ${name}`, async (t) => {
    const { module, end } = await mutate([edit])
    t.after(end)
    symlinkSync(new URL('../../../node_modules', import.meta.url), new URL('../../node_modules', module))
    const load = (path: string) => import(new URL(path, module).href)
    const code = { ...(await load('../../src/index.js')), ...(await load('../../src/jobs/schedule/index.js')) }
    for (const timeZone of Object.keys(DAYS))
      if ((await runDay(timeZone, code)).violations.some((each) => message.test(each))) return
    assert.fail('the mutant survived')
  })
}
