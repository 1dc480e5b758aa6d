/** What `schedule()` logs without listeners, in virtual time. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createFleet, MINUTE, SECOND } from '../../support/simulation/fleet.js'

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

test('a second live schedule for a key causes a warning', () => {
  const fleet = createFleet(START)
  const { schedule } = fleet.replica()
  void schedule(MINUTELY).stop()
  schedule({ ...MINUTELY, signal: AbortSignal.abort() })
  schedule(MINUTELY)
  schedule(MINUTELY, undefined, 'other')
  fleet.replica().schedule(MINUTELY)
  assert.deepEqual(fleet.warnings, [])
  schedule(MINUTELY)
  assert.deepEqual(fleet.warnings, ['HOLDFAST_SCHEDULE_DUPLICATE'])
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
