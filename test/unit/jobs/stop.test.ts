/** `stopJob()` and pending retries, in virtual time at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { createFleet, MINUTE, SECOND } from '../../support/simulation/fleet.js'
import { callTo, holdBack } from '../../support/simulation/held-calls.js'

const untilAborted = (lease) => once(lease.signal, 'abort')
const fail = () => Promise.reject(new RangeError())

/** Two replicas and an operator, 20 s after the first planned time. */
async function setUp(work, options = {}, leasesOptions = {}) {
  const fleet = createFleet('2030-01-01T00:09:50Z')
  const alerts = []
  const all = { cron: '*/10 * * * *', retries: 9, onError() {}, onAlert: (each) => alerts.push(each), ...options }
  const replicas = [0, -SECOND].map((skewMs) => fleet.replica({ skewMs, hasSteadyWall: false, ...leasesOptions }))
  for (const replica of replicas) replica.schedule(all, work)
  const { leases } = fleet.replica({ label: 'operator' })
  await fleet.env.advance(30 * SECOND)
  const wait = (promise) => fleet.env.runUntil(promise)
  const stop = (key = 'job') => wait(leases.stopJob(key, { by: 'ana', waitMs: 10 * SECOND }))
  return { fleet, replicas, leases, alerts, wait, stop }
}

test('a stopped run fails, names who asked, is reported once and is not retried', async () => {
  for (const options of [{}, { retries: 0 }, { idlePollMs: Infinity }]) {
    const { fleet, alerts, stop } = await setUp(untilAborted, options)
    const { outcome, run } = await stop()
    assert.deepEqual([outcome, run.outcome, run.stoppedBy], ['stopped', 'failed', 'ana'])
    assert.deepEqual([await stop(), (await fleet.history()).retry], [{ outcome: 'not-running' }, undefined])
    await fleet.env.advance(MINUTE)
    assert.deepEqual(
      alerts.map(({ summary }) => summary),
      ['stopped by ana'],
    )
    await fleet.env.advance(10 * MINUTE)
    assert.deepEqual([await fleet.outcomes(), fleet.warnings], [['running', 'failed'], []])
  }
})

test('work that ignores the request keeps its lease, and its success counts', async () => {
  const { fleet, stop } = await setUp((lease, _run, self) => lease.held && self.sleep(2 * MINUTE))
  assert.deepEqual([(await stop()).outcome, (await fleet.history()).stop.by], ['asked', 'ana'])
  await fleet.env.advance(3 * MINUTE)
  assert.deepEqual([await fleet.outcomes(), (await fleet.history()).stop], [['succeeded'], undefined])
  assert.deepEqual(fleet.warnings, [])
})

test('a run whose process dies before it reads the request is not retried', async () => {
  const { fleet, replicas, stop } = await setUp(untilAborted)
  void replicas[0].kill()
  await stop()
  await fleet.env.advance(5 * MINUTE)
  assert.deepEqual(await fleet.outcomes(), ['unknown'])
})

test('a pending retry is shown until it is cancelled, paused or too late', async () => {
  for (const end of [
    async ({ stop }) => assert.equal((await stop()).outcome, 'retry-cancelled'),
    async ({ wait, leases }) => assert.equal((await wait(leases.pauseJob('job', { by: 'ana' }))).by, 'ana'),
    ({ replicas, fleet }) => replicas.map((each) => each.kill()) && fleet.env.advance(10 * MINUTE),
  ]) {
    const world = await setUp(fail)
    const { fleet } = world
    await fleet.env.advance(5 * SECOND)
    const count = fleet.starts.length
    const [plannedAt, until] = [new Date('2030-01-01T00:10Z'), new Date('2030-01-01T00:19:59.999Z')]
    const { from, ...retry } = (await fleet.history()).retry
    assert.deepEqual(retry, { plannedAt, attempt: count + 1, maxAttempts: 10, until })
    assert.ok(fleet.starts.at(-1).at < +from && from < until)
    await end(world)
    assert.equal((await fleet.history()).retry, undefined)
    await fleet.env.advance(3 * MINUTE)
    assert.equal(fleet.starts.length, count)
    assert.deepEqual(fleet.warnings, [])
  }
})

/** Each sends mail while its check passes, and then returns. */
const CHECKS = {
  held: (handle) => handle.held,
  signal: (handle) => !handle.signal.aborted,
  'assertHeld()': (handle) => handle.assertHeld() ?? true,
  'a caught assertHeld()': (handle) =>
    Promise.resolve()
      .then(() => handle.assertHeld() ?? true)
      .catch(() => false),
}
const HANDLES = {
  'its lease': (lease, _leases, send) => send(lease),
  'a nested run()': (_lease, leases, send) => leases.run('job', send),
  'a nested runAll()': (_lease, leases, send) => leases.runAll(['job', 'other'], send),
}

for (const [how, check] of Object.entries(CHECKS))
  test(`work that watches ${how} stops and counts as stopped, and keeps its key until it ends`, async () => {
    for (const [name, withHandle] of Object.entries(HANDLES))
      for (const retries of [0, 9]) {
        let [sent, cleanedUp] = [0, undefined]
        const work = (lease, _run, { leases, sleep }) =>
          withHandle(lease, leases, async (handle) => {
            try {
              for (; sent < 600 && (await check(handle)); sent++) await sleep(SECOND)
            } finally {
              await sleep(MINUTE)
              await lease.renew()
              cleanedUp = [(await leases.inspect('job')).fence === lease.fence, leases.heldKeys().includes('job')]
            }
          })
        const { fleet, stop } = await setUp(work, { retries }, { reentrant: true })
        await stop()
        await fleet.env.advance(3 * MINUTE)
        const { runs } = await fleet.history()
        assert.ok(sent < 30, `${name} sent ${sent}`)
        assert.deepEqual([cleanedUp, runs.map(({ stoppedBy }) => stoppedBy)], [[true, true], ['ana']], name)
      }
  })

test('with retry, a named slot of once() runs again after a stop, and a time stays used', async () => {
  const { fleet, wait, stop } = await setUp(() => {})
  const { leases, sleep } = fleet.replica()
  const [again, done] = [
    { ran: true, value: 1 },
    { ran: false, reason: 'done', outcome: 'failed' },
  ]
  for (const [options, work, next] of [
    [{ slot: 'v42', retry: true }, untilAborted, again],
    [{ slot: 'v43', retry: false }, untilAborted, done],
    [{ slot: new Date(0), retry: true }, untilAborted, done],
    [{ slot: 'ignores the stop', retry: true }, () => sleep(8 * SECOND), { ...done, outcome: 'succeeded' }],
  ]) {
    const result = leases.once('export', options, work)
    const ended = work === untilAborted ? assert.rejects(result, { reason: 'revoked', message: /by ana/ }) : result
    await fleet.env.advance(SECOND)
    assert.equal((await stop('export')).outcome, work === untilAborted ? 'stopped' : 'ended')
    await wait(ended)
    assert.deepEqual(await wait(leases.once('export', options, () => 1)), next)
  }
  await assert.rejects(stop('exprot'), { code: 'ERR_LEASE_NO_JOB' })
  await assert.rejects(leases.stopJob('export', { by: '' }), /by/)
})

test('a stopped time of once() is recorded at the end of its work if the store refused that at the stop', async () => {
  const { fleet, wait, stop } = await setUp(() => {})
  const { leases, sleep } = fleet.replica()
  const options = { slot: new Date(0), retry: true }
  const result = leases.once('export', options, async () => {
    fleet.intercept = ({ method, name }) => method === 'writeRecord' && name === 'export' && fail()
    await sleep(8 * SECOND)
    fleet.intercept = () => {}
  })
  await fleet.env.advance(SECOND)
  assert.equal((await stop('export')).outcome, 'ended')
  assert.equal((await wait(result)).ran, true)
  assert.deepEqual(await wait(leases.once('export', options, () => 1)), {
    ran: false,
    reason: 'done',
    outcome: 'succeeded',
  })
  assert.deepEqual(fleet.warnings, [])
})

test('a cancelled retry stays cancelled when a triggered run is stopped', async () => {
  let work = fail
  const { fleet, leases, replicas, wait, stop } = await setUp((lease) => work(lease), { cron: '10 * * * *' })
  void replicas[1].kill()
  await fleet.env.advance(2 * MINUTE)
  assert.equal((await stop()).outcome, 'retry-cancelled')
  work = untilAborted
  await wait(leases.triggerJob('job', { waitMs: 6 * SECOND }))
  const count = fleet.starts.length
  assert.deepEqual([(await stop()).outcome, (await fleet.history()).retry], ['stopped', undefined])
  await fleet.env.advance(5 * MINUTE)
  assert.equal(fleet.starts.length, count)
  assert.deepEqual(fleet.warnings, [])
})

test("on a test's clock, the polls for a stop end with the run", async () => {
  const fleet = createFleet('2030-01-01T00:00:30Z')
  fleet.replica().schedule({ cron: '@daily' }, (_lease, _run, self) => self.sleep(5 * SECOND))
  await fleet.until('2030-01-10T12:00Z')
  let polls = 0
  fleet.intercept = ({ name }) => name.endsWith('inbox') && polls++
  await fleet.until('2030-01-11T12:00Z')
  assert.ok(polls > 0 && polls < 10, `${polls} polls`)
  assert.deepEqual(fleet.warnings, [])
})

for (const [when, method, name] of [
  ['has begun', 'acquire', 'job'],
  ['is being counted', 'writeRecord', 'job#holdfast-history'],
])
  test(`a stop of a pending retry also stops the retry that ${when} when the request is stored`, async () => {
    const fleet = createFleet('2030-01-01T00:09:50Z')
    const replica = fleet.replica({ ttlMs: MINUTE })
    replica.schedule({ cron: '*/10 * * * *', retries: 9, onError() {} }, (lease, { attempt }) =>
      attempt === 1 ? fail() : lease.held && untilAborted(lease),
    )
    while (!(await fleet.history())?.retry) await fleet.env.advance(100)
    const retry = await holdBack(fleet, callTo(method, name))
    const result = replica.leases.stopJob('job', { by: 'ana', waitMs: 10 * SECOND })
    const store = await holdBack(fleet, callTo('writeRecord', 'job#holdfast-control'))
    for (const deliver of method === 'acquire' ? [retry, store] : [store, retry]) {
      deliver()
      await fleet.env.advance(SECOND)
    }
    await fleet.env.advance(MINUTE)
    const [{ attempt, stoppedBy }] = (await fleet.history()).runs
    assert.deepEqual([attempt, stoppedBy, fleet.warnings], [2, 'ana', []])
    assert.equal((await result).outcome, method === 'acquire' ? 'stopped' : 'retry-cancelled')
  })

test('a stop that arrives while a failure is recorded does not use up the time of once()', async () => {
  const fleet = createFleet('2030-01-01T00:00Z')
  const { leases, sleep } = fleet.replica({ ttlMs: MINUTE })
  const run = (work) => leases.once('job', { everyMs: 60 * MINUTE, retry: true }, work)
  const failed = assert.rejects(
    run(() => sleep(10 * SECOND).then(fail)),
    RangeError,
  )
  const deliver = await holdBack(fleet, callTo('writeRecord', 'job#holdfast-history'), 2)
  await fleet.env.runUntil(leases.stopJob('job'))
  await fleet.env.advance(SECOND)
  deliver()
  await fleet.env.runUntil(failed)
  assert.deepEqual([await fleet.env.runUntil(run(() => 1)), fleet.warnings], [{ ran: true, value: 1 }, []])
})

test('a cancelled retry stays cancelled if the store loses its data', async () => {
  const { fleet, leases, wait, stop } = await setUp(fail)
  const holder = await wait(leases.acquire('job', { waitMs: MINUTE }))
  assert.equal((await stop()).outcome, 'retry-cancelled')
  await fleet.env.advance(10 * SECOND)
  const { length } = fleet.starts
  fleet.loseData()
  await wait(holder.release())
  await fleet.env.advance(3 * MINUTE)
  assert.equal(fleet.starts.length, length)
})
