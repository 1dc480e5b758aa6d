/**
 * Sends calls to a store, limits how many are in flight and enforces their timeouts. Without the limit, a burst would
 * queue inside the driver or the server, where timeouts keep running and renewals cannot overtake acquisitions.
 * Tested in `test/unit/core/dispatcher.test.ts`.
 */

import { inRootContext } from '../runtime/async-context.js'
import type { Clock, Timer } from '../runtime/environment.js'
import type { Store } from '../store.js'
import { LazyAbortController } from '../util/cancellation.js'
import { DEFAULT_TUNING } from '../util/default-tuning.js'
import { LinkedList, ListNode } from '../util/linked-list.js'
import { explainTimeout } from '../util/timeout-error.js'
import { TimerBatches, type TimerTarget, toleranceOf } from '../util/timer-batches.js'
import { MAX_MS } from './options.js'
import { CallTimeoutError } from './store-errors.js'
import { IDLE_MS, wakeUp } from './wake-up.js'

/** A synchronous store never yields to the event loop, so acquisitions pause if no timer has run for this long. */
const MAX_TURN_MS = 20
const CALLS_PER_TURN_CHECK = 128
/** A renewal queue that has not emptied for this long is an overload rather than a peak. */
const OVERLOAD_MS = 10_000

/** An operation that makes one or more calls. Its result methods are never called from within `submit`. */
export interface StoreRequest<T = unknown> {
  /** Whether the process must keep running until the call ends. */
  readonly keepAlive: boolean
  /** Calls the store. May shorten `call.timeoutMs`. */
  send(call: Call): Promise<T>
  /** Also receives a response that arrives after the call has timed out or was abandoned. */
  onResponse(response: T, call: Call): void
  /** Called when the call times out, is dropped or is rejected. A rejection can follow a timeout. */
  onError(error: unknown, call: Call): void
  /** Whether the store has reported progress, which doubles the timeout. */
  readonly hasProgress?: boolean
  /** Called on the first queued acquisition while renewals use all of the store's capacity. */
  onOverload?(): void
}

/** The calls of one kind. Each lane has its own limit, so that one kind cannot use up the capacity of another. */
export class Lane {
  readonly limit: number
  readonly queue = new LinkedList<Call>()
  inFlight = 0

  constructor(limit: number) {
    this.limit = limit
  }
}

export class Call implements TimerTarget {
  readonly request: StoreRequest
  readonly lane: Lane
  /** `dropped` means never sent. `unanswered` means timed out or abandoned; the call may still settle. */
  state: 'queued' | 'dropped' | 'sent' | 'unanswered' | 'settled' = 'queued'
  timeoutMs: number
  /** A clock reading from before the store was called. */
  sentAt = Number.NaN
  /** The timeout has been extended, which happens at most once. */
  isExtended = false
  /** The position in the lane's queue or, after sending, the timeout. */
  readonly node: ListNode<Call> = new ListNode(this)
  readonly #dispatcher: Dispatcher

  constructor(dispatcher: Dispatcher, lane: Lane, request: StoreRequest, timeoutMs: number) {
    this.#dispatcher = dispatcher
    this.lane = lane
    this.request = request
    this.timeoutMs = timeoutMs
  }

  onResponse(response: unknown): void {
    this.#dispatcher.onResponse(this, response)
  }

  onRejection(error: unknown): void {
    this.#dispatcher.onRejection(this, error)
  }

  onTimer(): void {
    this.#dispatcher.onTimeout(this)
  }
}

const dispatchers = new WeakMap<Store, WeakMap<Clock, Dispatcher>>()

/** Returns the dispatcher that all `Leases` instances with this store and clock share. */
export function dispatcherFor(store: Store, clock: Clock): Dispatcher {
  return dispatchers.getOrInsert(store, new WeakMap()).getOrInsertComputed(clock, () => new Dispatcher(store, clock))
}

export class Dispatcher {
  readonly store: Store
  readonly clock: Clock
  readonly renewals: Lane
  readonly releases: Lane
  /** Calls that must not wait behind a burst: inspection, records, and retries of waiters in the store's queue. */
  readonly others: Lane
  /** Sent only while no renewal or release is queued. */
  readonly acquisitions: Lane
  /** The number of responses so far. A change shows that the store is working. */
  responses = 0
  /** Whether a call has had a response. A release does not count, because a store may answer it locally. */
  wasReached = false
  /** The number of pages that listings have reported so far. */
  listedPages = 0
  /** Present while calls other than renewals and releases wait for the store to wake up. */
  waking: Promise<void> | undefined
  #wakeUpEnded: LazyAbortController | undefined
  /** Until then, a call may be waiting for a shard that is slower to wake up than the others. */
  shardsWakeBy = Number.NEGATIVE_INFINITY
  #usedAt = Number.NEGATIVE_INFINITY
  readonly #lanes: readonly Lane[]
  readonly #timeouts: TimerBatches
  readonly #backgroundTimeouts: TimerBatches
  /** Present while calls are queued. `progressAt` is when the backlog began or the store last responded. */
  #backlog: { progressAt: number; readonly keepAlive: Timer } | undefined
  #renewalsQueuedSince: number | undefined
  #hasRemoteBacklog = false
  #isDrainScheduled = false
  #sentSinceTurnCheck = 0
  #turnStartedAt: number | undefined
  #isYielding = false

  constructor(store: Store, clock: Clock) {
    const { maxCalls = DEFAULT_TUNING.maxCalls, maxRenewals = DEFAULT_TUNING.maxRenewals } = store.tuning ?? {}
    this.store = store
    this.clock = clock
    this.renewals = new Lane(maxRenewals)
    this.releases = new Lane(maxCalls)
    this.others = new Lane(maxCalls)
    this.acquisitions = new Lane(maxCalls)
    this.#lanes = [this.renewals, this.releases, this.others, this.acquisitions]
    this.#timeouts = new TimerBatches(clock, { afterIo: true, keepAlive: true })
    this.#backgroundTimeouts = new TimerBatches(clock, { afterIo: true })
  }

  /** Sends the request immediately if the lane has room, and otherwise queues it. `now` is a recent clock reading. */
  submit<T>(lane: Lane, request: StoreRequest<T>, timeoutMs: number, now: number): Call {
    const call = new Call(this, lane, request, timeoutMs)
    if (now - this.#usedAt > IDLE_MS && this.#waitsForWakeUp(lane)) inRootContext(this.#wake, this, timeoutMs)
    if (lane.queue.size === 0 && this.#hasRoom(lane)) inRootContext(this.#send, this, call, now)
    else {
      lane.queue.append(call.node)
      this.#backlog ??= { progressAt: now, keepAlive: keepProcessAlive(this.clock) }
    }
    return call
  }

  #waitsForWakeUp(lane: Lane): boolean {
    return lane === this.acquisitions || lane === this.others
  }

  #wake(callTimeoutMs: number): void {
    const limitMs = Math.min(this.store.tuning?.connectTimeout?.ms ?? 0, MAX_MS)
    if (this.waking || !(limitMs > callTimeoutMs)) return
    const ended = new LazyAbortController()
    const timeoutError = () => new CallTimeoutError(limitMs, explainTimeout(this.store))
    const limits = { limitMs, callTimeoutMs, timeoutError }
    const endsAt = this.clock.now() + limitMs
    this.#wakeUpEnded = ended
    this.waking = wakeUp(this.store, this.clock, limits, ended).then(({ error, isPartial }) => {
      if (this.#wakeUpEnded !== ended) return
      this.#stopWaking()
      if (isPartial) this.shardsWakeBy = endsAt
      // In an outage of a store that has worked, later calls have their usual timeouts.
      if (this.wasReached) this.#usedAt = this.clock.now()
      if (this.#backlog) this.#backlog.progressAt = this.clock.now()
      const failed = error ? [...this.others.queue, ...this.acquisitions.queue] : []
      for (const call of failed) this.abandon(call)
      for (const call of failed) call.request.onError(error, call)
      this.#drain()
    })
  }

  #stopWaking(): void {
    this.#wakeUpEnded?.abort()
    this.waking = this.#wakeUpEnded = undefined
  }

  /** Drops a queued call, or stops waiting for one in flight. Does nothing if the call has ended. */
  abandon(call: Call): void {
    call.node.remove()
    if (call.state === 'queued') call.state = 'dropped'
    if (call.state === 'sent') {
      call.state = 'unanswered'
      call.lane.inFlight--
    }
    if (this.#backlog) this.#scheduleDrain()
  }

  onResponse(call: Call, response: unknown): void {
    this.#settle(call)
    this.responses++
    this.wasReached ||= call.lane !== this.releases
    if (this.#backlog) this.#backlog.progressAt = this.clock.now()
    call.request.onResponse(response, call)
  }

  onRejection(call: Call, error: unknown): void {
    this.#settle(call)
    this.#fail(call, error)
  }

  onTimeout(call: Call): void {
    const wakeUpMs = this.#waitsForWakeUp(call.lane) ? Math.round(this.shardsWakeBy - call.sentAt) : 0
    if ((call.request.hasProgress || wakeUpMs > call.timeoutMs) && !call.isExtended) {
      call.isExtended = true
      call.timeoutMs = Math.max(call.request.hasProgress ? 2 * call.timeoutMs : 0, wakeUpMs)
      return this.#startTimer(call)
    }
    this.abandon(call)
    // If one shard hangs, its calls fill the lane. The leases on other shards must not expire in the queue.
    if (call.lane === this.renewals) while (this.renewals.queue.size > 0) this.#sendNext(this.renewals)
    this.#fail(call, new CallTimeoutError(call.timeoutMs, explainTimeout(this.store)))
  }

  /** Reports whether renewals are queued on the heartbeat thread. Acquisitions wait for those too. */
  setRemoteBacklog(hasBacklog: boolean): void {
    this.#hasRemoteBacklog = hasBacklog
    this.#scheduleDrain()
  }

  get #areRenewalsQueued(): boolean {
    return this.renewals.queue.size > 0 || this.#hasRemoteBacklog
  }

  #hasRoom(lane: Lane): boolean {
    if (lane.inFlight >= lane.limit || (this.waking && this.#waitsForWakeUp(lane))) return false
    if (lane !== this.acquisitions) return true
    return !this.#isYielding && !this.#areRenewalsQueued && this.releases.queue.size === 0
  }

  #sendNext(lane: Lane): void {
    this.#send(lane.queue.shift() as Call, this.clock.now())
  }

  /** Must run in the root async context. */
  #send(call: Call, now: number): void {
    const { request } = call
    call.state = 'sent'
    call.sentAt = this.#usedAt = now
    call.lane.inFlight++
    let response: Promise<unknown>
    try {
      response = Promise.resolve(request.send(call))
    } catch (error) {
      response = Promise.reject(error)
    }
    // Bound methods take half the memory of closures.
    response.then(call.onResponse.bind(call), call.onRejection.bind(call))
    // The timeout is set after sending, so that its cost overlaps with the round trip.
    if (call.state === 'sent') this.#startTimer(call)
    if (++this.#sentSinceTurnCheck === CALLS_PER_TURN_CHECK) this.#checkTurn(now)
  }

  #startTimer({ request, node, sentAt, timeoutMs }: Call): void {
    const timeouts = request.keepAlive ? this.#timeouts : this.#backgroundTimeouts
    timeouts.set(node, sentAt + timeoutMs, toleranceOf(timeoutMs))
  }

  #settle(call: Call): void {
    this.abandon(call)
    call.state = 'settled'
  }

  /** If the store has stopped responding, the queued calls fail too, rather than time out one batch after another. */
  #fail(call: Call, error: unknown): void {
    const failed = [call]
    const silentMs = this.#backlog ? this.clock.now() - this.#backlog.progressAt : 0
    for (const { queue } of [this.releases, this.others, this.acquisitions]) {
      for (let next = queue.first; next && silentMs >= next.timeoutMs / 2; next = queue.first) {
        this.abandon(next)
        failed.push(next)
      }
    }
    if (failed.length > 1 && this.#backlog) this.#backlog.progressAt = this.clock.now()
    for (const each of failed) each.request.onError(error, each)
  }

  /** Deferred, so that one drain follows a whole batch of responses or cancellations. */
  #scheduleDrain(): void {
    if (this.#isDrainScheduled) return
    this.#isDrainScheduled = true
    void Promise.resolve().then(this.#drainInRootContext)
  }

  readonly #drainInRootContext = (): void => inRootContext(this.#drain, this)

  #drain(): void {
    this.#isDrainScheduled = false
    for (const lane of this.#lanes) while (lane.queue.size > 0 && this.#hasRoom(lane)) this.#sendNext(lane)
    if (this.#areRenewalsQueued) this.#checkOverload()
    else this.#renewalsQueuedSince = undefined
    if (this.#lanes.some((lane) => lane.queue.size > 0)) return
    this.#stopWaking()
    this.#backlog?.keepAlive.cancel()
    this.#backlog = undefined
  }

  #checkOverload(): void {
    const now = this.clock.now()
    this.#renewalsQueuedSince ??= now
    if (now - this.#renewalsQueuedSince >= OVERLOAD_MS) this.acquisitions.queue.first?.request.onOverload?.()
  }

  #checkTurn(now: number): void {
    this.#sentSinceTurnCheck = 0
    if (this.#turnStartedAt !== undefined) {
      this.#isYielding = now - this.#turnStartedAt > MAX_TURN_MS
      return
    }
    this.#turnStartedAt = now
    this.clock.timer(MAX_TURN_MS / 2, () => {
      this.#turnStartedAt = undefined
      this.#isYielding = false
      this.#scheduleDrain()
    })
  }
}

/** Keeps the process running until the timer is cancelled. */
export const keepProcessAlive = (clock: Clock): Timer => clock.timer(MAX_MS, () => {}, { keepAlive: true })
