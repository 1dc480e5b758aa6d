import assert from 'node:assert/strict'
import { test } from 'node:test'
import { nextRuns, schedule } from '../../../src/jobs/schedule/index.js'
import { testLeases } from '../../../src/verification/testing/index.js'

const BERLIN = 'Europe/Berlin'
const timesOf = (options) => nextRuns(options).map((time) => time.toISOString())

for (const [cron, timeZone, start] of [
  ['30 2 * * *', BERLIN, '2030-03-29T12:00Z'],
  ['30 2 * * *', BERLIN, '2030-10-25T12:00Z'],
  ['*/30 * * * *', BERLIN, '2030-03-31T00:10Z'],
  ['*/30 * * * *', BERLIN, '2030-10-26T23:40Z'],
  ['CRON_TZ=Asia/Kolkata 15 */20 * * * *', undefined, '2030-01-01T00:00Z'],
  ['@every 45m', undefined, '2030-01-01T00:01Z'],
  ['@hourly', undefined, '2030-01-01T00:01Z'],
])
  test(`schedule() runs "${cron}" at the same times after ${start}`, async () => {
    const after = new Date(start)
    const { leases, advance, close } = testLeases({ now: after })
    const planned = []
    schedule(leases, 'job', { cron, timeZone }, (_, { plannedAt }) => plannedAt > after && planned.push(plannedAt))
    const times = nextRuns({ cron, timeZone, after, count: 4 })
    await advance(times[3] - after + 5_000)
    await close()
    assert.deepEqual(planned, times)
  })

test('by default it returns one time, after now and in UTC', () => {
  const before = Date.now()
  const [time, ...others] = nextRuns({ cron: '@daily' })
  assert.ok(time > before && time <= Date.now() + 86_400_000)
  assert.deepEqual([time % 86_400_000, others], [0, []])
})

test('a time that equals `after` is left out', () => {
  for (const cron of ['@daily', '@every 1d']) {
    assert.deepEqual(timesOf({ cron, after: new Date('2030-01-01Z') }), ['2030-01-02T00:00:00.000Z'])
    assert.deepEqual(timesOf({ cron, after: new Date('2029-12-31T23:59:59.999Z') }), ['2030-01-01T00:00:00.000Z'])
    assert.deepEqual(timesOf({ cron, after: new Date(0) }), ['1970-01-02T00:00:00.000Z'])
  }
})

test('it returns up to 1,000 times, and stops at the end of the calendar', () => {
  assert.equal(new Set(timesOf({ cron: '* * * * *', count: 1_000 })).size, 1_000)
  const rare = nextRuns({ cron: '0 0 29 2 +MON', count: 1_000 })
  assert.ok(rare.length < 1_000 && rare.every((time) => time.getUTCDay() === 1 && time.getUTCDate() === 29))
  assert.ok(rare.at(-1).getUTCFullYear() > 9_950)
})

test('it refuses what schedule() refuses, with the same error', async () => {
  const { leases, close } = testLeases()
  for (const options of [
    {},
    { cron: 5 },
    { cron: '' },
    { cron: 'nightly' },
    { cron: '61 * * * *' },
    { cron: '0 0 30 2 *' },
    { cron: '0 12 * * ? *' },
    { cron: '@every 0s' },
    { cron: '@every 1d', timeZone: BERLIN },
    { cron: '@daily', timeZone: 'Berlin' },
    { cron: '@daily', timeZone: 'EST' },
    { cron: '@daily', timeZone: null },
    { cron: 'CRON_TZ=UTC @daily', timeZone: BERLIN },
  ])
    assert.throws(
      () => schedule(leases, 'job', options, () => {}),
      ({ name, message }) => assert.throws(() => nextRuns(options), { name, message }) ?? true,
      JSON.stringify(options),
    )
  await close()
})

test('it explains its own mistakes', () => {
  assert.throws(() => nextRuns('@daily'), /TypeError: nextRuns: pass the expression in the options/)
  for (const [options, error] of [
    [{ timezone: BERLIN }, /TypeError: nextRuns: unknown option "timezone"/],
    ...[0, 1.5, 1_001].map((count) => [{ count }, /RangeError: count must be a whole number between 1 and 1000/]),
    [{ after: '2030-01-01' }, /TypeError: after must be a Date/],
    [{ after: new Date(Number.NaN) }, /RangeError: after must be .* but got an invalid Date/],
    ...[-1, '2200-01-01Z'].map((time) => [{ after: new Date(time) }, /RangeError: after must be in the years 1970 to/]),
  ])
    assert.throws(() => nextRuns({ cron: '@daily', ...options }), error)
})
