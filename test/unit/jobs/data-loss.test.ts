/** What operators are told when the store may have lost a run, and when a shutdown or a rerun follows a failure. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setImmediate } from 'node:timers/promises'
import { formatHistory, formatJobTable } from '../../../src/cli/output/jobs.js'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { createLeases, sleep } from '../../../src/index.js'
import { triggerUnlessRepeat } from '../../../src/jobs/control/rerun.js'
import { JOBS } from '../../../src/jobs/shared.js'
import { createFleet, DAY, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const at = (time: string) => Date.parse(`2030-01-01T${time}Z`)
const rerunOf = (time: string) => `?job=job&confirm=rerun&planned-at=${new Date(at(time)).toJSON()}`
const idle = (_lease, _run, _self): unknown => undefined

function setUp(options = {}) {
  const fleet = createFleet('2030-01-01T00:59:00Z')
  const alerts = []
  fleet.keepsWrites = true
  const start = (work = idle) => {
    const replica = fleet.replica({ hasSteadyWall: false })
    replica.schedule({ cron: '0 * * * *', onError() {}, onAlert: (alert) => alerts.push(alert), ...options }, work)
    return replica
  }
  /** Each reader is a new process. */
  const read = (use) => fleet.env.runUntil(use(fleet.replica().leases))
  const status = () => read((leases) => leases.history('job', { details: true }))
  const markup = async (query: string) => {
    await using leases = createLeases(fleet.server.connect(), { environment: fleet.env })
    const handler = fetchDashboard(leases, { canRead: () => true, authorize: () => 'ada' })
    return await (await handler(new Request(`http://localhost/${query}`))).text()
  }
  const page = async (query = '?job=job') => (await markup(query)).replace(/<[^>]*>/g, ' ').replace(/\s+/g, ' ')
  const cli = async () => formatHistory(await status(), [], fleet.now(), null)
  const lose = async (since: string, cause?: 'start' | 'promotion') => {
    await fleet.restore(at(since))
    if (cause) fleet.dataLoss = { cause, at: fleet.now() }
  }
  const rerun = async (time: string) => {
    assert.equal(
      typeof (await read((leases) => triggerUnlessRepeat(leases[JOBS], 'job', new Date(at(time))))),
      'object',
    )
    await fleet.env.advance(MINUTE)
  }
  return { fleet, alerts, start, read, status, markup, page, cli, lose, rerun }
}

const brief = (alerts) => alerts.map(({ outcome, unconfirmed, summary }) => [outcome, unconfirmed, summary])

for (const cause of ['start', 'promotion'] as const)
  test(`times whose records a ${cause} may have lost are said to have perhaps run`, async () => {
    const { fleet, alerts, start, status, page, cli, lose } = setUp({ catchUpMs: MINUTE })
    const first = start()
    await fleet.until(at('03:30'))
    first.kill()
    await lose('01:30', cause)
    assert.match(await cli(), /may have run for 2030-01-01 02:00/, 'before any replica has recorded it')
    await fleet.until(at('04:30'))
    start()
    await fleet.until(at('05:30'))
    assert.deepEqual(brief(alerts), [['missed', true, 'may have run']])
    assert.match(fleet.messages.join(), /missed 3 runs.* the job may have run/)
    fleet.dataLoss = undefined
    const table = formatJobTable([await status()], fleet.now(), null)
    for (const text of [await cli(), table, await page()])
      assert.match(text, /may have run for 2030-01-01 02:00[^,]*, 2030-01-01 03:00[^,]*, because/)
    assert.match(await page(rerunOf('02:00')), /The job may have run for [^,]*02:00[^,]*, because.* Confirm /)
    assert.doesNotMatch(await page(rerunOf('04:00')), /may have run.* Confirm /)
  })

test('a first start, and a loss after a miss was recorded, put nothing in doubt', async () => {
  const { fleet, alerts, start, cli } = setUp({ catchUpMs: MINUTE })
  fleet.dataLoss = { cause: 'start', at: fleet.now() }
  const first = start()
  await fleet.until(at('01:30'))
  first.kill()
  assert.deepEqual(alerts, [])
  await fleet.until(at('02:30'))
  start()
  await fleet.until(at('03:30'))
  fleet.dataLoss = { cause: 'promotion', at: fleet.now() }
  await fleet.until(at('04:30'))
  assert.deepEqual(brief(alerts), [['missed', undefined, undefined]])
  assert.doesNotMatch((await cli()) + fleet.messages, /may have/)
})

for (const [lossAt, doubted] of [
  ['03:30', undefined],
  ['04:00:30', true],
] as const)
  test(`a loss at ${lossAt} puts no earlier or later miss in doubt`, async () => {
    const { fleet, alerts, start, read, cli } = setUp({ catchUpMs: MINUTE })
    start()
    await fleet.until(at('01:30'))
    await read((leases) => leases.acquire('job'))
    await fleet.until(at(lossAt))
    fleet.dataLoss = { cause: 'promotion', at: fleet.now() }
    await fleet.until(at('06:30'))
    const expected = [undefined, undefined, doubted, undefined, undefined].map((each) => [1, each])
    assert.deepEqual(
      alerts.map(({ count, unconfirmed }) => [count, unconfirmed]),
      expected,
    )
    const text = await cli()
    assert.match(text, doubted ? /5 planned times may not have run/ : /5 planned times failed or were missed/)
    assert.equal(/may have run for ([^,]*), because/.exec(text)?.[1].slice(11, 16), doubted && '04:00')
  })

test('a doubt is added to the cause of a miss', async () => {
  const { fleet, alerts, start, cli } = setUp({ catchUpMs: MINUTE })
  start()
  await fleet.until(at('01:55'))
  fleet.store = 'down'
  await fleet.until(at('02:10'))
  fleet.store = 'up'
  fleet.dataLoss = { cause: 'start', at: fleet.now() }
  await fleet.until(at('02:40'))
  assert.match(alerts.at(-1).summary, /^StoreUnavailableError.*; may have run$/)
  assert.match(await cli(), /although it may have run: .*could not use the store \(StoreUnavailableError/)
})

test('a run that is restored while the store does not say why it was lost is in doubt', async () => {
  const { fleet, alerts, start, lose } = setUp()
  start()
  await fleet.until(at('02:00:50'))
  await lose('01:30')
  Object.defineProperty(fleet, 'dataLoss', { get: () => assert.fail('connection reset') })
  await fleet.until(at('02:50'))
  assert.deepEqual(brief(alerts), [['unknown', true, 'a failover may have lost its writes']])
})

test('a success that is in doubt causes a warning, and is a problem for a day', async () => {
  const { fleet, start, status, lose } = setUp({ cron: '0 1 1 * *', onAlert: undefined })
  start()
  await fleet.until(at('01:00:50'))
  await lose('00:59:50', 'promotion')
  await fleet.env.advance(DAY - HOUR)
  assert.equal((await status()).problem, 'failed')
  await fleet.env.advance(2 * HOUR)
  const { state, problem, runs } = await status()
  assert.deepEqual([state, problem, runs[0].outcome, !!runs[0].dataLossAt], ['ok', undefined, 'unknown', true])
  assert.deepEqual(fleet.warnings, ['HOLDFAST_JOB_FAILOVER'])
})

test('a failover that loses many runs of a job causes one alert', async () => {
  const { fleet, alerts, start, status, lose } = setUp({ cron: '* * * * *' })
  start()
  start()
  await fleet.until(at('01:30:20'))
  await lose('01:10:20', 'promotion')
  await fleet.until(at('01:34:30'))
  assert.ok((await status()).runs.filter(({ dataLossAt }) => dataLossAt).length > 3)
  await fleet.until(at('01:50'))
  assert.deepEqual(brief(alerts), [['unknown', true, 'a failover may have lost its writes']])
})

test('a listing waits only once for a store that is slow to report a loss', async () => {
  const { fleet, start } = setUp({ catchUpMs: MINUTE })
  const replica = start()
  for (let count = 1; count < 300; count++) replica.schedule({ cron: '0 * * * *', catchUpMs: MINUTE }, idle, `${count}`)
  await fleet.until(at('00:59:30'))
  replica.kill()
  await fleet.until(at('01:30'))
  const store = fleet.server.connect()
  const probe = store.probe.bind(store)
  let probes = 0
  store.probe = async (call) => {
    probes++
    await sleep(fleet.env.clock, 2 * SECOND)
    return probe(call)
  }
  await using leases = createLeases(store, { environment: fleet.env })
  const listing = Array.fromAsync(leases.jobs())
  // A long listing also yields to the real event loop.
  while (!(await Promise.race([listing, setImmediate()]))) await fleet.env.advance(20)
  const jobs = await listing
  assert.deepEqual([jobs.filter(({ problem }) => problem === 'overdue').length, probes], [300, 1])
})

test('a replica that has to restore runs doubts its misses, even if the store reports no loss', async () => {
  const { fleet, start, cli, lose } = setUp({ catchUpMs: MINUTE })
  const [cutOff, other] = [start(), start()]
  await fleet.until(at('02:30'))
  fleet.intercept = ({ replica }) => replica === cutOff && Promise.reject(new Error('unreachable'))
  await fleet.until(at('03:30'))
  other.kill()
  await lose('01:30')
  fleet.intercept = () => {}
  await fleet.until(at('03:50'))
  assert.match(await cli(), /may have run for 2030-01-01 03:00/)
})

for (const [when, failoverAt] of [
  ['after', '02:00:50'],
  ['during', '02:00:02.900'],
])
  test(`a success whose record a failover loses ${when} the run alerts once, and can be rerun`, async () => {
    const { fleet, alerts, start, status, page, cli, lose, rerun } = setUp({ retries: 3 })
    const work = (_lease, _run, self) => self.sleep(3 * SECOND)
    for (let count = 0; count < 3; count++) start(work)
    await fleet.until(at(failoverAt))
    await lose('01:30', 'promotion')
    await fleet.until(at('02:50'))
    assert.deepEqual(brief(alerts), [['unknown', true, 'a failover may have lost its writes']])
    assert.deepEqual([fleet.starts.length, (await status()).problem], [2, 'failed'])
    for (const text of [await cli(), await page(), await page('')])
      assert.match(text, /failover may have lost its writes/)
    assert.match(await page(rerunOf('02:00')), /The job succeeded for .* may have lost its writes.* Confirm /)
    assert.match(await cli(), /check its data.* needs --force/)
    await rerun('02:00')
    assert.deepEqual([fleet.starts.length, (await status()).problem, alerts.length], [3, undefined, 1])
  })

test('a success stays one if a failover has kept it, or if something else has lost it', async () => {
  for (const [since, cause] of [['02:01', 'promotion'], ['01:30', 'start'], ['00:00']] as const) {
    const { fleet, alerts, start, status, lose } = setUp()
    start()
    await fleet.until(at('01:10'))
    fleet.dataLoss = { cause: 'promotion', at: fleet.now() }
    await fleet.until(at('02:10'))
    await lose(since, cause)
    await fleet.until(at('02:50'))
    assert.deepEqual([alerts, (await status()).runs.map(({ outcome }) => outcome)], [[], ['succeeded', 'succeeded']])
  }
})

const DAILY = { cron: '0 1 * * *', retries: 1, retryDelayMs: 5 * MINUTE, recordErrors: true }
const linger = (_lease, _run, self) => self.sleep(HOUR)

test("the next run is the retry, and the job's error outlasts a shutdown during it", async () => {
  const { fleet, start, status, markup, page, cli } = setUp(DAILY)
  const { leases } = start((lease, run, self) =>
    run.attempt === 1 ? Promise.reject(new Error('upstream 503')) : linger(lease, run, self),
  )
  await fleet.until(at('01:01:30'))
  assert.match(await markup(''), /data-label="Next run"><time datetime="2030-01-01T01:05:00/)
  assert.match(await cli(), /next run +2030-01-01 01:05:00/)
  assert.match(formatJobTable([await status()], fleet.now(), null), /replica 1 +01:05/)
  await fleet.until(at('01:07'))
  await fleet.env.runUntil(leases.close())
  for (const text of [await page(), await cli()]) assert.match(text, /shut down.*upstream 503/s)
})

test('a run that is resumed after a shutdown is no failure', async () => {
  const { fleet, start, status, page, cli } = setUp(DAILY)
  const { leases } = start(linger)
  await fleet.until(at('01:01'))
  await fleet.env.runUntil(leases.close())
  assert.match(await page(), /job Interrupted .*because its process shut down\..* Attempt 2 of 3/)
  start(linger)
  await fleet.until(at('01:10'))
  const { state, problem, lastFailure } = await status()
  assert.deepEqual([state, problem, lastFailure], ['running', undefined, undefined])
  for (const text of [await page(), await page(''), await cli()]) assert.doesNotMatch(text, /fail|drainMs/i)
})

test('a run that nobody resumes is a failure', async () => {
  const { fleet, start, status, cli } = setUp(DAILY)
  const { leases } = start(linger)
  await fleet.until(at('01:01'))
  await fleet.env.runUntil(leases.close())
  await fleet.until(at('03:00'))
  const { problem, lastFailure } = await status()
  assert.deepEqual([problem, lastFailure?.outcome], ['failed', 'lost'])
  assert.match(await cli(), /raise drainMs/)
})

test('a run that nobody resumes replaces an older failure, also once it has left the history', async () => {
  const { fleet, start, status } = setUp({ retries: 1, catchUpMs: MINUTE })
  const { leases } = start((lease, run, self) =>
    +run.plannedAt === at('01:00') ? Promise.reject(new Error('older')) : linger(lease, run, self),
  )
  await fleet.until(at('02:01'))
  await fleet.env.runUntil(leases.close())
  await fleet.until(at('02:30'))
  start()
  for (const time of ['02:40', '16:30']) {
    await fleet.until(at(time))
    assert.equal(Number((await status()).lastFailure?.slot), at('02:00'))
  }
})

test('a shutdown that has cost a retry is not marked as interrupted', async () => {
  const { fleet, start, status } = setUp({ cron: '0 1 * * *', retries: 1 })
  for (let count = 0; count < 6; count++) {
    const { leases } = start(linger)
    await fleet.env.advance(2 * MINUTE)
    await fleet.env.runUntil(leases.close())
  }
  const { runs, lastFailure } = await status()
  assert.deepEqual([runs[0].interrupted, runs[1].interrupted, lastFailure?.attempt], [undefined, true, 6])
})

test('a failure is marked as resolved by a rerun of its own time, and by no other success', async () => {
  const { fleet, start, page, cli, rerun } = setUp()
  start((_lease, { plannedAt, triggered }) => triggered || +plannedAt > at('01:00') || Promise.reject(new Error('no')))
  await fleet.until(at('02:10'))
  assert.doesNotMatch(await page(), /resolved/i)
  await rerun('01:00')
  assert.match(await page(), /Last failure Failed Resolved by a rerun .* Runs .*Failed Resolved by a rerun/)
  assert.match(await cli(), /last failure .*resolved by a rerun/)
})

test('the next planned time counts as queued, also once it is due', async () => {
  const { fleet, start, read } = setUp()
  const replica = start()
  await fleet.until(at('01:30'))
  replica.kill()
  for (const time of ['01:31', '02:10']) {
    await fleet.until(at(time))
    assert.equal(await read((leases) => triggerUnlessRepeat(leases[JOBS], 'job', new Date(at('02:00')))), 'queued')
  }
})
