/** What happens around a run: its own key, triggers and pauses during it, zone data, and clearing. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createFleet, DAY, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'

const DUE = Date.parse('2030-01-01T02:00Z')
const MONTHLY = { cron: '0 2 1 * *', onError() {} }
const nothing = () => {}
const fail = () => Promise.reject(new Error('the job failed'))

/** Hides from stack traces who awaits the call, as a queue does. */
const inCallback = (call) => new Promise((resolve) => queueMicrotask(() => call().then(() => resolve())))

function setUp() {
  const fleet = createFleet('2030-01-01T01:59Z')
  return { fleet, operator: fleet.replica().leases, wait: (promise) => fleet.env.runUntil(promise) }
}

test('a job that tries its own key in a callback gets a warning', async () => {
  for (const tryKey of [
    (leases) => leases.tryAcquire('job'),
    (leases) => leases.tryRun('job', nothing),
    (leases) => leases.acquire('job', { waitMs: SECOND }).catch(nothing),
    (leases) => leases.run('job', { waitMs: 30 * SECOND }, nothing).catch(nothing),
    (leases) => leases.once('job', { slot: 'a' }, nothing),
    (leases, sleep) => {
      const cancel = new AbortController()
      const waiting = leases.acquire('job', { signal: cancel.signal }).catch(nothing)
      return sleep(100).then(() => cancel.abort() ?? waiting)
    },
  ])
    for (const isSecond of [false, true]) {
      const { fleet } = setUp()
      const replica = fleet.replica()
      const leases = isSecond ? replica.connect() : replica.leases
      replica.schedule({ cron: '* * * * *' }, () => inCallback(() => tryKey(leases, replica.sleep)))
      await fleet.until(DUE + 3 * MINUTE)
      assert.deepEqual(fleet.warnings, ['HOLDFAST_SELF_DEADLOCK'], String(tryKey))
      assert.match(fleet.messages[0], /"job" held by the job with that key/)
    }
  const { fleet, operator, wait } = setUp()
  await wait(operator.once('job', { slot: 'a' }, () => inCallback(() => operator.tryAcquire('job'))))
  assert.deepEqual(fleet.warnings, ['HOLDFAST_SELF_DEADLOCK'])
})

test("a job's key in another namespace, and a second Leases with the same job, get no such warning", async () => {
  const { fleet, wait } = setUp()
  const replica = fleet.replica()
  await wait(fleet.replica({ namespace: 'other' }).leases.acquire('job'))
  const [other, second] = [replica.connect({ namespace: 'other' }), replica.connect()]
  const job = replica.leases.once('job', { slot: 'a' }, () =>
    replica.sleep(2 * MINUTE).then(() => other.tryAcquire('job')),
  )
  await fleet.env.advance(SECOND)
  const [{ value }, { reason }] = await wait(
    Promise.all([job, second.once('job', { slot: 'b', waitMs: MINUTE }, nothing)]),
  )
  assert.deepEqual([value, reason, fleet.warnings], [null, 'held', []])
})

test('overlapping calls of once(), and a lock in another process, get no such warning', async () => {
  const { fleet, operator, wait } = setUp()
  const { leases, sleep } = fleet.replica()
  const first = leases.once('job', { slot: 'a' }, () => sleep(MINUTE))
  await fleet.env.advance(SECOND)
  const results = await wait(
    Promise.all([leases.once('job', { slot: 'b' }, nothing), operator.tryAcquire('job'), first]),
  )
  assert.deepEqual([results[0].reason, results[1], fleet.warnings], ['held', null, []])
})

test('a trigger that expires during a run is a problem only until a run succeeds', async () => {
  for (const [ending, after] of [
    [nothing, ['ok', undefined]],
    [fail, ['failed', 'failed']],
  ]) {
    const { fleet, operator, wait } = setUp()
    fleet.replica().schedule(MONTHLY, (_lease, _run, self) => self.sleep(2 * HOUR).then(ending))
    const healthAt = async (at: number) => {
      await fleet.until(at)
      const { state, problem, runs } = await fleet.history()
      assert.equal(runs.filter(({ outcome, trigger }) => trigger && outcome === 'missed').length, 1)
      return [state, problem]
    }
    await fleet.until(DUE + 10 * MINUTE)
    await wait(operator.triggerJob('job'))
    assert.deepEqual(
      [await healthAt(DUE + 90 * MINUTE), await healthAt(DUE + 3 * HOUR)],
      [['running', 'overdue'], after],
    )
  }
})

test('a pause cancels a retry only if it has not ended before the attempt', async () => {
  for (const dies of [false, true])
    for (const [resumesAt, attempts] of [
      [6, [1, 2]],
      [21, [1]],
    ]) {
      const { fleet, operator, wait } = setUp()
      const work = (_lease, { attempt }, self) => attempt === 1 && self.sleep(20 * MINUTE).then(dies ? self.kill : fail)
      for (const skewMs of [SECOND, 0]) fleet.replica({ skewMs }).schedule({ ...MONTHLY, retries: 2 }, work)
      await fleet.until(DUE + 5 * MINUTE)
      await wait(operator.pauseJob('job', { forMs: (resumesAt - 5) * MINUTE }))
      await fleet.until(DUE + 20 * MINUTE - SECOND / 2)
      if (!dies) assert.equal((await fleet.history()).retry?.attempt, attempts[1])
      await fleet.until(DUE + HOUR)
      assert.deepEqual(
        fleet.starts.map(({ attempt }) => attempt),
        attempts,
      )
    }
})

test('a replica warns if another has computed other times from the same schedule', async () => {
  const { fleet } = setUp()
  const [outdated, current] = [fleet.replica(), fleet.replica()]
  // With other data, Vancouver has the offset of Phoenix all year.
  outdated.schedule({ cron: '30 2 * * *', timeZone: 'America/Phoenix' })
  fleet.intercept = ({ method, args }) => {
    if (method === 'writeRecord') args[1].value = args[1].value.replace('America/Phoenix', 'Etc/GMT+8')
  }
  await fleet.env.advance(SECOND)
  void outdated.kill()
  assert.deepEqual(fleet.warnings, [])
  current.schedule({ cron: '30 2 * * *', timeZone: 'Etc/GMT+8' })
  await fleet.env.advance(SECOND)
  assert.deepEqual(fleet.warnings, ['HOLDFAST_TIME_ZONE_DATA'])
  assert.ok(fleet.messages[0].includes(`2030-01-01T09:30:00.000Z`) && fleet.messages[0].includes(process.versions.tz))
})

/** Runs a failing job with an alert, a pause and a trigger. `records` lists what the store has of it. */
async function tenant(options = {}) {
  const { fleet, operator, wait } = setUp()
  const job = fleet.replica().schedule({ cron: '0 2 * * *', onError: nothing, onAlert: nothing, ...options }, fail)
  await fleet.until(DUE - 30 * SECOND)
  await wait(operator.triggerJob('job', { waitMs: MINUTE }))
  await wait(operator.pauseJob('job', { forMs: SECOND }))
  await fleet.until(DUE + 5 * SECOND)
  await wait(job.stop())
  const records = async (at: number) => {
    await fleet.until(at)
    const store = fleet.server.connect()
    const found = []
    for (const kind of ['history', 'control', 'alerts'])
      if (
        (
          await store.peekRecord(
            { namespace: 'default', name: `job#holdfast-${kind}` },
            { signal: new AbortController().signal },
          )
        ).length > 0
      )
        found.push(kind)
    return found
  }
  return { fleet, operator, wait, records }
}
const ALL = ['history', 'control', 'alerts']

test('the records of a cleared job expire with its slots', async () => {
  const { fleet, operator, wait, records } = await tenant()
  assert.equal(await wait(operator.clearHistory('job')), true)
  assert.deepEqual([await records(DUE + 7 * DAY), await records(DUE + 7 * DAY + 2 * HOUR)], [ALL, []])
  assert.deepEqual(
    [await wait(operator.clearHistory('job')), await records(DUE + 8 * DAY), fleet.warnings],
    [false, [], []],
  )
})

test('clearing a job again frees the record of an alert that was being delivered', async () => {
  const { fleet, operator, wait } = setUp()
  const replica = fleet.replica()
  const job = replica.schedule({ ...MONTHLY, onAlert: () => replica.sleep(20 * SECOND) }, fail)
  await fleet.until(DUE + 5 * SECOND)
  await wait(Promise.all([job.stop(), operator.clearHistory('job')]))
  assert.equal(await wait(operator.clearHistory('job')), false)
  await fleet.until(DUE + 70 * DAY)
  const key = { namespace: 'default', name: 'job#holdfast-alerts' }
  assert.deepEqual(await fleet.server.connect().peekRecord(key, { signal: new AbortController().signal }), [])
  assert.deepEqual(fleet.warnings, [])
})

test('they stay while the job is paused, and expire if it is cleared again afterwards', async () => {
  const { fleet, operator, wait, records } = await tenant()
  await wait(operator.pauseJob('job'))
  await wait(operator.clearHistory('job'))
  assert.deepEqual([await records(DUE + 400 * DAY), (await fleet.history()).state], [ALL, 'paused'])
  await wait(operator.resumeJob('job'))
  assert.deepEqual([await wait(operator.clearHistory('job')), await records(DUE + 408 * DAY)], [false, []])
  assert.deepEqual(fleet.warnings, [])
})

test('they outlast a pause with a limit, a waiting trigger and the window of a retry', async () => {
  for (const [options, act, days] of [
    [{}, (operator) => operator.pauseJob('job', { forMs: 30 * DAY }), 30],
    [{ catchUpMs: DAY }, (operator) => operator.triggerJob('job'), 1],
    [{ cron: '0 2 1 * *', catchUpMs: 20 * DAY, retries: 9 }, async () => {}, 20],
  ]) {
    const { operator, wait, records } = await tenant(options)
    await wait(act(operator))
    await wait(operator.clearHistory('job'))
    assert.deepEqual([await records(DUE + (days + 6.5) * DAY), await records(DUE + (days + 8) * DAY)], [ALL, []])
  }
})
