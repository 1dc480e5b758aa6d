/** A replica chooses what to try before it has the job's key. These tests change the facts during a request. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createLeases, StoreError } from '../../../src/index.js'
import { createFleet, DAY, MINUTE, SECOND } from '../../support/simulation/fleet.js'
import { callTo, holdBack } from '../../support/simulation/held-calls.js'

const OPTIONS = { cron: '0 2 * * *', catchUpMs: MINUTE, onError() {} }
const TWO = new Date('2030-01-01T02:00Z')
const refuse = () => Promise.reject(new StoreError('connection refused', 'none'))
const fail = () => Promise.reject(new RangeError())

/** An operator, and a replica that waits up to 40 s for a reply. The job has no schedule yet. */
function setUp(start: string) {
  const fleet = createFleet(start)
  const slow = fleet.replica({ label: 'slow', ttlMs: 4 * MINUTE, callTimeoutMs: 40 * SECOND })
  const { leases: operator } = fleet.replica({ label: 'operator' })
  const wait = (promise) => fleet.env.runUntil(promise)

  /** Keeps the slow replica's next request for the key from reaching the store until `meanwhile` has ended. */
  async function beforeGrant(meanwhile: () => Promise<unknown>, key = 'job') {
    const deliver = await fleet.env.runUntil(
      new Promise<() => void>((reached) => {
        fleet.intercept = ({ replica, method, name }) =>
          replica === slow && method === 'acquire' && name === key && new Promise(reached)
      }),
    )
    fleet.intercept = () => {}
    await meanwhile()
    deliver()
  }

  /** Runs another replica until it has started the work once, and has ended that run. */
  async function runElsewhere(options, work = undefined) {
    const job = fleet.replica().schedule({ ...OPTIONS, ...options }, work)
    for (const { length } = fleet.starts; fleet.starts.length === length;) await fleet.env.advance(100)
    await wait(job.stop())
  }

  const startsOfSlow = () => fleet.starts.filter(({ replica }) => replica === slow.name).length
  return { fleet, slow, operator, wait, beforeGrant, runElsewhere, startsOfSlow }
}

/** The slow replica has a schedule whose next time is hours away. */
async function setUpIdle(work = undefined) {
  const world = setUp('2030-01-01T12:00Z')
  const job = world.slow.schedule(OPTIONS, work)
  await world.fleet.env.advance(10 * SECOND)
  return { ...world, job, trigger: () => world.wait(world.operator.triggerJob('job')) }
}

test('a trigger that another replica runs just before the grant does not run again', async () => {
  const { fleet, trigger, beforeGrant, runElsewhere, startsOfSlow } = await setUpIdle()
  await trigger()
  await beforeGrant(() => runElsewhere({}))
  await fleet.env.advance(2 * MINUTE)
  assert.deepEqual([fleet.starts.length, startsOfSlow()], [1, 0])
  assert.deepEqual(fleet.warnings, [])
})

test('a trigger that is withdrawn just before the grant does not run, also after an earlier one has', async () => {
  const { fleet, operator, wait, trigger, beforeGrant } = await setUpIdle()
  await trigger()
  await fleet.env.advance(10 * SECOND)
  await trigger()
  await beforeGrant(async () => {
    const { triggers } = await wait(operator.stopJob('job', { cancelTriggers: true }))
    assert.deepEqual([triggers.length, triggers[0].withdrawn, triggers[0].mayStillRun], [1, true, undefined])
  })
  await fleet.env.advance(2 * MINUTE)
  assert.equal(fleet.starts.length, 1)
  assert.deepEqual(fleet.warnings, [])
})

test('the start of a trigger that turns out to be withdrawn does not shorten the retention of slots', async () => {
  const { fleet, job, operator, wait, trigger, beforeGrant } = await setUpIdle()
  const once = () => wait(operator.once('job', { slot: 'migration', retainMs: 30 * DAY }, () => {}))
  await once()
  await trigger()
  await beforeGrant(() => wait(operator.stopJob('job', { cancelTriggers: true })))
  await fleet.env.advance(10 * SECOND)
  await wait(job.stop())
  await fleet.env.advance(20 * DAY)
  assert.deepEqual([fleet.starts.length, await once()], [0, { ran: false, reason: 'done', outcome: 'succeeded' }])
  assert.deepEqual(fleet.warnings, [])
})

test('a trigger that expires just before the grant does not run', async () => {
  const { fleet, operator, wait, trigger, beforeGrant } = await setUpIdle()
  const holder = await wait(operator.acquire('job'))
  const { expiresAt } = await trigger()
  await fleet.until(+expiresAt - 10 * SECOND)
  await beforeGrant(async () => {
    await wait(holder.release())
    await fleet.until(+expiresAt + 1)
  })
  await fleet.env.advance(MINUTE)
  assert.deepEqual([fleet.starts, await fleet.outcomes()], [[], ['missed']])
})

for (const [when, afterMs] of [
  ['during its run', 0],
  ['after its run', 20 * SECOND],
] as const)
  test(`a trigger does not run again if the store loses its data ${when}`, async () => {
    const { fleet, trigger } = await setUpIdle((_lease, _run, self) => self.sleep(SECOND))
    const { expiresAt } = await trigger()
    while (fleet.starts.length === 0) await fleet.env.advance(100)
    await fleet.env.advance(afterMs)
    fleet.loseData()
    await fleet.until(+expiresAt + MINUTE)
    assert.equal(fleet.starts.length, 1)
  })

test('a time whose window closes just before the grant does not start', async () => {
  const { fleet, slow, beforeGrant } = setUp('2030-01-01T01:59:50Z')
  slow.schedule({ ...OPTIONS, catchUpMs: 20 * SECOND })
  await beforeGrant(() => fleet.until(+TWO + 20 * SECOND + 1))
  await fleet.env.advance(MINUTE)
  assert.deepEqual([fleet.starts, await fleet.outcomes()], [[], ['missed']])
})

test('a replica that loses the key before it counts its attempt leaves the success of another alone', async () => {
  const { fleet, slow, wait, beforeGrant, runElsewhere, startsOfSlow } = setUp('2030-01-01T01:59:50Z')
  const admin = createLeases(fleet.server.connect(), { environment: fleet.env })
  slow.schedule({ ...OPTIONS, retries: 1 })
  await fleet.until(+TWO - SECOND)
  await beforeGrant(async () => {
    await wait(admin.revoke('job', { force: true }))
    await runElsewhere({ retries: 1 })
  }, 'job#holdfast-history')
  await fleet.env.advance(2 * MINUTE)
  assert.deepEqual([startsOfSlow(), await fleet.outcomes()], [0, ['succeeded']])
})

for (const [name, cron] of [
  ['has recorded as missed', OPTIONS.cron],
  ['has recorded as missed with a later one', '0,1 2 * * *'],
])
  test(`a replica whose clock is behind does not start a time that another ${name}`, async () => {
    const { fleet, operator, wait } = setUp('2030-01-01T01:55Z')
    for (const skewMs of [0, -4 * MINUTE]) fleet.replica({ skewMs }).schedule({ ...OPTIONS, cron })
    const holder = await wait(operator.acquire('job'))
    await fleet.until(+TWO + 150 * SECOND)
    await wait(holder.release())
    // The operator makes up for the time before it comes on the second replica.
    await wait(operator.triggerJob('job', { plannedAt: TWO }))
    await fleet.env.advance(10 * MINUTE)
    assert.equal(fleet.starts.filter(({ plannedAt }) => plannedAt === +TWO).length, 1)
  })

test('a replica that learns only under the lease that its clock is far behind does not start', async () => {
  const { fleet } = setUp('2030-01-01T01:59:50Z')
  fleet.replica().schedule(OPTIONS)
  await fleet.env.advance(SECOND)
  const behind = fleet.replica({ skewMs: -30 * DAY + 5 * SECOND })
  let hasAsked = false
  fleet.intercept = ({ replica, method, name }) => {
    hasAsked ||= replica === behind && method === 'acquire' && name === 'job'
    return replica === behind && !hasAsked && name.endsWith('history') && refuse()
  }
  behind.schedule(OPTIONS)
  await fleet.env.advance(2 * MINUTE)
  assert.deepEqual([hasAsked, fleet.started()], [true, ['2030-01-01T02:00']])
})

const HISTORY_READS = { prompt: () => {}, slow: (replica) => replica.sleep(SECOND), refused: refuse }

for (const [name, read] of Object.entries(HISTORY_READS)) {
  const affectReads = ({ fleet, slow }) => {
    fleet.intercept = ({ replica, method, name }) =>
      replica === slow && method === 'peekRecord' && name.endsWith('history') && read(replica)
  }

  test(`a retry does not follow a rerun that succeeds just before the grant (${name} history)`, async () => {
    const world = setUp('2030-01-01T01:59:50Z')
    const { fleet, slow, operator, wait, beforeGrant, runElsewhere, startsOfSlow } = world
    slow.schedule({ ...OPTIONS, retries: 1 }, fail)
    while (fleet.starts.length === 0) await fleet.env.advance(100)
    await beforeGrant(async () => {
      await wait(operator.triggerJob('job', { plannedAt: TWO }))
      await runElsewhere({})
      affectReads(world)
    })
    await fleet.env.advance(2 * MINUTE)
    assert.deepEqual([startsOfSlow(), await fleet.outcomes()], [1, ['succeeded', 'failed']])
  })

  test(`a schedule without retries honours an attempt just before the grant (${name} history)`, async () => {
    const world = setUp('2030-01-01T01:54:50Z')
    const { fleet, slow, beforeGrant, runElsewhere, startsOfSlow } = world
    const retrying = { cron: '*/5 * * * *', retries: 1 }
    await runElsewhere(retrying)
    await fleet.until(+TWO - SECOND)
    await runElsewhere(retrying)
    slow.schedule({ ...OPTIONS, ...retrying, retries: 0 })
    await fleet.until(+TWO + 4 * MINUTE)
    await beforeGrant(async () => {
      await runElsewhere(retrying, fail)
      affectReads(world)
    })
    await fleet.env.advance(2 * MINUTE)
    assert.deepEqual([startsOfSlow(), await fleet.outcomes()], [0, ['failed', 'succeeded', 'succeeded']])
  })
}

const isIntent = ({ method, args }) => method === 'writeRecord' && args[1].value.includes('intent')
const isHistoryWrite = (text: string) => (call) =>
  callTo('writeRecord', 'job#holdfast-history')(call) && call.args[1].value.includes(text)

for (const method of ['acquire', 'readRecord'])
  test(`a time does not start if its schedule stops during ${method}`, async () => {
    const { fleet, slow, wait } = setUp('2030-01-01T01:59:50Z')
    const job = slow.schedule(OPTIONS)
    const deliver = await holdBack(fleet, callTo(method, 'job'))
    const stopped = job.stop()
    deliver()
    await wait(stopped)
    assert.deepEqual([fleet.starts, fleet.warnings], [[], []])
  })

test('a trigger is left to another replica if its schedule stops while it announces the start', async () => {
  const { fleet, job, wait, trigger, startsOfSlow } = await setUpIdle()
  await trigger()
  const deliver = await holdBack(fleet, isIntent)
  const stopped = job.stop()
  deliver()
  await wait(stopped)
  fleet.replica().schedule(OPTIONS)
  await fleet.env.advance(10 * SECOND)
  assert.deepEqual([startsOfSlow(), await fleet.outcomes(), fleet.warnings], [0, ['succeeded'], []])
})

test('a trigger that expires while its start is announced does not repeat the run that replaces it', async () => {
  const { fleet, operator, wait, trigger } = await setUpIdle()
  const holder = await wait(operator.acquire('job'))
  const { expiresAt } = await trigger()
  await fleet.until(+expiresAt - 10 * SECOND)
  await wait(holder.release())
  const deliver = await holdBack(fleet, isIntent)
  await fleet.until(+expiresAt + 6 * SECOND)
  await trigger()
  deliver()
  await fleet.env.advance(MINUTE)
  assert.deepEqual([await fleet.outcomes(), fleet.warnings], [['succeeded', 'missed'], ['HOLDFAST_TRIGGER_EXPIRED']])
})

test('a run that ends while it reports that it is alive stays a success', async () => {
  const { fleet, slow } = setUp('2030-01-01T01:59:50Z')
  slow.schedule({ ...OPTIONS, retries: 1 }, () => slow.sleep(16 * SECOND))
  const deliver = await holdBack(fleet, isHistoryWrite('aliveAt'))
  await fleet.env.advance(2 * SECOND)
  deliver()
  await fleet.env.advance(MINUTE)
  assert.deepEqual([await fleet.outcomes(), fleet.warnings], [['succeeded'], []])
})

test('a pause that ends while one time waits for its slots does not drop the next time', async () => {
  const { fleet, slow, operator, wait } = setUp('2030-01-01T01:59:55Z')
  slow.schedule({ cron: '*/10 * * * * *', idlePollMs: Infinity })
  await fleet.env.advance(SECOND)
  await wait(operator.pauseJob('job'))
  const deliver = await holdBack(fleet, callTo('readRecord', 'job'))
  await fleet.env.advance(2 * SECOND)
  await wait(operator.resumeJob('job'))
  await fleet.until(+TWO + 11 * SECOND)
  deliver()
  await fleet.env.advance(5 * SECOND)
  assert.deepEqual([fleet.starts.map(({ plannedAt }) => plannedAt - +TWO), fleet.warnings], [[10 * SECOND], []])
})

test('a time that came during a run elsewhere is skipped, although the history is slow to show that run', async () => {
  const { fleet, slow, operator, wait, beforeGrant } = setUp('2030-01-01T01:59:50Z')
  slow.schedule({ ...OPTIONS, skipWhileRunning: true, maxHoldMs: MINUTE })
  await fleet.until(+TWO - 2 * SECOND)
  const run = operator.once('job', { slot: 'backfill' }, () => slow.sleep(4 * SECOND))
  await beforeGrant(async () => {
    await wait(run)
    fleet.intercept = (call) => callTo('peekRecord', 'job#holdfast-history')(call) && slow.sleep(SECOND)
  })
  await fleet.env.advance(2 * MINUTE)
  assert.deepEqual([fleet.starts, fleet.warnings], [[], []])
})

test('once() rejects if the store reports an earlier loss of the lease while the success is recorded', async () => {
  const { fleet, operator, slow, wait } = setUp('2030-01-01T12:00Z')
  const result = operator.once('job', { slot: 'a', ttlMs: 9 * SECOND }, () => slow.sleep(2 * SECOND))
  const rejected = assert.rejects(result, { code: 'ERR_LEASE_LOST' })
  await fleet.env.advance(SECOND)
  fleet.loseData()
  await holdBack(fleet, isHistoryWrite('succeeded'))
  await wait(rejected)
})
