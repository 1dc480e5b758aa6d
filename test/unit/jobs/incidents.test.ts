/** What readers report in an incident: lateness, replicas, reruns and long lists. In virtual time, 60 ms away. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatJobTable } from '../../../src/cli/output/jobs.js'
import { describePending } from '../../../src/display/job-reasons.js'
import { countReplicas } from '../../../src/display/replica-counts.js'
import { createLeases, StoreError } from '../../../src/index.js'
import { OPERATOR_API } from '../../../src/jobs/operator-api.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { RARELY } from '../../support/dashboard/incidents.js'
import { createFleet, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'
import { callTo, holdBack } from '../../support/simulation/held-calls.js'
import { until } from '../../support/waiting/until.js'

const START = '2026-03-01T01:58:00Z'
const TWO = new Date('2026-03-01T02:00:00Z')
const DAILY = { cron: '0 2 * * *', onError() {} }

async function finish<T>(fleet, work: Promise<T>): Promise<T> {
  await fleet.env.advance(5 * SECOND)
  return work
}

test('a start is late a minute after its time and its jitter', async () => {
  for (const jitterMs of [0, 10 * MINUTE]) {
    const fleet = createFleet(START)
    fleet.replica().schedule({ ...DAILY, jitterMs })
    await fleet.env.advance(MINUTE)
    fleet.store = 'down'
    await fleet.until(+TWO + jitterMs + 55 * SECOND)
    assert.equal((await fleet.history()).isLate, undefined)
    await fleet.env.advance(20 * SECOND)
    const { isLate, problem } = await fleet.history()
    assert.deepEqual([isLate, problem], [true, undefined])
  }
})

test("a pause and the job's own run explain a late start", async () => {
  const fleet = createFleet(START)
  const replica = fleet.replica()
  replica.schedule({ cron: '*/10 * * * *' }, () => replica.sleep(15 * MINUTE))
  replica.schedule(DAILY, undefined, 'paused')
  await fleet.env.advance(MINUTE)
  await finish(fleet, replica.leases.pauseJob('paused', { forMs: 5 * MINUTE }))
  while (fleet.now() < +TWO + 18 * MINUTE) {
    await fleet.env.advance(10 * SECOND)
    for (const key of ['job', 'paused']) assert.equal((await fleet.history(key)).isLate, undefined, key)
  }
  assert.equal(fleet.starts.filter(({ key }) => key === 'job').length, 2)
  assert.deepEqual(fleet.warnings, [])
})

test('a job that waits for maxRunningJobs is late only after half of its window', async () => {
  const fleet = createFleet(START)
  const replica = fleet.replica({ maxRunningJobs: 1 })
  for (const key of ['a', 'b']) replica.schedule({ ...DAILY, catchUpMs: HOUR }, () => replica.sleep(HOUR), key)
  const lateAt = async (ms: number) => {
    await fleet.until(+TWO + ms)
    return (await Promise.all(['a', 'b'].map((key) => fleet.history(key)))).filter(({ isLate }) => isLate).length
  }
  assert.deepEqual([await lateAt(30 * MINUTE), await lateAt(32 * MINUTE)], [0, 1])
  assert.deepEqual(fleet.warnings, [])
})

test('hung jobs fill maxRunningJobs, and the status of another says so until it starts or is missed', async () => {
  for (const [hangsMs, after] of [
    [26 * MINUTE, 'ok'],
    [2 * HOUR, 'overdue'],
  ]) {
    const fleet = createFleet(START)
    const replica = fleet.replica({ maxRunningJobs: 2 })
    for (const key of ['a', 'b']) replica.schedule(DAILY, () => replica.sleep(hangsMs + MINUTE), key)
    replica.schedule({ cron: '1 2 * * *' })
    const statusAt = async (ms: number) => {
      await fleet.until(+TWO + MINUTE + ms)
      const { state, problem, waitsForPlace } = await fleet.history()
      return [state, problem, waitsForPlace]
    }
    assert.deepEqual(await statusAt(55 * SECOND), ['new', undefined, undefined])
    for (const ms of [65 * SECOND, 25 * MINUTE])
      assert.deepEqual(await statusAt(ms), ['new', undefined, { maxRunningJobs: 2 }])
    assert.deepEqual(await statusAt(61 * MINUTE), [after, after === 'ok' ? undefined : after, undefined])
  }
})

test('hung jobs fill maxRunningJobs, and a trigger of another names the limit until it starts', async () => {
  const fleet = createFleet(START)
  const replica = fleet.replica({ maxRunningJobs: 2, hasSteadyWall: false })
  for (const key of ['a', 'b']) replica.schedule(DAILY, () => replica.sleep(HOUR), key)
  replica.schedule({ cron: '@yearly' })
  const pendingAfter = async (ms: number) => {
    await fleet.env.advance(ms)
    const job = await fleet.history()
    assert.equal(job.waitsForPlace, undefined, 'no planned time is waiting')
    return describePending(job).join()
  }
  await fleet.until(+TWO + MINUTE)
  await fleet.env.runUntil(replica.leases.triggerJob('job'))
  for (const ms of [15 * SECOND, 30 * MINUTE])
    assert.match(await pendingAfter(ms), /waiting for a place until .* limit of 2 on running jobs/)
  fleet.replica().schedule({ cron: '@yearly' })
  assert.deepEqual([await pendingAfter(MINUTE), await fleet.outcomes()], ['', ['succeeded']])

  await fleet.until(+TWO + HOUR + MINUTE)
  await fleet.env.runUntil(fleet.replica().leases.acquire('job'))
  await fleet.env.runUntil(replica.leases.triggerJob('job'))
  assert.match(await pendingAfter(2 * MINUTE), /waiting for a host/)
})

test('a trigger does not blame the limit of a replica that died while an overdue time was waiting', async () => {
  const fleet = createFleet(START)
  const replica = fleet.replica({ maxRunningJobs: 1 })
  replica.schedule(DAILY, () => replica.sleep(HOUR), 'long')
  replica.schedule({ cron: '1 2 * * *', catchUpMs: 5 * MINUTE })
  await fleet.until(+TWO + 3 * MINUTE)
  await fleet.env.runUntil(replica.leases.triggerJob('job'))
  void replica.kill()
  assert.match(describePending(await fleet.history()).join(), /waiting for a place/)
  await fleet.until(+TWO + 7 * MINUTE)
  assert.match(describePending(await fleet.history()).join(), /waiting for a host/)
})

test('a job that has run on another replica does not wait for a place', async () => {
  const fleet = createFleet(START)
  const full = fleet.replica({ maxRunningJobs: 1 })
  full.schedule(DAILY, () => full.sleep(HOUR), 'hung')
  for (const replica of [full, fleet.replica()]) replica.schedule({ cron: '1 2 * * *' })
  await fleet.until(+TWO + 5 * MINUTE)
  const { state, waitsForPlace } = await fleet.history()
  assert.deepEqual([state, waitsForPlace], ['ok', undefined])
  assert.deepEqual(fleet.warnings, [])
})

test('one of three replicas dies', async () => {
  const fleet = createFleet(START)
  const replicas = [fleet.replica(), fleet.replica(), fleet.replica()]
  for (const replica of replicas) for (const key of ['a', 'b']) replica.schedule(DAILY, undefined, key)
  const jobs = () => Promise.all(['a', 'b'].map((key) => fleet.history(key, { details: true })))
  await fleet.env.advance(MINUTE)
  assert.deepEqual(countReplicas(await jobs()), { text: '3 alive', hasSilent: false })
  void replicas[1].kill()
  await fleet.env.advance(10 * MINUTE)
  assert.match(formatJobTable(await jobs(), fleet.now(), null), /^replicas: 2 alive, 1 silent \(replica 2\)$/m)
})

test('however often and wherever a failed time is rerun, it succeeds once', async () => {
  const obstacles = new Set()
  for (const seed of ['a', 'b', 'c']) {
    const fleet = createFleet(START, { seed })
    const replicas = [fleet.replica(), fleet.replica()]
    for (const replica of replicas)
      replica.schedule(DAILY, () => (fleet.starts.length > 1 ? replica.sleep(SECOND) : assert.fail()))
    await fleet.until(+TWO + 2 * HOUR)
    const presses = []
    for (let round = 0; round < 40; round++) {
      for (const { leases } of round === 0 ? replicas : [replicas[round % 2]])
        presses.push(leases[OPERATOR_API].rerun('job', TWO, 'ada'))
      await fleet.env.advance(700)
    }
    const results = await finish(fleet, Promise.all(presses))
    assert.equal(results.filter((result) => result === undefined).length, 1)
    assert.deepEqual(fleet.started(), ['2026-03-01T02:00', '2026-03-01T02:00'])
    assert.equal(await finish(fleet, replicas[0].leases[OPERATOR_API].rerun('job', new Date(0), 'ada')), 'unlisted')
    for (const result of results) obstacles.add(result)
  }
  assert.deepEqual(obstacles, new Set([undefined, 'queued', 'running', 'succeeded']))
})

test('a missed time can be rerun once, also after later misses have joined its entry', async () => {
  const fleet = createFleet(START)
  const [dead, replica] = [fleet.replica(), fleet.replica()]
  dead.schedule(DAILY)
  await fleet.env.advance(MINUTE)
  void dead.kill()
  await fleet.until(+TWO + 60 * HOUR)
  replica.schedule(DAILY)
  await fleet.env.advance(MINUTE)
  const rerun = async (hours: number) => {
    const result = replica.leases[OPERATOR_API].rerun('job', new Date(+TWO + hours * HOUR), 'ada')
    await fleet.env.advance(MINUTE)
    return result
  }
  assert.equal((await fleet.history()).runs[0].count, 3)
  assert.equal(await rerun(-24), 'unlisted')
  assert.deepEqual(
    [await rerun(0), await rerun(0), await rerun(-24), await rerun(1)],
    [undefined, 'succeeded', 'unlisted', 'unlisted'],
  )
  assert.deepEqual(fleet.started(), ['2026-03-01T02:00'])
})

test('a rerun is refused at every moment of a retry', async () => {
  const fleet = createFleet(START)
  const [replica, operator] = [fleet.replica(), fleet.replica()]
  replica.schedule({ ...DAILY, retries: 1 }, (_, { attempt }) => assert.equal(attempt, 2))
  await fleet.until(+TWO + 400)
  const presses = []
  for (let after = 0; after < 5; after += fleet.starts.length - 1) {
    presses.push(operator.leases[OPERATOR_API].rerun('job', TWO, 'ada'))
    await fleet.env.advance(500)
  }
  const results = await finish(fleet, Promise.all(presses))
  assert.deepEqual(
    [results.includes(undefined), results.includes('queued'), results.at(-1)],
    [false, true, 'succeeded'],
  )
  assert.deepEqual(fleet.warnings, [])
})

/** A replica whose work fails the first time, and an operator. It is two minutes before `TWO`. */
async function setUpRerun(options = {}) {
  const fleet = createFleet(START)
  const [replica, { leases }] = [fleet.replica({ ttlMs: MINUTE }), fleet.replica()]
  replica.schedule({ ...DAILY, catchUpMs: MINUTE, ...options }, () => assert.ok(fleet.starts.length > 1))
  await fleet.env.advance(SECOND)
  const wait = (promise) => fleet.env.runUntil(promise)
  return { fleet, replica, leases, wait, rerun: () => wait(leases[OPERATOR_API].rerun('job', TWO, 'ada')) }
}

const isSlotWrite = ({ method, name, args }) =>
  method === 'writeRecord' && name === 'job' && !args[1].value.includes('intent')

test('a time that has run without a history is not rerun', async () => {
  const { fleet, leases, wait, rerun } = await setUpRerun()
  await wait(leases.once('job', { slot: TWO, history: false }, () => {}))
  await fleet.until(+TWO + 5 * MINUTE)
  assert.deepEqual([await rerun(), fleet.starts], ['succeeded', []])
  assert.deepEqual(fleet.warnings, [])
})

test('a run keeps its key until its end is stored, so that a rerun does not take it for dead', async () => {
  const fleet = createFleet(START)
  const [replica, { leases }] = [fleet.replica({ ttlMs: MINUTE }), fleet.replica()]
  replica.schedule(DAILY)
  fleet.intercept = ({ method, args }) =>
    method === 'writeRecord' && args[1].value.includes('succeeded') && replica.sleep(3 * SECOND)
  await fleet.until(+TWO + SECOND)
  assert.equal(await finish(fleet, leases[OPERATOR_API].rerun('job', TWO, 'ada')), 'running')
})

test('a missed time that has since run without a history is not rerun, also when it is no longer listed', async () => {
  const { fleet, replica, leases, wait, rerun } = await setUpRerun()
  void replica.kill()
  await fleet.until(+TWO + 36 * HOUR)
  fleet.replica().schedule(DAILY)
  await fleet.env.advance(MINUTE)
  await wait(leases.once('job', { slot: TWO, history: false }, () => {}))
  for (let count = 0; count < 9; count++) await wait(leases.triggerJob('job', { waitMs: MINUTE }))
  assert.deepEqual([(await fleet.outcomes()).at(-1), await rerun()], ['missed', 'unlisted'])
})

test('a time that the schedule will still start is not rerun, although a trigger for it has failed', async () => {
  const { fleet, leases, wait, rerun } = await setUpRerun()
  assert.equal((await wait(leases.triggerJob('job', { plannedAt: TWO, waitMs: MINUTE }))).outcome, 'failed')
  assert.equal(await rerun(), 'queued')
  await fleet.until(+TWO + 5 * MINUTE)
  assert.deepEqual(await fleet.outcomes(), ['succeeded', 'failed'])
  assert.deepEqual(fleet.warnings, [])
})

test('a rerun is refused while a trigger that has just expired is starting', async () => {
  const { fleet, leases, wait, rerun } = await setUpRerun()
  await fleet.until(+TWO + 5 * MINUTE)
  const holder = await wait(leases.acquire('job'))
  const { expiresAt } = await wait(leases.triggerJob('job', { plannedAt: TWO }))
  await fleet.until(+expiresAt - 4 * SECOND)
  fleet.intercept = (call) => isSlotWrite(call) && call.replica.sleep(+expiresAt + 2 * SECOND - fleet.now())
  await wait(holder.release())
  await fleet.until(+expiresAt + 1)
  assert.equal(await rerun(), 'queued')
  await fleet.env.advance(MINUTE)
  assert.deepEqual(await fleet.outcomes(), ['succeeded', 'failed'])
  assert.deepEqual(fleet.warnings, [])
})

for (const isAlive of [true, false])
  test(`a slow start of an expired trigger prevents a rerun until it ${isAlive ? 'runs' : 'dies'}`, async () => {
    const { fleet, replica, leases, wait, rerun } = await setUpRerun()
    await fleet.until(+TWO + 5 * MINUTE)
    const holder = await wait(leases.acquire('job'))
    const { expiresAt } = await wait(leases.triggerJob('job', { plannedAt: TWO }))
    await fleet.until(+expiresAt - 4 * SECOND)
    fleet.intercept = (call) => isSlotWrite(call) && Promise.reject(new StoreError('read-only', 'none'))
    await wait(holder.release())
    await fleet.until(+expiresAt + 20 * SECOND)
    assert.equal(await rerun(), 'queued')
    if (isAlive) fleet.intercept = () => {}
    else void replica.kill()
    await fleet.env.advance(2 * MINUTE)
    assert.deepEqual([fleet.starts.length, await rerun()], isAlive ? [2, 'succeeded'] : [1, undefined])
  })

for (const retries of [0, 1])
  test(`a slow start at the end of the window prevents a rerun, with ${retries} retries`, async () => {
    const fleet = createFleet(START)
    const [replica, { leases }] = [fleet.replica({ ttlMs: 30 * SECOND }), fleet.replica()]
    replica.schedule({ ...DAILY, catchUpMs: MINUTE, retries })
    const holder = await finish(fleet, leases.acquire('job'))
    await fleet.until(+TWO + 56 * SECOND)
    fleet.intercept = (call) =>
      (retries > 0 ? call.method === 'writeRecord' && call.replica === replica : isSlotWrite(call)) &&
      Promise.reject(new StoreError('read-only', 'none'))
    await finish(fleet, holder.release())
    await fleet.until(+TWO + 80 * SECOND)
    assert.deepEqual([await fleet.outcomes(), fleet.starts], [['missed'], []])
    assert.equal(await finish(fleet, leases[OPERATOR_API].rerun('job', TWO, 'ada')), 'running')
    fleet.intercept = () => {}
    await fleet.env.advance(MINUTE)
    assert.deepEqual([await fleet.outcomes(), fleet.starts.length], [['succeeded'], 1])
  })

test('a key that is only kept after its release does not prevent a rerun of the time that it made miss', async () => {
  const fleet = createFleet(START)
  const { leases, schedule } = fleet.replica()
  schedule({ ...DAILY, catchUpMs: MINUTE })
  await fleet.until(+TWO - SECOND)
  await finish(
    fleet,
    fleet.replica().leases.run('job', { minHoldMs: 10 * MINUTE }, () => {}),
  )
  await fleet.until(+TWO + 2 * MINUTE)
  assert.equal(await finish(fleet, leases[OPERATOR_API].rerun('job', TWO, 'ada')), undefined)
})

test('a rerun of a time that was missed long ago is queued behind another holder of the key', async () => {
  const fleet = createFleet(START)
  const { leases, schedule } = fleet.replica()
  schedule({ ...DAILY, catchUpMs: MINUTE })
  await finish(fleet, fleet.replica().leases.acquire('job'))
  await fleet.until(+TWO + 10 * MINUTE)
  assert.equal(await finish(fleet, leases[OPERATOR_API].rerun('job', TWO, 'ada')), undefined)
})

test('a rerun is refused while the history still shows the failed start of a trigger that starts again', async () => {
  const { fleet, rerun } = await setUpRerun({ catchUpMs: 10 * MINUTE })
  await fleet.until(+TWO + 15 * MINUTE)
  fleet.intercept = (call) => isSlotWrite(call) && Promise.reject(new StoreError('read-only', 'none'))
  assert.equal(await rerun(), undefined)
  while ((await fleet.outcomes()).length < 2) await fleet.env.advance(SECOND)
  // The slot is written, but its reply is late, so the start has not reached the history.
  await fleet.env.runUntil(
    new Promise((resolve) => {
      fleet.intercept = (call) => isSlotWrite(call) && void resolve(call.replica.clock.pause(3 * SECOND))
    }),
  )
  fleet.intercept = () => {}
  assert.equal(await rerun(), 'running')
  await fleet.env.advance(MINUTE)
  assert.deepEqual([fleet.starts.length, (await fleet.outcomes())[0]], [2, 'succeeded'])
})

const refuse = () => Promise.reject(new StoreError('read-only', 'none'))
const HISTORY = 'job#holdfast-history'

/**
 * Starts a rerun, and holds back its last question about the holder of the key while `meanwhile` and 1.5 s pass. The
 * status of an overdue job asks that question twice before.
 */
async function rerunAround(fleet, meanwhile: () => unknown) {
  const nth = (await fleet.history()).problem === 'overdue' ? 3 : 1
  const operator = fleet.replica({ ttlMs: MINUTE })
  const result = operator.leases[OPERATOR_API].rerun('job', TWO, 'ada')
  const deliver = await holdBack(fleet, callTo('inspect', 'job', operator), nth)
  await meanwhile()
  await fleet.env.advance(1_500)
  deliver()
  await fleet.env.advance(MINUTE)
  return result
}

test('a rerun is refused if a trigger whose start had failed succeeds during the check', async () => {
  const { fleet, rerun } = await setUpRerun({ catchUpMs: 10 * MINUTE })
  await fleet.until(+TWO + 15 * MINUTE)
  fleet.intercept = (call) => isSlotWrite(call) && refuse()
  assert.equal(await rerun(), undefined)
  while ((await fleet.outcomes()).length < 2) await fleet.env.advance(SECOND)
  fleet.intercept = () => {}
  const recordStart = await holdBack(fleet, callTo('writeRecord', HISTORY))
  assert.deepEqual([await rerunAround(fleet, recordStart), fleet.starts.length], ['running', 2])
})

test('a rerun is refused if a late first attempt fails during the check, and will be retried', async () => {
  const { fleet, replica, leases, wait } = await setUpRerun({ retries: 1 })
  const holder = await wait(leases.acquire('job'))
  await fleet.until(+TWO + 56 * SECOND)
  fleet.intercept = ({ method, args }) => method === 'writeRecord' && args[1].value.includes('"running"') && refuse()
  await wait(holder.release())
  await fleet.until(+TWO + 80 * SECOND)
  assert.deepEqual(await fleet.outcomes(), ['missed'])
  const obstacle = await rerunAround(fleet, () => {
    fleet.intercept = (call) => callTo('acquire', 'job')(call) && replica.sleep(2 * SECOND)
  })
  assert.deepEqual([obstacle, await fleet.outcomes()], ['running', ['succeeded', 'failed']])
})

test('a rerun is refused if the missed time runs without a history during the check', async () => {
  const { fleet, leases, wait } = await setUpRerun()
  const holder = await wait(leases.acquire('job'))
  await fleet.until(+TWO + 2 * MINUTE)
  await wait(holder.release())
  const obstacle = await rerunAround(fleet, () => wait(leases.once('job', { slot: TWO, history: false }, () => {})))
  assert.deepEqual([obstacle, fleet.starts], ['running', []])
})

test('a rerun is refused if the last retry succeeds during any of its reads', async () => {
  for (const name of ['job', HISTORY])
    for (const nth of [1, 2, 3]) {
      const { fleet } = await setUpRerun({ retries: 1 })
      const retry = await holdBack(fleet, callTo('acquire', 'job'), 2)
      const operator = fleet.replica({ ttlMs: MINUTE })
      const result = operator.leases[OPERATOR_API].rerun('job', TWO, 'ada')
      const deliver = await holdBack(fleet, callTo('peekRecord', name, operator), nth)
      retry()
      await fleet.env.advance(2 * SECOND)
      deliver()
      assert.deepEqual([await finish(fleet, result), fleet.starts.length, fleet.warnings], ['succeeded', 2, []])
    }
})

test('the proof that one run is dead does not count for another that starts during the check', async () => {
  const fleet = createFleet(START)
  for (let count = 0; count < 2; count++) fleet.replica().schedule(DAILY, (_lease, _run, self) => self.kill())
  await fleet.until(+TWO + MINUTE)
  const operator = fleet.replica({ ttlMs: 4 * MINUTE, callTimeoutMs: 40 * SECOND })
  const rerun = () => operator.leases[OPERATOR_API].rerun('job', TWO, 'ada')
  const result = rerun()
  const deliver = await holdBack(fleet, callTo('peekRecord', 'job', operator), 2)
  await fleet.env.runUntil(operator.leases.triggerJob('job', { plannedAt: TWO, waitMs: MINUTE }))
  deliver()
  assert.deepEqual([await finish(fleet, result), await finish(fleet, rerun())], ['unverified', undefined])
})

test('a rerun is refused while a slow clock lets a replica start a trigger that has just expired', async () => {
  const { fleet, replica, leases, wait, rerun } = await setUpRerun()
  await fleet.until(+TWO + 5 * MINUTE)
  void replica.kill()
  const { expiresAt } = await wait(leases.triggerJob('job', { plannedAt: TWO }))
  await fleet.until(+expiresAt + 1)
  const obstacle = await rerun()
  fleet.replica({ skewMs: -4 * SECOND }).schedule(DAILY)
  await fleet.env.advance(MINUTE)
  assert.deepEqual([obstacle, await fleet.outcomes(), fleet.warnings], ['queued', ['succeeded', 'failed'], []])
})

test('a recorded run that holds the key is not taken for a late start of the time that it made miss', async () => {
  const { fleet, replica, rerun } = await setUpRerun()
  void replica.connect().once('job', { slot: 'backfill' }, () => replica.sleep(HOUR))
  await fleet.until(+TWO + 2 * MINUTE)
  assert.deepEqual([await fleet.outcomes(), await rerun()], [['missed', 'running'], undefined])
})

test('a reader takes neither run for dead if one ends and the next begins while it asks for the holder', async () => {
  const fleet = createFleet(START)
  const [{ leases, sleep }, reader] = [fleet.replica(), fleet.replica({ ttlMs: MINUTE })]
  const run = (slot: string, ms: number) => leases.once('job', { slot }, () => sleep(ms))
  void run('a', SECOND).then(() => run('b', MINUTE))
  await fleet.env.advance(SECOND)
  const status = reader.leases.history('job')
  const deliver = await holdBack(fleet, callTo('inspect', 'job'))
  await fleet.env.advance(2 * SECOND)
  deliver()
  const { runs } = await finish(fleet, status)
  assert.deepEqual([runs.map(({ outcome }) => outcome), fleet.warnings], [['running', 'succeeded'], []])
})

test('a run whose lease the operator cannot see is not rerun, also after it has caused a miss', async () => {
  const fleet = createFleet(START)
  fleet.replica().schedule({ cron: '*/5 * * * *', catchUpMs: MINUTE }, (_lease, _run, self) => self.sleep(HOUR))
  const store = fleet.server.connect()
  const finding = { isIncident: true, hidesLeases: true, message: 'another kind of lock' }
  const probe = async ({ keys }) => ({ findings: [{ ...finding, hiddenKeys: keys }] })
  const inspect = async (key, call) => (key.name === 'job' ? null : store.inspect(key, call))
  const leases = createLeases({ ...store, inspect, probe }, { environment: fleet.env })
  for (const minutes of [1, 8]) {
    await fleet.until(+TWO + minutes * MINUTE)
    assert.equal(await finish(fleet, leases[OPERATOR_API].rerun('job', TWO, 'ada')), 'unverified')
  }
  assert.deepEqual(await fleet.outcomes(), ['missed', 'running'])
})

test('a rerun whose reply is lost is not mistaken for a rival', async () => {
  const fleet = createFleet(START)
  const replica = fleet.replica()
  replica.schedule(DAILY, () => assert.ok(fleet.starts.length > 1))
  await fleet.until(+TWO + MINUTE)
  let writes = 0
  fleet.intercept = ({ method, name }) => method === 'writeRecord' && /control$/.test(name) && !writes++ && 'lose-reply'
  assert.equal(await finish(fleet, replica.leases[OPERATOR_API].rerun('job', TWO, 'ada')), undefined)
  await fleet.env.advance(MINUTE)
  assert.deepEqual([writes, fleet.starts.length], [2, 2])
  assert.deepEqual(fleet.warnings, [])
})

test('the limit of a survey drops no schedule, and healthy keys before failed or paused ones', async () => {
  await using leases = createLeases(memoryStore(), { onWarning() {} })
  for (const key of ['z1', 'z2', 'z3']) schedule(leases, key, RARELY, () => {})
  for (const key of ['a', 'b', 'c', 'failed', 'paused'])
    await leases.once(key, { slot: 's' }, () => assert.notEqual(key, 'failed')).catch(() => {})
  await leases.pauseJob('paused')
  const survey = async (limit: number) => {
    const { items, unchecked, isTruncated } = await leases[OPERATOR_API].survey('', limit)
    return [...[items, unchecked].map((jobs) => jobs.map(({ key }) => key).join(' ')), isTruncated]
  }
  await until('all are registered', async () => (await survey(8))[0] === 'a b c failed paused z1 z2 z3')
  assert.deepEqual(await survey(4), ['failed paused z1 z2 z3', 'a b c', false])
  assert.deepEqual(await survey(1), ['failed z1 z2 z3', 'a b c paused', true])
})

test('after a failed start of a trigger, a rerun is refused only if the trigger has since used its slot', async () => {
  for (const restarts of [true, false]) {
    const fleet = createFleet(START)
    const replica = fleet.replica()
    replica.schedule(DAILY, (_lease, { triggered }) => assert.ok(triggered))
    await fleet.until(+TWO + 10 * MINUTE)
    const rerun = () => fleet.env.runUntil(fleet.replica().leases[OPERATOR_API].rerun('job', TWO, 'ada'))
    let [hasFailedStart, claimedBy] = [false, undefined]
    fleet.intercept = ({ method, name, args }) => {
      if (method !== 'writeRecord') return
      // The first write under each lease only announces the start.
      const isSlot = name === 'job' && claimedBy === args[0].owner
      if (name === 'job') claimedBy = args[0].owner
      const isHistory = name === 'job#holdfast-history'
      if (hasFailedStart && !restarts && name === 'job') return replica.kill()
      if (hasFailedStart ? isHistory : isSlot) throw new StoreError('permission denied', 'none')
      hasFailedStart ||= isHistory && args[1].value.includes('"attempt":0')
    }
    assert.equal(await rerun(), undefined)
    await fleet.env.advance(2 * MINUTE)
    void replica.kill()
    fleet.intercept = () => {}
    await fleet.env.advance(2 * HOUR)
    assert.deepEqual([await fleet.outcomes(), fleet.starts.length], [['failed', 'failed'], restarts ? 2 : 1])
    assert.equal(await rerun(), restarts ? 'unverified' : undefined)
  }
})
