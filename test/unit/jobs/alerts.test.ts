/** `onAlert`, in virtual time at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Registry } from 'prom-client'
import { StoreError } from '../../../src/index.js'
import { prometheus } from '../../../src/integrations/metrics/index.js'
import { createFleet, DAY, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'
import { callTo, holdBack } from '../../support/simulation/held-calls.js'

const fail = () => Promise.reject(new RangeError('secret'))
const die = (_lease, _run, replica) => replica.kill()

/** Three replicas of an hourly job, ten minutes before the first planned time. */
async function setUp(options, work, listener = (_replica): unknown => undefined, hasSteadyWall = true) {
  const fleet = createFleet('2030-01-01T00:50Z')
  const alerts = []
  const boot = (own = {}) => {
    const replica = fleet.replica({ hasSteadyWall })
    const onAlert = (alert) => {
      alerts.push({ ...alert, by: replica.name, at: fleet.now() })
      return listener(replica)
    }
    const job = replica.schedule({ cron: '0 * * * *', onError() {}, onAlert, ...options, ...own }, work)
    return Object.assign(replica, { job })
  }
  const replicas = [boot(), boot(), boot()]
  await fleet.env.advance(10 * SECOND)
  const heard = () =>
    alerts.map(({ outcome, plannedAt, count = 1 }) => `${outcome} ${plannedAt.toISOString().slice(11, 16)} ${count}`)
  return { fleet, boot, replicas, alerts, heard }
}

test('the replica that ran the last attempt reports it once, with its error', async () => {
  const { fleet, boot, alerts, heard } = await setUp({ retries: 2 }, fail, ({ sleep }) => sleep(50 * SECOND))
  await fleet.until('2030-01-01T01:30Z')
  boot()
  await fleet.until('2030-01-01T02:30Z')
  assert.deepEqual(heard(), ['failed 01:00 1', 'failed 02:00 1'])
  const { key, attempt, summary, error, label, by } = alerts[0]
  const runner = fleet.starts[2].replica
  assert.deepEqual(
    [key, attempt, summary, error.message, label, by],
    ['job', 3, 'RangeError', 'secret', runner, runner],
  )
  assert.deepEqual(fleet.warnings, [])
})

test('a failure that a retry makes good is not reported, and one that gets no retry is', async () => {
  const retried = await setUp({ retries: 1 }, (_lease, { attempt }) => attempt === 1 && fail())
  await retried.fleet.until('2030-01-01T03:30Z')
  assert.deepEqual([retried.fleet.starts.length, retried.heard()], [6, []])
  const late = await setUp({ retries: 1 }, (_lease, _run, { sleep }) => sleep(HOUR + MINUTE).then(fail))
  await late.fleet.until('2030-01-01T02:02Z')
  assert.deepEqual(late.heard(), ['failed 01:00 1'])
})

test('a survivor reports a crash soon after the lease ends, also that of a triggered run', async () => {
  const { fleet, alerts, heard } = await setUp({}, die, undefined, false)
  await fleet.until('2030-01-01T01:01Z')
  assert.deepEqual([heard(), alerts[0].label], [['unknown 01:00 1'], fleet.starts[0].replica])
  await fleet.env.runUntil(fleet.replica().leases.triggerJob('job'))
  await fleet.until('2030-01-01T01:02Z')
  assert.deepEqual([heard()[1], alerts[1].triggered], ['unknown 01:01 1', true])
  await fleet.until('2030-01-01T01:59Z')
  assert.equal(alerts.length, 2)
})

test('another replica reports a failure whose reporter dies, or has no listener', async () => {
  let hasDied = false
  const dieOnce = (replica) => {
    if (hasDied) return undefined
    hasDied = true
    return replica.kill()
  }
  const { fleet, alerts } = await setUp({}, fail, dieOnce)
  await fleet.until('2030-01-01T01:05Z')
  assert.deepEqual(
    alerts.map(({ error, summary }) => [!!error, summary]),
    [
      [true, 'RangeError'],
      [false, 'RangeError'],
    ],
  )
  const quiet = await setUp({ onAlert: undefined }, fail)
  await quiet.fleet.until('2030-01-01T01:05Z')
  const heard = []
  quiet.boot({ onAlert: ({ outcome }) => heard.push(outcome) })
  await quiet.fleet.env.advance(MINUTE)
  assert.deepEqual(heard, ['failed'])
})

test('each missed time is counted once, and a pause causes none', async () => {
  const { fleet, boot, replicas, heard } = await setUp({ catchUpMs: MINUTE })
  for (const replica of replicas) replica.kill()
  await fleet.until('2030-01-01T03:30Z')
  const { leases } = fleet.replica()
  const lease = await fleet.env.runUntil(leases.acquire('job'))
  boot()
  boot()
  await fleet.until('2030-01-01T04:30Z')
  await fleet.env.runUntil(leases.pauseJob('job', { forMs: 2 * HOUR }))
  await fleet.until('2030-01-01T06:10Z')
  await fleet.env.runUntil(lease.release())
  await fleet.until('2030-01-01T07:30Z')
  assert.deepEqual([heard(), fleet.starts.length], [['missed 03:00 3', 'missed 04:00 1'], 1])
})

test('while the store stays down, every replica reports what could not start, and the runner its loss', async () => {
  const { fleet, alerts, heard } = await setUp({ catchUpMs: MINUTE }, (_lease, _run, { sleep }) => sleep(10 * MINUTE))
  await fleet.until('2030-01-01T01:01Z')
  fleet.store = 'down'
  await fleet.until('2030-01-01T02:03Z')
  assert.deepEqual(heard(), ['lost 01:00 1', 'missed 02:00 1', 'missed 02:00 1', 'missed 02:00 1'])
  assert.match(alerts[1].summary, /ERR_LEASE_UNAVAILABLE/)
})

test('a job that fails every second has each failure reported once', async () => {
  const { fleet, alerts, replicas } = await setUp({ cron: '* * * * * *' }, fail)
  await fleet.env.advance(MINUTE)
  await fleet.env.runUntil(Promise.all(replicas.map(({ job }) => job.stop())))
  const times = (list) => list.map(({ plannedAt }) => +plannedAt).sort()
  assert.deepEqual(times(alerts), times(fleet.starts))
  assert.ok(alerts.length > 60)
  assert.deepEqual(fleet.warnings, [])
})

test('a new listener hears nothing of failures that later runs have long replaced', async () => {
  let runs = 0
  const { fleet, boot } = await setUp({ cron: '0 1 * * *', onAlert: undefined }, () => ++runs < 3 && fail())
  await fleet.env.advance(2 * DAY + 2 * HOUR)
  const heard = []
  boot({ onAlert: (alert) => heard.push(alert) })
  await fleet.env.advance(MINUTE)
  assert.deepEqual([await fleet.outcomes(), heard], [['succeeded', 'failed', 'failed'], []])
  assert.deepEqual(fleet.warnings, [])
})

test('the replicas share seven calls of a listener that throws or hangs, count them, and go on', async () => {
  for (const listener of [fail, () => new Promise(() => {})]) {
    const { fleet, heard, replicas } = await setUp({}, fail, listener)
    const registry = new Registry()
    for (const { leases } of replicas) prometheus(leases, registry)
    await fleet.until('2030-01-01T02:50Z')
    assert.deepEqual(heard(), [...Array(7).fill('failed 01:00 1'), ...Array(7).fill('failed 02:00 1')])
    assert.deepEqual([...new Set(fleet.warnings)], ['HOLDFAST_SCHEDULE_ERROR', 'HOLDFAST_ALERT_DROPPED'])
    assert.match(await registry.metrics(), /alerts_total{outcome="failed"} 14\n.*alerts_total{outcome="dropped"} 2\n/)
  }
})

test('an alert arrives once if the receiver is down for 20 s, or out of reach for the runner', async () => {
  for (const trouble of ['down', 'out of reach']) {
    let delivered = 0
    const { fleet, alerts } = await setUp({}, fail, async ({ name }) => {
      if (trouble === 'down' && fleet.now() < alerts[0].at + 20 * SECOND) throw new Error('refused')
      if (trouble === 'out of reach' && name === alerts[0].by) throw new Error('no route')
      delivered++
    })
    await fleet.until('2030-01-01T01:30Z')
    assert.equal(delivered, 1, trouble)
  }
})

test('stop() tries a waiting alert once more, and leaves it to the next replica', async () => {
  const { fleet, boot, replicas, alerts } = await setUp({}, fail, () => alerts.length < 3 && fail())
  await fleet.until('2030-01-01T01:00:02Z')
  await fleet.env.runUntil(Promise.all(replicas.map(({ job }) => job.stop())))
  assert.equal(alerts.length, 2)
  boot()
  await fleet.until('2030-01-01T01:30Z')
  assert.equal(alerts.length, 3)
})

test('an hour without the store causes two unconfirmed alerts in each replica, and then the whole count', async () => {
  const { fleet, alerts } = await setUp({ cron: '* * * * *' })
  fleet.store = 'down'
  await fleet.env.advance(HOUR)
  fleet.store = 'up'
  await fleet.env.advance(3 * MINUTE)
  assert.deepEqual(
    alerts.map(({ unconfirmed, count }) => unconfirmed ?? count),
    [...Array(6).fill(true), 59],
  )
})

test('a replica that is cut off confirms nothing', async () => {
  const { fleet, alerts, replicas } = await setUp({ cron: '* * * * *' })
  fleet.intercept = ({ replica }) => replica === replicas[0] && Promise.reject(new StoreError('no route', 'none'))
  await fleet.env.advance(10 * MINUTE)
  fleet.intercept = () => {}
  await fleet.env.advance(10 * MINUTE)
  assert.deepEqual([alerts.map(({ unconfirmed }) => unconfirmed), fleet.starts.length], [[true], 20])
})

test('a run that succeeds while the store is down or grants nothing is not reported as dead', async () => {
  for (const state of ['down', 'grace'])
    for (const seconds of [20, 45, 70, 118]) {
      const { fleet, heard } = await setUp({}, (_lease, _run, { sleep }) => sleep(15 * SECOND))
      await fleet.until('2030-01-01T01:00:10Z')
      fleet.store = state
      await fleet.env.advance(seconds * SECOND)
      fleet.store = 'up'
      await fleet.env.advance(2 * MINUTE)
      assert.deepEqual([heard(), await fleet.outcomes()], [[], ['succeeded']], `${state} for ${seconds} s`)
    }
})

test('an expired trigger is reported once, also in a pause or by a later replica', async () => {
  const { fleet, boot, replicas, alerts, heard } = await setUp(
    { cron: '0 0 * * *', catchUpMs: MINUTE },
    undefined,
    undefined,
    false,
  )
  const { leases } = fleet.replica()
  await fleet.env.runUntil(Promise.all([leases.pauseJob('job'), leases.acquire('job')]))
  await fleet.env.runUntil(leases.triggerJob('job'))
  await fleet.until('2030-01-01T00:52Z')
  assert.deepEqual([heard(), alerts[0]?.triggered], [['missed 00:50 1'], true])
  for (const replica of replicas) replica.kill()
  await fleet.env.runUntil(leases.triggerJob('job'))
  await fleet.env.advance(5 * MINUTE)
  boot()
  await fleet.env.advance(5 * MINUTE)
  assert.deepEqual(heard(), ['missed 00:50 1', 'missed 00:52 1'])
})

const isAlerts = (name: string) => name.endsWith('#holdfast-alerts')

/** Leaves one replica, whose first failure is the oldest in a full record of reports. */
async function withFullRecord(options) {
  const setting = await setUp({ cron: '* * * * *', ...options }, fail)
  const { fleet, replicas } = setting
  for (const replica of replicas.slice(1)) replica.kill()
  fleet.intercept = ({ method, name, args }) => {
    if (method !== 'writeRecord' || !isAlerts(name)) return
    const reported = [...JSON.parse(args[1].value).reported, ...Array.from({ length: 63 }, (_, n) => `trigger-${n}`)]
    args[1] = { ...args[1], value: JSON.stringify({ alerts: 1, reported }) }
  }
  await fleet.until('2030-01-01T00:51:30Z')
  fleet.intercept = () => {}
  return setting
}

test('a failure is not reported again after a long series of misses', async () => {
  const { fleet, heard } = await withFullRecord({ catchUpMs: SECOND })
  await fleet.env.runUntil(fleet.replica().leases.acquire('job', { ttlMs: DAY }))
  await fleet.env.advance(3 * MINUTE)
  assert.deepEqual(heard(), ['failed 00:51 1', 'missed 00:52 1', 'missed 00:53 1', 'missed 00:54 1'])
})

test('a replica does not repeat its reports if their record is full and cannot be written', async () => {
  const { fleet, heard } = await withFullRecord({})
  fleet.intercept = ({ method, name }) =>
    method === 'writeRecord' && isAlerts(name) && Promise.reject(new StoreError('denied', 'none'))
  await fleet.env.advance(3 * MINUTE)
  assert.deepEqual(heard(), ['failed 00:51 1', 'failed 00:52 1', 'failed 00:53 1', 'failed 00:54 1'])
})

test('a replica reports at once the times that its own long run makes it miss', async () => {
  const options = { cron: '* * * * *', catchUpMs: SECOND }
  const { fleet, replicas, heard } = await setUp(options, (_lease, _run, { sleep }) => sleep(HOUR))
  for (const replica of replicas.slice(1)) replica.kill()
  await fleet.until('2030-01-01T00:53:15Z')
  assert.deepEqual(heard(), ['missed 00:52 1', 'missed 00:53 1'])
})

test('a listener that is slower than the failures builds no backlog, and stop() ends soon', async () => {
  const { fleet, replicas, alerts } = await setUp({ cron: '*/10 * * * * *' }, fail, ({ sleep }) => sleep(50 * SECOND))
  for (const replica of replicas.slice(1)) replica.kill()
  await fleet.env.advance(2 * MINUTE)
  const from = fleet.now()
  await fleet.env.runUntil(replicas[0].job.stop())
  assert.ok(fleet.now() - from < 3 * MINUTE, `stop() took ${fleet.now() - from} ms`)
  const reported = alerts.map(({ plannedAt }) => +plannedAt)
  const own = fleet.starts.filter(({ replica }) => replica === replicas[0].name)
  assert.deepEqual(
    own.filter(({ plannedAt }) => !reported.includes(plannedAt)),
    [],
  )
  assert.deepEqual(fleet.warnings, [])
})

test('a crash is reported although the pauses cannot be read', async () => {
  const { fleet, heard } = await setUp({}, die)
  fleet.intercept = ({ name }) => name.endsWith('#holdfast-control') && Promise.reject(new StoreError('denied', 'none'))
  await fleet.until('2030-01-01T01:05Z')
  assert.deepEqual(heard(), ['unknown 01:00 1'])
})

const HISTORY = 'job#holdfast-history'

/** The 01:00 run succeeds, but the history refuses its end until `fleet.intercept` is replaced. */
async function withUnsavedSuccess(count: number) {
  const world = await setUp({}, (_lease, _run, { sleep }) => sleep(10 * SECOND))
  const { fleet, replicas } = world
  for (const replica of replicas.slice(count)) void replica.kill()
  await fleet.until('2030-01-01T01:00:05Z')
  fleet.intercept = (call) => callTo('writeRecord', HISTORY)(call) && Promise.reject(new StoreError('full', 'none'))
  return world
}

test('a replica does not report its own success as dead if it cannot record the end', async () => {
  const { fleet, heard } = await withUnsavedSuccess(1)
  await fleet.env.advance(5 * MINUTE)
  assert.deepEqual([await fleet.outcomes(), heard()], [['unknown'], []])
})

test('an answer from before the end of the wait does not prove a run dead, however late it arrives', async () => {
  const { fleet, replicas, heard } = await withUnsavedSuccess(2)
  const watcher = replicas.find(({ name }) => name !== fleet.starts[0].replica)
  for (const [method, name] of [
    ['release', 'job#holdfast-alerts'],
    ['inspect', 'job'],
    ['peekRecord', HISTORY],
  ]) {
    const deliver = await holdBack(fleet, callTo(method, name, watcher))
    deliver()
  }
  watcher.clock.pause(10 * SECOND)
  fleet.intercept = () => {}
  await fleet.env.advance(MINUTE)
  assert.deepEqual([await fleet.outcomes(), heard()], [['succeeded'], []])
})

test('a new listener hears nothing of an expired trigger that was cleared from the history', async () => {
  const { fleet, boot, replicas, heard } = await setUp({ catchUpMs: MINUTE })
  const { leases } = fleet.replica()
  for (const replica of replicas) void replica.kill()
  await fleet.env.runUntil(leases.triggerJob('job'))
  await fleet.env.advance(2 * MINUTE)
  await fleet.env.runUntil(leases.clearHistory('job'))
  boot()
  await fleet.env.advance(MINUTE)
  assert.deepEqual([heard(), fleet.warnings], [[], []])
})

test('a first run that hangs has its misses reported, even if its time came while schedule() was called', async () => {
  const fleet = createFleet('2030-01-01T00:59:59.990Z')
  const replica = fleet.replica({ hasSteadyWall: false })
  const heard = []
  const onAlert = ({ outcome, plannedAt }) => void heard.push(`${outcome} ${plannedAt.toISOString().slice(11, 19)}`)
  replica.schedule({ cron: '*/10 * * * * *', onAlert }, () => new Promise(() => {}))
  replica.clock.block(20)
  await fleet.until('2030-01-01T01:00:40Z')
  assert.deepEqual(fleet.started(), ['2030-01-01T01:00'])
  assert.deepEqual(heard, ['missed 01:00:10', 'missed 01:00:20'])
})
