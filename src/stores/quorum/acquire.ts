import { StoreError } from '../../errors.js'
import type { Timer } from '../../runtime/environment.js'
import type { AcquireOutcome, CallOptions, Claim } from '../../store.js'
import type { BatchedTimer, TimerTarget } from '../../util/timer-batches.js'
import type { QuorumContext } from './context.js'
import { fanOut } from './fan-out.js'
import { max, type QuorumLeaseState } from './lease-state.js'
import type { Member } from './member.js'
import { type VoteListener, VoteRequests } from './vote-requests.js'
import { type AttemptState, discountGrant, explainDefeat, nextAction, type Vote, Votes } from './votes.js'

/** Once a majority has granted, the arbiter gets `ms` plus `roundTrips` times the time that the majority took. */
const ARBITER_GRACE = { roundTrips: 20, ms: 10 }
const MAX_RETRY_DELAY_MS = 32

/**
 * One acquire attempt. It collects the members' votes, finishes as soon as the result is certain, and releases any
 * partial grants if it loses.
 *
 * This is Redlock (https://redis.io/docs/latest/develop/clients/patterns/distributed-locks/) with two additions: the
 * highest fencing token is written back to a majority before it is returned, and one member, the arbiter, breaks ties
 * between concurrent contenders. See `docs/internals/quorum-algorithm.md`.
 */
export class QuorumAcquire implements VoteListener, TimerTarget {
  readonly #context: QuorumContext
  readonly #claim: Claim
  readonly #requests: VoteRequests
  readonly #state: QuorumLeaseState
  readonly #wantsQueue: boolean
  readonly #votes: Votes
  readonly #attempt: number
  readonly #startedAt: number
  #arbiter: Member
  #arbiterLease: AttemptState['arbiterLease']
  #isArbiterLate = false
  #isExtended = false
  #retries = 0
  #isTimedOut = false
  #isSplit = false
  /** A majority has granted, and only the write-back of the fencing token remains. */
  #isWritingBack = false
  #isDone = false
  #timeoutTimer: BatchedTimer | undefined
  #retryTimer: Timer | undefined
  #arbiterTimer: BatchedTimer | undefined
  #expiryTimer: Timer | undefined
  #resolve!: (outcome: AcquireOutcome) => void
  #reject!: (error: unknown) => void

  constructor(context: QuorumContext, claim: Claim, call: CallOptions, now: number) {
    this.#context = context
    this.#state = context.begin(claim)
    this.#attempt = ++this.#state.attempts
    this.#startedAt = now
    this.#votes = new Votes(context.members.all.length)
    this.#arbiter = this.#state.queuedAt ?? context.members.arbiterFor(claim.key)
    const floor = context.isFenced ? context.members.proposeFence(now) : 0n
    this.#wantsQueue = claim.queue
    this.#claim = { ...claim, queue: false, fenceFloor: max(claim.fenceFloor, floor) }
    this.#requests = new VoteRequests(context, this.#state, this.#claim, call, this)
  }

  run(): Promise<AcquireOutcome> {
    return new Promise((resolve, reject) => {
      this.#resolve = resolve
      this.#reject = reject
      this.#startTimeout(false, this.#startedAt)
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

  onVote(member: Member, vote: Vote): void {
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
    if (this.#isSplit || votes.pending === 0) return false
    if (votes.granted + votes.count('held') < members.majority) return false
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
    if (!this.#arbiterTimer) {
      const now = this.#now()
      const ms = ARBITER_GRACE.ms + ARBITER_GRACE.roundTrips * (now - this.#startedAt)
      const onTimer = () => {
        this.#isArbiterLate = true
        this.#arbiter.isUnresponsive ||= this.#votes.get(this.#arbiter) === null
        this.#advance()
      }
      this.#arbiterTimer = this.#context.members.arbiterTimers.grace(
        { onTimer },
        now + ms,
        Math.ceil(now + this.#timeoutMs() / 2),
      )
    }
    return !this.#isTimedOut && !this.#isArbiterLate
  }

  /** Selects the highest granted fencing token. A majority must store it before the caller receives it. */
  #commit(): void {
    const { members, isFenced } = this.#context
    const state = this.#state
    let grantors = 0
    let highest = 0n
    let ttlMs = Number.POSITIVE_INFINITY
    for (const member of members.all) {
      const vote = this.#votes.get(member)
      if (vote?.kind !== 'granted') continue
      grantors |= member.bit
      highest = max(highest, state.fenceAt(member) ?? 0n)
      if (vote.ttlMs < ttlMs) ttlMs = vote.ttlMs
    }
    state.fence ??= isFenced ? highest : 0n
    const { fence } = state
    let lagging = 0
    let missing = members.majority
    for (const member of members.all) {
      if (!(grantors & member.bit)) continue
      if ((state.fenceAt(member) ?? 0n) < fence) lagging |= member.bit
      else missing--
    }
    if (missing <= 0) return this.#win(fence, ttlMs)
    this.#isWritingBack = true
    void this.#writeBack(fence, members.select(lagging), missing).then((isStored) => {
      if (isStored) this.#win(fence, ttlMs)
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

  #win(fence: bigint, ttlMs: number): void {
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
    const shouldRelease = this.#state.attempts === this.#attempt && !this.#state.isAcquired
    const hadClaims = this.#state.claimed !== 0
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
    this.#timeoutTimer?.remove()
    this.#expiryTimer?.cancel()
    this.#retryTimer?.cancel()
    this.#arbiterTimer?.remove()
  }

  /** Restarts the member timeout. It is extended once if no majority has responded, as this process may be slow. */
  #startTimeout(isExtension = false, now = this.#now()): void {
    this.#isTimedOut = false
    this.#isExtended = isExtension
    this.#timeoutTimer?.remove()
    this.#expiryTimer?.cancel()
    this.#timeoutTimer = this.#context.members.timers.timeout(this, now, this.#timeoutMs())
  }

  onTimer(): void {
    const { members, environment } = this.#context
    // If this process was paused, unread replies may be waiting. Process them first.
    this.#expiryTimer = environment.clock.timer(1, () => {
      const responses = this.#votes.requested - this.#votes.pending
      if (!this.#isExtended && responses < members.majority) return this.#startTimeout(true)
      this.#isTimedOut = true
      for (const member of members.all) member.isUnresponsive ||= this.#votes.get(member) === null
      this.#advance()
    })
  }

  #timeoutMs(): number {
    return this.#context.timeoutMs(this.#claim.ttlMs)
  }

  #now(): number {
    return this.#context.environment.clock.now()
  }
}
