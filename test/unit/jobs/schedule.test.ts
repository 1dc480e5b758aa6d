import assert from 'node:assert/strict'
import { test } from 'node:test'
import { explain } from '../../../src/display/job-reasons.js'
import { StoreError } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { settling } from '../../support/core/fixture.js'
import { createFleet, DAY, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const NIGHTLY = { cron: '30 2 * * *' }
const TONIGHT = '2030-01-01T02:30'
const at = (time: string, day = 1) => `2030-01-${String(day).padStart(2, '0')}T${time}Z`
const isHistory = (name: string) => name.endsWith('#holdfast-history')
const fail = () => Promise.reject(Object.assign(new TypeError('password=secret'), { code: 'E_BAD' }))
const refuse = () => {
  throw new StoreError('permission denied', 'none')
}

/** Starts three replicas at 01:00, and runs them until a second before the job is due. */
async function tonight(options = {}, work = undefined) {
  const fleet = createFleet(at('01:00'))
  const boot = () => {
    const replica = fleet.replica()
    return Object.assign(replica, { job: replica.schedule({ ...NIGHTLY, ...options }, work) })
  }
  const replicas = [boot(), boot(), boot()]
  await fleet.until(at('02:29:59'))
  return { fleet, replicas, boot }
}

test('three replicas run each time once and punctually, and the history follows', async () => {
  const { fleet, replicas } = await tonight({}, (_lease, _run, self) => self.sleep(MINUTE))
  const { confirmedAt, ...status } = await fleet.history()
  assert.ok(confirmedAt >= new Date(at('01:00')))
  assert.deepEqual(status, {
    key: 'job',
    schedule: { ...NIGHTLY, timeZone: 'UTC' },
    state: 'new',
    runs: [],
    nextRunAt: new Date(at('02:30')),
    overdueAt: new Date(at('03:30')),
  })
  assert.deepEqual(replicas[0].job.nextRun, new Date(at('02:30')))
  await fleet.until(at('02:30:30'))
  assert.equal((await fleet.history()).state, 'running')
  await fleet.until(at('12:00', 12))
  assert.deepEqual(
    fleet.starts.map(({ at, plannedAt }) => at - plannedAt),
    Array(12).fill(300),
  )
  assert.deepEqual([(await fleet.history()).state, await fleet.outcomes()], ['ok', Array(10).fill('succeeded')])
  assert.deepEqual(fleet.warnings, [])
})

for (const state of ['down', 'grace']) {
  test(`with the store ${state} around 02:30, the job starts late, once`, async () => {
    const { fleet } = await tonight()
    fleet.store = state
    await fleet.until(at('02:30:30'))
    fleet.store = 'up'
    await fleet.until(at('02:30:35'))
    assert.deepEqual(fleet.started(), [TONIGHT])
    await fleet.until(at('12:00'))
    assert.deepEqual([fleet.started(), await fleet.outcomes()], [[TONIGHT], ['succeeded']])
    assert.ok(fleet.warnings.includes(state === 'grace' ? 'HOLDFAST_RESTART_GRACE' : 'HOLDFAST_SCHEDULE_RETRY'))
  })
}

test('replicas that all restart at 02:30 catch up, even if the store is down at first', async () => {
  const { fleet, replicas, boot } = await tonight()
  for (const replica of replicas) void replica.kill()
  await fleet.until(at('02:31'))
  fleet.store = 'down'
  for (const _ of replicas) boot()
  await fleet.until(at('02:40'))
  fleet.store = 'up'
  await fleet.until(at('02:40:05'))
  assert.deepEqual(fleet.started(), [TONIGHT])
})

test('a first deploy or a new expression does not catch up; a registration is dated from the call', async () => {
  const fleet = createFleet(at('03:00'))
  const first = fleet.replica()
  first.schedule(NIGHTLY)
  await fleet.until(at('03:20'))
  void first.kill()
  fleet.store = 'down'
  const changed = { cron: '10,25 3 * * *' }
  fleet.replica().schedule(changed)
  await fleet.until(at('03:24'))
  assert.deepEqual(fleet.started(), [])
  await fleet.until(at('03:50'))
  fleet.store = 'up'
  await fleet.until(at('12:00'))
  assert.deepEqual([fleet.started(), await fleet.outcomes()], [['2030-01-01T03:25'], ['succeeded']])
  assert.equal((await fleet.history()).schedule.cron, changed.cron)
})

test('a run whose process dies is shown as unknown, and is restarted only with retries', async () => {
  for (const retries of [0, 1]) {
    const { fleet } = await tonight({ retries }, async (_lease, { attempt }, self) => {
      await self.sleep(5 * SECOND)
      if (attempt === 1) await self.kill()
    })
    await fleet.until(at('12:00'))
    const expected = retries ? ['ok', ['succeeded', 'unknown']] : ['failed', ['unknown']]
    assert.deepEqual([(await fleet.history()).state, await fleet.outcomes()], expected)
  }
})

test('a job that throws shows its slot, host, times and outcome, but not the message', async () => {
  const errors = []
  const { fleet } = await tonight({ onError: (error, run) => errors.push([error.message, run]) }, fail)
  await fleet.until(at('12:00'))
  const [slot, time] = [new Date(at('02:30')), new Date(at('02:30:00.300'))]
  const { state, runs } = await fleet.history()
  const run = {
    slot,
    label: fleet.starts[0].replica,
    attempt: 1,
    startedAt: new Date(at('02:30:00.120')),
    endedAt: time,
  }
  assert.deepEqual([state, runs], ['failed', [{ ...run, outcome: 'failed', error: 'TypeError E_BAD' }]])
  assert.deepEqual(errors, [['password=secret', { plannedAt: slot, attempt: 1 }]])
  assert.deepEqual(fleet.warnings, [])
})

test('a job is overdue when every replica is dead, and only its latest time is caught up', async () => {
  const { fleet, replicas, boot } = await tonight()
  await fleet.until(at('12:00'))
  for (const replica of replicas) void replica.kill()
  await fleet.until(at('03:29', 2))
  assert.equal((await fleet.history()).state, 'ok')
  await fleet.until(at('03:00', 20))
  assert.deepEqual([(await fleet.history()).state, await fleet.outcomes()], ['overdue', ['missed', 'succeeded']])
  for (const _ of replicas) boot()
  await fleet.until(at('12:00', 20))
  const { state, runs } = await fleet.history()
  assert.deepEqual([state, fleet.started()], ['ok', [TONIGHT, '2030-01-20T02:30']])
  assert.deepEqual(runs[1], { slot: new Date(at('02:30', 19)), outcome: 'missed', count: 18 })
  assert.deepEqual(
    fleet.events.filter(({ outcome }) => outcome === 'missed').map(({ count }) => count),
    [18],
  )
  assert.ok(fleet.warnings.includes('HOLDFAST_SCHEDULE_MISSED'))
  assert.match(fleet.messages.join(), /missed 18 runs, from 2030-01-02T02:30:00.000Z to 2030-01-19T02:30:00.000Z/)
})

test('a miss names the store error that caused it', async () => {
  for (const [state, code] of [
    ['down', 'ERR_LEASE_UNAVAILABLE'],
    ['grace', 'ERR_LEASE_NOT_READY'],
  ]) {
    const fleet = createFleet(at('00:00:30'))
    for (const _ of [1, 2]) fleet.replica().schedule({ cron: '* * * * *', catchUpMs: 5_000 }, () => {})
    await fleet.until(at('00:01:55'))
    fleet.store = state
    await fleet.until(at('00:02:10'))
    fleet.store = 'up'
    await fleet.until(at('00:02:55'))
    assert.match(explain(await fleet.history(), fleet.now()), new RegExp(`could not use the store .*${code}`))
  }
})

test('times that a long run covers are missed in one entry while it still runs', async () => {
  const fleet = createFleet(at('00:00:30'))
  const work = (_lease, _run, self) => fleet.starts.length === 1 && self.sleep(5.5 * MINUTE)
  for (const _ of [1, 2]) fleet.replica().schedule({ cron: '* * * * *' }, work)
  await fleet.until(at('00:05:30'))
  assert.deepEqual([(await fleet.history()).state, await fleet.outcomes()], ['overdue', ['missed', 'running']])
  await fleet.until(at('00:06:50'))
  assert.deepEqual(fleet.started(), ['2030-01-01T00:01', '2030-01-01T00:06'])
  assert.deepEqual(
    (await fleet.history()).runs.map(({ outcome, count }) => count ?? outcome),
    ['succeeded', 4, 'succeeded'],
  )
})

test('every night runs once when summer time begins and ends', async () => {
  for (const [start, expected] of [
    ['2030-03-29T12:00Z', ['2030-03-30T01:30', '2030-03-31T01:00', '2030-04-01T00:30']],
    ['2030-10-25T12:00Z', ['2030-10-26T00:30', '2030-10-27T00:30', '2030-10-28T01:30']],
  ]) {
    const fleet = createFleet(start)
    fleet.replica().schedule({ ...NIGHTLY, timeZone: 'Europe/Berlin' })
    await fleet.env.advance(3 * DAY)
    assert.deepEqual([fleet.started(), await fleet.outcomes()], [expected, Array(3).fill('succeeded')])
    assert.deepEqual(fleet.warnings, [])
  }
})

test('a job that kills its process starts exactly retries + 1 times across the fleet', async () => {
  for (const retries of [0, 1, 4]) {
    const { fleet, boot } = await tonight({ retries }, (_lease, _run, self) => {
      fleet.env.clock.timer(SECOND, boot)
      return self.kill()
    })
    await fleet.until(at('12:00'))
    assert.deepEqual(
      fleet.starts.map(({ attempt }) => attempt),
      [1, 2, 3, 4, 5].slice(0, retries + 1),
    )
  }
})

test('retries back off, and their counts survive clearing the history', async () => {
  const { fleet, replicas, boot } = await tonight({ retries: 100, catchUpMs: 5 * MINUTE }, fail)
  await fleet.until(at('02:31'))
  assert.equal(await fleet.env.runUntil(replicas[0].leases.clearHistory('job')), true)
  for (const replica of replicas) void replica.kill()
  boot()
  await fleet.until(at('12:00'))
  assert.deepEqual(
    fleet.starts.map(({ attempt }) => attempt),
    fleet.starts.map((_, index) => index + 1),
  )
  const pauses = fleet.starts.slice(1).map(({ at }, index) => at - fleet.starts[index].at)
  assert.ok(pauses.length >= 4 && pauses.every((ms, index) => ms >= Math.min(2 ** index, 30) * SECOND), String(pauses))
  assert.ok(fleet.starts.at(-1).at < Date.parse(at('02:35:01')))
})

test('a schedule without retries honours the count of one that has them', async () => {
  const fleet = createFleet(at('02:00'))
  fleet.replica().schedule({ ...NIGHTLY, retries: 3 }, (_lease, _run, self) => self.kill())
  await fleet.until(at('02:31'))
  fleet.replica().schedule(NIGHTLY)
  await fleet.until(at('12:00'))
  assert.deepEqual(fleet.started(), [TONIGHT])
})

test('if the history cannot be written, a job without retries runs, and one with retries waits', async () => {
  for (const retries of [0, 1]) {
    const { fleet } = await tonight({ retries })
    fleet.intercept = ({ name }) => isHistory(name) && refuse()
    await fleet.until(at('02:40'))
    assert.deepEqual(
      fleet.starts.map(({ at, plannedAt }) => at - plannedAt < 2 * SECOND),
      retries ? [] : [true],
    )
    fleet.intercept = () => {}
    await fleet.until(at('02:41'))
    assert.deepEqual([fleet.started(), await fleet.outcomes()], [[TONIGHT], ['succeeded']])
  }
})

test('lost replies use up neither the slot nor an attempt', async () => {
  for (const retries of [0, 1]) {
    const { fleet } = await tonight({ retries })
    let lost = 0
    fleet.intercept = ({ method, name }) =>
      method === 'writeRecord' && isHistory(name) === retries > 0 && lost++ < 7 && 'lose-reply'
    await fleet.until(at('12:00'))
    assert.deepEqual([fleet.starts.map(({ attempt }) => attempt), await fleet.outcomes()], [[1], ['succeeded']])
    assert.deepEqual(fleet.warnings, [])
  }
})

test('a slot that an outage uses up is reported as failed', async () => {
  const { fleet } = await tonight()
  fleet.intercept = ({ method, name }) => {
    if (method !== 'writeRecord' || isHistory(name)) return undefined
    fleet.store = 'down'
    return 'lose-reply'
  }
  await fleet.until(at('02:31'))
  fleet.store = 'up'
  await fleet.until(at('02:32'))
  assert.deepEqual([fleet.started(), await fleet.outcomes()], [[], ['failed']])
})

test('after the store loses its data, replicas repeat nothing and register again', async () => {
  const { fleet, replicas } = await tonight()
  await fleet.until(at('02:31'))
  fleet.loseData()
  for (const { clock } of replicas) clock.stepWall(-2 * MINUTE)
  await fleet.until(at('12:00'))
  assert.deepEqual([fleet.started(), (await fleet.history()).nextRunAt], [[TONIGHT], new Date(at('02:30', 2))])
  assert.deepEqual(fleet.warnings, [])
})

test('a clock step is noticed within a minute, and a clock that was a year ahead does no lasting harm', async () => {
  const fleet = createFleet(at('00:00'))
  const replica = fleet.replica({ hasSteadyWall: false, skewMs: 365 * DAY + 2 * HOUR })
  replica.schedule(NIGHTLY)
  await fleet.until(at('01:00'))
  assert.deepEqual(fleet.started(), ['2031-01-01T02:30'])
  replica.clock.stepWall(-365 * DAY - 2 * HOUR)
  await fleet.until(at('01:10'))
  replica.clock.stepWall(90 * MINUTE)
  await fleet.until(at('01:11:01'))
  assert.deepEqual(fleet.started().slice(1), [TONIGHT])
})

test('schedule() and once() exclude each other, and a run without history is no miss', async () => {
  const { fleet, replicas } = await tonight()
  const { leases } = fleet.replica()
  const once = (day: number) =>
    fleet.env.runUntil(leases.once('job', { slot: new Date(at('02:30', day)), history: false }, () => {}))
  assert.equal((await once(1)).ran, true)
  await fleet.until(at('12:00', 2))
  assert.equal((await once(2)).reason, 'done')
  for (const replica of replicas) void replica.kill()
  await fleet.until(at('02:30', 3))
  await once(3)
  await fleet.until(at('03:00', 4))
  assert.deepEqual(
    [(await fleet.history()).state, await fleet.outcomes()],
    ['ok', ['unrecorded', 'succeeded', 'unrecorded']],
  )
  await fleet.until(at('04:00', 4))
  assert.equal((await fleet.history()).state, 'overdue')
  assert.deepEqual(fleet.warnings, [])
})

test('two schedules for one key warn only if both stay active, and one that returns is new', async () => {
  const fleet = createFleet(at('00:00'))
  const [old, next] = [fleet.replica(), fleet.replica()]
  old.schedule({ cron: '10 * * * *' })
  await fleet.until(at('05:00'))
  next.schedule({ cron: '40 * * * *' })
  await fleet.until(at('05:20'))
  void old.kill()
  await fleet.until(at('12:00'))
  assert.deepEqual([fleet.warnings, (await fleet.history()).state], [[], 'ok'])
  fleet.replica().schedule({ cron: '10 * * * *' })
  await fleet.until(at('15:00'))
  assert.deepEqual([...new Set(fleet.warnings)], ['HOLDFAST_SCHEDULE_CONFLICT'])
  assert.equal(fleet.started().includes('2030-01-01T11:10'), false)
})

test('a yearly slot outlasts the default retention', async () => {
  const fleet = createFleet('2029-12-31T00:00Z')
  const replica = fleet.replica()
  replica.schedule({ cron: '@yearly', catchUpMs: Number.POSITIVE_INFINITY })
  await fleet.until('2030-12-01')
  const result = await fleet.env.runUntil(replica.leases.once('job', { slot: new Date('2030-01-01') }, () => {}))
  assert.deepEqual([result.reason, result.outcome], ['done', 'succeeded'])
  assert.deepEqual(fleet.warnings, [])
})

test('a job that runs every second misses nothing at a round trip of 100 ms', async () => {
  const fleet = createFleet(at('00:00'), { roundTripMs: 100 })
  const work = (_lease, _run, self) => self.sleep(300)
  const jobs = [1, 2, 3].map(() => fleet.replica().schedule({ cron: '* * * * * *' }, work))
  await fleet.env.advance(30_900)
  await fleet.env.runUntil(Promise.all(jobs.map((job) => job.stop())))
  assert.deepEqual([fleet.starts.length, fleet.warnings, await fleet.outcomes()], [30, [], Array(10).fill('succeeded')])
})

for (const retries of [0, 2])
  test(`a job keeps running if starting it takes longer than its period, with ${retries} retries`, async () => {
    const fleet = createFleet(at('00:00'), { roundTripMs: 600 })
    const jobs = [1, 2, 3].map(() => fleet.replica().schedule({ cron: '* * * * * *', retries }))
    await fleet.env.advance(MINUTE)
    await fleet.env.runUntil(Promise.all(jobs.map((job) => job.stop())))
    const times = fleet.starts.map(({ plannedAt }) => plannedAt)
    assert.ok(times.length >= 4, `${times.length} runs`)
    assert.deepEqual(times, [...new Set(times)].sort())
    const slotsOf = (outcome) => fleet.events.filter((event) => event.outcome === outcome).map(({ slot }) => +slot)
    assert.deepEqual(slotsOf('succeeded'), times)
    assert.ok(slotsOf('missed').length > 0)
  })

test('a job that is resumed during a slow read runs at its next planned time', async () => {
  const fleet = createFleet(at('00:00'))
  const [replica, { leases }] = [fleet.replica(), fleet.replica()]
  replica.schedule({ cron: '* * * * * *' })
  await fleet.until(at('00:00:03'))
  await fleet.env.runUntil(leases.pauseJob('job'))
  await fleet.until(at('00:00:05.900'))
  fleet.intercept = ({ method, name }) => method === 'readRecord' && name === 'job' && replica.sleep(900)
  await fleet.until(at('00:00:06.400'))
  fleet.intercept = () => {}
  await fleet.env.runUntil(leases.resumeJob('job'))
  await fleet.until(at('00:00:08.900'))
  const seconds = fleet.starts.map(({ plannedAt }) => new Date(plannedAt).getUTCSeconds())
  assert.deepEqual(seconds, [1, 2, 3, 7, 8])
  assert.deepEqual(fleet.warnings, [])
})

test('stop() waits for the run without aborting it, and close() limits it', async () => {
  const { leases, other, advance, runUntil, close } = testLeases()
  const running = []
  const work = (lease) =>
    new Promise((resolve) => running.push({ lease, resolve }) && lease.signal.addEventListener('abort', resolve))
  const [stopped, closed] = ['stopped', 'closed'].map((key) =>
    schedule(leases, key, { cron: '@hourly', onError() {} }, work),
  )
  await advance(HOUR)
  const first = running.find(({ lease }) => lease.key === 'stopped')
  const stopping = settling(stopped.stop())
  await advance(MINUTE)
  assert.deepEqual([stopping.state, stopped.nextRun, first.lease.held], ['pending', null, true])
  first.resolve()
  await runUntil(leases.close({ drainMs: MINUTE }))
  assert.deepEqual([stopping.state, closed.nextRun, running.length], ['resolved', null, 2])
  const runs = await Promise.all(['stopped', 'closed'].map(async (key) => (await other.history(key)).runs[0]))
  assert.deepEqual(
    runs.map(({ outcome, error }) => error ?? outcome),
    ['succeeded', 'LeaseLostError ERR_LEASE_LOST closed'],
  )
  assert.throws(() => schedule(leases, 'late', NIGHTLY, work), { code: 'ERR_LEASE_CLOSED' })
  await close()
})

test('holdfast/testing runs a year', async () => {
  await using clock = testLeases()
  let runs = 0
  schedule(clock.leases, 'job', { cron: '@monthly' }, () => runs++)
  await clock.advance(365 * DAY)
  assert.equal(runs, 12)
})

test('bad options throw at once and name the field', async () => {
  await using clock = testLeases()
  for (const [options, message] of [
    [{ cron: '61 * * * *' }, /minute field/],
    [{ cron: '0 25 * * *' }, /hour field/],
    [{ cron: '0 0 32 * *' }, /day of month field/],
    [{ cron: '0 0 * * funday' }, /day of week field/],
    [{ cron: '0 0 30 2 *' }, /never matches/],
    [{ cron: '* * * *' }, /five fields/],
    [{ cron: '2030-01-01T00:00:00' }, /write five fields/],
    [{ cron: '@sometimes' }, /is invalid/],
    [{ cron: '@reboot' }, /is invalid/],
    [{}, /cron must be a string/],
    ['@daily', /in the options/],
    [{ ...NIGHTLY, timeZone: 'Mars/Olympus' }, /timeZone must be an IANA name/],
    [{ ...NIGHTLY, timezone: 'UTC' }, /unknown option "timezone"/],
    [{ ...NIGHTLY, catchUpMs: 0 }, /catchUpMs must be/],
    [{ ...NIGHTLY, retries: -1 }, /retries must be/],
  ])
    assert.throws(() => schedule(clock.leases, 'job', options, () => {}), message)
})
