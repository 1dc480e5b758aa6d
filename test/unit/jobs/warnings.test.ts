/** What `schedule()` logs without listeners, in virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoreError } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { createFleet, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'
import { callTo, holdBack } from '../../support/simulation/held-calls.js'

const START = '2030-01-01T00:00:30Z'
const MINUTELY = { cron: '* * * * *' }

test('each error is logged with its stack and cause, and only identical repeats are limited', async () => {
  const fleet = createFleet(START)
  const errors = [
    Object.assign(new Error('mail server timed out', { cause: new Error('no route') }), { password: 'secret' }),
    new TypeError('customer is undefined'),
    Object.create(null),
  ]
  const repeated = new RangeError('total is negative')
  fleet.replica().schedule(MINUTELY, () => Promise.reject(errors.shift() ?? repeated))
  await fleet.env.advance(20 * MINUTE)
  assert.deepEqual(fleet.warnings, Array(5).fill('HOLDFAST_SCHEDULE_ERROR'))
  assert.match(
    fleet.messages[0],
    /"job" failed: Error: mail server timed out\n +at .*Caused by: Error: no route\n +at /s,
  )
  assert.doesNotMatch(fleet.messages[0], /secret/)
  assert.match(fleet.messages[1], /TypeError: customer is undefined\n +at .*warnings\.test/)
  assert.match(fleet.messages[4], /total is negative.*not logged: (?:9|10)$/s)
})

test('a thrown plain object is logged with its name, code, status and message', async () => {
  const fleet = createFleet(START)
  const errors = [
    { code: '23505', message: 'duplicate key', password: 'secret' },
    { status: 503, message: { token: 'secret' } },
    { token: 'secret' },
  ]
  fleet.replica().schedule(MINUTELY, () => Promise.reject(errors.shift()))
  await fleet.env.advance(3 * MINUTE)
  assert.deepEqual(fleet.messages, [
    'The job "job" failed: 23505: duplicate key',
    'The job "job" failed: 503',
    'The job "job" failed: an object without a message',
  ])
})

test('the warning about a miss names its cause', async () => {
  const fleet = createFleet(START)
  const { schedule } = fleet.replica({ maxRunningJobs: 1 })
  for (const key of ['a', 'b'])
    schedule({ cron: '1 0 * * *', catchUpMs: 5 * SECOND }, (_lease, _run, self) => self.sleep(MINUTE), key)
  await fleet.env.advance(2 * MINUTE)
  assert.match(fleet.messages.join(), /missed its run .*limit on running jobs: 1/)
})

test('a second function for the same times of a key is refused while the first is scheduled', async () => {
  const fleet = createFleet(START)
  const { leases } = fleet.replica()
  const runs = { first: 0, second: 0 }
  const [first, second] = [() => runs.first++, () => runs.second++]
  void schedule(leases, 'job', MINUTELY, second).stop()
  schedule(leases, 'job', { ...MINUTELY, signal: AbortSignal.abort() }, second)
  const jobs = ['1 * * * *', '2 * * * *'].map((cron) => schedule(leases, 'job', { cron }, first))
  schedule(leases, 'other', MINUTELY, () => {})
  void schedule(fleet.replica().leases, 'job', MINUTELY, () => {}).stop()
  for (const job of jobs) {
    assert.throws(() => schedule(leases, 'job', MINUTELY, second), /"job" is already scheduled with another function/)
    await fleet.env.advance(3 * MINUTE)
    void job.stop()
  }
  assert.deepEqual(runs, { first: 2, second: 0 })
  schedule(leases, 'job', MINUTELY, second)
  await fleet.env.advance(2 * MINUTE)
  assert.ok(runs.second > 0)
})

test('two functions share a key if their times differ, and that is no conflict', async () => {
  const fleet = createFleet('2030-01-05T00:30Z')
  const runs = []
  for (const { leases } of [fleet.replica(), fleet.replica()])
    for (const [name, cron] of Object.entries({ full: '0 2 * * SUN', incremental: '0 2 * * MON-SAT' }))
      schedule(leases, 'job', { cron }, (_, { plannedAt }) => void runs.push(`${name} ${plannedAt.getUTCDate()}`))
  for (let n = 0; n < 5; n++) {
    await fleet.env.advance(12 * HOUR)
    assert.equal((await fleet.history()).problem, undefined)
  }
  assert.deepEqual([runs, fleet.warnings], [['incremental 5', 'full 6', 'incremental 7'], []])
})

test('a trigger with a planned time runs the function whose schedule has that time', async () => {
  const fleet = createFleet('2030-01-08T12:00Z')
  const { leases } = fleet.replica()
  const runs = []
  for (const [name, cron] of Object.entries({ full: '0 2 * * SUN', incremental: '0 2 * * MON-SAT' }))
    schedule(leases, 'job', { cron }, (_, { plannedAt }) => void runs.push(`${name} ${plannedAt.getUTCDate()}`))
  await fleet.env.advance(MINUTE)
  for (const day of [7, 6, 5]) {
    const triggered = leases.triggerJob('job', { plannedAt: new Date(`2030-01-0${day}T02:00Z`) })
    await Promise.all([triggered, fleet.env.advance(MINUTE)])
  }
  assert.deepEqual([runs, fleet.warnings], [['incremental 7', 'full 6', 'incremental 5'], []])
})

for (const retries of [0, 2])
  test(`a schedule with ${retries} retries leaves a failed time to the schedule that retries it`, async () => {
    const fleet = createFleet('2030-01-05T05:45Z')
    const { leases, sleep } = fleet.replica()
    const [attempts, alerts] = [[], []]
    let isGivenUp = false
    fleet.intercept = ({ method, args }) => {
      isGivenUp ||= method === 'writeRecord' && args[1].value.includes('"givenUp"')
    }
    const listeners = { onError() {}, onAlert: ({ attempt }) => void alerts.push(attempt) }
    schedule(leases, 'job', { cron: '*/10 1-23 * * *', retries, ...listeners }, () => {})
    const options = { cron: '5 6 * * *', retries: 1, retryDelayMs: 5 * MINUTE, catchUpMs: HOUR, ...listeners }
    schedule(leases, 'job', options, async (_, { attempt }) => {
      attempts.push(attempt)
      await sleep(MINUTE)
      throw new Error('disk full')
    })
    await fleet.until('2030-01-05T06:10:30Z')
    assert.deepEqual([attempts, alerts, isGivenUp], [[1], [], false])
    await fleet.until('2030-01-05T06:30Z')
    assert.deepEqual([attempts, alerts], [[1, 2], [2]])
  })

test('whether two functions have a time in common depends on neither the date nor their order', () => {
  for (const [crons, isRefused] of [
    [['0 2 1 * *', '0 2 * * MON'], true],
    [['0 0 29 2 *', '0 0 * * FRI'], true],
    [['@every 7m', '30 4 * * *'], true],
    [['CRON_TZ=Europe/Berlin 0 4 * * *', '0 2 * * *'], true],
    [['CRON_TZ=Europe/Berlin 0 2 * * *', '0 2 * * *'], false],
    [['@every 2h', '0 1-23/2 * * *'], false],
  ] as const)
    for (const now of ['2026-12-01', '2031-07-01'])
      for (const order of [crons, crons.toReversed()]) {
        const { leases } = createFleet(now).replica()
        const add = () => order.map((cron) => schedule(leases, 'job', { cron }, () => {}))
        if (isRefused) assert.throws(add, /TypeError.*another function/, `${order}`)
        else assert.equal(add().length, 2)
      }
})

test("the default of UTC causes a warning if the host's zone would give other times", (t) => {
  t.after(() => Object.assign(process.env, { TZ: 'UTC' }))
  for (const [zone, options, isWarned] of [
    ['America/New_York', { cron: '0 2 * * *' }, true],
    ['UTC', { cron: '0 2 * * *' }, false],
    ['Europe/London', { cron: '0 2 * * *' }, true],
    ['No/Where', { cron: '0 2 * * *' }, false],
    ['America/New_York', { cron: '0 * * * *' }, false],
    ['America/New_York', { cron: '0 2 * * *', timeZone: 'UTC' }, false],
    ['America/New_York', { cron: 'CRON_TZ=UTC 0 2 * * *' }, false],
  ]) {
    process.env.TZ = zone
    const fleet = createFleet(START)
    fleet.replica().schedule(options)
    assert.deepEqual(fleet.warnings, isWarned ? ['HOLDFAST_DEFAULT_TIME_ZONE'] : [], `${options.cron} in ${zone}`)
  }
})

test('a restart grace period causes one warning, and a later outage the others', async () => {
  const fleet = createFleet(START)
  fleet.store = 'grace'
  fleet.replica().schedule({ cron: '* * * * * *' })
  const play = async () => {
    await fleet.env.advance(31 * SECOND)
    fleet.store = 'up'
    await fleet.env.advance(10 * SECOND)
    return fleet.warnings.splice(0).map((code) => code.replace('HOLDFAST_', ''))
  }
  assert.deepEqual([await play(), fleet.starts.length > 5], [['RESTART_GRACE'], true])
  fleet.store = 'down'
  const later = await play()
  for (const code of ['SCHEDULE_RETRY', 'HISTORY', 'STORE_FAILING', 'SCHEDULE_MISSED'])
    assert.ok(later.includes(code), code)
})

const HISTORY = 'job#holdfast-history'
const HOURLY = { cron: '1 * * * *', catchUpMs: 20 * SECOND }
const FIRST = new Date('2030-01-01T00:01Z')

/** The job is registered for `FIRST`, and has no replica. */
async function setUpAbandoned() {
  const fleet = createFleet(START)
  const { leases, schedule } = fleet.replica()
  const wait = (promise) => fleet.env.runUntil(promise)
  const job = schedule(HOURLY)
  await fleet.env.advance(SECOND)
  await wait(job.stop())
  return { fleet, leases, wait }
}

test('a time that has run without a history is no miss for the next replica', async () => {
  const { fleet, leases, wait } = await setUpAbandoned()
  await wait(leases.once('job', { slot: FIRST, history: false }, () => {}))
  await fleet.env.advance(2 * MINUTE)
  fleet.replica().schedule(HOURLY)
  await fleet.env.advance(MINUTE)
  assert.deepEqual([await fleet.outcomes(), fleet.warnings], [['unrecorded'], []])
})

test('a time that runs while a replica prepares to record it as missed is no miss', async () => {
  const { fleet, leases, wait } = await setUpAbandoned()
  await fleet.env.advance(2 * MINUTE)
  fleet.replica().schedule(HOURLY)
  const deliver = await holdBack(fleet, callTo('acquire', HISTORY))
  await wait(leases.once('job', { slot: FIRST }, () => {}))
  deliver()
  await fleet.env.advance(MINUTE)
  assert.deepEqual([await fleet.outcomes(), fleet.warnings], [['succeeded'], []])
})

test('a replica does not judge a time by slots that it read before the window closed', async () => {
  const { fleet, leases, wait } = await setUpAbandoned()
  await fleet.until(+FIRST - SECOND)
  const replica = fleet.replica({ ttlMs: MINUTE })
  replica.schedule({ ...HOURLY, catchUpMs: SECOND })
  const deliver = await holdBack(fleet, callTo('acquire', HISTORY))
  await wait(leases.once('job', { slot: FIRST, history: false }, () => {}))
  await fleet.until(+FIRST + 3_100)
  deliver()
  await fleet.env.advance(MINUTE)
  assert.deepEqual([await fleet.outcomes(), fleet.warnings], [['unrecorded'], []])
})

test('a paused time is no miss for a replica that has had no notice of the pause', async () => {
  const { fleet, leases, wait } = await setUpAbandoned()
  fleet.replica().schedule({ ...HOURLY, idlePollMs: Infinity })
  await wait(leases.acquire('job'))
  await fleet.until(+FIRST + 15 * SECOND)
  await wait(leases.pauseJob('job'))
  await fleet.env.advance(MINUTE)
  assert.deepEqual([await fleet.outcomes(), fleet.warnings], [[], []])
})

test('a miss is counted once if its write has to be repeated', async () => {
  const { fleet } = await setUpAbandoned()
  await fleet.env.advance(2 * MINUTE)
  let writes = 0
  fleet.intercept = (call) => {
    if (callTo('writeRecord', HISTORY)(call) && writes++ === 0) throw new StoreError('busy', 'none')
  }
  fleet.replica().schedule(HOURLY)
  await fleet.env.advance(MINUTE)
  assert.deepEqual([writes, fleet.events.map(({ outcome }) => outcome)], [2, ['missed']])
})

test('a new replica does not warn of a trigger that expired before it started', async () => {
  const { fleet, leases, wait } = await setUpAbandoned()
  const { expiresAt } = await wait(leases.triggerJob('job'))
  await fleet.until(+expiresAt + SECOND)
  fleet.replica().schedule(HOURLY)
  await fleet.env.advance(MINUTE)
  assert.deepEqual([await fleet.outcomes(), fleet.warnings], [['succeeded', 'missed'], []])
})

test('a read of the history that fails after stop() causes no warning', async () => {
  const fleet = createFleet(START)
  const job = fleet.replica().schedule(HOURLY)
  await holdBack(fleet, callTo('peekRecord', HISTORY))
  await fleet.env.runUntil(job.stop())
  await fleet.env.advance(MINUTE)
  assert.deepEqual(fleet.warnings, [])
})

test('a call of once() just before the next period is not called early if the job is paused', async () => {
  const { fleet, leases, wait } = await setUpAbandoned()
  await wait(leases.pauseJob('job'))
  await fleet.until(+FIRST - SECOND)
  const { reason } = await wait(leases.once('job', { everyMs: MINUTE }, assert.fail))
  assert.deepEqual([reason, fleet.warnings], ['paused', []])
})

test('a miss as the latest entry is not taken for the run of an old replica', async () => {
  const { fleet, leases, wait } = await setUpAbandoned()
  await fleet.env.advance(2 * MINUTE)
  fleet.replica().schedule(HOURLY)
  await fleet.env.advance(MINUTE)
  await wait(leases.pauseJob('job'))
  assert.deepEqual(fleet.warnings, ['HOLDFAST_SCHEDULE_MISSED'])
})

test('a second caller of once() in the middle of a period is not called early', async () => {
  const fleet = createFleet(START)
  const call = () => fleet.env.runUntil(fleet.replica().leases.once('job', { everyMs: MINUTE }, () => {}))
  assert.deepEqual([(await call()).ran, (await call()).reason, fleet.warnings], [true, 'done', []])
})
