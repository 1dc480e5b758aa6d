/** A replica chooses what to try before it has the job's key. These tests change the facts before the work begins. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createLeases, StoreError } from '../../../src/index.js'
import { createFleet, DAY, MINUTE, SECOND } from '../../support/simulation/fleet.js'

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
    for (const { length } = fleet.starts; fleet.starts.length === length; ) await fleet.env.advance(100)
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
  assert.deepEqual([fleet.starts.length, await once()], [0, { ran: false, reason: 'done' }])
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
