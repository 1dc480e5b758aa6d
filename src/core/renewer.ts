/** Keeps a lease alive and detects its end. Tested in `test/unit/core/renewer.test.ts`. */

import type { HeldRef, Life, LossReason, RenewOutcome } from '../store.js'
import { CallContext } from '../util/cancellation.js'
import { ListNode } from '../util/linked-list.js'
import { type BatchedTimer, type TimerBatches, type TimerTarget, toleranceOf } from '../util/timer-batches.js'
import { deadlineOf, renewalDelayMs, retryGapMs, type Validity } from './deadline.js'
import { type Call, type Dispatcher, keepProcessAlive, type StoreRequest } from './dispatcher.js'
import { HintLimiter } from './hint-limiter.js'
import { invalidResponseError, isValidGrant } from './store-errors.js'

/** The minimum gap between renewals that are triggered by hints. */
const HINT_GAP_MS = 100
/** The gap when hints keep arriving. */
const SUSTAINED_HINT_GAP_MS = 1_000

/** How early a lease may renew, as a fraction of the interval, in order to join the renewals of other leases. */
const EARLY_RENEWAL_RATIO = 0.05

/** The renewal schedule of a lease, as times on the local clock. */
export interface RenewalState {
  readonly deadline: number
  /** When to send the next renewal; Infinity without a heartbeat. */
  readonly renewAt: number
}

export interface RenewalPolicy extends Validity {
  readonly renewEveryMs: number
  readonly callTimeoutMs: number
  readonly heartbeat: boolean
}

/** Returns the state after a successful grant or renewal that was sent at `sentAt`. The deadline never moves back. */
export function stateAfterGrant(
  state: RenewalState | null,
  sentAt: number,
  ttlMs: number,
  policy: RenewalPolicy,
): RenewalState {
  const deadline = Math.max(state?.deadline ?? Number.NEGATIVE_INFINITY, deadlineOf(sentAt, ttlMs, policy))
  const due = sentAt + renewalDelayMs(policy.renewEveryMs, ttlMs)
  const renewAt = policy.heartbeat
    ? Math.max(state && state.renewAt > sentAt ? state.renewAt : 0, due)
    : Number.POSITIVE_INFINITY
  return { deadline, renewAt }
}

/** Returns the state after a failed renewal: the same deadline, and a retry soon enough to fit several before it. */
export function stateAfterFailure(state: RenewalState, now: number, policy: RenewalPolicy): RenewalState {
  return { ...state, renewAt: policy.heartbeat ? now + retryGapMs(policy.renewEveryMs) : state.renewAt }
}

/** Leaves half of the remaining time for retries, in case the connection is dead. A late response still counts. */
const heartbeatTimeoutMs = ({ deadline }: RenewalState, now: number, policy: RenewalPolicy): number =>
  Math.min(policy.callTimeoutMs, Math.max(Math.ceil((deadline - now) / 2), retryGapMs(policy.renewEveryMs)))

/** Returns the action that is due. Expiry takes precedence, even over a renewal in flight (invariant I2). */
export function nextAction(state: RenewalState, now: number, renewing: boolean): 'expire' | 'renew' | 'wait' {
  if (now >= state.deadline) return 'expire'
  return !renewing && now >= state.renewAt ? 'renew' : 'wait'
}

/** The parts of a `Registry` that its renewers share. */
interface RenewerHost {
  readonly dispatcher: Dispatcher
  readonly keepAliveTimers: TimerBatches
  readonly backgroundTimers: TimerBatches
}

export interface RenewerEvents {
  onRenewed(latencyMs: number, now: number): void
  /** `remainingMs` is given if the failure is reported some time after it happened. */
  onAtRisk(error: unknown, remainingMs?: number): void
  onLost(reason: LossReason): void
}

/** What a lease needs from a `LeaseRenewer`, or from the stand-in for one that runs on another thread. */
export interface Renewer
  extends Pick<LeaseRenewer, 'checkExpiry' | 'renew' | 'waitForRenewal' | 'setLife' | 'stop' | 'dispose'> {
  readonly deadline: number
  /** Absent if the renewer watches the lease itself. */
  onHint?(): void
  /** Present if the deadline alone does not tell. Runs no listeners, and never returns more after returning 0. */
  remainingMs?(): number
  /** Present if renewals continue while the lease's own timers are blocked. `undefined` removes the limit. */
  setMaxHold?(until: number | undefined): void
  /** Present in the same case. The loss of one lease in a group ends the renewals of all. */
  endWith?(group: string): void
}

export type RenewerArguments = ConstructorParameters<typeof LeaseRenewer>

/**
 * Renews one lease and ends it at its deadline. Expiry is driven by a timer, so a hung renewal cannot delay it. A
 * stopped renewer cannot be restarted.
 */
export class LeaseRenewer implements StoreRequest<RenewOutcome>, TimerTarget, RenewalState {
  deadline = Number.NaN
  renewAt = Number.NaN
  readonly keepAlive: boolean
  readonly #dispatcher: Dispatcher
  readonly #timers: TimerBatches
  readonly #held: HeldRef
  readonly #policy: RenewalPolicy
  readonly #events: RenewerEvents
  /** Shared by renewals until one times out, and created for the first. */
  #context: CallContext | undefined
  /** Renewals that timed out. They can still save the lease, until a later one succeeds or the lease ends. */
  #overdue: CallContext[] | undefined
  /** A change of `life` that the store has not confirmed, and the latest call that carried it. */
  #lifeChange: { readonly life: Life; call?: Call } | undefined
  #stopped = false
  #renewing: Call | null = null
  #onRenewalEnded: ((error: unknown) => void)[] | undefined
  readonly #timer: BatchedTimer = new ListNode(this)
  #hintPending = false
  #hintedAt: number | undefined
  #hintLimiter: HintLimiter | undefined

  constructor(
    registry: RenewerHost,
    held: HeldRef,
    policy: RenewalPolicy,
    grant: { readonly sentAt: number; readonly receivedAt: number; readonly ttlMs: number },
    events: RenewerEvents,
    keepAlive: boolean,
  ) {
    this.keepAlive = keepAlive
    this.#dispatcher = registry.dispatcher
    this.#timers = keepAlive ? registry.keepAliveTimers : registry.backgroundTimers
    this.#held = held
    this.#policy = policy
    this.#events = events
    this.#setState(stateAfterGrant(null, grant.sentAt, grant.ttlMs, policy))
    this.#schedule(grant.receivedAt)
  }

  /** Copies the state, because objects that survive until the next renewal are expensive to collect. */
  #setState({ deadline, renewAt }: RenewalState): void {
    this.deadline = deadline
    this.renewAt = renewAt
  }

  /** Returns `null` unless a renewal is pending. Resolves with its error or `null`. */
  waitForRenewal(): Promise<unknown> | null {
    if (!this.#renewing) return null
    // A heartbeat does not keep the process running, but a caller that awaits a renewal must get its result.
    const keepAlive = keepProcessAlive(this.#dispatcher.clock)
    return new Promise((resolve) => {
      this.#onRenewalEnded ??= []
      this.#onRenewalEnded.push(() => keepAlive.cancel(), resolve)
    })
  }

  /** Ends the lease if its deadline has passed. Works even if a blocked event loop has kept the timer from firing. */
  checkExpiry(now: number): void {
    if (!this.#stopped && nextAction(this, now, true) === 'expire') this.#end('expired')
  }

  /** Brings the next renewal forward, subject to rate limits, because the lease may have been revoked or lost. */
  onHint(): void {
    if (this.#stopped || !this.#policy.heartbeat) return
    // A renewal in flight may have been executed before the change, so another one must follow it.
    this.#hintPending = this.#renewing !== null
    if (this.#hintPending) return
    const gap = Math.min(HINT_GAP_MS, this.#policy.renewEveryMs / 4)
    const now = this.#now()
    this.#hintLimiter ??= new HintLimiter(Math.min(SUSTAINED_HINT_GAP_MS, this.#policy.renewEveryMs / 4))
    const renewAt =
      this.#hintedAt === undefined ? now : Math.max(now, this.#hintedAt + gap, this.#hintLimiter.allowedAt)
    if (renewAt >= this.renewAt) return
    this.#hintedAt = renewAt
    this.#hintLimiter.record(renewAt)
    this.renewAt = renewAt
    this.#schedule(now)
  }

  stop(): void {
    this.#stopped = true
    this.#timer.remove()
    this.#cancelOverdue()
    if (this.#renewing?.state !== 'queued') return
    this.#dispatcher.abandon(this.#renewing)
    this.#endRenewal(null)
  }

  /** Stops renewing and cancels calls in flight. */
  dispose(): void {
    this.stop()
    this.#context?.abort()
  }

  #cancelOverdue(): void {
    if (this.#overdue) for (const context of this.#overdue.splice(0)) context.abort()
  }

  /** Sends `life` with every renewal until one succeeds. */
  setLife(life: Life): void {
    this.#lifeChange = { life }
  }

  /** Renews after any renewal in flight. Resolves with the error if the store call failed, otherwise with `null`. */
  async renew(): Promise<unknown> {
    while (this.#renewing) await this.waitForRenewal()
    if (!this.#stopped) this.#start(this.#now())
    return this.waitForRenewal()
  }

  onTimer(): void {
    const now = this.#now()
    // Leases that share a timer renew together, even if some are not quite due.
    const isNearlyDue = !this.#renewing && now + this.#toleranceMs >= this.renewAt
    const action = nextAction(this, now, this.#renewing !== null)
    if (action === 'expire') this.#end('expired')
    else if (action === 'renew' || isNearlyDue) this.#start(now, heartbeatTimeoutMs(this, now, this.#policy))
    else this.#schedule(now)
  }

  #start(now: number, timeoutMs = this.#policy.callTimeoutMs): void {
    this.#renewing = this.#dispatcher.submit(this.#dispatcher.renewals, this, timeoutMs, now)
    this.#schedule(now)
  }

  send(call: Call): Promise<RenewOutcome> {
    const change = this.#lifeChange
    if (change) change.call = call
    this.#context ??= new CallContext(0, this.#policy.callTimeoutMs)
    return this.#dispatcher.store.renew(change ? { ...this.#held, life: change.life } : this.#held, this.#context)
  }

  /** A response that arrives after the timeout but before the deadline still extends the lease from `sentAt`. */
  onResponse(outcome: RenewOutcome, call: Call): void {
    if (outcome?.kind !== 'lost' && !(outcome?.kind === 'renewed' && isValidGrant(outcome)))
      return this.onError(invalidResponseError('renew', outcome), call)
    const now = this.#now()
    this.checkExpiry(now)
    if (!this.#stopped) this.#apply(outcome, call, now)
    if (call === this.#renewing) this.#endRenewal(null)
    this.#schedule(now)
  }

  #apply(outcome: RenewOutcome, call: Call, now: number): void {
    if (outcome.kind === 'lost') return this.#end(outcome.reason)
    // A different fencing token means a different grant, so another holder may have come between (invariant I5).
    if (outcome.fence !== this.#held.fence) return this.#end('taken')
    if (call === this.#lifeChange?.call) this.#lifeChange = undefined
    this.#setState(stateAfterGrant(this, call.sentAt, outcome.ttlMs, this.#policy))
    if (call === this.#renewing) this.#cancelOverdue()
    this.#events.onRenewed(now - call.sentAt, now)
  }

  onError(error: unknown, call: Call): void {
    if (call !== this.#renewing) return
    const now = this.#now()
    const isOverdue = call.state === 'unanswered'
    if (isOverdue && this.#context) {
      this.#overdue = [...(this.#overdue ?? []), this.#context]
      this.#context = undefined
    }
    if (this.#stopped) this.#cancelOverdue()
    else {
      // A call that timed out has already spent the pause between renewals.
      this.#setState(stateAfterFailure(this, isOverdue ? call.sentAt : now, this.#policy))
      this.#events.onAtRisk(error)
    }
    this.#endRenewal(error)
    this.#schedule(now)
  }

  #endRenewal(error: unknown): void {
    this.#renewing = null
    if (this.#onRenewalEnded) for (const listener of this.#onRenewalEnded.splice(0)) listener(error)
    if (this.#hintPending) this.onHint()
  }

  /** Sets the timer for the next renewal or the deadline. During a renewal, only the deadline applies. */
  #schedule(now: number): void {
    if (this.#stopped) return
    const { deadline, renewAt } = this
    if (!this.#renewing && renewAt < deadline) this.#timers.set(this.#timer, renewAt, this.#toleranceMs)
    else {
      // If a shared timer fires before the deadline, an exact one follows.
      const toleranceMs = toleranceOf(this.#held.ttlMs)
      this.#timers.set(this.#timer, deadline, deadline - now > 2 * toleranceMs ? toleranceMs : 0)
    }
  }

  /** Ends the lease for a loss that another connection has learned of. */
  protected lose(reason: LossReason): void {
    if (!this.#stopped) this.#end(reason)
  }

  #end(reason: LossReason): void {
    this.dispose()
    this.#events.onLost(reason)
  }

  get #toleranceMs(): number {
    return Math.floor(this.#policy.renewEveryMs * EARLY_RENEWAL_RATIO)
  }

  #now(): number {
    return this.#dispatcher.clock.now()
  }
}
