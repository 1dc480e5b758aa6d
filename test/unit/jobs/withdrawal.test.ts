/** `stopJob()` and waiting triggers, in virtual time. `compat/withdrawal.test.ts` has the race with a start. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { test } from 'node:test'
import { createLeases, StoreError } from '../../../src/index.js'
import { EXPIRY_DELAY_MS } from '../../../src/jobs/control/format.js'
import { OPERATOR_API } from '../../../src/jobs/operator-api.js'
import { createFleet, HOUR, MINUTE, SECOND } from '../../support/simulation/fleet.js'
import { callTo, holdBack } from '../../support/simulation/held-calls.js'

const OPTIONS = { cron: '0 0 * * *', catchUpMs: 5 * MINUTE, onError() {} }
const NIGHT = new Date('2030-01-01T00:00Z')
const fates = ({ triggers = [] }) =>
  triggers.map((each) => each.mayStillRun ?? (each.withdrawn ? 'withdrawn' : 'waiting'))

/** One replica and an operator, shortly after a night that has failed. */
async function setUp(work = (_lease): unknown => undefined) {
  const fleet = createFleet('2029-12-31T23:59:50Z')
  fleet.keepsWrites = true
  const alerts = []
  const options = { ...OPTIONS, onAlert: (each) => void (each.triggered && alerts.push(each.outcome)) }
  const replica = fleet.replica({ hasSteadyWall: false })
  replica.schedule(options, (lease, run) => (run.triggered ? work(lease) : Promise.reject(new RangeError())))
  const { leases } = fleet.replica({ label: 'operator' })
  await fleet.env.advance(30 * SECOND)
  fleet.starts.length = 0
  const wait = (promise) => fleet.env.runUntil(promise)
  const trigger = (terms = {}) => wait(leases.triggerJob('job', terms))
  const cancel = () => wait(leases.stopJob('job', { cancelTriggers: true, waitMs: 10 * SECOND }))
  /** Holds the key until the replica has seen what `store` stores. */
  async function whileHeld(store: () => Promise<unknown>) {
    const lease = await wait(leases.acquire('job'))
    await store()
    await fleet.env.advance(6 * SECOND)
    return () => wait(lease.release())
  }
  async function assertNothingFollows(starts = 0) {
    await fleet.env.advance(HOUR)
    const { triggers, runs } = await fleet.history()
    assert.deepEqual([fleet.starts.length, alerts, triggers, runs.length], [starts, [], undefined, starts + 1])
    assert.ok(!fleet.warnings.includes('HOLDFAST_TRIGGER_EXPIRED'))
  }
  return { fleet, replica, leases, alerts, wait, trigger, cancel, whileHeld, assertNothingFollows }
}

test('a plain stop names the waiting triggers, which still run', async () => {
  const { fleet, leases, wait, trigger, whileHeld } = await setUp()
  let stored: object
  const release = await whileHeld(async () => (stored = await trigger()))
  const { outcome, triggers } = await wait(leases.stopJob('job'))
  assert.deepEqual([outcome, triggers.map((each) => ({ ...each, outcome: 'pending' }))], ['not-running', [stored]])
  await assert.rejects(leases.stopJob('job', { cancelTriggers: 'no' }), /cancelTriggers must be/)
  await release()
  await fleet.env.advance(MINUTE)
  assert.equal(fleet.starts.length, 1)
  assert.deepEqual(fleet.warnings, [])
})

test('a trigger causes no alert if it is withdrawn after a replica has first taken it for expired', async () => {
  const { fleet, replica, alerts, trigger, cancel, whileHeld } = await setUp()
  replica.clock.stepWall(10 * SECOND)
  let expiresAt: Date
  const release = await whileHeld(async () => ({ expiresAt } = await trigger()))
  await fleet.env.advance(+expiresAt - 10 * SECOND + EXPIRY_DELAY_MS + SECOND - fleet.now())
  assert.ok(fleet.warnings.includes('HOLDFAST_TRIGGER_EXPIRED'))
  assert.deepEqual(fates(await cancel()), ['withdrawn'])
  await release()
  await fleet.env.advance(HOUR)
  assert.deepEqual([fleet.starts, alerts], [[], []])
})

test('a withdrawal is final while another caller holds the key, and ends the wait for the run', async () => {
  const { leases, wait, cancel, whileHeld, assertNothingFollows } = await setUp()
  let waiting: Promise<unknown>
  const release = await whileHeld(async () => {
    waiting = leases.triggerJob('job', { waitMs: Infinity })
  })
  const result = await cancel()
  assert.deepEqual([result.outcome, fates(result)], ['not-running', ['withdrawn']])
  await release()
  assert.deepEqual(await wait(waiting), { ...result.triggers[0], outcome: 'expired' })
  assert.deepEqual(await cancel(), { outcome: 'not-running' })
  await assertNothingFollows()
})

test('one call stops the run and withdraws the trigger behind it', async () => {
  const { fleet, alerts, trigger, cancel } = await setUp((lease) => once(lease.signal, 'abort'))
  await trigger()
  await trigger()
  await fleet.env.advance(10 * SECOND)
  const result = await cancel()
  await fleet.env.advance(HOUR)
  assert.deepEqual(
    [result.outcome, fates(result), fleet.starts.length, alerts],
    ['stopped', ['withdrawn'], 1, ['failed']],
  )
  assert.deepEqual(fleet.warnings, [])
})

test('a withdrawn trigger that makes room for another is not taken for lost', async () => {
  const { fleet, replica, trigger, cancel, whileHeld, assertNothingFollows } = await setUp()
  const release = await whileHeld(async () => {
    for (let count = 0; count < 8; count++) await trigger()
  })
  fleet.intercept = (call) => {
    if (call.replica === replica) throw new StoreError('connection refused', 'none')
  }
  assert.deepEqual(fates(await cancel()), Array(8).fill('withdrawn'))
  await trigger({ plannedAt: NIGHT })
  await release()
  fleet.intercept = () => {}
  await assertNothingFollows(1)
  assert.equal(fleet.starts[0].plannedAt, +NIGHT)
})

test('a replica restores a withdrawal that the store has lost', async () => {
  const { fleet, replica, trigger, cancel, whileHeld, assertNothingFollows } = await setUp()
  const release = await whileHeld(trigger)
  const before = fleet.now()
  await cancel()
  await release()
  await fleet.env.advance(6 * SECOND)
  await fleet.restore(before)
  await fleet.env.advance(10 * SECOND)
  void replica.kill()
  fleet.replica().schedule(OPTIONS)
  await assertNothingFollows()
  assert.deepEqual(fleet.warnings, [])
})

test('a replica that cannot read the mark does not start, and a start that failed is no failure', async () => {
  const refusals = [
    ({ method, name }) => method === 'peekRecord' && name.endsWith('control'),
    ({ method, name, args }) => method === 'writeRecord' && name === 'job' && !args[1].value.includes('intent'),
  ]
  for (const isRefused of refusals) {
    const { fleet, replica, trigger, cancel, whileHeld, assertNothingFollows } = await setUp()
    const release = await whileHeld(trigger)
    fleet.intercept = (call) => {
      if (call.replica === replica && isRefused(call)) throw new StoreError('connection refused', 'none')
    }
    await release()
    await fleet.env.advance(MINUTE)
    await cancel()
    await fleet.env.advance(MINUTE)
    fleet.intercept = () => {}
    await assertNothingFollows()
  }
})

test('a start that is under way prevents a rerun until its replica has lost the key', async () => {
  const { fleet, replica, leases, wait, trigger, cancel } = await setUp()
  fleet.intercept = ({ method, args }) =>
    method === 'writeRecord' && args[1].value.includes('intent') && replica.clock.stop()
  await trigger({ plannedAt: NIGHT })
  await fleet.env.advance(6 * SECOND)
  const rerun = () => wait(leases[OPERATOR_API].rerun('job', NIGHT, 'ana'))
  assert.deepEqual(
    [fates(await cancel()), fates(await fleet.history()), await rerun()],
    [['starting'], ['starting'], 'queued'],
  )
  await fleet.env.advance(MINUTE)
  assert.deepEqual([fates(await fleet.history()), await rerun()], [[], undefined])
})

test('a start that is under way is noticed although a member of a quorum has an earlier intent', async () => {
  const { fleet, replica, wait, trigger } = await setUp()
  fleet.intercept = ({ method, args }) =>
    method === 'writeRecord' && args[1].value.includes('intent') && replica.clock.stop()
  const { id } = await trigger()
  await fleet.env.advance(6 * SECOND)
  const store = fleet.server.connect()
  const earlier = JSON.stringify({ v: 1, floor: null, times: [], names: [], intent: [`trigger-${id}`, '1'] })
  const peekRecord = async (key, call) => [
    ...(await store.peekRecord(key, call)),
    ...(key.name === 'job' ? [earlier] : []),
  ]
  const leases = createLeases({ ...store, peekRecord }, { environment: fleet.env })
  assert.deepEqual(fates(await wait(leases.stopJob('job', { cancelTriggers: true }))), ['starting'])
})

test('a trigger that runs between the reads of its intent and of the key is not called withdrawn', async () => {
  const { fleet, replica, wait, trigger, cancel } = await setUp()
  const isSlotWrite = ({ method, name, args }) =>
    method === 'writeRecord' && name === 'job' && !args[1].value.includes('intent')
  await trigger()
  const deliver = await wait(
    new Promise((reached) => {
      fleet.intercept = (call) => isSlotWrite(call) && new Promise(reached)
    }),
  )
  fleet.intercept = ({ method, name }) => {
    // The history would reveal the run too.
    if (method === 'writeRecord' && name.endsWith('history')) throw new StoreError('connection refused', 'none')
    if (method !== 'inspect' || name !== 'job') return undefined
    deliver()
    return replica.sleep(1_500)
  }
  assert.deepEqual([fates(await cancel()), fleet.starts.length], [[], 1])
})

test('a trigger that starts during the call is withdrawn or stopped', async () => {
  const seen = new Set()
  for (let delayMs = 0; delayMs < 900; delayMs += 60) {
    const { fleet, replica, cancel } = await setUp((lease) => once(lease.signal, 'abort'))
    const isAnnounced = new Promise((resolve) => {
      fleet.intercept = ({ method, name }) => method === 'writeRecord' && name === '#holdfast-inbox' && resolve(true)
    })
    void replica.leases.triggerJob('job')
    await fleet.env.runUntil(isAnnounced)
    await fleet.env.advance(delayMs)
    const result = await cancel()
    await fleet.env.advance(10 * SECOND)
    seen.add(`${result.outcome} ${fates(result)} ${fleet.starts.length}`)
  }
  assert.deepEqual([...seen], ['not-running withdrawn 0', 'stopped  1'])
})

test('a trigger that is stored during the call is withdrawn too', async () => {
  const { fleet, leases, wait, trigger, whileHeld, assertNothingFollows } = await setUp()
  const release = await whileHeld(trigger)
  const result = leases.stopJob('job', { cancelTriggers: true })
  const deliver = await holdBack(fleet, callTo('acquire', 'job#holdfast-control'))
  await wait(fleet.replica().leases.triggerJob('job'))
  deliver()
  assert.deepEqual(fates(await wait(result)), ['withdrawn', 'withdrawn'])
  await release()
  await assertNothingFollows()
  assert.deepEqual(fleet.warnings, [])
})

test('a withdrawal is final if the key has passed from the replica that announced a start to another', async () => {
  const { fleet, replica, leases, wait, trigger, cancel } = await setUp()
  await trigger()
  await holdBack(fleet, callTo('writeRecord', 'job'), 2)
  void replica.kill()
  await wait(leases.acquire('job', { waitMs: MINUTE }))
  assert.deepEqual(fates(await cancel()), ['withdrawn'])
})

test('the wait for a trigger goes on if it is withdrawn too late', async () => {
  const { fleet, leases, wait, cancel } = await setUp()
  const result = leases.triggerJob('job', { waitMs: MINUTE })
  const deliver = await holdBack(fleet, callTo('writeRecord', 'job'), 2)
  fleet.intercept = (call) => callTo('writeRecord', 'job')(call) && Promise.reject(new StoreError('busy', 'none'))
  assert.deepEqual(fates(await cancel()), ['starting'])
  fleet.intercept = () => {}
  deliver()
  assert.deepEqual([(await wait(result)).outcome, fleet.warnings], ['succeeded', []])
})

test('a run that has used its slot is stopped once it reaches the history', async () => {
  const { fleet, replica, trigger, cancel } = await setUp((lease) => once(lease.signal, 'abort'))
  await trigger()
  const deliver = await holdBack(fleet, callTo('writeRecord', 'job#holdfast-history'))
  void replica.sleep(900).then(deliver)
  assert.deepEqual([(await cancel()).outcome, fleet.warnings], ['stopped', []])
})

test('a replica that has not heard of a withdrawal does not warn when the trigger expires', async () => {
  const { fleet, replica, trigger, cancel, whileHeld } = await setUp()
  await whileHeld(trigger)
  replica.clock.pause(6 * MINUTE)
  assert.deepEqual(fates(await cancel()), ['withdrawn'])
  await fleet.env.advance(7 * MINUTE)
  assert.deepEqual([fleet.starts, fleet.warnings], [[], []])
})
