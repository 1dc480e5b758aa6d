/** The promises of pauses, triggers and alerts. */

import { maxAttemptsAfter } from './attempts.js'
import { atLeast, atMost, sharesKey } from './check-holds.js'
import { WALL_START_MS } from './deployment.js'
import { type Call, type Hold, ms } from './records.js'
import { storeCallMs } from './timing.js'
import type { World } from './world.js'

/** The interval at which replicas look for triggers. */
const POLL_MS = 5_000
/** The clients' clocks drift apart by less than this during a plan. */
const SKEW_MS = 100

export function checkOperations(world: World): void {
  for (const call of world.calls) {
    if (call.pause?.returnedAt !== undefined) checkPause(world, call)
    if (call.trigger) checkTrigger(world, call)
    if (call.options.onAlert) checkAlerts(world, call)
  }
}

const runsOf = (world: World, call: Call): Hold[] =>
  world.holds.filter((hold) => hold.slot !== undefined && sharesKey(hold.call, call))

/** Returns whether a pause or a triggered run may have kept the job from starting at some moment of the period. */
export const isOperated = (world: World, call: Call, from: number, to: number): boolean =>
  world.calls.some(
    (other) =>
      other.action.pattern === 'pause' &&
      sharesKey(other, call) &&
      other.startedAt < to &&
      (other.error || (other.settledAt ?? world.now) + SKEW_MS > from),
  ) ||
  runsOf(world, call).some(
    (run) => run.isTriggered && run.from < to + (to - from) && (run.endedAt ?? world.now) > from - (to - from),
  )

function checkPause(world: World, call: Call): void {
  const { returnedAt, endsAt = world.now, shown } = call.pause
  const { reason, forMs } = call.options
  if (world.isCalm && shown && reason)
    world.tally.expect('reason', call, shown.reason === reason, () => `${shown.reason}`)
  if (world.isCalm && shown && forMs)
    world.tally.expect(
      'forMs',
      call,
      +shown.until === Math.floor(+shown.since + forMs),
      () => `it ends at ${shown.until}`,
    )
  // A replica that has never been able to read the pause says so.
  if (world.has('wipe') || world.warnings.has('HOLDFAST_PAUSE_UNKNOWN')) return
  const isLater = ({ call: job, slot }: Hold) =>
    job.action.pattern === 'once' ? job.startedAt > returnedAt : slot - WALL_START_MS > returnedAt + SKEW_MS
  const run = runsOf(world, call).find(
    (each) => !each.isTriggered && each.call.options.history !== false && isLater(each) && each.from < endsAt - SKEW_MS,
  )
  world.tally.expect('pause', call, !run, () => `a run began at ${ms(run.from)}, in the pause from ${ms(returnedAt)}`)
}

function checkTrigger(world: World, call: Call): void {
  const { tally } = world
  const { trigger, options, startedAt, settledAt, client } = call
  const runs = runsOf(world, call).filter(({ slot }) => slot === `trigger ${+trigger.plannedAt}`)
  const twins = world.calls.filter(
    (other) => other.action.pattern === 'trigger' && Math.abs(other.wallMs - call.wallMs) < 1,
  )
  const isForced = world.plan.actions.some((action) => action.options.force)
  if (!world.has('wipe') && !isForced && twins.length === 1)
    tally.expect('trigger', call, runs.length <= 1, () => `it ran ${runs.length} times`)
  if (options.plannedAt)
    tally.expect('plannedAt', call, +trigger.plannedAt === +options.plannedAt, () => `${trigger.plannedAt}`)
  if (trigger.outcome === 'succeeded')
    tally.expect(
      'trigger',
      call,
      runs.some((run) => run.hasReturned),
      () => 'it did not succeed',
    )
  if (!world.isCalm || client.mayStall) return
  const [tookMs, storeMs] = [settledAt - startedAt, 40 * storeCallMs(world) + 1_000]
  const isOpen = /pending|running/.test(trigger.outcome)
  const isKept = tookMs <= atMost(options.waitMs) + storeMs && (!isOpen || tookMs >= atLeast(options.waitMs))
  tally.expect('waitMs', call, isKept, () => `${trigger.outcome} after ${ms(tookMs)}, with waitMs ${options.waitMs}`)
  const dueAt = startedAt + POLL_MS + 2 * storeMs + 1_000
  const isServed = world.calls.some(
    (job) =>
      job.action.pattern === 'schedule' &&
      sharesKey(job, call) &&
      job.startedAt < startedAt &&
      Math.min(job.stoppedAt ?? world.now, job.client.closing?.at ?? world.now) > dueAt,
  )
  const keepsKey = ({ action, options: own }: Call) =>
    !/pause|trigger/.test(action.pattern) &&
    (action.pattern !== 'schedule' || action.work.ms > 100 || own.minHoldMs || own.lockDelayMs)
  if (isServed && !world.calls.some((other) => sharesKey(other, call) && keepsKey(other)))
    tally.expect('trigger', call, runs[0]?.from < dueAt, () => `it had not run by ${ms(dueAt)}`)
}

/** A replica reports its own last attempt, unless another one already has. */
function checkAlerts(world: World, call: Call): void {
  const { tally } = world
  const { holds, action, client } = call
  const alerts = world.calls.flatMap((other) => (sharesKey(other, call) ? (other.alerts ?? []) : []))
  const alertsOf = ({ slot }: Hold) =>
    alerts.filter(({ plannedAt, triggered }) => slot === (triggered ? `trigger ${+plannedAt}` : +plannedAt))
  const isOrderly = world.isCalm && !world.revokes(call) && world.plan.clients.every(({ close }) => !close)
  for (const hold of holds) {
    const hasFailed = Boolean(hold.loss || (action.work.throws && hold.endedAt !== undefined))
    const isLast = hold.isTriggered || hold.attempt >= maxAttemptsAfter(world, hold)
    const count = alertsOf(hold).filter(({ outcome }) => outcome !== 'missed').length
    const describe = () => `the run ${hold.slot} ${hasFailed ? 'failed' : 'succeeded'}, and has ${count} alerts`
    if (hasFailed && isLast && !client.isKilled && call.settledAt !== undefined)
      tally.expect('onAlert', call, alertsOf(hold).length > 0, describe)
    const releasesEarly = world.calls.some((other) => sharesKey(other, call) && other.action.work.step === 'release')
    if (isOrderly && isLast && !releasesEarly) tally.expect('onAlert', call, count <= Number(hasFailed), describe)
  }
}
