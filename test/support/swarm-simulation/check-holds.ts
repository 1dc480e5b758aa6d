/** The promises about leases that were granted. */
import { DRIFT } from './plan.js'
import { type Call, type Hold, ms, nameOf } from './records.js'
import { overrunMs, storeCallMs } from './timing.js'
import type { World } from './world.js'

const ROUNDING_MS = 1e-6
/** Returns the true time that a duration on a client's clock lasts at least, and at most. */
export const atLeast = (durationMs: number) => durationMs * (1 - 2 * DRIFT) - 1
export const atMost = (durationMs: number) => durationMs * (1 + 2 * DRIFT) + 1

export const hasTerms = ({ action }: Call): boolean => /^(elect|distribute)$/.test(action.pattern)

export const sharesKey = (a: Call, b: Call): boolean =>
  a.options.namespace === b.options.namespace && a.action.keys.some((key) => b.action.keys.includes(key))

/** The revocations that may have reached the store while it had this lease. With faults, one can arrive late. */
export const revocationsOf = (world: World, { call, key }: Pick<Hold, 'call' | 'key'>): Call[] =>
  world.calls.filter((each) => {
    if (each.action.pattern !== 'revoke' || each.action.keys[0] !== key || !sharesKey(each, call)) return false
    const askedAt = (call.source ?? call).startedAt
    return !world.isCalm || (each.settledAt ?? world.now) + storeCallMs(world) >= askedAt
  })

export function checkHolds(world: World): void {
  for (const [index, hold] of world.holds.entries()) {
    for (const earlier of world.holds.slice(0, index))
      if (earlier.key === hold.key && sharesKey(earlier.call, hold.call)) checkHandover(world, earlier, hold)
    checkPermits(world, hold)
    checkLoss(world, hold)
    checkMinHold(world, hold)
    if (hold.call.client.mayStall) continue
    checkMaxHold(world, hold)
    checkRenewals(world, hold)
    checkRevocation(world, hold)
  }
}

const sentAt = ({ call, owners }: Hold): number => call.client.grants.get(owners[0])?.firstSentAt ?? call.startedAt

/** When the request that completed the grant was sent: that for the last of its keys, permits or slots. */
function completedAt({ call, from }: Hold): number {
  const owners = call.holds.flatMap((hold) => (hold.from === from ? hold.owners : []))
  return Math.max(...owners.map((owner) => call.client.grants.get(owner)?.grantSentAt ?? call.startedAt))
}

function checkHandover(world: World, earlier: Hold, later: Hold): void {
  const { tally } = world
  const { call } = earlier
  if (call.action.pattern === 'read' && later.call.action.pattern === 'read') return
  const rival = () => `${nameOf(later.call)} held ${later.key} from ${ms(later.from)}`
  const isAdoption = later.call.source !== undefined && [call, call.source].includes(later.call.source)
  const isValid = later.until() > later.from
  const [before, after] = [earlier, later].map((hold) => hold.fence || hold.readFence)
  // Only its clock keeps the tokens of a server in order after it has lost its data, and a floor can be ahead of that.
  const hasLostFloor = world.has('wipe') && before > 2n ** 59n
  const forcedAt = (hold: Hold) =>
    Math.min(...revocationsOf(world, hold).flatMap((each) => (each.options.force ? each.startedAt : [])))
  const isForced = Math.min(forcedAt(earlier), forcedAt(later)) <= later.from
  const isLater = !isForced || earlier.from <= sentAt(later.call.source?.holds[0] ?? later)
  if (before && after && isValid && isLater && !isAdoption && !hasLostFloor)
    tally.expect('fence order', later.call, before < after, () => `its token ${after} follows ${before}`)
  // A forced revocation waives the rest.
  if (isForced || !isValid) return
  const until = earlier.until()
  tally.expect(
    'exclusion',
    call,
    until <= later.from + ROUNDING_MS,
    () => `it was valid until ${ms(until)}, but ${rival()}`,
  )
  if (isAdoption || until <= earlier.from) return
  const { minHoldMs, lockDelayMs } = call.options
  if (minHoldMs > 0 && !world.has('wipe')) {
    const isKept = later.from >= completedAt(earlier) + atLeast(minHoldMs)
    tally.expect('minHoldMs', call, isKept, () => `it was granted at ${ms(completedAt(earlier))}, but ${rival()}`)
  }
  if (lockDelayMs > 0 && (earlier.loss || earlier.doneAt === undefined))
    tally.expect(
      'lockDelayMs',
      call,
      later.from >= until + atLeast(lockDelayMs),
      () => `lost at ${ms(until)}, but ${rival()}`,
    )
}

function checkPermits(world: World, hold: Hold): void {
  const { call, from } = hold
  const limit = call.action.lock?.limit
  if (!limit || hold !== call.holds[0]) return
  const valid = world.holds.filter((each) => sharesKey(each.call, call) && each.from <= from && each.until() > from)
  const count = new Set(valid.map(({ key }) => key)).size
  const isWhole = new Set(call.holds.map(({ key }) => key)).size === call.action.count
  world.tally.expect('limit', call, count <= limit && isWhole, () => `${count} permits were held at ${ms(from)}`)
}

function checkLoss(world: World, hold: Hold): void {
  const { tally } = world
  const { call, loss, from } = hold
  const { client, options, action } = call
  if (loss) {
    const isSignalled = hold.signalledAt !== undefined && hold.signalledAt <= Math.max(loss.at, from)
    const isHidden = /run|once/i.test(action.method) && call.result === 'done'
    tally.expect('loss is reported', call, isSignalled && !isHidden, () => `it lost its lease: ${loss.reason}`)
  }
  if (!world.isCalm) return
  const isRevoked =
    revocationsOf(world, { call, key: action.pattern === 'permits' ? action.keys[0] : hold.key }).length > 0
  const isDrained = hasTerms(call) && (call.stoppedAt !== undefined || action.work.step === 'resign')
  const excuses = {
    expired: !options.heartbeat,
    'max-hold': options.maxHoldMs !== undefined,
    closed: isDrained || (client.closing !== undefined && client.closing.at <= (loss?.at ?? 0)),
  }
  const describe = () => `it lost its lease at ${ms(loss?.at)}: ${loss?.reason}`
  tally.expect('no false loss', call, !loss || (excuses[loss.reason] ?? isRevoked), describe)
}

/** The release must keep every key, whether or not a rival happens to try it. */
function checkMinHold(world: World, hold: Hold): void {
  const { call, owners, from } = hold
  const { minHoldMs } = call.options
  if (minHoldMs === 0 || hold.loss?.at <= from) return
  const keptUntil = Math.min(...owners.flatMap((owner) => call.client.grants.get(owner)?.keptUntil ?? []))
  const describe = () => `it was granted at ${ms(completedAt(hold))}, and kept only until ${ms(keptUntil)}`
  world.tally.expect('minHoldMs', call, keptUntil >= completedAt(hold) + atLeast(minHoldMs), describe)
}

function checkMaxHold(world: World, hold: Hold): void {
  const { call, from, loss } = hold
  const { maxHoldMs } = call.options
  if (maxHoldMs === undefined) return
  const heldMs = hold.until() - from
  const describe = () => `it was valid for ${ms(heldMs)} with a limit of ${maxHoldMs}`
  if (loss?.reason !== 'max-hold' && heldMs <= atMost(maxHoldMs)) return
  // It counts from the request for a single key, and otherwise from the start of the work.
  const start = /^(lease|permit|elect|adopt)$/.test(call.action.pattern) ? sentAt(hold) : from
  const isKept = heldMs <= atMost(maxHoldMs) && hold.until() >= start + atLeast(maxHoldMs)
  world.tally.expect('maxHoldMs', call, isKept && (loss?.at ?? 0) <= from + atMost(maxHoldMs), describe)
}

function checkRenewals(world: World, hold: Hold): void {
  const { call, from, owners } = hold
  const { heartbeat, renewEveryMs } = call.options
  const until = hold.until()
  if (until - from <= renewEveryMs) return
  for (const owner of [owners[0], owners.at(-1) as string]) {
    const renewals = (call.client.grants.get(owner)?.renewals ?? []).filter((at) => at > from && at < until)
    if (!heartbeat) {
      // The work can renew once, and the call may still have had a renewal under way.
      const late = renewals.filter((at) => at > from + overrunMs(world, call, false))
      world.tally.expect('heartbeat', call, late.length === 0, () => `it was renewed at ${ms(late[0])}`)
    } else if (world.isCalm) {
      const times = [from, ...renewals, until]
      const gapMs = Math.max(...times.slice(1).map((at, index) => at - times[index]))
      const isKept = gapMs <= atMost(renewEveryMs) + storeCallMs(world)
      world.tally.expect('renewEveryMs', call, isKept, () => `${ms(gapMs)} passed without a renewal`)
    }
  }
}

function checkRevocation(world: World, hold: Hold): void {
  const { call } = hold
  if (!world.isCalm || call.action.pattern === 'read') return
  for (const revocation of revocationsOf(world, hold)) {
    const { startedAt, settledAt = 0, result } = revocation
    if (result !== 'done' || startedAt < hold.from || hold.until() < settledAt) continue
    const dueAt = settledAt + atMost(call.options.renewEveryMs) + 2 * storeCallMs(world)
    const describe = () => `it was revoked at ${ms(settledAt)}, but valid until ${ms(hold.until())}`
    if (call.options.heartbeat) world.tally.expect('revocation', call, hold.until() <= dueAt, describe)
  }
}
