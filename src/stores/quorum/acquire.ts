import { StoreError } from '../../errors.js'
import type { Timer } from '../../runtime/environment.js'
import type { AcquireOutcome, CallOptions, Cancellation, Claim } from '../../store.js'
import { CallContext, cancellationOf } from '../../util/cancellation.js'
import type { QuorumContext, QuorumLeaseState } from './context.js'
import { fanOut } from './fan-out.js'
import { type Member, mayHaveTakenEffect } from './member.js'
import { type AttemptState, discountGrant, explainDefeat, nextAction, type Vote, Votes } from './votes.js'

/** Once a majority has granted, the arbiter gets `ms` plus `roundTrips` times the time that the majority took. */
const ARBITER_GRACE = { roundTrips: 20, ms: 10 }
const MAX_RETRY_DELAY_MS = 32
/** A shared abort reason: creating an exception costs more than the rest of a failed attempt. */
const ABANDONED = new DOMException('the acquire attempt was abandoned', 'AbortError')

/**
 * One acquire attempt. It collects the members' votes, finishes as soon as the result is certain, and releases any
 * partial grants if it loses.
 *
 * This is Redlock (https://redis.io/docs/latest/develop/clients/patterns/distributed-locks/) with two additions: the
 * highest fencing token is written back to a majority before it is returned, and one member, the arbiter, breaks ties
 * between concurrent contenders. See `docs/internals/quorum-algorithm.md`.
 */
export class QuorumAcquire {
  readonly #context: QuorumContext
  readonly #claim: Claim
  readonly #requests: VoteRequests
  readonly #state: QuorumLeaseState
  readonly #wantsQueue: boolean
  readonly #votes = new Votes()
  #arbiter: Member
  #arbiterLease: AttemptState['arbiterLease']
  #arbiterDeadline: number | undefined
  #startedAt = 0
  #retries = 0
  #isTimedOut = false
  #isSplit = false
  /** A majority has granted, and only the write-back of the fencing token remains. */
  #isWritingBack = false
  #isDone = false
  #timeoutTimer: Timer | undefined
  #retryTimer: Timer | undefined
  #arbiterTimer: Timer | undefined
  #resolve: (outcome: AcquireOutcome) => void = () => {}
  #reject: (error: unknown) => void = () => {}

  constructor(context: QuorumContext, claim: Claim, call: CallOptions) {
    this.#context = context
    this.#state = context.begin(claim)
    this.#arbiter = this.#state.queuedAt ?? context.members.arbiterFor(claim.key)
    const floor = context.isFenced ? context.members.proposeFence() : 0n
    this.#wantsQueue = claim.queue
    this.#claim = { ...claim, queue: false, fenceFloor: max(claim.fenceFloor, floor) }
    const onVote = (member: Member, vote: Vote) => this.#onVote(member, vote)
    this.#requests = new VoteRequests(context, this.#state, this.#claim, call, onVote)
  }

  run(): Promise<AcquireOutcome> {
    this.#state.latestAttempt = this
    this.#startedAt = this.#now()
    return new Promise((resolve, reject) => {
      this.#resolve = resolve
      this.#reject = reject
      this.#startTimeout()
      // A waiter contacts only the arbiter until it is granted there. This avoids a thundering herd and split votes.
      const isWaiter = this.#state.queuedAt !== null || (this.#wantsQueue && this.#context.hasWaiters(this.#claim))
      if (isWaiter) this.#request(this.#arbiter, this.#wantsQueue)
      else this.#requestRemaining()
    })
  }

  #requestRemaining(): void {
    for (const member of this.#context.members.all) if (this.#votes.get(member) === undefined) this.#request(member)
  }

  #request(member: Member, queue = false): void {
    this.#votes.set(member, null)
    this.#requests.send(member, queue)
  }

  #onVote(member: Member, vote: Vote): void {
    if (this.#isDone) return
    this.#votes.set(member, member.exclusionReason === null ? vote : discountGrant(vote, member.exclusionReason))
    this.#advance()
  }

  #advance(): void {
    if (this.#isWritingBack) return
    const action = nextAction({
      members: this.#context.members,
      votes: this.#votes,
      arbiter: this.#arbiter,
      isTimedOut: this.#isTimedOut,
      isSplit: this.#isSplit,
      arbiterLease: this.#arbiterLease,
    })
    switch (action) {
      case 'wait':
        return
      case 'request-remaining':
        this.#startTimeout()
        return this.#requestRemaining()
      case 'wait-for-arbiter':
        return this.#waitForArbiter() ? undefined : this.#commit()
      case 'commit':
        return this.#commit()
      case 'retry':
        return this.#scheduleRetry()
      case 'inspect-arbiter':
        return this.#inspectArbiter()
      case 'timeout':
        return this.#extendOnSplitVote() ? this.#scheduleRetry() : this.#lose()
      case 'lose':
        return this.#lose()
    }
  }

  /**
   * Handles a timeout at which some members are unresponsive and the remaining votes are split, so that every
   * contender would lose. The contender that won the arbiter (or the next member, if the arbiter is unresponsive) gets
   * one more timeout period while the others release their votes. Returns whether this attempt is that contender.
   */
  #extendOnSplitVote(): boolean {
    const { members } = this.#context
    const votes = this.#votes
    if (this.#isSplit || votes.count(null) === 0) return false
    if (votes.count('granted') + votes.count('held') < members.majority) return false
    const arbiter = votes.get(this.#arbiter) === null ? members.arbiterFor(this.#claim.key) : this.#arbiter
    if (votes.get(arbiter)?.kind !== 'granted') return false
    this.#arbiter = arbiter
    this.#isSplit = true
    this.#startTimeout(true)
    return true
  }

  #inspectArbiter(): void {
    this.#arbiterLease = 'checking'
    void this.#isArbiterLeaseStale().then((isStale) => {
      this.#arbiterLease = isStale ? 'stale' : 'live'
      if (!this.#isDone) this.#advance()
    })
  }

  /**
   * Checks whether a lease that only the arbiter has is a leftover, from a release that it missed or was down for. A
   * live contender contacts the other members right after winning the arbiter, so its grant is younger than one
   * timeout. A reservation for the next waiter has no age and is never stale.
   */
  async #isArbiterLeaseStale(): Promise<boolean> {
    const { call } = this.#requests
    const holding = await this.#arbiter.request(call, (store) => store.inspect(this.#claim.key, call)).catch(() => null)
    return (holding?.heldForMs ?? 0) > this.#timeoutMs()
  }

  /** Retries the members that reported `held`. Contenders that lost the arbiter are about to release them. */
  #scheduleRetry(): void {
    if (this.#retryTimer) return
    const ms = Math.min(2 ** this.#retries++, MAX_RETRY_DELAY_MS)
    this.#retryTimer = this.#context.environment.clock.timer(ms, () => {
      this.#retryTimer = undefined
      for (const member of this.#context.members.all)
        if (!this.#isDone && this.#votes.get(member)?.kind === 'held') this.#request(member)
    })
  }

  /** Starts the arbiter's grace period on the first call. Returns whether it is still running. */
  #waitForArbiter(): boolean {
    const now = this.#now()
    if (this.#arbiterDeadline === undefined) {
      const ms = ARBITER_GRACE.ms + ARBITER_GRACE.roundTrips * (now - this.#startedAt)
      this.#arbiterDeadline = now + Math.min(ms, this.#timeoutMs() / 2)
      this.#arbiterTimer = this.#replyTimer(this.#arbiterDeadline - now, () => {
        this.#arbiter.isUnresponsive ||= this.#votes.get(this.#arbiter) === null
        this.#advance()
      })
    }
    return !this.#isTimedOut && now < this.#arbiterDeadline
  }

  /** Selects the highest granted fencing token. A majority must store it before the caller receives it. */
  #commit(): void {
    const { all, majority } = this.#context.members
    const grantors = all.filter((member) => this.#votes.get(member)?.kind === 'granted')
    const fenceAt = (member: Member) => this.#state.fenceAt(member) ?? 0n
    this.#state.fence ??= this.#context.isFenced ? grantors.map(fenceAt).reduce(max) : 0n
    const { fence } = this.#state
    const lagging = grantors.filter((member) => fenceAt(member) < fence)
    const missing = majority - (grantors.length - lagging.length)
    if (missing <= 0) return this.#win(fence, grantors)
    this.#isWritingBack = true
    void this.#writeBack(fence, lagging, missing).then((isStored) => {
      if (isStored) this.#win(fence, grantors)
      else this.#lose()
    })
  }

  /**
   * Raises the counters of the `lagging` members to `fence`, and resolves to true once `required` of them confirm. A
   * member counts only if it still has the original grant; otherwise another owner may have held it in between. This is
   * the write phase of Attiya, Bar-Noy and Dolev, "Sharing memory robustly in message-passing systems".
   */
  #writeBack(fence: bigint, lagging: readonly Member[], required: number): Promise<boolean> {
    const { key, owner, ttlMs, lockDelayMs } = this.#claim
    const { call } = this.#requests
    const raiseCounter = async (member: Member) => {
      const memberFence = this.#state.fenceAt(member) ?? 0n
      const held = { key, owner, ttlMs, lockDelayMs, fence: memberFence, fenceFloor: fence }
      const outcome = await member.request(call, (store) => store.renew(held, call))
      return outcome.kind === 'renewed' && outcome.fence === memberFence
    }
    return fanOut(this.#context, lagging, this.#timeoutMs(), raiseCounter, ({ values, isFinal }) => {
      if (values.filter((isRaised) => isRaised).length >= required) return true
      return isFinal ? false : undefined
    })
  }

  #win(fence: bigint, grantors: readonly Member[]): void {
    let ttlMs = Number.POSITIVE_INFINITY
    for (const member of grantors) {
      const vote = this.#votes.get(member)
      if (vote?.kind === 'granted' && vote.ttlMs < ttlMs) ttlMs = vote.ttlMs
    }
    const now = this.#now()
    // Check the clock last: the grants may have expired during the attempt.
    if (now - this.#startedAt >= ttlMs) return this.#lose()
    this.#finish()
    this.#state.isAcquired = true
    this.#state.queuedAt = null
    this.#state.expiresAt = now + Math.max(ttlMs + this.#claim.lockDelayMs, this.#claim.minHoldMs)
    this.#resolve({ kind: 'granted', fence, ttlMs })
  }

  #lose(): void {
    this.#finish()
    const arbiterVote = this.#votes.get(this.#arbiter)
    if (arbiterVote?.kind === 'held' && arbiterVote.queued) {
      this.#state.queuedAt = this.#arbiter
      return this.#resolve(arbiterVote)
    }
    // Keep the grants if another attempt with the same owner token has won or may still win.
    const shouldRelease = this.#state.latestAttempt === this && !this.#state.isAcquired
    const hadClaims = this.#state.mayHaveClaims
    if (shouldRelease) {
      this.#context.releaseEverywhere(this.#state)
      this.#requests.abandon()
    }
    try {
      const { all, majority } = this.#context.members
      const outcome = explainDefeat(this.#votes.entries(all), majority, this.#arbiter, shouldRelease && hadClaims)
      // After `not-ready`, a queued waiter would reuse the owner token that was just released (invariant I4).
      if (outcome.kind === 'not-ready' && this.#state.queuedAt) throw new StoreError(outcome.why, 'released')
      this.#resolve(outcome)
    } catch (error) {
      this.#reject(error)
    }
  }

  #finish(): void {
    this.#isDone = true
    this.#requests.detachCaller()
    this.#timeoutTimer?.cancel()
    this.#retryTimer?.cancel()
    this.#arbiterTimer?.cancel()
  }

  /** Restarts the member timeout. It is extended once if no majority has responded, as this process may be slow. */
  #startTimeout(isExtension = false): void {
    const { members, environment } = this.#context
    this.#isTimedOut = false
    this.#timeoutTimer?.cancel()
    this.#timeoutTimer = this.#replyTimer(this.#timeoutMs(), () => {
      // If this process was paused, unread replies may be waiting. Process them first.
      this.#timeoutTimer = environment.clock.timer(1, () => {
        const responses = this.#votes.requested - this.#votes.count(null)
        if (!isExtension && responses < members.majority) return this.#startTimeout(true)
        this.#isTimedOut = true
        for (const member of members.all) member.isUnresponsive ||= this.#votes.get(member) === null
        this.#advance()
      })
    })
  }

  #replyTimer(ms: number, callback: () => void): Timer {
    return this.#context.environment.clock.timer(ms, callback, { afterIo: true })
  }

  #timeoutMs(): number {
    return this.#context.timeoutMs(this.#claim.ttlMs)
  }

  #now(): number {
    return this.#context.environment.clock.now()
  }
}

/** Sends an attempt's requests to the members and records each reply, even after the attempt has finished. */
class VoteRequests {
  readonly call = new CallContext()
  readonly #context: QuorumContext
  readonly #state: QuorumLeaseState
  readonly #claim: Claim
  readonly #caller: Cancellation
  readonly #onVote: (member: Member, vote: Vote) => void
  readonly #cancel = () => this.call.abort(this.#caller.reason)
  /** The owner already held the key when this attempt began, so the attempt is an idempotent retry. */
  readonly #wasAcquired: boolean
  #pending = 0
  #onDrained: (() => void) | undefined

  constructor(
    context: QuorumContext,
    state: QuorumLeaseState,
    claim: Claim,
    caller: CallOptions,
    onVote: (member: Member, vote: Vote) => void,
  ) {
    this.#context = context
    this.#state = state
    this.#wasAcquired = state.isAcquired
    this.#claim = claim
    this.#onVote = onVote
    this.#caller = cancellationOf(caller)
    this.#caller.addEventListener('abort', this.#cancel)
  }

  send(member: Member, queue = false): void {
    this.#pending++
    this.#state.recordRequest(member)
    const claim = queue ? { ...this.#claim, queue } : this.#claim
    const onReply = (vote: Vote) => this.#onReply(member, vote)
    const onError = (error: unknown) => onReply({ kind: 'failed', error })
    const dispatch = () => {
      // Once this attempt or a later one has won, another request could recreate a lease that was revoked since.
      if (this.#state.isAcquired && !this.#wasAcquired)
        return queueMicrotask(() => onError(new StoreError('request not sent: the lease is already acquired', 'none')))
      member.call(this.call, (store) => store.acquire(claim, this.call), onReply, onError)
    }
    if (member.server) dispatch()
    else this.#context.members.admit(member).then(dispatch, onError)
  }

  /** Stops forwarding the caller's cancellation to the requests. */
  detachCaller(): void {
    this.#caller.removeEventListener('abort', this.#cancel)
  }

  /**
   * Cancels unsent requests. A request in flight can be overtaken by its release, so closing the store waits for the
   * reply and for the second release that a late grant triggers.
   */
  abandon(): void {
    this.call.abort(ABANDONED)
    if (this.#pending === 0) return
    const drained = new Promise<void>((resolve) => {
      this.#onDrained = resolve
    })
    this.#context.track(drained)
  }

  #onReply(member: Member, vote: Vote): void {
    this.#pending--
    if (vote.kind === 'granted') {
      if (this.#state.isReleased) this.#context.releaseAt(member, this.#state)
      else this.#state.recordGrant(member, vote.fence)
    } else if (vote.kind === 'failed') {
      if (!mayHaveTakenEffect(vote.error)) this.#state.recordNoEffect(member)
    } else if (vote.kind !== 'held' || !vote.queued) this.#state.recordRefusal(member)
    if (this.#pending === 0) this.#onDrained?.()
    this.#onVote(member, vote)
  }
}

const max = (a: bigint, b: bigint): bigint => (a > b ? a : b)
