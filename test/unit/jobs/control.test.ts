/** Pauses and triggers, in virtual time at a round trip of 60 ms. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { explain, isAbandoned } from '../../../src/display/job-reasons.js'
import { StoreError } from '../../../src/index.js'
import { createFleet, DAY, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'
import { callTo, holdBack } from '../../support/simulation/held-calls.js'

const HOURLY = { cron: '0 * * * *', onError() {} }
const isControl = (name: string) => name.endsWith('#holdfast-control')

/** Two replicas and an operator, ten minutes before the first planned time. A steady clock makes polls rare. */
async function setUp(options = HOURLY, work = undefined, hasSteadyWall = true) {
  const fleet = createFleet('2030-01-01T00:50Z')
  fleet.keepsWrites = true
  const boot = () => {
    const replica = fleet.replica({ hasSteadyWall })
    return Object.assign(replica, { job: replica.schedule(options, work) })
  }
  const replicas = [boot(), boot()]
  const { leases } = fleet.replica({ label: 'operator' })
  await fleet.env.advance(10 * SECOND)
  const hours = () => fleet.started().map((time) => time.slice(11))
  return { fleet, boot, replicas, leases, hours, wait: (promise) => fleet.env.runUntil(promise) }
}

test('a pause outlasts its replicas, and its times are neither missed nor caught up', async () => {
  const { fleet, boot, replicas, leases, hours, wait } = await setUp()
  await fleet.until('2030-01-01T01:30Z')
  const pause = await wait(leases.pauseJob('job', { reason: 'Umzug\n"größer"' }))
  assert.deepEqual({ ...pause, since: 0 }, { by: 'operator', reason: 'Umzug\n"größer"', since: 0 })
  await fleet.until('2030-01-01T02:30Z')
  for (const replica of replicas) replica.kill()
  await fleet.until('2030-01-01T05:30Z')
  const { state, problem, pause: shown, nextRunAt } = await fleet.history()
  assert.deepEqual([state, problem, shown, nextRunAt], ['paused', undefined, pause, undefined])
  assert.deepEqual([await wait(leases.resumeJob('job')), await wait(leases.resumeJob('job'))], [true, false])
  assert.equal((await fleet.history()).state, 'ok')
  boot()
  await fleet.until('2030-01-01T06:30Z')
  assert.deepEqual(
    [hours(), await fleet.outcomes(), fleet.warnings],
    [['01:00', '06:00'], ['succeeded', 'succeeded'], []],
  )
})

test('a job that nobody runs after its pause becomes overdue, and only later times are missed', async () => {
  const { fleet, boot, replicas, leases, wait } = await setUp()
  await wait(leases.pauseJob('job', { forMs: 3 * HOUR }))
  for (const replica of replicas) replica.kill()
  await fleet.until('2030-01-01T04:30Z')
  assert.equal((await fleet.history()).problem, undefined)
  await fleet.until('2030-01-01T06:30Z')
  assert.equal((await fleet.history()).problem, 'overdue')
  boot()
  await fleet.env.advance(MINUTE)
  assert.deepEqual(
    (await fleet.history()).runs.map(({ outcome, count }) => [outcome, count]),
    [
      ['succeeded', undefined],
      ['missed', 2],
    ],
  )
})

test("a pause and a resume take effect a moment before a planned time, whatever the operator's clock", async () => {
  for (const skewMs of [0, DAY, -DAY]) {
    const { fleet, hours, wait } = await setUp(HOURLY, undefined, skewMs <= 0)
    const { leases } = fleet.replica({ skewMs })
    await fleet.until('2030-01-01T00:59:59Z')
    await wait(leases.pauseJob('job'))
    await fleet.until('2030-01-01T02:59:50Z')
    await wait(leases.resumeJob('job'))
    await fleet.until('2030-01-01T03:30Z')
    assert.deepEqual([hours(), await fleet.outcomes()], [['03:00'], ['succeeded']], `${skewMs}`)
    assert.deepEqual(fleet.warnings, [])
  }
})

test('a pause lets a run go on, ends its retries, and hides its failure only while it lasts', async () => {
  const { fleet, leases, hours, wait } = await setUp({ ...HOURLY, retries: 3 }, async (_lease, _run, { sleep }) => {
    await sleep(MINUTE)
    throw new Error('no')
  })
  await fleet.until('2030-01-01T01:00:30Z')
  await wait(leases.pauseJob('job', { forMs: 5 * MINUTE }))
  await fleet.env.advance(2 * MINUTE)
  assert.deepEqual([(await fleet.history()).problem, await fleet.outcomes()], [undefined, ['failed']])
  await fleet.until('2030-01-01T01:50Z')
  assert.deepEqual([hours(), (await fleet.history()).problem], [['01:00'], 'failed'])
  assert.deepEqual(fleet.warnings, [])
})

/** The only replica is killed `diesAtMs` into a run, and another starts 30 s later. Resolves with the attempts. */
async function attemptsAfterCrash(diesAtMs: number, operate: (fleet, leases) => Promise<unknown>, skewMs = 0) {
  const fleet = createFleet('2030-01-01T00:59Z')
  const boot = () =>
    fleet
      .replica({ hasSteadyWall: false })
      .schedule(
        { ...HOURLY, retries: 2 },
        (_lease, { attempt }, self) => attempt === 1 && self.sleep(diesAtMs).then(self.kill),
      )
  boot()
  await fleet.until('2030-01-01T01:05Z')
  await operate(fleet, fleet.replica({ skewMs }).leases)
  await fleet.until(Math.max(Date.parse('2030-01-01T01:00:30Z') + diesAtMs, fleet.now()))
  const isPromised = (await fleet.history()).retry !== undefined
  boot()
  await fleet.env.advance(5 * MINUTE)
  assert.equal(isPromised, fleet.starts.length > 1, 'the status tells whether a retry follows')
  return fleet.starts.map(({ attempt }) => attempt)
}
const pauseForAMinute = (fleet, leases) => fleet.env.runUntil(leases.pauseJob('job', { forMs: MINUTE }))
async function pauseAndResume(fleet, leases) {
  await fleet.env.runUntil(leases.pauseJob('job'))
  await fleet.env.advance(MINUTE)
  await fleet.env.runUntil(leases.resumeJob('job'))
}

test('a pause that begins and ends during a run does not cancel the retry after a crash', async () => {
  for (const operate of [pauseForAMinute, pauseAndResume]) {
    assert.deepEqual(await attemptsAfterCrash(6 * MINUTE + 8 * SECOND, operate), [1, 2])
    for (const skewMs of [-10 * SECOND, 10 * SECOND])
      assert.deepEqual(await attemptsAfterCrash(11 * MINUTE, operate, skewMs), [1, 2], `${skewMs}`)
  }
})

test('a second pause during a run, and an outage as it ends, do not cancel the retry either', async () => {
  const operate = async (fleet, leases) => {
    await pauseAndResume(fleet, leases)
    await fleet.env.advance(MINUTE)
    await pauseForAMinute(fleet, leases)
    await fleet.env.advance(50 * SECOND)
    fleet.intercept = ({ name }) => name.endsWith('-history') && Promise.reject(new StoreError('denied', 'none'))
    await fleet.env.advance(MINUTE)
    fleet.intercept = () => {}
  }
  assert.deepEqual(await attemptsAfterCrash(11 * MINUTE, operate), [1, 2])
})

test('a pause cancels the retry of a run that dies before or during it', async () => {
  for (const operate of [pauseForAMinute, pauseAndResume])
    for (const diesAtMs of [4 * MINUTE, 5.9 * MINUTE])
      assert.deepEqual(await attemptsAfterCrash(diesAtMs, operate), [1])
})

test('a pause that cannot be read, or that the store has lost, stays in force', async () => {
  const { fleet, leases, hours, wait } = await setUp()
  await wait(leases.pauseJob('job'))
  await fleet.env.advance(MINUTE)
  fleet.intercept = ({ name }) => isControl(name) && Promise.reject(new StoreError('denied', 'none'))
  await fleet.until('2030-01-01T01:30Z')
  assert.deepEqual(fleet.warnings, ['HOLDFAST_PAUSE_UNKNOWN', 'HOLDFAST_PAUSE_UNKNOWN'])
  fleet.intercept = () => {}
  fleet.loseData()
  await fleet.until('2030-01-01T02:30Z')
  assert.deepEqual([hours(), (await fleet.history()).state], [[], 'paused'])
  await wait(leases.resumeJob('job'))
  await fleet.until('2030-01-01T03:30Z')
  assert.deepEqual(hours(), ['03:00'])
})

test('a trigger starts although a lost pause has to be restored first', async () => {
  const { fleet, wait } = await setUp(HOURLY, undefined, false)
  const [ahead, behind] = [MINUTE, 0].map((skewMs) => fleet.replica({ skewMs }).leases)
  const snapshotAt = fleet.now()
  await wait(ahead.pauseJob('job'))
  await fleet.env.advance(10 * SECOND)
  await fleet.restore(snapshotAt)
  assert.equal((await wait(behind.triggerJob('job', { waitMs: 15 * SECOND }))).outcome, 'succeeded')
  assert.deepEqual(fleet.warnings, [])
})

test('once() skips a paused job without using its slot, and the job stays listed', async () => {
  const fleet = createFleet('2030-01-01')
  const { leases } = fleet.replica()
  const once = (slot, options) => fleet.env.runUntil(leases.once('job', { slot, ...options }, () => slot))
  await once('a', { overdueAfterMs: DAY })
  await once('a', { retainMs: HOUR })
  await fleet.env.runUntil(leases.pauseJob('job'))
  assert.deepEqual(
    [await once('a'), await once('b')].map(({ reason }) => reason),
    ['done', 'paused'],
  )
  assert.equal((await once('c', { history: false })).ran, true)
  await assert.rejects(fleet.env.runUntil(leases.triggerJob('job')), {
    code: 'ERR_LEASE_NO_JOB',
    message: /no schedule/,
  })
  await fleet.env.advance(30 * DAY)
  await fleet.env.runUntil(leases.resumeJob('job'))
  assert.equal((await fleet.history()).problem, undefined)
  await fleet.env.advance(DAY + MINUTE)
  assert.deepEqual([(await fleet.history()).problem, (await once('b')).value], ['overdue', 'b'])
  assert.deepEqual(fleet.warnings, [])
})

test('a trigger runs once within 15 s, also in a pause, and its success ends a failure', async () => {
  const runs = []
  const { fleet, boot, leases, wait } = await setUp(
    HOURLY,
    (_lease, run) => {
      if (runs.push(run) === 1) throw new Error('no')
    },
    false,
  )
  await fleet.until('2030-01-01T01:10Z')
  await wait(leases.pauseJob('job'))
  const [plannedAt, from] = [new Date('2030-01-01T01:00Z'), fleet.now()]
  const result = await wait(leases.triggerJob('job', { plannedAt, waitMs: MINUTE }))
  assert.ok(fleet.starts[1].at - from < 15 * SECOND)
  assert.deepEqual(
    [result.outcome, result.run.slot, result.run.trigger],
    ['succeeded', plannedAt, { id: result.id, by: 'operator' }],
  )
  await wait(leases.resumeJob('job'))
  boot()
  await fleet.env.advance(10 * MINUTE)
  assert.deepEqual(runs, [
    { plannedAt, attempt: 1 },
    { plannedAt, attempt: 1, triggered: true },
  ])
  assert.deepEqual([(await fleet.history()).problem, fleet.warnings], [undefined, []])
})

test('a trigger waits for a run in progress, is not retried, and leaves a future time to run', async () => {
  const { fleet, leases, hours, wait } = await setUp({ ...HOURLY, retries: 2 }, async (_lease, run, { sleep }) => {
    await sleep(5 * MINUTE)
    if (run.triggered) throw new Error('no')
  })
  await fleet.until('2030-01-01T01:01Z')
  const plannedAt = new Date('2030-01-01T02:00Z')
  const { outcome, id } = await wait(leases.triggerJob('job', { plannedAt, waitMs: MINUTE }))
  assert.deepEqual([outcome, (await fleet.history()).triggers.map((each) => each.id)], ['pending', [id]])
  await fleet.until('2030-01-01T02:30Z')
  assert.deepEqual(
    [hours(), await fleet.outcomes()],
    [
      ['01:00', '02:00', '02:00'],
      ['succeeded', 'failed', 'succeeded'],
    ],
  )
  assert.ok(fleet.starts[1].at >= fleet.starts[0].at + 5 * MINUTE)
  assert.deepEqual(fleet.warnings, [])
})

test('a trigger waits for a replica during the catch-up window, and then expires', async () => {
  const { fleet, boot, replicas, leases, wait } = await setUp({ cron: '0 0 * * *', catchUpMs: 10 * MINUTE })
  for (const replica of replicas) replica.kill()
  assert.equal((await wait(leases.triggerJob('job', { waitMs: Number.POSITIVE_INFINITY }))).outcome, 'expired')
  const waiting = []
  for (let count = 0; count < 8; count++) waiting.push(await wait(leases.triggerJob('job')))
  await assert.rejects(wait(leases.triggerJob('job')), { code: 'ERR_LEASE_OVERLOADED' })
  await fleet.env.advance(9 * MINUTE)
  boot()
  boot()
  await fleet.env.advance(HOUR)
  assert.deepEqual(
    fleet.starts.map(({ plannedAt }) => plannedAt),
    waiting.map(({ plannedAt }) => +plannedAt),
  )
  assert.deepEqual(fleet.warnings, [])
})

test('a lost reply to any write of a trigger does not make it run twice', async () => {
  for (let nth = 1; nth <= 4; nth++) {
    const { fleet, leases, wait } = await setUp()
    let writes = 0
    fleet.intercept = ({ method }) => method === 'writeRecord' && ++writes === nth && 'lose-reply'
    const { outcome } = await wait(leases.triggerJob('job', { waitMs: MINUTE }))
    await fleet.env.advance(MINUTE)
    assert.deepEqual([outcome, fleet.starts.length, writes > nth], ['succeeded', 1, true])
  }
})

test('a wait that ends in an outage says that the trigger may still run', async () => {
  const { fleet, leases, wait } = await setUp(HOURLY, (_lease, _run, self) => self.sleep(HOUR))
  const refused = assert.rejects(leases.triggerJob('job', { waitMs: MINUTE }), {
    code: 'ERR_LEASE_UNAVAILABLE',
    message: /the trigger is stored and may still run/,
  })
  await fleet.env.advance(20 * SECOND)
  fleet.store = 'down'
  await wait(refused)
})

test('a job that nobody runs after its pause is abandoned, so the CLI does not suggest a trigger', async () => {
  const { fleet, replicas, leases, wait } = await setUp()
  await wait(leases.pauseJob('job', { forMs: 3 * HOUR }))
  for (const replica of replicas) replica.kill()
  await fleet.until('2030-01-01T09:30Z')
  assert.equal(isAbandoned(await fleet.history(), fleet.now()), true)
})

test('bad input and unknown keys are refused, and a similar key is suggested', async () => {
  const { fleet, wait } = await setUp()
  const { createLeases } = await import('../../../src/index.js')
  const leases = createLeases(fleet.server.connect(), { environment: fleet.env })
  for (const method of ['pauseJob', 'resumeJob', 'triggerJob'])
    await assert.rejects(wait(leases[method]('jbo')), { code: 'ERR_LEASE_NO_JOB', message: /did you mean "job"/ })
  await assert.rejects(leases.pauseJob('job', { forMs: 0 }), /forMs must be/)
  await assert.rejects(leases.pauseJob('job', { for: 1 }), /unknown option "for"/)
  await assert.rejects(leases.pauseJob('job', { reason: 'x'.repeat(257) }), /at most 256 bytes/)
  await assert.rejects(leases.triggerJob('job', { plannedAt: '2030-01-01' }), /valid Date/)
  await assert.rejects(leases.triggerJob('job', { waitMs: -1 }), /waitMs must be/)
  const waiting = assert.rejects(leases.triggerJob('job', { waitMs: HOUR }), { code: 'ERR_LEASE_CLOSED' })
  await fleet.env.advance(10)
  await wait(Promise.all([leases.close(), waiting]))
})

test('a time just after a resume waits for a held key, and is not missed', async () => {
  const { fleet, leases, hours, wait } = await setUp()
  await wait(leases.pauseJob('job'))
  await fleet.until('2030-01-01T00:59:58Z')
  const lease = await wait(leases.acquire('job'))
  await wait(leases.resumeJob('job'))
  await fleet.until('2030-01-01T01:01Z')
  await wait(lease.release())
  await fleet.until('2030-01-01T01:02Z')
  assert.deepEqual([hours(), await fleet.outcomes(), fleet.warnings], [['01:00'], ['succeeded'], []])
})

test('a damaged record of pauses is not polled, and its replacement is noticed', async () => {
  const { fleet, leases, wait } = await setUp(HOURLY, undefined, false)
  let reads = 0
  fleet.intercept = ({ method, name, args }) => {
    if (method === 'writeRecord' && isControl(name)) args[1] = { ...args[1], value: 'damaged' }
    if (method === 'peekRecord' && isControl(name)) reads++
  }
  await wait(leases.pauseJob('job'))
  await fleet.env.advance(10 * SECOND)
  reads = 0
  await fleet.env.advance(MINUTE)
  assert.equal(reads, 0)
  fleet.intercept = () => {}
  await wait(leases.resumeJob('job'))
  assert.equal((await wait(leases.triggerJob('job', { waitMs: 15 * SECOND }))).outcome, 'succeeded')
})

test('a pause takes effect after a loss of data, although an earlier operator had a clock that was ahead', async () => {
  const { fleet, leases, hours, wait } = await setUp()
  const ahead = fleet.replica({ skewMs: HOUR }).leases
  await wait(ahead.pauseJob('job'))
  await wait(ahead.resumeJob('job'))
  await fleet.env.advance(10 * SECOND)
  fleet.loseData()
  await fleet.env.advance(4 * MINUTE)
  await wait(leases.pauseJob('job'))
  await fleet.until('2030-01-01T01:01Z')
  assert.deepEqual(hours(), [])
  assert.deepEqual(fleet.warnings, [])
})

test('triggerJob() does not take a start that failed for the outcome of the next one', async () => {
  const { fleet, replicas, leases, wait } = await setUp(HOURLY, (_lease, _run, { sleep }) => sleep(20 * SECOND))
  replicas[1].kill()
  const healsAt = fleet.now() + 50 * SECOND
  let isStarting = false
  fleet.intercept = async ({ method, name, replica }) => {
    if (method !== 'writeRecord') return
    if (name === 'job' && fleet.now() < healsAt) throw new StoreError('denied', 'none')
    const isSlow = isStarting && name.endsWith('history')
    isStarting = name === 'job'
    if (isSlow) await replica.sleep(2_500)
  }
  assert.equal((await wait(leases.triggerJob('job', { waitMs: 5 * MINUTE }))).outcome, 'succeeded')
})

test('seven triggers backfill a 25-minute job, also if its window is short', async () => {
  for (const options of [{ cron: '0 0 * * *' }, { cron: '0 1 * * *', catchUpMs: 5 * MINUTE }]) {
    const { fleet, replicas, leases, wait } = await setUp(options, (_lease, _run, { sleep }) => sleep(25 * MINUTE))
    replicas[1].kill()
    await fleet.until('2030-01-01T01:30Z')
    const days = [1, 2, 3, 4, 5, 6, 7].map((day) => `2029-12-0${day}T00:00`)
    for (const day of days) await wait(leases.triggerJob('job', { plannedAt: new Date(`${day}Z`) }))
    await fleet.env.advance(3 * HOUR + 10 * MINUTE)
    assert.deepEqual([fleet.started().slice(-7), (await fleet.history()).state], [days, 'ok'])
    assert.deepEqual(fleet.warnings, [])
  }
})

test('triggers expire within a day, and each is a miss until the history is cleared', async () => {
  const { fleet, boot, replicas, leases, wait } = await setUp({ cron: '0 0 1 * *', catchUpMs: 10 * HOUR })
  for (const replica of replicas) replica.kill()
  for (const hours of [10, 20, 24])
    assert.equal(Math.round(((await wait(leases.triggerJob('job'))).expiresAt - fleet.now()) / HOUR), hours)
  await fleet.env.advance(DAY + MINUTE)
  boot()
  await fleet.env.advance(MINUTE)
  const job = await fleet.history()
  assert.deepEqual([job.problem, await fleet.outcomes(), fleet.starts], ['overdue', ['missed', 'missed', 'missed'], []])
  assert.match(explain(job, fleet.now()), /^the trigger by operator for .* has expired/)
  await wait(leases.clearHistory('job'))
  await fleet.env.advance(10 * MINUTE)
  assert.deepEqual(await fleet.outcomes(), [])
  assert.deepEqual(fleet.warnings, [])
})

for (const [event, state, starts] of [
  ['a restart grace period', 'ok', 1],
  ['a trigger', 'ok', 2],
  ['a new pause and a trigger', 'paused', 1],
])
  test(`a job whose resume the store has lost is ${state} after ${event} and a deploy`, async () => {
    const { fleet, boot, replicas, leases, wait } = await setUp(HOURLY, undefined, false)
    await wait(leases.pauseJob('job'))
    const snapshotAt = fleet.now()
    await wait(leases.resumeJob('job'))
    await fleet.env.advance(10 * SECOND)
    await fleet.restore(snapshotAt)
    if (event.includes('grace')) fleet.store = 'grace'
    else {
      fleet.intercept = ({ replica }) => replicas.includes(replica) && Promise.reject(new StoreError('away', 'none'))
      if (event.includes('pause')) await wait(leases.pauseJob('job'))
      await wait(leases.triggerJob('job'))
    }
    await fleet.env.advance(MINUTE)
    Object.assign(fleet, { store: 'up', intercept() {} })
    await fleet.env.advance(MINUTE)
    for (const replica of replicas) replica.kill()
    boot()
    await fleet.until('2030-01-01T01:01Z')
    assert.deepEqual([(await fleet.history()).state, fleet.starts.length], [state, starts])
  })

const CONTROL = 'job#holdfast-control'

test('after a lost reply, a trigger is listed once, and a resume says that the job was paused', async () => {
  const { fleet, leases, wait } = await setUp()
  await wait(Promise.all([leases.pauseJob('job'), leases.acquire('job')]))
  let writes = 0
  fleet.intercept = (call) => callTo('writeRecord', CONTROL)(call) && writes++ % 2 === 0 && 'lose-reply'
  assert.equal(await wait(leases.resumeJob('job')), true)
  await wait(leases.triggerJob('job'))
  assert.deepEqual([writes, (await fleet.history()).triggers.length, fleet.warnings], [4, 1, []])
})

test('a pause is written again if the store answers that the lease on its record has ended', async () => {
  const { fleet, leases, wait } = await setUp()
  const paused = leases.pauseJob('job')
  const deliver = await holdBack(fleet, callTo('writeRecord', CONTROL))
  await fleet.restore(fleet.now())
  deliver()
  await wait(paused)
  assert.deepEqual([(await fleet.history()).state, fleet.warnings], ['paused', []])
})

test('a replica that restores a lost pause does not replace one that is stored meanwhile', async () => {
  const { fleet, replicas, leases, wait } = await setUp(HOURLY, undefined, false)
  await wait(replicas[1].job.stop())
  const before = fleet.now()
  await wait(leases.pauseJob('job', { forMs: 5 * MINUTE }))
  await fleet.env.advance(10 * SECOND)
  await fleet.restore(before)
  const deliver = await holdBack(fleet, callTo('acquire', CONTROL))
  await wait(leases.pauseJob('job'))
  deliver()
  await fleet.until('2030-01-01T01:01Z')
  assert.deepEqual([fleet.starts, fleet.warnings], [[], []])
})

test('clearing the history keeps a pause that is stored meanwhile', async () => {
  const { fleet, replicas, leases, wait } = await setUp()
  await wait(leases.resumeJob('job'))
  const cleared = leases.clearHistory('job')
  const deliver = await holdBack(fleet, callTo('acquire', CONTROL))
  await wait(replicas[0].leases.pauseJob('job'))
  deliver()
  await wait(cleared)
  assert.deepEqual([(await fleet.history())?.state, fleet.warnings], ['paused', []])
})

test('triggerJob() does not call a trigger expired because of an answer from before its expiry', async () => {
  const { fleet, leases, wait } = await setUp({ ...HOURLY, catchUpMs: 15 * SECOND }, undefined, false)
  const holder = await wait(leases.acquire('job'))
  const operator = fleet.replica({ ttlMs: 4 * MINUTE, callTimeoutMs: 40 * SECOND })
  const result = operator.leases.triggerJob('job', { waitMs: MINUTE })
  const deliver = await holdBack(fleet, callTo('peekRecord', 'job', operator), 2)
  deliver()
  operator.clock.pause(30 * SECOND)
  await wait(holder.release())
  assert.deepEqual([(await wait(result)).outcome, fleet.warnings], ['succeeded', []])
})

for (const [next, outcome] of [
  ['is under way', 'succeeded'],
  ['ends', 'succeeded'],
  ['dies', 'failed'],
])
  test(`triggerJob() reports ${outcome} if the start after a failed one ${next} during its check`, async () => {
    const { fleet, replicas, wait } = await setUp()
    for (const replica of replicas) void replica.kill()
    const [runner, operator] = [fleet.replica({ ttlMs: MINUTE }), fleet.replica({ ttlMs: MINUTE })]
    runner.schedule(HOURLY)
    fleet.intercept = (call) => {
      if (callTo('writeRecord', 'job')(call) && !call.args[1].value.includes('intent'))
        throw new StoreError('read-only', 'none')
    }
    const result = operator.leases.triggerJob('job', { waitMs: 5 * MINUTE })
    while ((await fleet.outcomes()).length === 0) await fleet.env.advance(100)
    fleet.intercept = () => {}
    const recordStart = await holdBack(fleet, callTo('writeRecord', 'job#holdfast-history'))
    const ask = await holdBack(fleet, callTo('inspect', 'job', operator))
    const steps = { 'is under way': [ask, recordStart], ends: [recordStart, ask], dies: [runner.kill, ask] }
    for (const step of steps[next]) {
      void step()
      await fleet.env.advance(SECOND)
    }
    assert.deepEqual([(await wait(result)).outcome, fleet.warnings], [outcome, ['HOLDFAST_SCHEDULE_RETRY']])
  })

for (const idlePollMs of [undefined, 10 * SECOND])
  test(`a paused job's trigger runs on a slow store, ${idlePollMs ? 'with' : 'without'} idlePollMs`, async () => {
    const roundTripMs = 400
    const fleet = createFleet('2030-01-01T00:00Z', { roundTripMs })
    // A contended acquisition takes three round trips on a compare-and-swap store.
    fleet.intercept = ({ method, name, replica }) =>
      method === 'acquire' && name === 'job' && replica.sleep(2 * roundTripMs)
    const alerts = []
    const options = { cron: '*/2 * * * * *', idlePollMs, onAlert: (alert) => void alerts.push(alert) }
    // A run waits for its history for one call timeout, and its outcome is unknown until the history has it.
    const settings = { hasSteadyWall: false, ttlMs: 30 * SECOND, callTimeoutMs: 10 * SECOND }
    for (let n = 0; n < 2; n++) fleet.replica(settings).schedule(options)
    const { leases } = fleet.replica()
    await fleet.env.advance(10 * SECOND)
    await fleet.env.runUntil(leases.pauseJob('job'))
    const pausedAt = fleet.now()
    const triggers = 12
    for (let n = 0; n < triggers; n++) {
      await fleet.env.advance(5 * SECOND + 100 * n)
      assert.equal((await fleet.env.runUntil(leases.triggerJob('job', { waitMs: MINUTE }))).outcome, 'succeeded')
    }
    const resumedAt = fleet.now()
    await fleet.env.runUntil(leases.resumeJob('job'))
    await fleet.env.advance(30 * SECOND)
    const isInPause = ({ plannedAt }) => +plannedAt > pausedAt && +plannedAt < resumedAt
    assert.deepEqual([fleet.starts.filter(isInPause).length, alerts.filter(isInPause)], [triggers, []])
    assert.ok(fleet.starts.at(-1).plannedAt > resumedAt)
  })
