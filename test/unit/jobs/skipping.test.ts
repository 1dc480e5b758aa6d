/** `skipWhileRunning` and intervals, in virtual time at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoreError } from '../../../src/index.js'
import { createFleet, DAY, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const FIRST = Date.parse('2030-01-01T00:05Z')
const minutesOf = (fleet) => fleet.starts.map(({ plannedAt }) => (plannedAt - FIRST) / MINUTE)

/** The first run is `firstRun`, and the others end at once. */
function setUp(options, firstRun, skews = [0, -SECOND]) {
  const fleet = createFleet('2030-01-01T00:04Z')
  const alerts = []
  const onAlert = ({ outcome, plannedAt }) => alerts.push(`${outcome} ${(plannedAt - FIRST) / MINUTE}`)
  const all = { cron: '@every 5m', skipWhileRunning: true, maxHoldMs: 50 * MINUTE, onAlert, onError() {}, ...options }
  const work = (_lease, _run, self) => fleet.starts.length === 1 && firstRun(self, fleet)
  const start = (skewMs = 0) => fleet.replica({ skewMs, hasSteadyWall: false, ttlMs: 30 * SECOND }).schedule(all, work)
  for (const skewMs of skews) start(skewMs)
  return { fleet, alerts, start }
}
const slow = (self) => self.sleep(17 * MINUTE)
const NIGHT = { cron: '5 0 * * *' }
const rerun = (fleet, plannedAt = FIRST - DAY) =>
  fleet.env.runUntil(fleet.replica().leases.triggerJob('job', { plannedAt: new Date(plannedAt) }))

test('times during a run are neither missed nor caught up, and the job is never unhealthy', async () => {
  for (const skews of [[0], [0, -SECOND]])
    for (const options of [{}, { catchUpMs: SECOND }, { retries: 2 }, { idlePollMs: Infinity }]) {
      const { fleet, alerts } = setUp(options, slow, skews)
      for (let at = FIRST + SECOND + 1; at < FIRST + 26 * MINUTE; at += MINUTE) {
        await fleet.until(at)
        assert.equal((await fleet.history()).problem, undefined, `${JSON.stringify(options)} at ${at - FIRST}`)
      }
      assert.deepEqual([minutesOf(fleet), alerts, fleet.warnings], [[0, 20, 25], [], []])
      assert.deepEqual(await fleet.outcomes(), ['succeeded', 'succeeded', 'succeeded'])
    }
})

test('without the option, the warning about such a miss names it', async () => {
  const { fleet, alerts } = setUp({ skipWhileRunning: undefined }, slow)
  await fleet.until(FIRST + 21 * MINUTE)
  assert.deepEqual(
    [minutesOf(fleet), alerts],
    [
      [0, 15, 20],
      ['missed 5', 'missed 10'],
    ],
  )
  assert.ok(fleet.messages.length > 0 && fleet.messages.every((text) => text.includes('set skipWhileRunning')))
})

test('a replica that joins during the run, with a clock that is ahead, reports no miss', async () => {
  const { fleet, alerts, start } = setUp({ catchUpMs: 2 * SECOND }, slow, [0])
  await fleet.until(FIRST + MINUTE)
  start(20 * SECOND)
  await fleet.until(FIRST + 21 * MINUTE)
  assert.deepEqual([minutesOf(fleet), alerts, await fleet.outcomes()], [[0, 20], [], ['succeeded', 'succeeded']])
  assert.deepEqual(fleet.warnings, [])
})

test('a run that hangs is reported at maxHoldMs, and the later times run', async () => {
  const { fleet, alerts } = setUp({ maxHoldMs: 12 * MINUTE }, () => new Promise(() => {}))
  await fleet.until(FIRST + 21 * MINUTE)
  assert.deepEqual([minutesOf(fleet), alerts], [[0, 15, 20], ['lost 0']])
})

test('a time stays skipped if a trigger starts right after the run that hung', async () => {
  const { fleet } = setUp({ maxHoldMs: 12 * MINUTE }, () => new Promise(() => {}), [0])
  await fleet.until(FIRST + 9 * MINUTE)
  await rerun(fleet)
  await fleet.until(FIRST + 16 * MINUTE)
  assert.deepEqual(minutesOf(fleet), [0, -1440, 15])
})

test('the skips end with the lease of a run that dies', async () => {
  const { fleet, alerts, start } = setUp({}, (self) => self.sleep(7 * MINUTE).then(self.kill), [0])
  await fleet.until(FIRST + 16 * MINUTE)
  assert.equal((await fleet.history()).problem, 'overdue')
  start()
  await fleet.until(FIRST + 19 * MINUTE)
  assert.deepEqual(
    [minutesOf(fleet), alerts.sort()],
    [
      [0, 15],
      ['missed 10', 'unknown 0'],
    ],
  )
})

test('the skips of a frozen run end when its lease expires, not when it notices', async () => {
  const freeze = (self) =>
    self
      .sleep(MINUTE)
      .then(() => self.clock.pause(25 * MINUTE))
      .then(() => self.sleep(SECOND))
  const { fleet, alerts } = setUp({}, freeze, [0])
  await fleet.until(FIRST + 29 * MINUTE)
  assert.deepEqual(
    [minutesOf(fleet), alerts.sort()],
    [
      [0, 25],
      ['lost 0', 'missed 20'],
    ],
  )
})

test('a run that has died does not excuse a later holder with the same label', async () => {
  const { fleet, alerts } = setUp({ label: 'app' }, (self) => self.sleep(MINUTE).then(self.kill))
  await fleet.until(FIRST + 4 * MINUTE)
  const { leases, sleep } = fleet.replica({ label: 'app' })
  void leases.run('job', () => sleep(8 * MINUTE))
  await fleet.until(FIRST + 14 * MINUTE)
  assert.deepEqual(
    [minutesOf(fleet), alerts],
    [
      [0, 10],
      ['unknown 0', 'missed 5'],
    ],
  )
})

test('a time that comes while a run is starting on a distant store is skipped too', async () => {
  const fleet = createFleet('2030-01-01T00:04Z', { roundTripMs: 200 })
  const options = { cron: '@every 1s', skipWhileRunning: true, maxHoldMs: MINUTE }
  fleet.replica().schedule(options, (_lease, _run, self) => self.sleep(2_500 * fleet.env.random.next()))
  await fleet.env.advance(3 * MINUTE)
  assert.ok(fleet.starts.length > 40, `${fleet.starts.length} runs`)
  assert.deepEqual(
    fleet.events.filter(({ outcome }) => outcome !== 'succeeded'),
    [],
  )
  assert.deepEqual(fleet.warnings, [])
})

test('a run that is triggered for now causes skips, but another holder of the key causes misses', async () => {
  const { fleet, alerts } = setUp({}, (self) => self.sleep(7 * MINUTE))
  const { leases } = fleet.replica()
  await fleet.until(FIRST - 7_500)
  await fleet.env.runUntil(leases.triggerJob('job'))
  await fleet.until(FIRST + 11 * MINUTE)
  const lease = await fleet.env.runUntil(leases.acquire('job'))
  await fleet.until(FIRST + 21 * MINUTE)
  await fleet.env.runUntil(lease.release())
  await fleet.until(FIRST + 22 * MINUTE)
  assert.deepEqual([minutesOf(fleet), alerts], [[-0.125, 10, 20], ['missed 15']])
  assert.doesNotMatch(fleet.messages.join(), /skipWhileRunning/)
})

/** Asserts that the job has no problem at any moment, including just after each planned time. */
async function watchUntil(fleet, end: number) {
  for (let at = FIRST + 1; at < end; at += MINUTE) {
    await fleet.until(at)
    const { problem, isLate } = await fleet.history()
    assert.deepEqual([problem, isLate], [undefined, undefined], `at ${(at - FIRST) / MINUTE}`)
  }
}

test('after a rerun, the latest time that came due starts if its window is open, and no other', async () => {
  for (const skews of [[0], [0, -SECOND, 10 * SECOND]])
    for (const [options, plannedAt, expected] of [
      [NIGHT, FIRST - DAY, [0]],
      [{ ...NIGHT, retries: 2 }, FIRST - DAY, [0]],
      // The operator has named only the date.
      [NIGHT, Date.parse('2029-12-31'), [0]],
      [{ ...NIGHT, catchUpMs: 10 * MINUTE }, FIRST - DAY, []],
      [{}, FIRST - HOUR, [15, 20]],
      [{ catchUpMs: 10 * SECOND }, FIRST - HOUR, [20]],
      // A trigger for the time itself takes its place.
      [NIGHT, FIRST, []],
    ]) {
      const { fleet, alerts } = setUp(options, slow, skews)
      await fleet.until(FIRST - 40 * SECOND)
      await rerun(fleet, plannedAt)
      await watchUntil(fleet, FIRST + 24 * MINUTE)
      assert.deepEqual([minutesOf(fleet).slice(1), alerts, fleet.warnings], [expected, [], []], JSON.stringify(options))
    }
})

test('a time of the previous expression is a rerun too', async () => {
  const fleet = createFleet('2029-12-31T11:59Z')
  const replica = fleet.replica()
  const old = replica.schedule({ cron: '0 12 * * *', onError() {} }, () => assert.fail())
  await fleet.env.advance(2 * MINUTE)
  await fleet.env.runUntil(old.stop())
  await fleet.until(FIRST - 5 * MINUTE)
  replica.schedule({ ...NIGHT, skipWhileRunning: true, maxHoldMs: HOUR }, () => slow(replica))
  await fleet.env.advance(MINUTE)
  await rerun(fleet, Date.parse('2029-12-31T12:00Z'))
  await fleet.until(FIRST + 20 * MINUTE)
  assert.deepEqual(fleet.started(), ['2029-12-31T12:00', '2029-12-31T12:00', '2030-01-01T00:05'])
  assert.deepEqual(fleet.warnings, [])
})

test('the time starts elsewhere, or is missed, if the replica of the rerun crashes or stops', async () => {
  const crash = (self) => slow(self).then(self.kill)
  const close = (self) => self.leases.close({ drainMs: HOUR }) && slow(self)
  for (const [firstRun, joinsAt, expected, reported] of [
    [crash, 1, [0], ['unknown -1440']],
    [crash, 30, [0], ['unknown -1440']],
    [crash, 70, [], ['missed 0', 'unknown -1440']],
    [close, 1, [0], []],
    [close, 70, [], ['missed 0']],
  ]) {
    const { fleet, alerts, start } = setUp(NIGHT, firstRun, [0])
    await fleet.until(FIRST - 40 * SECOND)
    await rerun(fleet)
    await fleet.until(FIRST + joinsAt * MINUTE)
    start()
    await fleet.until(FIRST + 75 * MINUTE)
    assert.deepEqual([minutesOf(fleet).slice(1), alerts.sort()], [expected, reported], `${firstRun.name} ${joinsAt}`)
  }
})

test('times are skipped while the history cannot be written', async () => {
  const { fleet, alerts } = setUp({}, slow)
  await fleet.until(FIRST + MINUTE)
  fleet.intercept = ({ method, name }) => {
    if (method === 'writeRecord' && name.endsWith('history')) throw new StoreError('permission denied', 'none')
  }
  await fleet.until(FIRST + 16 * MINUTE)
  fleet.intercept = () => {}
  await fleet.until(FIRST + 21 * MINUTE)
  assert.deepEqual([minutesOf(fleet), alerts, await fleet.outcomes()], [[0, 20], [], ['succeeded', 'succeeded']])
})

test('the option needs maxHoldMs', () => {
  const fleet = createFleet('2030-01-01T00:04Z')
  const options = { cron: '@hourly', skipWhileRunning: true }
  assert.throws(() => fleet.replica().schedule(options), { name: 'TypeError', message: /requires maxHoldMs/ })
  assert.throws(() => fleet.replica().schedule({ ...options, skipWhileRunning: 1 }), /skipWhileRunning must be/)
  assert.ok(fleet.replica().schedule({ ...options, maxHoldMs: HOUR }).nextRun)
})

test('an interval stays even across replicas, zones and restarts', async () => {
  const fleet = createFleet('2030-01-01T00:04Z')
  for (const timeZone of ['UTC', 'Asia/Kolkata', undefined]) {
    const replica = fleet.replica()
    replica.schedule({ cron: '@every 45m', timeZone })
    await fleet.env.advance(100 * MINUTE)
    void replica.kill()
  }
  assert.deepEqual(
    fleet.starts.map(({ plannedAt }) => new Date(plannedAt).toJSON().slice(11, 16)),
    ['00:45', '01:30', '02:15', '03:00', '03:45', '04:30'],
  )
  assert.deepEqual([(await fleet.history()).schedule, fleet.warnings], [{ cron: '@every 45m', timeZone: 'UTC' }, []])
})

for (const roundTripMs of [2, 60])
  test(`a time that is skipped within one second is never shown as missed, ${roundTripMs} ms away`, async () => {
    for (const [replicas, workMs, more, byHand] of [
      [1, 4_000, {}],
      [3, 4_000, {}],
      [2, 1_700, { retries: 1 }],
      [2, 2_450, { jitterMs: SECOND }],
      [2, 4_000, { cron: '@every 10s', catchUpMs: SECOND }, (leases) => leases.triggerJob('job')],
      [2, 4_000, { cron: '@every 10s', catchUpMs: SECOND }, (leases, work) => leases.once('job', { slot: 'a' }, work)],
    ]) {
      const fleet = createFleet('2030-01-01T00:00:00.100Z', { roundTripMs })
      const options = { cron: '@every 1s', skipWhileRunning: true, maxHoldMs: MINUTE, ...more }
      const all = Array.from({ length: replicas }, () => fleet.replica({ hasSteadyWall: false }))
      for (const { schedule, sleep } of all) schedule(options, () => sleep(workMs))
      // This run begins just before a planned time.
      const [{ leases, sleep }] = all
      const manual = byHand && sleep(9_000).then(() => byHand(leases, () => sleep(workMs)))
      for (let reads = 0; reads < 300; reads++) {
        await fleet.env.advance(53)
        const { problem, runs = [] } = (await fleet.history()) ?? {}
        const where = `${JSON.stringify(options)} on ${replicas} replicas at ${new Date(fleet.now()).toJSON()}`
        assert.deepEqual([problem, runs.filter(({ outcome }) => outcome === 'missed')], [undefined, []], where)
      }
      await manual
      assert.ok((await fleet.outcomes()).includes('succeeded'))
      assert.deepEqual(fleet.warnings, [])
    }
  })
