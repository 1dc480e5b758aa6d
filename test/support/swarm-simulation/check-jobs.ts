/** The promises of `once()`, `schedule()` and the history. */
import { maxAttemptsAfter } from './attempts.js'
import { slotOf } from './calls.js'
import { isContended } from './check-calls.js'
import { atLeast, sharesKey } from './check-holds.js'
import { isOperated } from './check-operations.js'
import { WALL_START_MS } from './deployment.js'
import { DRIFT } from './plan.js'
import { type Call, type Hold, ms, nameOf } from './records.js'
import { storeCallMs } from './timing.js'
import type { World } from './world.js'

export function checkJobs(world: World): void {
  const runs = world.holds.filter(({ slot }) => slot !== undefined)
  for (const [index, run] of runs.entries()) {
    if (run.isTriggered) continue
    const earlier = runs.slice(0, index).filter((each) => each.slot === run.slot && sharesKey(each.call, run.call))
    // A store that loses its data also loses its slots, and a forced revocation lets two runs overlap.
    const isForced = world.plan.actions.some(({ options, keys }) => options.force && keys[0] === run.key)
    if (!world.has('wipe') && !isForced) checkRepetition(world, run, earlier)
    if (world.isCalm && !world.revokes(run.call)) checkHistory(world, run, runs)
  }
  for (const call of world.calls) {
    if (call.result === 'slot used') checkSkip(world, call, runs)
    if (call.action.pattern === 'schedule' && world.isCalm) checkSchedule(world, call, runs)
  }
}

/** Returns whether the slot of a run was recorded. With retries, that is certain only after a success. */
function isRecorded(world: World, hold: Hold, isCalm: boolean): boolean {
  const { call, hasReturned, loss, attempt } = hold
  const { retry } = call.options
  if (call.action.pattern === 'once') return !retry || call.result === 'done'
  return (
    attempt === maxAttemptsAfter(world, hold) ||
    (isCalm && Boolean(hasReturned) && !loss && !call.client.plan.close && !call.options.maxHoldMs)
  )
}

/** A `retainMs` that any call sets for a name replaces the default for the key's names. */
function retainedUntil(world: World, { call, slot }: Hold): number {
  const naming = world.calls.filter((each) => typeof each.options.slot === 'string' && sharesKey(each, call))
  const setMs = typeof slot === 'string' ? naming.flatMap(({ options }) => options.retainMs ?? []) : []
  const { retainMs = Math.min(...setMs), everyMs = 0 } = call.options
  return call.startedAt + atLeast(Math.max(retainMs, 2 * everyMs))
}

function checkRepetition(world: World, run: Hold, earlier: readonly Hold[]): void {
  const { call, attempt } = run
  const first = earlier.find(
    (each) => isRecorded(world, each, world.isCalm && !world.revokes(call)) && run.from < retainedUntil(world, each),
  )
  const promise = first?.call.options.retainMs ? 'retainMs' : 'once per slot'
  world.tally.expect(promise, call, !first, () => `it ran the slot ${run.slot}, as ${nameOf(first.call)} had`)
  if (!call.options.retries) return
  const isNew = attempt <= maxAttemptsAfter(world, run) && earlier.every((each) => (each.attempt ?? 0) < attempt)
  world.tally.expect('retries', call, isNew, () => `attempt ${attempt} followed ${earlier.length} others`)
}

function checkSkip(world: World, call: Call, runs: readonly Hold[]): void {
  if (!world.isCalm || world.revokes(call) || world.plan.clients.some(({ close }) => close)) return
  const same = runs.filter(
    (run) => run.slot === slotOf(call) && sharesKey(run.call, call) && run.from <= call.settledAt,
  )
  const isUsed = same.some((run) => !run.call.options.retry || run.hasReturned)
  const promise = same.length > 0 && !isUsed ? 'retry' : call.options.timeZone ? 'timeZone' : 'once per slot'
  world.tally.expect(promise, call, isUsed, () => `the slot ${slotOf(call)} counts as done, but no run has used it`)
  for (const run of same) if (run.call.options.retainMs) world.tally.expect('retainMs', call, true, String)
}

function checkHistory(world: World, run: Hold, runs: readonly Hold[]): void {
  const { call, slot } = run
  const { options, action } = call
  const status = world.histories.get(`${options.namespace}/${run.key}`)
  const ofKey = runs.filter((each) => sharesKey(each.call, call))
  if (ofKey.length > 8 || ofKey.some((each) => each.call.options.retainMs < world.now)) return
  // Misses take places in the list too.
  const time = typeof slot === 'string' ? WALL_START_MS + run.from : slot
  if (status?.runs.length === 10 && status.runs.every((each) => each.trigger || time < +each.slot)) return
  const entries = (status?.runs ?? []).filter((each) => (each.slot?.valueOf() ?? null) === slot && each.attempt)
  const describe = () => `the history for the slot ${slot} is ${JSON.stringify(status)}`
  if (options.history === false) {
    const isAlone = ofKey.every((each) => each.call.options.history === false || each.slot !== slot)
    if (isAlone) world.tally.expect('history', call, entries.length === 0, describe)
    return
  }
  const outcome = run.loss ? 'lost' : action.work.throws ? 'failed' : 'succeeded'
  // The end of work that outlives close() cannot be recorded.
  const isOpen = action.work.step === 'release' && call.client.plan.close
  const isListed = entries.some((each) => each.label === options.label && (isOpen || each.outcome === outcome))
  const promise = options.timeZone ? 'timeZone' : options.everyMs ? 'everyMs' : options.slot ? 'slot' : 'history'
  world.tally.expect(promise, call, isListed, () => `it ${outcome}, but ${describe()}`)
  if (options.overdueAfterMs && ofKey.every((each) => each.call.action.pattern === 'once'))
    world.tally.expect('overdueAfterMs', call, status?.overdueAt !== undefined || status?.pause, describe)
}

function checkSchedule(world: World, call: Call, runs: readonly Hold[]): void {
  const { tally } = world
  const { options, client, holds } = call
  const periodMs = options.cron.startsWith('*/5') ? 5_000 : 1_000
  const startMs = 12 * storeCallMs(world) + 20
  for (const { slot, from, attempt } of holds.filter(({ isTriggered }) => !isTriggered)) {
    const lateMs = from - (slot - WALL_START_MS)
    const describe = () => `attempt ${attempt} began ${ms(lateMs)} after its planned time`
    const isInTime = lateMs > -20 - DRIFT * from && lateMs < periodMs + startMs
    tally.expect('cron', call, slot % periodMs === 0 && isInTime, describe)
    if (options.catchUpMs && attempt === 1 && lateMs > startMs)
      tally.expect('catchUpMs', call, lateMs < options.catchUpMs + startMs, describe)
  }
  const endsAt = Math.min(call.stoppedAt ?? world.now, client.closing?.at ?? world.now)
  const isUndisturbed = (from: number, to: number) =>
    call.error === undefined &&
    from > call.startedAt + 20 &&
    to < endsAt &&
    !isContended(world, call, from, to) &&
    !isOperated(world, call, from, to)
  for (let at = 500; at < endsAt; at += periodMs) {
    const ofSlot = runs.filter((run) => run.slot === WALL_START_MS + at && sharesKey(run.call, call))
    if (
      !isUndisturbed(at - 1, at + startMs) ||
      holds.some((hold) => hold.slot < WALL_START_MS + at && (hold.endedAt ?? world.now) > at - startMs)
    )
      continue
    tally.expect(
      options.timeZone ? 'timeZone' : 'schedule runs',
      call,
      ofSlot.length > 0,
      () => `nothing ran at ${ms(at)}`,
    )
    const [first] = ofSlot
    if (!options.retries || first?.call !== call || first.hasReturned || first.loss || first.doneAt === undefined)
      continue
    // The first retry comes after 1 to 2 s.
    const dueAt = first.doneAt + 2_100 + 2 * startMs
    const isAlone = world.calls.every((other) => other === call || !sharesKey(other, call))
    if (isAlone && dueAt < Math.min(endsAt, at + periodMs) && options.catchUpMs !== 1_000 && !options.minHoldMs)
      tally.expect('retries', call, ofSlot.length > 1, () => `the run of ${ms(at)} failed, and was not repeated`)
  }
}
