/** How long the documentation lets an operation take. */
import type { Pattern } from './choices.js'
import { CAS_SKEW_MS } from './deployment.js'
import type { Call, Hold } from './records.js'
import type { World } from './world.js'

/** A call that finds some of its keys or permits taken waits this long for a rival to release them. */
const RIVAL_MS = 250
/** An attempt with `waitMs: 0` stays for the result of a split vote, and can be made three times. */
const SPLIT_VOTE_MS = 3 * 1_000
/** The last attempt of a call that waits can take this long, and a dozen round trips. */
const LAST_VOTE_MS = 100

/** How long a job waits for its history. */
export const HISTORY_MS = 1_000

/** A scheduler, an operator, or a run that no longer has its key, can hold the lease of the history. */
export const isHistoryShared = (world: World): boolean =>
  !world.isCalm ||
  world.plan.actions.some(({ pattern }) => pattern === 'schedule' || pattern === 'pause') ||
  world.calls.some((call) => call.action.pattern === 'once' && world.revokes(call)) ||
  world.holds.some(({ call, slot, loss }) => slot !== undefined && (loss || call.action.work.step === 'release'))

/** The longest time for one store call without faults, including a first connection or a repeated write. */
export const storeCallMs = ({ plan, roundTripMs }: World): number => (plan.store === 'server' ? 1 : 5) * roundTripMs + 2

/** How many store calls a pattern can make in a row after its wait has ended, including its releases. */
function stepsOf({ action, options }: Call, isContended: boolean): number {
  const limit = action.lock?.limit ?? 0
  const steps: Partial<Record<Pattern, number>> = {
    group: action.keys.length + 2,
    // It may first wait for a scan that an earlier call in its process began.
    permit: (isContended ? 2 * limit : limit) + 1,
    permits: 2 * limit + 5,
    read: 6,
    write: 4,
    once: 6,
  }
  const extendsParts = options.minHoldMs > 0 && /^(group|permits|write)$/.test(action.pattern)
  return (steps[action.pattern] ?? 1) + Number(extendsParts)
}

/** How long after the end of `waitMs` a call may settle or start its work. */
export function overrunMs(world: World, call: Call, isContended = true): number {
  // A fenced reader waits for up to four call timeouts, until it has seen that its rival is a writer.
  const isPatient = isContended && call.action.pattern === 'read' && call.action.lock?.fencedReads
  return lastStepsMs(world, call, isContended) + (isPatient ? 4 * call.options.callTimeoutMs : 0)
}

function lastStepsMs(world: World, call: Call, isContended: boolean): number {
  const { pattern, keys } = call.action
  const { callTimeoutMs, waitMs } = call.options
  const isQuorum = world.plan.servers > 1
  const hasGrace = isContended && (pattern === 'permits' || keys.length > 4)
  const rivalMs = hasGrace ? RIVAL_MS : pattern === 'once' && isHistoryShared(world) ? HISTORY_MS : 0
  // The other patterns try their parts without waiting.
  const leavesVote = waitMs > 0 && (pattern === 'lease' || pattern === 'once')
  const voteMs = leavesVote ? LAST_VOTE_MS + 12 * world.roundTripMs : SPLIT_VOTE_MS
  if (world.isCalm) {
    // A caller of a compare-and-swap store stands aside for a waiter, for half of its timeout.
    const asideMs = world.plan.store === 'cas' ? callTimeoutMs / 2 : 0
    const contentionMs = isQuorum ? voteMs : asideMs
    return stepsOf(call, isContended) * storeCallMs(world) + rivalMs + (isContended ? contentionMs : 0)
  }
  // A minority that is down costs only the wait for its votes.
  if (pattern === 'lease' && leavesVote && world.plan.faults.every(({ kind }) => kind === 'minority-down'))
    return storeCallMs(world) + voteMs + call.options.ttlMs / 10
  // Each store call can time out and be repeated, and a quorum gets twice the time for a split vote.
  return (stepsOf(call, isContended) * (isQuorum ? 4 : 2) + 1) * callTimeoutMs + rivalMs + (isQuorum ? voteMs : 0)
}

/** The interval at which a waiter polls. Before that, its process may leave a permit to others for as long. */
export const pollMs = ({ plan }: World, { action }: Call): number =>
  (plan.store === 'cas' ? 1_050 : 300) * (action.lock?.limit ? 2 : 1)

/** Without faults, the time by which the store has freed the key of a hold. */
export function freedAt(world: World, hold: Hold): number {
  const { call, from, loss } = hold
  const { minHoldMs, lockDelayMs, ttlMs } = call.options
  const isLongLived = call.action.stopAfterMs !== undefined
  const endedAt = (isLongLived ? hold.doneAt : call.settledAt) ?? world.now
  const keptUntil = Math.max(
    endedAt,
    from + minHoldMs,
    loss ? loss.at + lockDelayMs : 0,
    call.detachedAt === undefined ? 0 : call.detachedAt + ttlMs + lockDelayMs,
  )
  return keptUntil * 1.005 + 3 * storeCallMs(world) + (world.plan.store === 'cas' ? CAS_SKEW_MS + 2 : 0)
}
