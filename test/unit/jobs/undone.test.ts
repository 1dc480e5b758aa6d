/** What the dashboard and the CLI say about planned times that were not done, and about runs that may hang. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { formatJobTable } from '../../../src/cli/output/jobs.js'
import { assess } from '../../../src/dashboard/health.js'
import { describeDropped } from '../../../src/display/dropped-times.js'
import { describeLongRun } from '../../../src/display/long-run.js'
import { missedTimes } from '../../../src/display/missed-times.js'
import { remedies } from '../../../src/display/remedies.js'
import {
  countUndone,
  dependsOnEarlierRuns,
  describeUndone,
  timeToRerun,
  undoneTimes,
} from '../../../src/display/undone.js'
import { historyRecord } from '../../../src/jobs/history/format.js'
import { OPERATOR_API } from '../../../src/jobs/operator-api.js'
import { statusesOf } from '../../../src/jobs/queries.js'
import { JOBS } from '../../../src/jobs/shared.js'
import { createFleet, DAY, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const FIRST = Date.parse('2030-01-01T02:30Z')
const EARLIER = /earlier times may be undone too/
const hour = (index: number) => FIRST + index * HOUR
const hours = (from: number, to: number) => Array.from({ length: to - from + 1 }, (_, index) => from + index)

/** The job runs every hour, and its times are numbered from 0. */
async function setUp(options = {}) {
  const fleet = createFleet('2030-01-01T02:00Z')
  const { leases } = fleet.replica({ label: 'ada' })
  let replica: ReturnType<typeof fleet.replica>
  const numberOf = (time: Date) => (+time - FIRST) / HOUR
  const self = {
    fleet,
    leases,
    work: (_lease, _run, _replica): unknown => undefined,
    wait: (promise) => fleet.env.runUntil(promise),
    job: () => fleet.history('job', { details: true }),
    offered: async () => undoneTimes(await self.job()).map(({ slot }) => numberOf(slot)),
    main: async () => numberOf(timeToRerun(await self.job())),
    needsAttention: async () => assess(await self.job(), fleet.now()).group === 'problems',
    async start(more = {}) {
      replica = fleet.replica({ hasSteadyWall: false })
      const all = { cron: '30 * * * *', catchUpMs: 10 * MINUTE, onError() {}, ...options, ...more }
      replica.schedule(all, (...args) => self.work(...args))
      await fleet.env.advance(MINUTE)
    },
    kill: () => void replica.kill(),
    after: (index: number) => fleet.until(hour(index) + 20 * MINUTE),
    async miss(last: number, more = {}) {
      self.kill()
      await self.after(last)
      await self.start(more)
    },
    async press(index: number) {
      const obstacle = await self.wait(leases[OPERATOR_API].rerun('job', new Date(hour(index)), 'ada', missedTimes))
      await fleet.env.advance(15 * SECOND)
      return obstacle
    },
    async pressAll() {
      const pressed = []
      for (let index = await self.main(); index >= 0; index = await self.main()) {
        assert.equal(await self.press(index), undefined)
        assert.equal(fleet.starts.at(-1).plannedAt, hour(index))
        pressed.push(index)
      }
      return pressed
    },
    trigger: (time?: number) =>
      self.wait(leases.triggerJob('job', { plannedAt: time && new Date(time), waitMs: MINUTE })),
    dropped: async (pauses?: number) =>
      describeDropped(await self.job(), fleet.now(), pauses)
        ?.match(/\S+ \S+(?= \+0000)/g)
        .map((text) => numberOf(new Date(`${text}Z`))),
  }
  await self.start()
  return self
}

const failUnlessTriggered = (_lease, { triggered }) => assert.ok(triggered)
const untilStopped = ({ signal }) => once(signal, 'abort').then(() => signal.throwIfAborted())

for (const [retries, failures, redone] of [
  [3, 3, hours(0, 2)],
  [0, 7, hours(0, 6)],
  [5, 3, hours(1, 2)],
  [0, 12, hours(2, 11)],
])
  test(`with ${retries} retries, each of ${failures} failed times is redone, or said to have left`, async () => {
    const it = await setUp({ retries })
    it.work = failUnlessTriggered
    await it.after(failures - 1)
    assert.equal(EARLIER.test(describeUndone(await it.job())), (retries + 1) * failures > 10)
    assert.deepEqual(await it.pressAll(), redone)
    assert.equal(await it.needsAttention(), redone.length < failures)
    const note = countUndone(await it.job())
    if (redone.length < failures) assert.match(note, EARLIER)
    else assert.equal(note, undefined)
  })

test('attempts that a retry has made up for are not reported when they reach the end of the list', async () => {
  const it = await setUp({ retries: 2 })
  it.work = (_lease, { attempt }) => assert.equal(attempt, 3)
  for (const index of hours(0, 7)) {
    await it.after(index)
    assert.deepEqual([countUndone(await it.job()), countUndone(await it.fleet.history())], [undefined, undefined])
  }
})

test('a listing reads earlier runs only if they can change the note, and reads no record twice', async (t) => {
  const it = await setUp({ retries: 1 })
  const jobs = it.leases[JOBS]
  const spies = [t.mock.method(jobs.archiver, 'peek'), t.mock.method(jobs.controls, 'peek')]
  const countReads = async () => {
    for (const { mock } of spies) mock.resetCalls()
    const histories = new Map([['job', await it.wait(jobs.sideRecords.peek(historyRecord('job')))]])
    const { value: job } = await it.wait(statusesOf(jobs, ['job'], histories, 'replicas', dependsOnEarlierRuns).next())
    const [archive, control] = spies.map(({ mock }) => mock.callCount())
    assert.ok(job)
    assert.equal(countUndone(job), countUndone(await it.job()))
    return { archive, control }
  }
  it.work = failUnlessTriggered
  await it.after(6)
  assert.deepEqual(await countReads(), { archive: 0, control: 1 })
  it.work = (_lease, { attempt }) => assert.equal(attempt, 2)
  await it.after(11)
  assert.deepEqual(await countReads(), { archive: 1, control: 1 })
  await it.trigger()
  assert.deepEqual(await countReads(), { archive: 1, control: 1 })
})

test('each missed time is offered until it has succeeded, in any order', async () => {
  const it = await setUp()
  await it.miss(3)
  assert.match(describeUndone(await it.job()), /^4 planned times .*: \S+ 02:30:00 .* 03:30:00 .* 04:30:00 .* 05:30:00 /)
  for (const [index, left] of [
    [1, [0, 2, 3]],
    [3, [0, 2]],
    [0, [2]],
  ]) {
    assert.deepEqual([await it.press(index), await it.press(index), await it.offered()], [undefined, 'succeeded', left])
    assert.match(countUndone(await it.job()), new RegExp(`^${left.length} planned.* not been rerun successfully$`))
  }
  assert.deepEqual([await it.press(1.5), await it.press(-1)], ['unlisted', 'unlisted'])
  assert.deepEqual([await it.pressAll(), describeUndone(await it.job())], [[2], undefined])
})

test('of more than ten missed times the last ten are offered, and the others stay in view', async () => {
  const it = await setUp()
  await it.miss(12)
  assert.match(describeUndone(await it.job()), /^13 planned times .*: 3 missed before \S+ 05:30:00 \+0000, \S+ 05:30/)
  assert.deepEqual(await it.pressAll(), hours(3, 12))
  assert.match(describeUndone(await it.job()), EARLIER)
})

test('a miss that reruns have displaced from the list is still reported', async () => {
  const it = await setUp()
  await it.miss(5)
  await it.after(11)
  for (const index of hours(0, 3)) assert.equal(await it.press(index), undefined)
  assert.deepEqual(await it.offered(), [])
  assert.match(describeUndone(await it.job()), EARLIER)
})

for (const [cron, offered] of [
  ['30 0-23 * * *', hours(0, 4)],
  ['0,30 * * * *', [4]],
  ['30 1,3,4,5,6 * * *', [4]],
  ['30 2,3,5,6 * * *', [4]],
  ['30 2,3,4,5,7 * * *', [4]],
])
  test(`after a change to "${cron}", ${offered.length} of five missed times are offered`, async () => {
    const it = await setUp()
    await it.miss(4)
    it.kill()
    await it.start({ cron })
    assert.deepEqual(await it.offered(), offered)
    assert.match(countUndone(await it.job()), /^5 planned/)
    assert.equal(await it.press(2), offered.includes(2) ? undefined : 'unlisted')
  })

test('the times of a pause between two outages are not offered', async () => {
  const it = await setUp()
  it.kill()
  await it.after(1)
  await it.wait(it.leases.pauseJob('job', { forMs: 2 * HOUR }))
  await it.miss(5)
  assert.deepEqual(
    [await it.offered(), await it.dropped()],
    [
      [0, 1, 4, 5],
      [2, 3],
    ],
  )
  assert.deepEqual([await it.press(2), await it.pressAll()], ['unlisted', [0, 1, 4, 5]])
})

for (const last of [0, 2])
  for (const by of ['triggers', 'planned runs'])
    test(`a success that ${by} displace before the entry of ${last + 1} missed times is not repeated`, async () => {
      // The jitter lets a trigger for the time go first, and its run then makes the schedule miss that time.
      const it = await setUp({ jitterMs: 5 * MINUTE })
      it.work = (_lease, _run, replica) => it.fleet.starts.length === 1 && replica.sleep(last * HOUR + 15 * MINUTE)
      await it.fleet.until(by === 'triggers' ? FIRST : FIRST - MINUTE)
      await it.trigger(FIRST)
      await it.after(last)
      for (let count = 1; count <= 9; count++) {
        await (by === 'triggers' ? it.trigger() : it.after(last + count))
        assert.ok(!(await it.offered()).includes(0))
      }
      assert.deepEqual([(await it.fleet.outcomes()).at(-1), await it.press(0)], ['missed', 'unlisted'])
    })

test('the times that a clock ahead has recorded as missed are not offered before they come', async () => {
  const it = await setUp()
  it.kill()
  await it.after(1)
  const ahead = it.fleet.replica({ skewMs: 3 * HOUR })
  ahead.schedule({ cron: '30 * * * *', catchUpMs: 10 * MINUTE })
  await it.fleet.env.advance(MINUTE)
  assert.equal((await it.job()).runs[0].count, 5)
  assert.deepEqual([await it.offered(), await it.press(3), await it.press(4)], [[0, 1], 'unlisted', 'unlisted'])
})

test('triggers that have expired do not bring back a time whose success they push out of the list', async () => {
  const it = await setUp()
  await it.after(8)
  it.kill()
  for (let count = 0; count < 2; count++) await it.trigger(FIRST)
  await it.after(9)
  assert.ok((await it.job()).runs.every(({ slot, outcome }) => +slot !== FIRST || outcome === 'missed'))
  assert.deepEqual([await it.offered(), await it.press(0)], [[9], 'succeeded'])
})

for (const retries of [0, 1])
  test(`a time is not rerun while a slow clock lets a replica ${retries ? 'retry' : 'start'} it`, async () => {
    const it = await setUp({ retries })
    it.work = (_lease, _run, replica) => replica.kill()
    if (retries === 0) it.kill()
    await it.fleet.until(FIRST + 10 * MINUTE + 10 * SECOND)
    const obstacle = await it.press(0)
    it.fleet.replica({ skewMs: -50 * SECOND }).schedule({ cron: '30 * * * *', catchUpMs: 10 * MINUTE, retries })
    await it.after(0)
    assert.deepEqual([obstacle, it.fleet.starts.length, (await it.job()).state], ['queued', retries + 1, 'ok'])
  })

test('a time that has succeeded is not offered after a further trigger for it has failed', async () => {
  const it = await setUp()
  await it.after(0)
  it.work = () => assert.fail()
  await it.trigger(hour(0))
  assert.deepEqual([await it.offered(), await it.press(0)], [[], 'succeeded'])
})

for (const cause of ['failed', 'missed'])
  test(`after a rerun, the other ${cause} times need attention until the schedule succeeds`, async () => {
    const it = await setUp()
    it.work = failUnlessTriggered
    await (cause === 'failed' ? it.after(3) : it.miss(3))
    it.work = () => {}
    const seen = []
    for (const step of [
      () => it.trigger(),
      () => it.press(0),
      () => it.after(4),
      () => it.trigger(),
      () => it.press(1),
    ]) {
      await step()
      assert.equal((await it.job()).problem, undefined)
      seen.push(await it.needsAttention())
    }
    assert.deepEqual(seen, [false, true, false, false, true])
    assert.deepEqual([await it.press(2), await it.press(3), await it.needsAttention()], [undefined, undefined, false])
  })

for (const [what, time] of [
  ['was never planned', FIRST - 3 * DAY + MINUTE],
  ['has yet to come', hour(20)],
  ['has succeeded and left the list', hour(0)],
])
  test(`a failed trigger for a time that ${what} is not offered`, async () => {
    const it = await setUp()
    await it.after(time === hour(0) ? 11 : 0)
    it.work = () => assert.fail()
    await it.trigger(time)
    assert.deepEqual([(await it.job()).problem, await it.offered()], ['failed', []])
  })

test('a failed rerun of a time that has left the list is offered, even after a change of schedule', async () => {
  const it = await setUp()
  it.work = () => assert.fail()
  await it.after(9)
  await it.trigger(FIRST)
  assert.equal((await it.offered())[0], 0)
  await it.miss(9, { cron: '45 0 1 1 *' })
  await it.miss(30, { cron: '45 0 1 1 *' })
  await it.trigger(FIRST)
  assert.equal((await it.offered())[0], 0)
})

test('a "Run now" that fails, expires or is stopped is no planned time, but a stopped rerun is', async () => {
  const it = await setUp()
  const stop = async (time?: number) => {
    it.work = untilStopped
    await it.trigger(time)
    assert.equal((await it.wait(it.leases.stopJob('job', { waitMs: MINUTE }))).outcome, 'stopped')
  }
  const advice = async () =>
    remedies(await it.job(), (...words) => words.join(' '), it.fleet.now()).map(([, line]) => line)
  await stop()
  assert.deepEqual([await it.main(), await advice()], [Number.NaN, ['history --clear']])
  await stop(FIRST - 3 * DAY + MINUTE)
  it.work = () => assert.fail()
  await it.trigger()
  // The same time keeps the markers of the steps that have committed.
  const rerun = `trigger --planned-at ${(await it.job()).runs[0].slot.toISOString()}`
  assert.deepEqual([await advice(), describeUndone(await it.job())], [[rerun, 'history --clear'], undefined])
  it.kill()
  await it.trigger()
  await it.miss(1)
  assert.ok((await it.job()).runs.some(({ trigger, outcome }) => trigger && outcome === 'missed'))
  await stop(hour(0))
  assert.deepEqual([await it.main(), await it.offered()], [0, [0, 1]])
  assert.match(countUndone(await it.job()), /^2 planned/)
})

test('a pause drops the times within it, apart from those that a trigger has run', async () => {
  const it = await setUp()
  const pauseUntil = async (time: number) => {
    await it.wait(it.leases.pauseJob('job'))
    await it.fleet.until(time)
    await it.wait(it.leases.resumeJob('job'))
  }
  await pauseUntil(hour(0) - MINUTE)
  await it.fleet.until(hour(0) + MINUTE)
  await pauseUntil(hour(3) + MINUTE)
  assert.deepEqual(await it.dropped(), [1, 2, 3])
  await it.trigger(hour(2))
  await it.after(4)
  assert.deepEqual([await it.dropped(), await it.offered(), await it.press(1)], [[1, 3], [], 'unlisted'])
  await pauseUntil(hour(5) + MINUTE)
  assert.deepEqual([await it.dropped(), await it.dropped(1)], [[1, 3, 5], [5]])
  await pauseUntil(hour(17) + MINUTE)
  assert.deepEqual(await it.dropped(1), hours(8, 17))
  assert.match(describeDropped(await it.job(), it.fleet.now()), /^more than 10 /)
  assert.equal((await it.job()).problem, undefined)
  await it.after(28)
  assert.equal(await it.dropped(), undefined)
})

for (const [pausedAfterMs, dropped] of [
  [5 * MINUTE, [0]],
  [15 * MINUTE, undefined],
])
  test(`a waiting time is ${dropped ? 'dropped by a pause in' : 'missed if a pause follows'} its window`, async () => {
    const it = await setUp()
    it.kill()
    await it.fleet.until(FIRST + pausedAfterMs)
    await it.wait(it.leases.pauseJob('job', { forMs: MINUTE }))
    await it.miss(0)
    assert.deepEqual([await it.dropped(), await it.offered(), it.fleet.starts], [dropped, dropped ? [] : [0], []])
  })

for (const [durations, longAfterMs] of [
  [[SECOND, 2 * MINUTE, SECOND], 20 * MINUTE],
  [[SECOND, SECOND, SECOND], 10 * MINUTE],
  [[3 * MINUTE, ...Array(12).fill(SECOND)], 30 * MINUTE],
  [[SECOND, SECOND], undefined],
])
  test(`with ${durations.length} successes, a run is long after ${longAfterMs ?? 'no number of'} ms`, async () => {
    const it = await setUp()
    it.work = (_lease, _run, replica) => replica.sleep(durations[it.fleet.starts.length - 1] ?? DAY)
    const from = hour(durations.length)
    await it.fleet.until(from + (longAfterMs ?? HOUR) - 10 * SECOND)
    assert.equal(describeLongRun(await it.job(), it.fleet.now()), undefined)
    await it.fleet.env.advance(20 * SECOND)
    const job = await it.job()
    const table = formatJobTable([job], it.fleet.now(), null)
    assert.equal(/running \(unusually long\).*^job: .*unusually long/ms.test(table), !!longAfterMs, table)
    assert.deepEqual([job.state, job.problem], ['running', undefined])
  })
