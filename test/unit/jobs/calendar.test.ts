/** The meaning of cron expressions: clock changes, other schedulers' syntax, and the warnings about it. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { planSlot } from '../../../src/jobs/run/slot-plan.js'
import { Calendar } from '../../../src/jobs/schedule/calendar.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'
import { testLeases } from '../../../src/verification/testing/index.js'

const MINUTE = 60_000
const NEW_YEAR = '2027-01-01T00:00Z'
const iso = (time: number) => new Date(time).toISOString().slice(5, 16)

function times(cron: string, zone: string | undefined, from: string, count: number): string[] {
  let time = Date.parse(from)
  const calendar = new Calendar(cron, zone, time)
  return Array.from({ length: count }, () => {
    time = calendar.next(time)
    return iso(time)
  })
}

function leasesWithWarnings(now: string) {
  const warnings = []
  return { warnings, clock: testLeases({ now: Date.parse(now), onWarning: (warning) => warnings.push(warning) }) }
}

test('a job with several fixed times runs once on both days on which the clocks change', async () => {
  for (const [now, expected] of [
    ['2027-03-27T22:00Z', ['03-28T01:00', '03-28T12:30']],
    ['2027-10-30T22:00Z', ['10-31T00:30', '10-31T13:30']],
  ] as const)
    for (const cron of ['30 2,14 * * *', '30 2-14/12 * * *', '0 30 2,14 * * *']) {
      const { clock } = leasesWithWarnings(now)
      const ran = []
      schedule(clock.leases, 'job', { cron, timeZone: 'Europe/Berlin' }, (_, run) => ran.push(iso(+run.plannedAt)))
      await clock.advance(20 * 60 * MINUTE)
      await clock.close()
      assert.deepEqual(ran, expected, cron)
    }
})

test('around a clock change, the times are those of a daemon that wakes up every minute', () => {
  const random = new SeededRandom(1)
  const some = (values: number[]) => values.filter((_, index) => index === values.length - 1 || random.chance(0.5))
  for (const [zone, day] of [
    ['Europe/Berlin', '2027-03-27T18:00Z'],
    ['Europe/Berlin', '2027-10-30T18:00Z'],
    ['America/Santiago', '2027-09-04T22:00Z'],
    ['America/Santiago', '2027-04-03T22:00Z'],
    ['Australia/Lord_Howe', '2027-10-02T10:00Z'],
    ['Australia/Lord_Howe', '2027-04-03T10:00Z'],
  ] as const) {
    const format = new Intl.DateTimeFormat('sv-SE', { timeZone: zone, dateStyle: 'short', timeStyle: 'short' })
    const ticks = Array.from({ length: 48 }, (_, index) => Date.parse(day) + index * 15 * MINUTE)
    const locals = ticks.map((time) => Date.parse(`${format.format(time).replace(' ', 'T')}Z`))
    for (let round = 0; round < 8; round++) {
      const [minutes, hours] = [some([0, 30, 45, 15]), some([23, 0, 1, 3, 2])]
      const isFixed = round % 4 !== 0
      const cron = isFixed ? `${minutes} ${hours} * * *` : `*/15 ${hours} * * *`
      const matches = (local: number) =>
        hours.includes(new Date(local).getUTCHours()) && (!isFixed || minutes.includes(new Date(local).getUTCMinutes()))
      // A fixed time runs when the local clock first reaches or passes it.
      let reached = locals[0]
      const expected = ticks.slice(1).filter((_, index) => {
        let isDue = false
        for (; reached < locals[index + 1]; reached += 15 * MINUTE) isDue ||= matches(reached + 15 * MINUTE)
        return isFixed ? isDue : matches(locals[index + 1])
      })
      assert.deepEqual(times(cron, zone, day, expected.length), expected.map(iso), `${cron} in ${zone}`)
      for (const time of ticks.filter((each) => each >= expected[0] && random.chance(0.2))) {
        const latest = new Calendar(cron, zone, time).latest(time)
        assert.equal(iso(latest), iso(expected.findLast((each) => each <= time)), `${cron} in ${zone} at ${iso(time)}`)
      }
    }
  }
})

test("accepts other schedulers' steps, names and zone prefix", () => {
  for (const [given, same, zone] of [
    ['0/15 * * * *', '*/15 * * * *'],
    ['5/20 1/12 * * *', '5,25,45 1,13 * * *'],
    ['0 0 10/10 FEB/6 *', '0 0 10,20,30 2,8 *'],
    ['0 0 * July,september Wednesday-FRIDAY', '0 0 * 7,9 3-5'],
    ['CRON_TZ=Asia/Tokyo 30 2 * * *', '30 2 * * *', 'Asia/Tokyo'],
    [' TZ="Asia/Tokyo"\t@daily', '0 0 * * *', 'Asia/Tokyo'],
  ])
    assert.deepEqual(times(given, undefined, NEW_YEAR, 12), times(same, zone, NEW_YEAR, 12), given)
  const { cron, timeZone } = new Calendar('CRON_TZ=Asia/Tokyo 30 2 * * *', 'Asia/Tokyo', 0)
  assert.deepEqual([cron, timeZone], ['30 2 * * *', 'Asia/Tokyo'])
})

test('explains what it refuses', () => {
  for (const [cron, zone, message] of [
    ['CRON_TZ=Asia/Tokyo 30 2 * * *', 'UTC', /names the zone "Asia\/Tokyo", but timeZone is "UTC"/],
    ['CRON_TZ=Mars 30 2 * * *', undefined, /names the zone "Mars", which is not an IANA name/],
    ['30 2 * * * root backup.sh', undefined, /write five fields/],
    // Schedulers disagree on whether this includes Sunday.
    ['0 0 * * 1/2', undefined, /day of week field/],
    ['0 9 * * 8', undefined, /check the day of week field/],
    ['70/15 * * * *', undefined, /minute field/],
  ] as const)
    assert.throws(() => new Calendar(cron, zone, 0), { name: 'RangeError', message })
})

test('an interval has the multiples of its length, like the slots of once(), in every zone', () => {
  for (const [cron, everyMs] of [
    ['@every 45m', 2_700_000],
    [' @EVERY  1h30m ', 5_400_000],
    ['@every 1s', 1_000],
    ['@every 0h1m60s', 120_000],
    ['CRON_TZ=Asia/Kolkata @every 14d', 1_209_600_000],
  ] as const)
    for (const zone of [undefined, 'Asia/Kolkata']) {
      const wallMs = Date.parse(NEW_YEAR) + 123
      const calendar = new Calendar(cron, zone, wallMs)
      const { slot } = planSlot({ everyMs }, wallMs)
      assert.deepEqual(
        [
          calendar.timeZone,
          calendar.latest(wallMs),
          calendar.latest(slot),
          calendar.next(slot - 1),
          calendar.next(slot),
        ],
        ['UTC', slot, slot, slot, slot + everyMs],
      )
    }
})

test('an invalid interval gets advice', () => {
  for (const rest of ['', '5m', ' 5', ' 5ms', ' 1.5s', ' 0s', ' -1m', ' 1M', ' 262w', ' 5mo', ' 1831d', ' 5m * *'])
    assert.throws(() => new Calendar(`@every${rest}`, undefined, 0), { name: 'RangeError', message: /"@every 45m"/ })
  assert.throws(() => new Calendar('@every 5m', 'Mars/Olympus', 0), /IANA/)
})

test('an interval can be any duration in whole seconds, and is stored in a form that earlier releases read', () => {
  for (const [given, stored, everyMs] of [
    ['5min', '5m', 5 * MINUTE],
    ['1w', '7d', 7 * 1_440 * MINUTE],
    ['1.5h', '1h30m', 90 * MINUTE],
    ['1H', '1h', 60 * MINUTE],
    ['1 hour 30 minutes', '1h30m', 90 * MINUTE],
    ['PT45M', '45m', 45 * MINUTE],
    ['2000ms', '2s', 2_000],
    // Another text would be another schedule.
    ['90m', '90m', 90 * MINUTE],
    ['30m1h', '30m1h', 90 * MINUTE],
  ] as const) {
    const calendar = new Calendar(`@every ${given}`, undefined, 0)
    assert.deepEqual([calendar.cron, calendar.next(0)], [`@every ${stored}`, everyMs])
  }
})

const daily =
  (timeZone?: string, cron = '0 9 * * *') =>
  (leases) =>
    schedule(leases, 'job', { cron, timeZone }, () => {})
const once = (timeZone: string) => (leases) => leases.once('job', { everyMs: 1_440 * MINUTE, timeZone }, () => {})

test('times that the author cannot have meant are refused, but such a stored schedule stays readable', async () => {
  for (const [start, message] of [
    [daily('BST'), /several meanings.*Asia\/Dhaka/],
    [daily('ast'), /America\/Anchorage/],
    [daily(undefined, 'CRON_TZ=ART 0 9 * * *'), /Africa\/Cairo/],
    [once('NST'), /Pacific\/Auckland/],
    [daily('UTC', '0 12 * * ? *'), /EventBridge.*Remove the last field/],
    [daily('UTC', '0 2 ? * * *'), /EventBridge/],
    [daily('Europe/Berlin', '@every 1d'), /would ignore the zone Europe\/Berlin.*name the zone UTC/],
    // An example of a cron expression would have another frequency than most intervals.
    [daily('Europe/London', '@every 2w'), /would ignore the zone[^*]*$/],
    [daily(undefined, 'CRON_TZ=Asia/Kolkata @every 6h'), /would ignore the zone/],
  ]) {
    const { clock } = leasesWithWarnings(NEW_YEAR)
    await assert.rejects(async () => start(clock.leases), { name: 'RangeError', message })
    assert.equal(await clock.leases.history('job'), null)
  }
  assert.deepEqual(times('0 9 * * *', 'BST', NEW_YEAR, 1), ['01-01T03:00'])
  assert.deepEqual(times('0 12 * * ? *', 'UTC', NEW_YEAR, 1), ['01-01T00:12'])
})

test('zones and expressions that resemble those mistakes are accepted without a warning', async () => {
  for (const start of [
    ...['UTC', 'GMT', 'utc', 'Europe/London', 'Japan', 'JST', 'CET'].flatMap((zone) => [daily(zone), once(zone)]),
    ...['0 0 12 * * ?', '0 0 12 ? * MON', '0 12 * * ?'].map((cron) => daily('UTC', cron)),
    ...['@every 45m', '@every 1h', '@every 5h'].map((cron) => daily('Europe/Berlin', cron)),
    ...[undefined, 'UTC', 'Africa/Abidjan'].map((zone) => daily(zone, '@every 1d')),
    daily('Asia/Tokyo', '@every 3h'),
  ]) {
    const { clock, warnings } = leasesWithWarnings(NEW_YEAR)
    await start(clock.leases)
    await clock.close()
    assert.deepEqual(warnings, [])
  }
})

test("describes another scheduler's reading, of which a schedule does not warn", async () => {
  for (const [cron, message] of [
    ['0 3 */2 * 1', /Friday,? 1 January 2027 at 03:00:00; Sunday,? 3 .*; Monday,? 4 .*Debian/],
    ['0 0 1 * */1', /Debian/],
    ['0 9 1-7 * 1', /Friday,? 1 January.*Saturday,? 2 .*both in node-cron and Spring.*\+MON/],
    ['0 0 9 13 * FRI', /node-cron/],
    ['0 0 1 * 0-6', /node-cron/],
    ['0 9 1-7 * +MON'],
    ['* 13 * * *'],
    ['0 9 1 * 0-6/2'],
    ['0 15 10 ? * 6#3', /Saturday,? 16 January.*Quartz/],
    ...['0 3 */2 * *', '0 3 1-31/2 * 1', '0 3 */2 * +1', '0 15 10 ? * FRI#3', '0 0 2 */2 * ?', '@daily'].map((each) => [
      each,
    ]),
  ] as const) {
    const { clock, warnings } = leasesWithWarnings(NEW_YEAR)
    const job = schedule(clock.leases, 'job', { cron }, () => {})
    assert.ok(job.nextRun)
    await clock.close()
    assert.deepEqual(warnings, [], cron)
    const now = Date.parse(NEW_YEAR)
    assert.match(new Calendar(cron, undefined, now).describeAmbiguity(now) ?? '', message ?? /^$/)
  }
  // The remedy that the warning names has Debian's meaning.
  assert.deepEqual(times('0 0 */2 * +1', undefined, NEW_YEAR, 2), ['01-11T00:00', '01-25T00:00'])
})

test('once() warns about a timer that fires early, but not about polling or a second caller', async () => {
  const period = 30 * MINUTE
  for (const [gaps, expected] of [
    [[period - 1_000], ['HOLDFAST_EARLY_CALL']],
    [[period - 17_000], ['HOLDFAST_EARLY_CALL']],
    [[period - 50, period, 1_000], []],
    [Array(120).fill(20_000), []],
  ]) {
    const { clock, warnings } = leasesWithWarnings(NEW_YEAR)
    for (const gap of [0, ...gaps]) {
      await clock.advance(gap)
      await clock.leases.once('job', { everyMs: period }, () => {})
    }
    await clock.close()
    assert.deepEqual(
      warnings.map(({ code }) => code),
      expected,
    )
  }
})
