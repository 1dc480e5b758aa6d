import { StoreError } from '../../errors.js'
import type { Timer } from '../../runtime/environment.js'
import type { AcquireOutcome, CallOptions, Claim } from '../../store.js'
import { shortFormOf, withShortForm } from '../../util/short-form.js'
import type { BatchedTimer, TimerTarget } from '../../util/timer-batches.js'
import { inspectArbiter, inspectMembers } from './arbiter-check.js'
import type { QuorumContext } from './context.js'
import { fanOut, STRAGGLER_GRACE } from './fan-out.js'
import { max, type QuorumLeaseState } from './lease-state.js'
import type { Member } from './member.js'
import { SplitVote, type Verdict } from './split-vote.js'
import { type VoteListener, VoteRequests } from './vote-requests.js'
import { type AttemptState, discountGrant, explainDefeat, nextAction, type Vote, Votes } from './votes.js'

/** Once a majority has granted, the arbiter gets `ms` plus `roundTrips` times the time that the majority took. */
const ARBITER_GRACE = { roundTrips: 20, ms: 10 }

/** An attempt only moves forward. In `writing-back`, a majority has granted but has yet to store the fencing token. */
type Phase = 'voting' | 'writing-back' | 'done'

/**
 * The member timeout. A `first` period that ends without responses from a majority is followed by a `last` one, as this
 * process may be slow. Asking the remaining members starts a new `first` period, and a split vote a `last` one.
 */
type Timeout = 'first' | 'last' | 'expired'

/**
 * One acquire attempt. It collects the members' votes, finishes as soon as the result is certain, and releases any
 * partial grants if it loses.
 *
 * This is Redlock (https://redis.io/docs/latest/develop/clients/patterns/distributed-locks/) with two additions: the
 * highest fencing token is written back to a majority before it is returned, and concurrent contenders resolve a
 * split vote instead of all giving up. See `docs/internals/stores/quorum.md` and
 * `test/unit/quorum/acquire.test.ts`.
 */
export class QuorumAcquire implements VoteListener, TimerTarget {
  readonly #context: QuorumContext
  readonly #claim: Claim
  readonly #call: CallOptions
  readonly #requests: VoteRequests
  readonly #state: QuorumLeaseState
  readonly #wantsQueue: boolean
  readonly #votes: Votes
  readonly #attempt: number
  readonly #startedAt: number
  readonly #timeoutMs: number
  readonly #arbiters: readonly Member[]
  readonly #arbiter: Member
  readonly #defers: boolean
  #phase: Phase = 'voting'
  #timeout: Timeout = 'first'
  #timeoutTimer: BatchedTimer | undefined
  /** Delays the end of a timeout period until unread replies have been processed. */
  #expiryTimer: Timer | undefined
  /** Limits the wait for votes that the attempt can end without. */
  #graceTimer: BatchedTimer | undefined
  /** Limits the wait for the arbiter's vote after a majority has granted. */
  #arbiterTimer: BatchedTimer | undefined
  #arbiterLease: AttemptState['arbiterLease']
  #split: SplitVote | undefined
  /** Why a waiter's check of the other members failed. */
  #outage: unknown
  #resolve!: (outcome: AcquireOutcome) => void
  #reject!: (error: unknown) => void

  constructor(context: QuorumContext, claim: Claim, call: CallOptions, now: number) {
    this.#context = context
    this.#call = call
    this.#state = context.begin(claim)
    this.#attempt = this.#state.beginAttempt()
    this.#startedAt = now
    this.#votes = new Votes(context.members.all.length)
    this.#timeoutMs = context.timeoutMs(claim.ttlMs)
    this.#arbiters = context.members.arbiters
    const otherQueue = this.#isArbiterShared ? undefined : context.contention.otherQueue(claim.key, this.#arbiters, now)
    this.#arbiter = this.#state.queuedAt ?? otherQueue ?? context.members.arbiterFor(claim.key, this.#arbiters)
    this.#defers = claim.queue || context.contention.hasOvertaken(claim.key, now)
    const floor = context.isFenced ? context.members.proposeFence(now) : 0n
    this.#wantsQueue = claim.queue
    this.#claim = { ...claim, queue: false, fenceFloor: max(claim.fenceFloor, floor) }
    this.#requests = new VoteRequests(context, this.#state, this.#claim, call, this)
  }

  run(): Promise<AcquireOutcome> {
    return new Promise((resolve, reject) => {
      this.#resolve = resolve
      this.#reject = reject
      this.#startTimeout('first', this.#startedAt)
      if (this.#takeTurn()) this.#request(this.#arbiter, this.#wantsQueue)
      // Until its turn, a waiter contacts only the arbiter. This avoids a thundering herd and split votes.
      else if (this.#isBehindOthers) return this.#requestArbiter()
      this.#requestRemaining()
    })
  }

  /**
   * Returns whether the arbiter has just notified this waiter, which may then ask all members at once. That is not so
   * if there can be a second queue, or with a minimum hold, whose release notifies before the key is free. A waiter
   * that got only some of the votes would have to release them, and lose its place. Other callers' minimum holds could
   * make that happen on every turn, so the process does not risk it twice.
   */
  #takeTurn(): boolean {
    if (!this.#state.takeNotification() || !this.#isArbiterShared) return false
    return this.#claim.minHoldMs === 0 && !this.#context.contention.hasLostPlace(this.#claim.key)
  }

  get #isBehindOthers(): boolean {
    if (this.#state.queuedAt) return true
    return this.#wantsQueue && this.#context.contention.expectsWaiters(this.#claim.key, this.#startedAt)
  }

  /** The arbiter alone reveals neither an outage nor a leftover, so a waiter inspects the others from time to time. */
  #requestArbiter(): void {
    const { contention, members } = this.#context
    this.#request(this.#arbiter, this.#wantsQueue)
    if (contention.takeCheck(this.#claim.key, this.#startedAt, this.#timeoutMs) || !members.isMajorityResponsive)
      this.#checkArbiter(inspectMembers(this.#context, this.#requests, this.#arbiter, this.#timeoutMs))
    this.#advance()
  }

  #requestRemaining(): void {
    for (const member of this.#context.members.all) if (this.#votes.get(member) === undefined) this.#request(member)
  }

  #request(member: Member, queue = false): void {
    this.#votes.set(member, null)
    this.#requests.send(member, queue)
  }

  onVote(member: Member, vote: Vote): void {
    if (this.#phase === 'done') return
    this.#votes.set(member, member.exclusionReason === null ? vote : discountGrant(vote, member.exclusionReason))
    this.#split?.onVote(member)
    this.#advance()
  }

  #advance(): void {
    if (this.#phase !== 'voting') return
    const action = nextAction({
      members: this.#context.members,
      votes: this.#votes,
      arbiter: this.#arbiter,
      arbiters: this.#arbiters,
      defers: this.#defers,
      isTimedOut: this.#timeout === 'expired',
      isLateInSplit: this.#split?.isLate ?? false,
      arbiterLease: this.#arbiterLease,
    })
    switch (action) {
      case 'wait':
        return
      case 'wait-briefly':
        return this.#startGrace()
      case 'request-remaining':
        this.#graceTimer?.remove()
        this.#graceTimer = undefined
        this.#startTimeout('first')
        return this.#requestRemaining()
      case 'wait-for-arbiter':
        return this.#waitForArbiter()
      case 'commit':
        return this.#commit()
      case 'resolve-split':
        return this.#resolveSplit()
      case 'inspect-arbiter':
        return this.#checkArbiter(inspectArbiter(this.#requests, this.#arbiter, this.#timeoutMs))
      case 'lose':
        return this.#mayKeepPlace ? this.#startGrace() : this.#lose()
    }
  }

  /** A waiter that was notified too early keeps its place in the queue if the pending members refuse too. */
  get #mayKeepPlace(): boolean {
    return this.#queueEntry !== undefined && this.#votes.granted === 0 && this.#expectsVotes
  }

  /** The arbiter's refusal, if it has queued this owner. */
  get #queueEntry(): Extract<Vote, { kind: 'held' }> | undefined {
    const vote = this.#votes.get(this.#arbiter)
    return vote?.kind === 'held' && vote.queued ? vote : undefined
  }

  get #expectsVotes(): boolean {
    return this.#votes.countExpected(this.#context.members.all) > 0
  }

  #resolveSplit(): void {
    if (!this.#split) {
      this.#split = new SplitVote(this.#context, {
        votes: this.#votes,
        requests: this.#requests,
        arbiter: this.#isArbiterShared ? this.#arbiter : undefined,
        label: this.#claim.label,
        startedAt: this.#startedAt,
        timeoutMs: this.#timeoutMs,
        isWaiter: this.#wantsQueue,
        waitMs: this.#remainingWaitMs,
        onChange: () => this.#advance(),
      })
      this.#startTimeout('last', this.#now(), this.#split.limitMs)
      this.#startGrace()
      this.#call.reportProgress?.()
    }
    const verdict = this.#split.verdict()
    if (verdict !== 'stay') this.#lose(verdict)
  }

  #checkArbiter(isStale: Promise<boolean>): void {
    const onResult = (status: 'stale' | 'live') => {
      this.#arbiterLease = status
      this.#advance()
    }
    this.#arbiterLease = 'checking'
    isStale.then(
      (value) => onResult(value ? 'stale' : 'live'),
      (error) => {
        this.#outage = error
        onResult('live')
      },
    )
  }

  /** Gives the pending members a grace period, after which they count as unresponsive. */
  #startGrace(): void {
    if (this.#graceTimer || this.#votes.pending === 0) return
    const { all, timers } = this.#context.members
    const patience = all.map((member) => (this.#votes.get(member) === null ? member.patienceMs : 0))
    // After a refusal, a silent member must not keep the caller much beyond its wait.
    const limitMs = this.#votes.count('held') > 0 ? Math.max(this.#remainingWaitMs, STRAGGLER_GRACE.ms) : Infinity
    const graceMs = Math.min(this.#context.graceMs(this.#claim.ttlMs), limitMs)
    const ms = Math.max(graceMs, Math.min(Math.max(...patience), this.#timeoutMs / 2))
    this.#graceTimer = timers.timeout({ onTimer: () => this.#stopWaiting() }, this.#now(), ms)
  }

  #stopWaiting(): void {
    for (const member of this.#context.members.all) member.isUnresponsive ||= this.#votes.get(member) === null
    this.#advance()
  }

  /** Gives the arbiter a grace period, after which it counts as unresponsive and the attempt continues without it. */
  #waitForArbiter(): void {
    if (this.#arbiterTimer) return
    const now = this.#now()
    const ms = Math.max(ARBITER_GRACE.ms + ARBITER_GRACE.roundTrips * (now - this.#startedAt), this.#arbiter.patienceMs)
    const onTimer = () => {
      this.#arbiter.isUnresponsive ||= this.#votes.get(this.#arbiter) === null
      this.#advance()
    }
    const limit = Math.ceil(now + this.#timeoutMs / 2)
    this.#arbiterTimer = this.#context.members.arbiterTimers.grace({ onTimer }, now + ms, limit)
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
    const fence = state.selectFence(isFenced ? highest : 0n)
    if (!isFenced) return this.#win(fence, ttlMs, grantors)
    let lagging = 0
    let missing = members.majority
    for (const member of members.all) {
      const own = state.fenceAt(member)
      // A retry keeps the token of an earlier attempt. A higher grant may follow another owner's, and does not count.
      if (own === undefined || own > fence) continue
      if (own === fence && grantors & member.bit) missing--
      // A member that has yet to answer the retry can confirm its earlier grant instead.
      else if (grantors & member.bit || this.#votes.get(member) === null) lagging |= member.bit
    }
    if (missing <= 0) return this.#win(fence, ttlMs, grantors)
    this.#phase = 'writing-back'
    this.#split?.stop()
    void this.#writeBack(fence, members.select(lagging), missing).then((isStored) => {
      if (isStored) this.#win(fence, ttlMs, grantors)
      else if (state.isAcquired) this.#failRetry()
      else this.#lose()
    })
  }

  /** The grants stay until the caller releases them, because it may have accepted the earlier attempt's result. */
  #failRetry(): void {
    this.#finish()
    this.#reject(
      new StoreError('no majority confirmed the lease that an earlier request was granted; try again', 'unknown'),
    )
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
    // Allow two member timeouts, as a renewal does.
    return fanOut(this.#context, lagging, 2 * this.#timeoutMs, raiseCounter, ({ values, isFinal }) => {
      if (values.filter((isRaised) => isRaised).length >= required) return true
      return isFinal ? false : undefined
    })
  }

  #win(fence: bigint, ttlMs: number, grantors: number): void {
    const now = this.#now()
    // Check the clock last: the grants may have expired during the attempt.
    if (now - this.#startedAt >= ttlMs) return this.#lose()
    // Another attempt with this owner token, or a member itself, may have released grants that this one has counted.
    if (this.#state.isReleased || (this.#state.spent && !this.#hasMajority(fence, grantors))) return this.#lose()
    this.#finish()
    this.#state.markAcquired()
    this.#state.leaveQueue()
    this.#state.expireAt(now + Math.max(ttlMs + this.#claim.lockDelayMs, this.#claim.minHoldMs))
    this.#resolve({ kind: 'granted', fence, ttlMs })
  }

  /**
   * Only the votes that were counted can make the majority: a later grant may be shorter, or from an excluded member. A
   * grant above `fence` does not count either, because it may follow another owner's lease.
   */
  #hasMajority(fence: bigint, grantors: number): boolean {
    const { members, isFenced } = this.#context
    const counts = (member: Member) => !isFenced || (this.#state.fenceAt(member) as bigint) <= fence
    return members.select(this.#state.granted & grantors).filter(counts).length >= members.majority
  }

  #lose(verdict: Verdict = 'held'): void {
    this.#finish()
    const entry = this.#queueEntry
    const outage = this.#votes.requested === 1 ? this.#outage : undefined
    // A waiter keeps its place only if it has nothing to release elsewhere, because a release ends the owner token.
    if (entry && !outage && this.#state.claimed === this.#arbiter.bit) {
      this.#state.markQueued(this.#arbiter)
      const { pollMs } = this.#context.contention
      return this.#resolve({ ...entry, retryAfterMs: Math.min(entry.retryAfterMs ?? pollMs, pollMs) })
    }
    if (entry && !outage) this.#context.contention.recordLostPlace(this.#claim.key)
    const shouldRelease = this.#state.mayRelease(this.#attempt)
    const hadClaims = this.#state.claimed !== 0
    if (shouldRelease) {
      this.#context.releaseEverywhere(this.#state)
      this.#requests.abandon(this.#expectsVotes ? this.#timeoutMs : 0)
    }
    // The effect `released` would end the lease of another attempt that has kept its grants.
    const effect = this.#state.isReleased ? 'released' : 'unknown'
    if (outage instanceof StoreError)
      return this.#reject(withShortForm(new StoreError(outage.message, effect, outage), shortFormOf(outage)))
    if (outage) return this.#reject(outage)
    try {
      const { all, majority } = this.#context.members
      const votes = this.#votes.entries(all)
      const outcome = explainDefeat(votes, majority, this.#arbiter, shouldRelease && hadClaims)
      // After `not-ready`, a queued waiter would reuse the owner token that was just released (invariant I4).
      if (outcome.kind === 'not-ready' && this.#state.queuedAt) throw new StoreError(outcome.why, effect)
      const isUnresolved = this.#split !== undefined && this.#timeout === 'expired' && !this.#wantsQueue
      const uncertain = verdict === 'give-up' || isUnresolved
      const pauseMs = uncertain || verdict === 'give-way' ? this.#split?.handoverMs : undefined
      this.#resolve(outcome.kind === 'held' && pauseMs ? { ...outcome, pauseMs, uncertain } : outcome)
    } catch (error) {
      this.#reject(error)
    }
  }

  #finish(): void {
    this.#phase = 'done'
    this.#joinOtherQueue()
    this.#requests.detachCaller()
    this.#timeoutTimer?.remove()
    this.#expiryTimer?.cancel()
    this.#split?.stop()
    this.#graceTimer?.remove()
    this.#arbiterTimer?.remove()
  }

  #startTimeout(period: 'first' | 'last', now = this.#now(), ms = this.#timeoutMs): void {
    this.#timeout = period
    this.#timeoutTimer?.remove()
    this.#expiryTimer?.cancel()
    this.#timeoutTimer = this.#context.members.timers.timeout(this, now, ms)
  }

  onTimer(): void {
    const { members, environment } = this.#context
    // If this process was paused, unread replies may be waiting. Process them first.
    this.#expiryTimer = environment.clock.timer(1, () => {
      const responses = this.#votes.requested - this.#votes.pending
      if (this.#timeout === 'first' && responses < members.majority) return this.#startTimeout('last')
      this.#timeout = 'expired'
      this.#stopWaiting()
    })
  }

  /** Whether the arbiter is selected from all members, in which case every release selects the same one. */
  get #isArbiterShared(): boolean {
    return this.#arbiters.length === this.#context.members.all.length
  }

  /** Two queues for one key block each other. Each side moves half the time, or they would only change places. */
  #joinOtherQueue(): void {
    const { contention, environment } = this.#context
    const member = this.#wantsQueue && !this.#isArbiterShared && this.#split?.otherQueue
    if (member && environment.random.next() < 0.5) contention.recordOtherQueue(this.#claim.key, member, this.#now())
  }

  get #remainingWaitMs(): number {
    return this.#startedAt + (this.#call.waitMs ?? Number.POSITIVE_INFINITY) - this.#now()
  }

  #now(): number {
    return this.#context.environment.clock.now()
  }
}
