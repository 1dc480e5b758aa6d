/** Pauses, triggers and alerts under a schedule that runs every two seconds. `jobs.test.ts` supplies the stores. */

import assert from 'node:assert/strict'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { controlRecord } from '../../../src/jobs/control/format.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { JOBS } from '../../../src/jobs/shared.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { until } from '../../support/waiting/until.js'

const PERIOD_MS = 2_000
const WAIT_MS = 90_000

/** Instances that share a clock tell each other of a trigger directly. Another process has to go through the store. */
function ownEnvironment() {
  const environment = systemEnvironment()
  const get = (clock, name) => (typeof clock[name] === 'function' ? clock[name].bind(clock) : clock[name])
  return { ...environment, clock: new Proxy(environment.clock, { get }) }
}

/** `open` connects at a round trip of 60 ms, and `openReader` with a read-only account if the store has one. */
export async function checkJobControl({ open, openReader, canList, replicaOptions = {} }): Promise<void> {
  await using first = await open({ label: 'first', ...replicaOptions })
  await using second = await open({ label: 'second', ...replicaOptions })
  await using operator = await open({ label: 'operator', environment: ownEnvironment() })
  const [starts, alerts] = [[], []]
  const state = { active: 0, overlaps: 0, failedAt: undefined, failsNext: false }
  const options = {
    cron: '*/2 * * * * *',
    recordErrors: true,
    onError() {},
    onAlert: (alert) => void alerts.push(alert),
  }
  async function work(_lease, { plannedAt, triggered = false }) {
    starts.push({ time: +plannedAt, triggered })
    state.overlaps += state.active++
    await sleep(50)
    state.active--
    if (!state.failsNext) return
    Object.assign(state, { failsNext: false, failedAt: +plannedAt })
    throw new RangeError('the work failed')
  }
  const jobs = [first, second].map((leases) => schedule(leases, 'job', options, work))
  const timesAfter = (from: number) => starts.filter(({ time, triggered }) => !triggered && time > from)
  await until('the job runs', async () => starts.length > 0, WAIT_MS)

  const stopping = Promise.all([
    checkStop(first, operator),
    checkSkips([first, second], operator),
    checkWithdrawal([first, second], operator),
  ])
  stopping.catch(() => {})
  state.failsNext = true
  const failures = () => alerts.filter(({ outcome }) => outcome === 'failed')
  await until('the failure is reported', async () => failures().length > 0, WAIT_MS)
  await operator.pauseJob('job', { reason: 'größer' })
  const pausedAt = Date.now()
  await using reader = await openReader()
  // A trigger for a schedule this frequent expires after 15 s, and is noticed within 5.
  const { outcome, run } = await operator.triggerJob('job', { plannedAt: new Date(state.failedAt), waitMs: WAIT_MS })
  assert.deepEqual([outcome, run?.trigger.by], ['succeeded', 'operator'])
  await stopping
  if (canList) await checkSideLeasesAreHidden(operator, second)
  await until('two planned times have passed in the pause', async () => Date.now() > pausedAt + 2.5 * PERIOD_MS)
  const { value: paused } = await reader.jobs().next()
  assert.deepEqual([paused.state, paused.pause.by, paused.pause.reason], ['paused', 'operator', 'größer'])
  assert.deepEqual([paused.runs[0].trigger, timesAfter(pausedAt)], [run.trigger, []])

  const resumingAt = Date.now()
  assert.equal(await operator.resumeJob('job'), true)
  await until('the job has run twice more', async () => timesAfter(resumingAt).length >= 2, WAIT_MS)
  const { lastFailure, replicas, detailsError } = await reader.history('job', { details: true })
  assert.deepEqual([lastFailure.message, detailsError], ['the work failed', undefined])
  assert.deepEqual(replicas.list.map(({ label, state }) => `${label} ${state}`).sort(), ['first alive', 'second alive'])
  await Promise.all(jobs.map((job) => job.stop()))
  await until('the replicas have stopped', async () =>
    (await reader.replicas()).every(({ state }) => state === 'stopped'),
  )
  const isInPause = (time) => +time > pausedAt && +time <= resumingAt
  const times = timesAfter(0).map(({ time }) => time)
  assert.deepEqual(times, [...new Set(times)].sort(), 'the times start once, and in order')
  assert.deepEqual([times.filter(isInPause), state.overlaps], [[], 0])
  assert.deepEqual(
    starts.filter(({ triggered }) => triggered),
    [{ time: state.failedAt, triggered: true }],
  )
  // A busy machine can cost a time its window, but no time in the pause is missed.
  assert.deepEqual(
    alerts.filter(({ plannedAt }) => isInPause(plannedAt)),
    [],
  )
  assert.deepEqual([...new Set(failures().map(({ plannedAt }) => +plannedAt))], [state.failedAt])
}

async function checkStop(runner, operator): Promise<void> {
  let stopped: Promise<{ outcome: string }>
  const options = { slot: 'a', retry: true, waitMs: WAIT_MS }
  const run = () =>
    runner.once('long', options, ({ signal }) => {
      stopped = operator.stopJob('long', { waitMs: WAIT_MS })
      return Promise.race([once(signal, 'abort'), stopped])
    })
  await assert.rejects(run(), /stopped by operator/)
  assert.equal((await stopped).outcome, 'stopped')
  assert.deepEqual(await runner.once('long', options, () => 'again'), { ran: true, value: 'again' })
}

/** A trigger that is withdrawn while the key is held never runs, although a later one does. */
async function checkWithdrawal(replicas, operator): Promise<void> {
  const [starts, alerts] = [[], []]
  const options = { cron: '0 0 29 2 *', onAlert: (alert) => void alerts.push(alert) }
  const jobs = replicas.map((leases) => schedule(leases, 'mail', options, (_lease, run) => starts.push(+run.plannedAt)))
  await until('the job is registered', () => operator.history('mail'), WAIT_MS)
  const waiting = await operator.run('mail', { waitMs: WAIT_MS }, async () => {
    // The replicas share a clock, so both hear of this trigger at once.
    const result = replicas[0].triggerJob('mail', { plannedAt: new Date(1), waitMs: WAIT_MS })
    await until('a stop names the trigger', async () => (await operator.stopJob('mail')).triggers, WAIT_MS)
    const { triggers } = await operator.stopJob('mail', { cancelTriggers: true })
    assert.deepEqual([triggers.length, triggers[0].withdrawn, triggers[0].mayStillRun], [1, true, undefined])
    return { result }
  })
  const later = await replicas[0].triggerJob('mail', { plannedAt: new Date(2), waitMs: WAIT_MS })
  const { outcome, withdrawn } = await waiting.result
  await Promise.all(jobs.map((job) => job.stop()))
  assert.deepEqual([outcome, withdrawn, later.outcome, starts, alerts], ['expired', true, 'succeeded', [2], []])
  await operator.clearHistory('mail')
}

/** The first run outlasts two planned times. The job is then cleared, which leaves nothing to list. */
async function checkSkips(replicas, operator): Promise<void> {
  const [starts, misses] = [[], []]
  let endedAt: number
  const onAlert = ({ outcome, plannedAt }) => outcome === 'missed' && misses.push(+plannedAt)
  const options = { cron: '@every 3s', skipWhileRunning: true, maxHoldMs: WAIT_MS, onAlert }
  async function work(_lease, { plannedAt }) {
    if (starts.push({ time: +plannedAt, at: Date.now() }) > 1) return
    await sleep(7_000)
    endedAt = Date.now()
  }
  const jobs = replicas.map((leases) => schedule(leases, 'slow', options, work))
  await until('the slow job runs again', async () => starts.length > 1, WAIT_MS)
  await Promise.all(jobs.map((job) => job.stop()))
  const recorded = (await operator.history('slow')).runs.filter(({ outcome }) => outcome === 'missed')
  const times = [...starts.map(({ time }) => time), ...misses, ...recorded.map(({ slot }) => +slot)]
  assert.deepEqual(
    times.filter((time) => time % 3_000 !== 0 || (time > starts[0].at && time < endedAt)),
    [],
  )
  assert.deepEqual([await operator.clearHistory('slow'), await operator.history('slow')], [true, null])
}

async function checkSideLeasesAreHidden(holder, other): Promise<void> {
  const { sideRecords, host } = holder[JOBS]
  const records = [controlRecord('job'), { name: '#holdfast-inbox', title: 'the inbox' }]
  const { options } = host.options.resolve('try')
  // The store may know a label only for the whole session.
  await holder.run('visible', { waitMs: WAIT_MS }, async () => {
    const held = await Promise.all(records.map((record) => sideRecords.acquire(record, options, { heartbeat: true })))
    for (const leases of [holder, other]) {
      const keys = []
      for await (const { key } of leases.list()) if (key !== 'job') keys.push(key)
      assert.deepEqual(keys, ['visible'])
    }
    for (const locked of held) sideRecords.release(locked)
  })
}
