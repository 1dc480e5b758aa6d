/** Follows "Moving a job" of docs/guides/operating-jobs.md in virtual time, and keeps a separate record of the runs. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, sleep } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { section } from '../../support/repository/manual.js'
import { createFleet, DAY, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const FIRST = Date.parse('2030-01-01T00:00Z')
const WORK_MS = 40 * SECOND
/** `timer` is another scheduler, which has a log and no store. `once` is called several times in each period. */
type Place = { by: 'timer' | 'schedule' | 'once'; store?: 'a' | 'b'; key?: string; sharesRecords?: true }
type Job = { cron: string; periodMs: number; idlePollMs?: number }

const FREQUENT: Job = { cron: '*/5 * * * *', periodMs: 5 * MINUTE }
/** Days of polling at the default rate would take most of this file's time. */
const NIGHTLY: Job = { cron: '0 0 * * *', periodMs: DAY, idlePollMs: 4 * MINUTE }
const HERE: Place = { by: 'schedule', store: 'a', key: 'job' }
const ONCE: Place = { ...HERE, by: 'once' }
const MOVES: Record<string, [Place, Place]> = {
  'from another scheduler': [{ by: 'timer' }, HERE],
  'to another store': [HERE, { ...HERE, store: 'b' }],
  'to another key': [HERE, { ...HERE, key: 'renamed' }],
  'to a store that shares the records': [
    { ...HERE, sharesRecords: true },
    { ...HERE, sharesRecords: true },
  ],
  'with once(), to another store': [ONCE, { ...ONCE, store: 'b' }],
  'from once() to a schedule with another key': [ONCE, { ...HERE, key: 'renamed' }],
}

function createWorld({ cron, periodMs, idlePollMs }: Job) {
  const env = virtualEnvironment('moving', { wallMs: FIRST - 10 * SECOND })
  const servers = { a: memoryServer({ environment: env }), b: memoryServer({ environment: env }) }
  const now = () => env.clock.wall()
  const connect = ({ store }: Place) => createLeases(servers[store].connect(), { environment: env, onWarning() {} })
  /** Times are counted in periods since `FIRST`. */
  const numberOf = (time: number | Date) => Math.floor((+time - FIRST) / periodMs)
  const timeOf = (number: number) => FIRST + number * periodMs
  const ran: number[] = []
  const finished: number[] = []
  const log: number[] = []
  const alerts: string[] = []
  let [running, overlaps] = [0, 0]

  async function work(number: number, signal?: AbortSignal) {
    ran.push(number)
    if (running++ > 0) overlaps++
    await sleep(env.clock, WORK_MS, { signal })
    running--
    if (!signal?.aborted) finished.push(number)
  }

  function repeat(everyMs: number, call: () => Promise<unknown>) {
    const stop = new AbortController()
    const loop = (async () => {
      for (;;) {
        await sleep(env.clock, everyMs - (now() % everyMs), { signal: stop.signal }).catch(() => {})
        if (stop.signal.aborted) return
        await call()
      }
    })()
    return () => {
      stop.abort()
      return loop
    }
  }

  /** Returns a function that stops the replica, and resolves when its run has ended. */
  function startReplica(place: Place, drainMs: number): () => Promise<unknown> {
    if (place.by === 'timer')
      return repeat(periodMs, () => {
        log.push(numberOf(now()))
        return work(numberOf(now()))
      })
    const leases = connect(place)
    if (place.by === 'once') {
      const stop = repeat(periodMs / 5, () =>
        leases.once(place.key, { everyMs: periodMs }, () => work(numberOf(now()))),
      )
      return () => stop().then(() => leases.close())
    }
    const options = { cron, idlePollMs, onAlert: ({ outcome }) => void alerts.push(outcome) }
    schedule(leases, place.key, options, ({ signal }, { plannedAt }) => work(numberOf(plannedAt), signal))
    return () => leases.close({ drainMs })
  }

  async function operate<T>(place: Place, act: (leases) => Promise<T>): Promise<T> {
    const leases = connect(place)
    return await env.runUntil(act(leases).finally(() => leases.close()))
  }

  const status = (place: Place) => operate(place, (leases) => leases.history(place.key))

  return {
    ran,
    finished,
    alerts,
    now,
    operate,
    status,
    overlaps: () => overlaps,
    isRunning: () => running > 0,
    current: () => numberOf(now()),
    advance: (ms: number) => env.advance(ms),
    until: (number: number, laterMs = 0) => env.advance(Math.max(timeOf(number) + laterMs - now(), 0)),
    start(place: Place, drainMs = MINUTE) {
      const stops = Array.from({ length: place.by === 'timer' ? 1 : 2 }, () => startReplica(place, drainMs))
      return () => env.runUntil(Promise.all(stops.map((stop) => stop())))
    },
    /** Returns the times that an operator sees to have run, in the history or the other scheduler's log. */
    async shown(place: Place): Promise<number[]> {
      if (place.by === 'timer') return log
      const runs = (await status(place))?.runs ?? []
      return runs.filter((run) => run.slot instanceof Date && run.outcome !== 'missed').map((run) => numberOf(run.slot))
    },
    /** Returns the times in the history for which no run has succeeded. */
    async failed(place: Place): Promise<number[]> {
      const runs = ((place.store && (await status(place))?.runs) || []).filter((run) => run.slot instanceof Date)
      const succeeded = runs.filter((run) => run.outcome === 'succeeded').map((run) => numberOf(run.slot))
      return runs.map((run) => numberOf(run.slot)).filter((number) => !succeeded.includes(number))
    },
    async rerun(place: Place, number: number) {
      if (place.by === 'timer') return await env.runUntil(work(number))
      const options = number === numberOf(now()) ? { everyMs: periodMs } : { slot: `rerun ${number}` }
      await operate(place, (leases) =>
        place.by === 'once'
          ? leases.once(place.key, { ...options, waitMs: MINUTE }, () => work(number))
          : leases.triggerJob(place.key, { plannedAt: new Date(timeOf(number)), waitMs: 10 * MINUTE }),
      )
    },
  }
}

type World = ReturnType<typeof createWorld>
interface Plan {
  /** Stops the old version. */
  stop(): Promise<unknown>
  /** What happens between steps 3 and 4. */
  gap?(): Promise<unknown>
  isRolling?: boolean
  isPaused?: boolean
  /** The part of the steps that a control leaves out. */
  omit?: 'clearing' | 'waiting for the period' | 'pausing' | 'noting failures'
}

/** Takes the six steps. Returns the times that step 5 found, and a function that stops the new version. */
async function move(world: World, from: Place, to: Place, { stop, gap, isRolling, isPaused, omit }: Plan) {
  if (!isRolling) await stop()
  const noted = Math.max(...(await world.shown(from)))
  const failed = omit === 'noting failures' ? [] : await world.failed(from)
  if (to.store && !to.sharesRecords)
    await world.operate(to, async (leases) => {
      if (omit !== 'clearing') await leases.clearHistory(to.key)
      if (!isPaused || omit === 'pausing') return
      await leases.once(to.key, { slot: `moved ${world.now()}` }, () => {})
      await leases.pauseJob(to.key)
    })
  await gap?.()
  if (to.by === 'once' && omit !== 'waiting for the period') await world.until(noted + 1)
  const stopNew = world.start(to)
  const lastBeforeStart = world.current()
  await world.advance(isRolling ? 10 * MINUTE : 5 * SECOND)
  if (isRolling) await stop()
  const shown = await world.shown(to)
  const found = isPaused ? [] : range(noted + 1, lastBeforeStart).filter((number) => !shown.includes(number))
  for (const number of [...failed, ...found]) await world.rerun(to, number)
  if (from.store && !from.sharesRecords)
    await world.operate(from, (leases) => leases.resumeJob(from.key).then(() => leases.clearHistory(from.key)))
  return { stop: stopNew, found }
}

const range = (first: number, last: number) => Array.from({ length: last - first + 1 }, (_, index) => first + index)

function assertEachRanOnce(world: World) {
  assert.deepEqual(
    world.ran.toSorted((a, b) => a - b),
    range(0, world.current()),
  )
  assert.equal(world.overlaps(), 0)
}

for (const [name, [from, to]] of Object.entries(MOVES)) {
  for (const [kind, job, skipped] of [
    ['frequent', FREQUENT, 2],
    ['nightly', NIGHTLY, 1],
  ] as const)
    test(`a ${kind} job moves ${name} and back, twice, during runs, and runs once for each time`, async () => {
      const world = createWorld(job)
      let stop = world.start(from)
      const found = []
      // The second and third moves return while the time that the other version has run could still be caught up.
      for (const [index, old, next, gaps] of [
        [0, from, to, skipped],
        [skipped + 1, to, from, 0],
        [skipped + 3, from, to, 0],
        [skipped + 5, to, from, skipped],
      ] as const) {
        await world.until(index, 10 * SECOND)
        assert.ok(world.isRunning())
        const moved = await move(world, old, next, { stop, gap: () => world.until(index + gaps, 50 * SECOND) })
        stop = moved.stop
        found.push(moved.found)
      }
      await world.until(2 * skipped + 6, 2 * MINUTE)
      assertEachRanOnce(world)
      // With shared records, the latest time is caught up, and the others are reported.
      const count = to.sharesRecords ? skipped - 1 : skipped
      // once() starts in the next period, whose call the operator makes.
      const awaited = (place: Place, number: number) => (place.by === 'once' ? [number] : [])
      assert.deepEqual(found, [
        range(1, count),
        awaited(from, skipped + 2),
        awaited(to, skipped + 4),
        range(skipped + 6, skipped + 5 + count),
      ])
      assert.deepEqual(world.alerts, to.sharesRecords ? found.flat().map(() => 'missed') : [])
      assert.equal(from.store && (await world.status(from)).problem, undefined)
      if (!to.sharesRecords) assert.equal(await world.status(to), null)
      await stop()
    })

  if (from.by !== 'once' && !from.sharesRecords)
    test(`a nightly job moves ${name} and back in rolling deploys between its runs`, async () => {
      const world = createWorld(NIGHTLY)
      const stop = world.start(from)
      await world.until(0, 2 * MINUTE)
      const moved = await move(world, from, to, { stop, isRolling: true })
      await world.until(1, 2 * MINUTE)
      const back = await move(world, to, from, { stop: moved.stop, isRolling: true })
      await world.until(2, 2 * MINUTE)
      assertEachRanOnce(world)
      assert.deepEqual([moved.found, back.found, world.alerts], [[], [], []])
      await back.stop()
    })

  if (from.store)
    test(`a paused job moves ${name}, back and again without a run, and a rollback keeps a later resume`, async () => {
      const world = createWorld(FREQUENT)
      let stop = world.start(from)
      await world.until(0, MINUTE)
      await world.operate(from, (leases) => leases.pauseJob(from.key))
      for (const [old, next] of [
        [from, to],
        [to, from],
        [from, to],
      ]) {
        stop = (await move(world, old, next, { stop, isPaused: true })).stop
        await world.advance(2 * FREQUENT.periodMs)
      }
      assert.deepEqual(world.ran, [0])
      await world.operate(to, (leases) => leases.resumeJob(to.key))
      await world.until(world.current() + 1, 2 * MINUTE)
      stop = (await move(world, to, from, { stop })).stop
      await world.until(world.current() + 1, 2 * MINUTE)
      assert.deepEqual(world.ran.slice(-2), [world.current() - 1, world.current()])
      assert.equal(new Set(world.ran).size, world.ran.length)
      await stop()
    })
}

test('a run that the stop interrupts is finished once after the move, but only if the operator notes it', async () => {
  for (const name of ['to another store', 'to another key', 'to a store that shares the records'])
    for (const [omit, expected] of [
      [undefined, [0, 1]],
      ['noting failures', [1]],
    ] as const) {
      const [from, to] = MOVES[name]
      const world = createWorld(FREQUENT)
      const stop = world.start(from, SECOND)
      await world.until(0, 10 * SECOND)
      const moved = await move(world, from, to, { stop, omit })
      await world.until(1, 2 * MINUTE)
      assert.deepEqual([world.finished, world.overlaps()], [expected, 0], name)
      await moved.stop()
    }
})

test('control: a rolling deploy runs a frequent job twice, with overlapping runs', async () => {
  for (const name of ['from another scheduler', 'to another store', 'to another key']) {
    const [from, to] = MOVES[name]
    const world = createWorld(FREQUENT)
    const stop = world.start(from)
    await world.until(0, MINUTE)
    await move(world, from, to, { stop, isRolling: true })
    assert.deepEqual([world.ran, world.overlaps()], [[0, 1, 1, 2, 2], 2], name)
  }
})

test('control: pausing the old key before a rename lets its run overlap one of the new key', async () => {
  const [from, to] = MOVES['to another key']
  const world = createWorld({ cron: '*/30 * * * * *', periodMs: 30 * SECOND })
  world.start(from)
  await world.until(0, 10 * SECOND)
  await world.operate(from, (leases) => leases.pauseJob(from.key))
  world.start(to)
  await world.until(1, 5 * SECOND)
  assert.equal(world.overlaps(), 1)
})

test('control: a stop and a start alone skip a nightly time without an alert', async () => {
  const [from, to] = MOVES['to another store']
  const world = createWorld(NIGHTLY)
  const stop = world.start(from)
  await world.until(1, -MINUTE)
  await stop()
  await world.until(1, MINUTE)
  world.start(to)
  await world.until(1, 2 * HOUR)
  assert.deepEqual([world.ran, world.alerts, (await world.status(to)).problem], [[0], [], undefined])
})

test('a schedule that returns repeats the latest time, unless its history is cleared', async () => {
  for (const [omit, expected] of [
    ['clearing', [0, 1, 1]],
    [undefined, [0, 1]],
  ] as const) {
    const [from, to] = MOVES['to another key']
    const world = createWorld(NIGHTLY)
    const stopOld = world.start(from)
    await world.until(0, 2 * HOUR)
    await stopOld()
    const stop = world.start(to)
    await world.until(1, 10 * MINUTE)
    await move(world, to, from, { stop, omit })
    assert.deepEqual(world.ran, expected)
  }
})

test('control: once() repeats the period in which it starts', async () => {
  const [from, to] = MOVES['with once(), to another store']
  const world = createWorld(FREQUENT)
  const stop = world.start(from)
  await world.until(0, 10 * SECOND)
  await move(world, from, to, { stop, omit: 'waiting for the period' })
  await world.until(0, 3 * MINUTE)
  assert.deepEqual(world.ran, [0, 0])
})

test('control: a pause does not move with the job', async () => {
  const [from, to] = MOVES['to another store']
  const world = createWorld(FREQUENT)
  const stop = world.start(from)
  await world.until(0, MINUTE)
  await world.operate(from, (leases) => leases.pauseJob(from.key))
  await move(world, from, to, { stop, isPaused: true, omit: 'pausing' })
  await world.until(1, MINUTE)
  assert.deepEqual(world.ran, [0, 1])
})

/** Runs the job until `time`, and then stops it. */
async function runUntil(fleet, cron: string, time: string) {
  const replica = fleet.replica()
  replica.schedule({ cron })
  await fleet.until(time)
  await fleet.env.runUntil(replica.leases.close())
}

test('a return to earlier times runs the job twice that day, unless its history is cleared', async () => {
  for (const clears of [false, true]) {
    const fleet = createFleet('2030-01-01T01:00Z')
    await runUntil(fleet, '0 4 * * *', '2030-01-01T01:10Z')
    const replica = fleet.replica()
    replica.schedule({ cron: '30 2 * * *' })
    await fleet.until('2030-01-01T04:05Z')
    if (clears) await fleet.env.runUntil(fleet.replica().leases.clearHistory('job'))
    await fleet.until('2030-01-01T04:10Z')
    await fleet.env.runUntil(replica.leases.close())
    await runUntil(fleet, '0 4 * * *', '2030-01-01T04:20Z')
    assert.deepEqual(fleet.started(), ['2030-01-01T02:30', ...(clears ? [] : ['2030-01-01T04:00'])])
  }
})

test('after a restore, a schedule repeats a time and reports false misses, unless its history is cleared', async () => {
  for (const clears of [false, true]) {
    const fleet = createFleet('2030-01-01T00:59Z')
    fleet.keepsWrites = true
    await runUntil(fleet, '*/5 * * * *', '2030-01-01T01:11Z')
    await fleet.restore(Date.parse('2030-01-01T01:01Z'))
    if (clears) await fleet.env.runUntil(fleet.replica().leases.clearHistory('job'))
    await runUntil(fleet, '*/5 * * * *', '2030-01-01T01:16Z')
    const minutes = fleet.started().map((time) => Number(time.slice(-2)))
    assert.deepEqual(minutes, clears ? [0, 5, 10, 15] : [0, 5, 10, 10, 15])
    assert.equal((await fleet.outcomes()).includes('missed'), !clears)
  }
})

test('the guide has the six steps that these tests take, in their order', () => {
  const steps = section('guides/operating-jobs', 'Moving a job')
    .split(/^\d\. /m)
    .slice(1)
  const patterns = [
    /Stop the job/,
    /Note the latest.*interrupted has failed/s,
    /--clear.*--slot "moved \$\(date\)".*pause/s,
    /Start.*period/s,
    /Rerun.*failed and missed times/s,
    /remove it/,
  ]
  assert.equal(steps.length, patterns.length)
  for (const [index, pattern] of patterns.entries()) assert.match(steps[index], pattern)
})
