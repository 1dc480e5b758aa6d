/** The promises about waiting, cancellation and `close()`. */
import { atLeast, atMost, hasTerms, revocationsOf, sharesKey } from './check-holds.js'
import type { Client } from './client.js'
import { CANCELLED, type Call, ms } from './records.js'
import { freedAt, HISTORY_MS, isHistoryShared, overrunMs, pollMs, storeCallMs } from './timing.js'
import type { World } from './world.js'

const COMPOSITE = /^(group|permits|read|write)$/
const WAITS = /^(lease|group|permit|permits|read|write|once)$/

/** When the call's work started, or it gave up. */
const answeredAt = (call: Call): number => call.holds[0]?.from ?? call.settledAt ?? Number.POSITIVE_INFINITY

export function checkCalls(world: World): void {
  for (const call of world.calls) {
    const { client, action } = call
    if (client.isKilled) continue
    // Only the final close() ends a wait that is stuck.
    const isStuck =
      call.settledAt === undefined ||
      (!client.plan.close && !world.isIsolated(client) && call.settledAt > client.closing.at)
    world.tally.expect('progress', call, !isStuck, () => 'it did not end by itself')
    if (call.settledAt === undefined) continue
    checkRefusalAfterClose(world, call)
    if (WAITS.test(action.pattern)) checkWait(world, call)
    if (action.pattern === 'adopt') checkAdoption(world, call)
    if (client.mayStall) continue
    if (action.stopAfterMs) checkStop(world, call)
    else if (WAITS.test(action.pattern)) checkCancellation(world, call)
  }
  for (const client of world.clients) if (!client.isKilled) checkClose(world, client)
  checkLeftovers(world)
}

/** Returns whether other calls may have kept this one from its keys at some moment of the period. */
export function isContended(world: World, call: Call, from: number, to: number): boolean {
  const slackMs = 3 * storeCallMs(world)
  const rivals = world.calls.filter((other) => {
    if (other === call || !sharesKey(other, call) || other.startedAt > to) return false
    if (/^(leaders|revoke|pause|trigger)$/.test(other.action.pattern)) return false
    const delayMs = mayLoseUnused(world, other) ? other.options.lockDelayMs : 0
    const busyUntil = Math.max(
      (other.settledAt ?? world.now) + slackMs + delayMs,
      ...other.holds.map((hold) => freedAt(world, hold)),
    )
    return busyUntil >= from
  })
  const ownUntil = Math.max(0, ...call.holds.flatMap((hold) => (hold.from < from ? freedAt(world, hold) : [])))
  return rivals.length > 0 || ownUntil >= from || revocationsOf(world, { call, key: call.action.keys[0] }).length > 0
}

/** A lease that is lost before any work has begun still keeps its lock delay. */
const mayLoseUnused = (world: World, call: Call): boolean =>
  world.revokes(call) ||
  call.client.plan.close !== undefined ||
  (call.action.pattern === 'elect' && call.options.maxHoldMs < storeCallMs(world))

function checkWait(world: World, call: Call): void {
  const { tally } = world
  const { startedAt, options, error, client, holds } = call
  const at = answeredAt(call)
  const tookMs = at - startedAt
  const code = holds.length === 0 && (call.result === 'held' ? 'ERR_LEASE_HELD' : error?.code)
  const describe = () => `${code || call.result} after ${ms(tookMs)}, with waitMs ${options.waitMs}`
  const hasWaited = tookMs >= atLeast(options.waitMs)
  if (code === 'ERR_LEASE_HELD') tally.expect('waitMs', call, hasWaited, describe)
  // A job has used up its wait once it has the key.
  const mayHaveHadKey = call.action.pattern === 'once' && !/could not acquire/.test(error?.message ?? '')
  if (code === 'ERR_LEASE_UNAVAILABLE' && options.waitMs > 0 && !mayHaveHadKey) {
    if (call.hadReachedStore) tally.expect('waitMs', call, hasWaited, describe)
    else if (options.waitForStore) tally.expect('waitForStore', call, hasWaited, describe)
  }
  if (client.mayStall) return
  const hasRivals = isContended(world, call, startedAt, at)
  if (options.waitMs < tookMs || hasRivals)
    tally.expect('waitMs', call, tookMs <= atMost(options.waitMs) + overrunMs(world, call, hasRivals), describe)
  if (!world.isCalm) return
  // A wait that ends in the process's own queue, before any reply, cannot tell that the store is up.
  const wasQueued = options.waitMs < storeCallMs(world) && /no response to earlier requests/.test(error?.message ?? '')
  const isExcused =
    wasQueued || code === 'ERR_LEASE_CLOSED' || world.revokes(call) || (code === 'ERR_LEASE_LOST' && client.plan.close)
  if (code && code !== 'ERR_LEASE_HELD' && !isExcused) tally.expect('progress', call, false, () => `${error}`)
  // The key was free and unwanted for the whole call, or for longer than a waiter needs to notice.
  const patienceMs = overrunMs(world, call, hasRivals) + (hasRivals ? pollMs(world, call) : 0)
  if (code === 'ERR_LEASE_HELD' || tookMs > patienceMs) {
    const isExplained = isContended(world, call, Math.max(startedAt, at - patienceMs), at)
    tally.expect('progress', call, isExplained, () => `${describe()}, although nobody else wanted the key`)
  }
}

function checkCancellation(world: World, call: Call): void {
  const { abortedAt, client, holds, action } = call
  const at = answeredAt(call)
  if (abortedAt === undefined || abortedAt >= at + (call.startedAt === at ? 1e-9 : 0)) return
  // The signal cancels only the wait, and a job still has to read its record after that.
  const grants = [...client.grants.values()].filter(({ claim }) => claim.key.name === action.keys[0])
  if (
    action.pattern === 'once' &&
    (call.result === 'held' || grants.some(({ firstGrantedAt: at }) => at >= call.startedAt && at <= abortedAt))
  )
    return
  // A call that has already failed may be releasing what it had.
  const isComposite = COMPOSITE.test(action.pattern)
  const hasReason = call.error === CANCELLED || isComposite || call.error?.code === 'ERR_LEASE_CLOSED'
  const releaseMs = world.isCalm ? 2 * storeCallMs(world) : atMost(4 * call.options.callTimeoutMs)
  const isKept = holds.length === 0 && hasReason && at <= abortedAt + (isComposite ? releaseMs : 0)
  world.tally.expect(
    'signal',
    call,
    isKept,
    () => `cancelled at ${ms(abortedAt)}, but ${call.error ?? call.result} at ${ms(at)}`,
  )
}

/** Checks how an election, a schedule or `leaders()` ends. */
function checkStop(world: World, call: Call): void {
  const { tally } = world
  const { client, action, options, holds, settledAt = 0 } = call
  const closedAt = client.closing?.at ?? Number.POSITIVE_INFINITY
  const stoppedAt = Math.max(Math.min(call.stoppedAt ?? closedAt, closedAt), call.startedAt)
  const promise = stoppedAt === call.abortedAt ? 'signal' : stoppedAt >= closedAt ? 'close ends calls' : 'progress'
  const storeMs = world.isCalm ? 6 * storeCallMs(world) : 12 * options.callTimeoutMs + 1_000
  // A schedule that has recorded its slot still starts the work.
  const late = holds.find(({ from }) => from > stoppedAt + (action.pattern === 'schedule' ? storeMs + HISTORY_MS : 0))
  tally.expect(promise, call, !late, () => `it was stopped at ${ms(stoppedAt)}, but started work at ${ms(late?.from)}`)
  if (
    action.pattern === 'leaders' &&
    (promise !== 'close ends calls' || !(client.closing?.options.acceptCalls || mayDrainJob(world, client)))
  )
    tally.expect(promise, call, settledAt <= stoppedAt, () => `it was stopped at ${ms(stoppedAt)}, but went on`)
  if (!hasTerms(call)) return
  const term = holds.find((hold) => hold.from <= stoppedAt && hold.until() > stoppedAt)
  if (term) tally.expect(promise, call, term.signalledAt <= stoppedAt, () => 'the leader was not told to stop')
  for (const hold of holds) {
    const { signalledAt, loss } = hold
    if (options.drainMs === undefined || signalledAt === undefined || hold.until() <= signalledAt) continue
    const drainedMs = hold.until() - signalledAt
    const isCutShort = loss?.reason === 'closed' && loss.at < closedAt && drainedMs < atLeast(options.drainMs)
    tally.expect(
      'drainMs',
      call,
      drainedMs <= atMost(options.drainMs) && !isCutShort,
      () => `it drained for ${ms(drainedMs)}`,
    )
  }
  // A distribution has no promise that shows when a signal or close() has ended it.
  if (action.pattern === 'distribute') return
  const lastAt = Math.max(stoppedAt, ...holds.map((hold) => hold.doneAt ?? 0))
  const lingersMs = action.work.step === 'release' ? action.work.ms : 0
  tally.expect(promise, call, settledAt <= lastAt + lingersMs + storeMs, () => `it stopped only at ${ms(settledAt)}`)
}

function checkAdoption(world: World, call: Call): void {
  const { source, holds, client } = call
  const others = world.calls.filter((each) => each.source === source && each !== call)
  if (holds.length > 0) {
    const isKept = holds[0].fence === source.holds[0].fence && others.every((each) => each.holds.length === 0)
    return world.tally.expect('one adoption', call, isKept, () => 'the token was used twice, or changed its fence')
  }
  const isInTime = call.settledAt < source.detachedAt + source.options.ttlMs / 2
  if (world.isCalm && isInTime && others.length === 0 && !world.revokes(call) && !client.plan.close)
    world.tally.expect('one adoption', call, false, () => `${call.error}`)
}

/** When the work that `close()` found running had ended. A call that was only waiting is no work, whatever it held. */
function drainedAt(world: World, client: Client): number {
  const { at } = client.closing
  const ends = world.calls.flatMap(({ client: caller, action, holds, startedAt, settledAt = world.now }) => {
    if (caller !== client || startedAt > at) return []
    // A job holds its key before its work, and the lease of its history after it.
    if (/^(once|schedule|pause|trigger)$/.test(action.pattern)) return settledAt + HISTORY_MS
    return action.pattern === 'adopt' || holds[0]?.from <= at ? settledAt : []
  })
  return Math.max(at, ...ends)
}

/** Whether `close()` may have found a job running. */
function mayDrainJob(world: World, client: Client): boolean {
  const { at, options } = client.closing ?? {}
  const isJob = (call: Call) => call.client === client && /^(once|schedule)$/.test(call.action.pattern)
  const isOpen = ({ startedAt, settledAt = world.now }: Call) => startedAt <= at && settledAt >= at
  return options?.drainMs > 0 && world.calls.some((call) => isJob(call) && isOpen(call))
}

/** No lease begins once `close()` refuses calls, and with `acceptCalls` none is refused while earlier work runs. */
function checkRefusalAfterClose(world: World, call: Call): void {
  const { client, action, error } = call
  const { closing } = client
  if (!closing || !WAITS.test(action.pattern) || client.mayStall) return
  const at = answeredAt(call)
  if (at <= closing.at && !call.isAfterClose && error?.code !== 'ERR_LEASE_CLOSED') return
  const { acceptCalls, drainMs } = closing.options
  const describe = () => `close() began at ${ms(closing.at)}, and it ended with ${error ?? call.result} at ${ms(at)}`
  if (acceptCalls && drainMs > 0 && action.pattern !== 'once') {
    const isRunning = (hold) => hold.call.client === client && hold.from < closing.at && hold.until() > at
    if (at < closing.at + atLeast(drainMs) && world.holds.some(isRunning))
      world.tally.expect('acceptCalls', call, call.holds.length > 0 || error?.code !== 'ERR_LEASE_CLOSED', describe)
    if (call.holds.length > 0) world.tally.expect('close ends calls', call, at <= drainedAt(world, client), describe)
  } else if (call.isAfterClose)
    world.tally.expect('close ends calls', call, error?.code === 'ERR_LEASE_CLOSED' || error === CANCELLED, describe)
  else if (action.pattern !== 'once') {
    const releaseMs = world.isCalm ? 2 * storeCallMs(world) : atMost(4 * call.options.callTimeoutMs)
    world.tally.expect('close ends calls', call, call.holds.length === 0 && at <= closing.at + releaseMs, describe)
  }
}

function checkClose(world: World, client: Client): void {
  const { tally } = world
  const { name, closing, events, environment } = client
  const expect = (promise: string, isKept: unknown, describe: () => string) =>
    tally.expect(promise, 'close', isKept, () => `${name}: ${describe()}`)
  const { at = 0, settledAt, error, options: { drainMs = 0 } = {} } = closing ?? {}
  expect('close ends calls', settledAt !== undefined, () => 'close() did not settle')
  if (settledAt === undefined) return
  expect('errors', !error || (!world.isCalm && error.code === 'ERR_LEASE_UNAVAILABLE'), () => `${error}`)
  expect('nothing is left', client.leases.heldKeys().length === 0, () => `it holds ${client.leases.heldKeys()}`)
  expect('nothing is left', client.lastRequestAt <= settledAt, () => `it used the store at ${ms(client.lastRequestAt)}`)
  expect('nothing is left', environment.clock.pendingTimers === 0, () => 'it still has a timer')
  expect('nothing is left', !closing.keepsRunning, () => 'a timer kept the process running after close()')
  expect('nothing is left', events.acquired === events.released, () => `events: ${JSON.stringify(events)}`)
  if (client.plan.options.observe) expect('observe', events.option === events.all, () => 'the option missed events')
  if (client.mayStall) return
  const holds = world.holds.filter(
    (hold) => hold.call.client === client && hold.until() >= at && hold.until() > hold.from,
  )
  for (const hold of holds) {
    const { call, loss } = hold
    const isLate = hold.until() > Math.max(at + atMost(drainMs), hold.from)
    const isEarly = loss?.reason === 'closed' && loss.at < at + atLeast(drainMs) && !hasTerms(call)
    const describe = () => `close() began at ${ms(at)}, and the lease ended at ${ms(hold.until())}`
    tally.expect(drainMs > 0 ? 'drainMs' : 'close ends calls', call, !isLate && !isEarly, describe)
  }
  const calls = world.calls.filter((call) => call.client === client)
  const longest = (option: string) =>
    Math.max(client.resolve({})[option], ...calls.map(({ options }) => options[option]))
  // It waits for work, but not beyond the drain period and the deadline.
  const workEndsAt = Math.max(
    at,
    ...world.holds.flatMap((hold) => (hold.call.client === client ? (hold.doneAt ?? world.now) : [])),
  )
  const storeMs = world.isCalm ? 10 * storeCallMs(world) : 12 * longest('callTimeoutMs') + 1_000
  // It gives a history that other processes are also writing one call timeout.
  const isWriting = isHistoryShared(world) && calls.some(({ action }) => /once|schedule|pause/.test(action.pattern))
  const historyMs = isWriting ? Math.max(longest('callTimeoutMs'), HISTORY_MS) : 0
  const endsAt = Math.min(workEndsAt, at + atMost(drainMs + longest('ttlMs')))
  const dueAt = endsAt + storeMs + historyMs
  expect('close ends calls', settledAt <= dueAt, () => `close() took from ${ms(at)} to ${ms(settledAt)}`)
}

/** Only a minimum hold, a lock delay or a token that nobody adopted may outlast `close()`. */
function checkLeftovers(world: World): void {
  const unexplained = world.left.filter(({ at, holding }) => {
    const [key] = holding.key.split('#')
    const owners = world.calls.filter(
      ({ action, options }) => action.keys.includes(key) && options.namespace === holding.namespace,
    )
    const isKept = (call: Call) => holding.state !== 'held' || call.detachedAt !== undefined
    const mayKeep = (call: Call) =>
      call.holds.some((hold) => freedAt(world, hold) >= at) ||
      (call.options.lockDelayMs > 0 && mayLoseUnused(world, call))
    return !world.isCalm || !owners.some((call) => isKept(call) && mayKeep(call))
  })
  const describe = () => `the store still has ${JSON.stringify(unexplained[0])}`
  world.tally.expect('nothing is left', 'audit', unexplained.length === 0, describe)
}
