import assert from 'node:assert/strict'
import { EventEmitter } from 'node:events'
import { test } from 'node:test'
import { createLeases, type Store, sleep } from '../../../src/index.js'
import { type RunCoordinatorOptions, runCoordinator } from '../../../src/integrations/node-cron/index.js'
import { breakOff, faultyStore, pass } from '../../../src/verification/faults/index.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { fixture } from '../../support/core/fixture.js'
import { cronModule } from '../../support/frameworks/cron-module.js'

const cron = cronModule('mail:daily')
const tick = (minute: number) => `mail:daily:2030-01-01T00:0${minute}:00.000Z`

test('a run blocks later ticks until it completes, and is not repeated by a late replica', async () => {
  const { leases, other, advance } = testLeases()
  const [first, second] = [runCoordinator(leases, cron), runCoordinator(other, cron)]
  assert.equal(await first.shouldRun(tick(0), 30_000), true)
  assert.deepEqual(leases.heldKeys(), ['cron:mail:daily'])
  await advance(60_000)
  assert.equal(await second.shouldRun(tick(1)), false)
  await first.onComplete(tick(0))
  assert.deepEqual([await second.shouldRun(tick(0)), await second.shouldRun(tick(2))], [false, true])
})

test('runs appear in the history, as failed if node-cron reports that', async () => {
  const { leases } = testLeases()
  const coordinator = runCoordinator(leases, cron)
  for (const minute of [0, 1]) {
    await coordinator.shouldRun(tick(minute))
    cron.task.emit('execution:failed', { date: new Date('2030-01-01T00:01Z'), execution: { error: new TypeError() } })
    await coordinator.onComplete(tick(minute))
  }
  const { runs } = await leases.history('cron:mail:daily')
  assert.deepEqual(
    runs.map(({ outcome, error }) => error ?? outcome),
    ['TypeError', 'succeeded'],
  )
})

test('a task that fails aborts the signal of its lease', async () => {
  const coordinator = runCoordinator(testLeases().leases, cron)
  const [date, error] = [new Date('2030-01-01T00:00Z'), new TypeError()]
  await coordinator.shouldRun(tick(0))
  const { signal } = coordinator.leaseFor({ date, task: { name: 'mail:daily' } })
  cron.task.emit('execution:failed', { date, execution: { error } })
  await coordinator.onComplete(tick(0))
  assert.deepEqual([signal.reason.reason, signal.reason.cause], ['work-failed', error])
})

test('a paused task skips each tick with one attempt, and continues after the resume', async () => {
  for (const options of [{}, { waitMs: 60_000 }]) {
    const { leases, other } = testLeases()
    const coordinator = runCoordinator(leases, cron, options)
    await coordinator.shouldRun(tick(0))
    await coordinator.onComplete(tick(0))
    const outcomes = []
    leases.observeJobs(({ outcome }) => outcomes.push(outcome))
    await other.pauseJob('cron:mail:daily')
    assert.deepEqual([await coordinator.shouldRun(tick(1)), outcomes], [false, ['skipped']])
    await other.resumeJob('cron:mail:daily')
    assert.equal(await coordinator.shouldRun(tick(2)), true)
  }
})

test('maxHoldMs frees the key of a run that does not complete, and the loss is reported', async () => {
  const { leases, advance } = testLeases()
  const coordinator = runCoordinator(leases, cron, { prefix: '', maxHoldMs: 30_000 })
  await coordinator.shouldRun(tick(0))
  await advance(60_000)
  assert.equal(await coordinator.shouldRun(tick(1)), true)
  await assert.rejects(coordinator.onComplete(tick(0)), { reason: 'max-hold' })
  assert.deepEqual(leases.heldKeys(), ['mail:daily'])
})

test('store failures and mistakes are errors, not skipped runs', async () => {
  const { leases, disconnect } = testLeases()
  const coordinator = runCoordinator(leases, cron)
  disconnect()
  await assert.rejects(coordinator.shouldRun(tick(0)), { code: 'ERR_LEASE_UNAVAILABLE' })
  await assert.rejects(coordinator.shouldRun('mail'), /NAME:ISO_TIME/)
  assert.throws(() => coordinator.leaseFor({ date: new Date(), task: { name: 'mail' } }), /distributed: true/)
  assert.throws(() => runCoordinator(Promise.resolve(leases) as never, cron), /await connect/)
  await assert.rejects(coordinator.shouldRun(`other${tick(0)}`), /has no task "othermail:daily".*separate copies/)
  for (const old of [undefined, { prefix: '' }])
    assert.throws(() => runCoordinator(leases, old as never), /runCoordinator\(leases, cron, options\)/)
  assert.throws(() => runCoordinator(leases, cron, { maxHoldMs: 0 }), RangeError)
})

/** Three replicas on a store that the test can take down, or put into a grace period. */
async function fleet(options: RunCoordinatorOptions = {}, module = cron) {
  const { env, server } = fixture()
  const state = { graceUntil: 0 }
  const stores = [1, 2, 3].map(() => {
    const store = server.connect()
    const acquire: Store['acquire'] = async (...args) => {
      const retryAfterMs = state.graceUntil - env.clock.now()
      return retryAfterMs > 0 ? { kind: 'not-ready', why: 'restarted', retryAfterMs } : store.acquire(...args)
    }
    return faultyStore({ ...store, acquire }, { clock: env.clock })
  })
  const replicas = stores.map((store) =>
    runCoordinator(createLeases(store, { environment: env, onWarning() {} }), module, options),
  )
  await env.advance(0)
  /** Resolves with the sorted results of the replicas. */
  const fire = (key: string) =>
    Promise.all(
      replicas.map(async (replica) => {
        const shouldRun = await replica.shouldRun(key).catch(({ code }) => code)
        if (shouldRun === true) await sleep(env.clock, 2_000).then(() => replica.onComplete(key))
        return shouldRun
      }),
    ).then((results) => results.sort())
  return { env, state, stores, replicas, fire }
}

const ONE_RUN = [false, false, true]

test('a tick in a grace period runs late, once', async () => {
  const { env, state, fire } = await fleet()
  state.graceUntil = 31_000
  assert.deepEqual(await env.runUntil(fire(tick(0))), ONE_RUN)
})

for (const fault of ['hang', 'loseRequests', 'loseReplies'] as const) {
  test(`the first tick of a process runs late, once, after an outage: ${fault}`, async () => {
    const { env, stores, fire } = await fleet()
    for (const store of stores) store[fault]()
    env.clock.timer(20_000, () => stores.map((store) => store.heal()))
    assert.deepEqual(await env.runUntil(fire(tick(0))), ONE_RUN)
  })
}

test('ticks do not pile up: the latest runs, and the others are reported', async () => {
  const { env, state, fire } = await fleet()
  state.graceUntil = 150_000
  const ticks = [0, 1, 2].map((minute) => sleep(env.clock, minute * 60_000).then(() => fire(tick(minute))))
  const refused = Array(3).fill('ERR_LEASE_NOT_READY')
  assert.deepEqual(await env.runUntil(Promise.all(ticks)), [refused, refused, ONE_RUN])
})

test('waitMs limits the wait, and also covers the previous run', async () => {
  const { env, state, fire } = await fleet({ waitMs: 5_000 })
  const ticks = [fire(tick(0)), sleep(env.clock, 1_000).then(() => fire(tick(1)))]
  assert.deepEqual(await env.runUntil(Promise.all(ticks)), [ONE_RUN, ONE_RUN])
  state.graceUntil = env.clock.now() + 6_000
  assert.deepEqual(await env.runUntil(fire(tick(2))), Array(3).fill('ERR_LEASE_NOT_READY'))
  assert.throws(() => runCoordinator(testLeases().leases, cron, { waitMs: -1 }), RangeError)
})

test('a tick whose slot was recorded without confirmation is an error', async () => {
  const { env, stores, replicas } = await fleet()
  stores[0].plan((...call) => (call[4] === 'writeRecord' ? breakOff(true) : pass))
  await assert.rejects(env.runUntil(replicas[0].shouldRun(tick(0))), /write the record/)
})

test('the tick of a background task does not wait, because node-cron would abandon it', async () => {
  const { env, state, replicas } = await fleet({}, cronModule('mail:daily', { taskPath: 'task.js' }))
  state.graceUntil = 31_000
  await assert.rejects(env.runUntil(replicas[0].shouldRun(tick(0))), { code: 'ERR_LEASE_NOT_READY' })
})

test('the end of a process fails the run unless that has finished, and no listener remains', async () => {
  for (const [when, outcome] of Object.entries({ before: 'failed', during: 'failed', after: 'succeeded' })) {
    const { leases, advance } = testLeases()
    const forkProcess = new EventEmitter()
    const module = cronModule('mail:daily', { taskPath: 'task.js', forkProcess })
    const answer = runCoordinator(leases, module).shouldRun(tick(0))
    if (when !== 'before') await answer
    if (when === 'after') module.task.emit('execution:finished', { date: new Date('2030-01-01T00:00Z') })
    forkProcess.emit('close', 0, null)
    await advance(0)
    const { runs } = await leases.history('cron:mail:daily')
    assert.deepEqual([await answer, runs[0].outcome, leases.heldKeys()], [when !== 'before', outcome, []])
    assert.deepEqual([module.task.eventNames(), forkProcess.eventNames()], [[], []])
  }
})

test('onComplete() reports a loss also if it comes after the release', async () => {
  const { leases, advance } = testLeases()
  const coordinator = runCoordinator(leases, cron, { maxHoldMs: 30_000 })
  await coordinator.shouldRun(tick(0))
  await advance(60_000)
  cron.task.emit('execution:finished', { date: new Date('2030-01-01T00:00Z') })
  await advance(1_000)
  await assert.rejects(coordinator.onComplete(tick(0)), { reason: 'max-hold' })
})

test('the end of another task with the same name does not free the key', async () => {
  const { leases, advance } = testLeases()
  const tasks = [1, 2].map(() => cronModule('mail:daily').task)
  const context = { date: new Date('2030-01-01T00:00Z') }
  await runCoordinator(leases, { getTasks: () => new Map(Object.entries(tasks)) }).shouldRun(tick(0))
  for (const task of tasks) task.emit('execution:started', context)
  const held = []
  for (const task of tasks) {
    task.emit('execution:finished', context)
    await advance(0)
    held.push(leases.heldKeys())
  }
  assert.deepEqual(held, [['cron:mail:daily'], []])
})
