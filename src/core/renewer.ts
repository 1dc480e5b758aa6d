import type { Clock, Timer, TimerOptions } from '../runtime/environment.js'
import type { HeldRef, Life, LossReason, RenewOutcome, Store } from '../store.js'
import { CallContext } from '../util/cancellation.js'
import { deadlineOf, type Validity } from './deadline.js'
import { HintLimiter } from './hint-limiter.js'
import { MAX_MS } from './options.js'
import { CallTimeoutError, callStore, invalidResponseError, isValidGrant } from './store-call.js'

/** The minimum gap between renewals that are triggered by hints. */
const HINT_GAP_MS = 100
/** The gap when hints keep arriving. */
const SUSTAINED_HINT_GAP_MS = 1_000

const PROMPT: TimerOptions = { prompt: true }
const PROMPT_AND_ALIVE: TimerOptions = { prompt: true, keepAlive: true }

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
  const due = sentAt + Math.min(policy.renewEveryMs, ttlMs / 3)
  const renewAt = policy.heartbeat
    ? Math.max(state && state.renewAt > sentAt ? state.renewAt : 0, due)
    : Number.POSITIVE_INFINITY
  return { deadline, renewAt }
}

/** Returns the state after a failed renewal: the same deadline, and a retry soon enough to fit several before it. */
export function stateAfterFailure(state: RenewalState, now: number, policy: RenewalPolicy): RenewalState {
  return {
    ...state,
    renewAt: policy.heartbeat ? now + Math.max(1, Math.floor(policy.renewEveryMs / 4)) : state.renewAt,
  }
}

/** Returns the action that is due. Expiry takes precedence, even over a renewal in flight (invariant I2). */
export function nextAction(state: RenewalState, now: number, renewing: boolean): 'expire' | 'renew' | 'wait' {
  if (now >= state.deadline) return 'expire'
  return !renewing && now >= state.renewAt ? 'renew' : 'wait'
}

export interface RenewerEvents {
  onRenewed(latencyMs: number): void
  onAtRisk(error: unknown): void
  onLost(reason: LossReason): void
}

/**
 * Renews one lease and ends it at its deadline. Expiry is driven by a timer, so a hung renewal cannot delay it. A
 * stopped renewer cannot be restarted.
 */
export class LeaseRenewer {
  readonly #store: Store
  readonly #clock: Clock
  readonly #held: HeldRef
  readonly #policy: RenewalPolicy
  readonly #events: RenewerEvents
  readonly #timerOptions: TimerOptions
  /** Shared by all renewals, and created for the first. */
  #call: CallContext | undefined
  #state: RenewalState
  #life: Life | null = null
  #stopped = false
  #renewing: Promise<void> | null = null
  #timer: Timer | undefined
  #hintPending = false
  #hintedAt: number | undefined
  #hintLimiter: HintLimiter | undefined

  constructor(
    store: Store,
    clock: Clock,
    held: HeldRef,
    policy: RenewalPolicy,
    grant: { readonly sentAt: number; readonly ttlMs: number },
    events: RenewerEvents,
    keepAlive: boolean,
  ) {
    this.#store = store
    this.#clock = clock
    this.#held = held
    this.#policy = policy
    this.#events = events
    this.#timerOptions = keepAlive ? PROMPT_AND_ALIVE : PROMPT
    this.#state = stateAfterGrant(null, grant.sentAt, grant.ttlMs, policy)
    this.#schedule()
  }

  get deadline(): number {
    return this.#state.deadline
  }

  /** The renewal in flight, if any; settles within the call timeout, and keeps the process running until then. */
  waitForRenewal(): Promise<void> | null {
    if (!this.#renewing) return null
    const keepAlive = this.#keepAlive()
    return this.#renewing.then(() => keepAlive.cancel())
  }

  /** A heartbeat does not keep the process running, but a caller that awaits a renewal must get its result. */
  #keepAlive(): Timer {
    return this.#clock.timer(MAX_MS, () => {}, { keepAlive: true })
  }

  /** Ends the lease if its deadline has passed. Works even if a blocked event loop has kept the timer from firing. */
  checkExpiry(): void {
    if (!this.#stopped && nextAction(this.#state, this.#clock.now(), true) === 'expire') this.#end('expired')
  }

  /** Brings the next renewal forward, subject to rate limits, because the lease may have been revoked or lost. */
  onHint(): void {
    if (this.#stopped || !this.#policy.heartbeat) return
    // A renewal in flight may have been executed before the change, so another one must follow it.
    this.#hintPending = this.#renewing !== null
    if (this.#hintPending) return
    const gap = Math.min(HINT_GAP_MS, this.#policy.renewEveryMs / 4)
    const now = this.#clock.now()
    this.#hintLimiter ??= new HintLimiter(Math.min(SUSTAINED_HINT_GAP_MS, this.#policy.renewEveryMs / 4))
    const renewAt =
      this.#hintedAt === undefined ? now : Math.max(now, this.#hintedAt + gap, this.#hintLimiter.allowedAt)
    if (renewAt >= this.#state.renewAt) return
    this.#hintedAt = renewAt
    this.#hintLimiter.record(renewAt)
    this.#state = { ...this.#state, renewAt: renewAt }
    this.#schedule()
  }

  stop(): void {
    this.#stopped = true
    this.#timer?.cancel()
  }

  /** Stops renewing and cancels calls in flight. */
  dispose(): void {
    this.stop()
    this.#call?.abort()
  }

  /** Sends `life` with every renewal until one succeeds. */
  setLife(life: Life): void {
    this.#life = life
  }

  /** Renews after any renewal in flight. Resolves with the error if the store call failed, otherwise with `null`. */
  async renew(): Promise<unknown> {
    const keepAlive = this.#keepAlive()
    while (this.#renewing) await this.#renewing
    const error = this.#stopped ? null : await this.#start()
    keepAlive.cancel()
    return error
  }

  #start(): Promise<unknown> {
    const renewal = this.#send()
    this.#renewing = renewal.then(() => {
      this.#renewing = null
      this.#schedule()
      if (this.#hintPending) this.onHint()
    })
    this.#schedule()
    return renewal
  }

  #send(): Promise<unknown> {
    const sentAt = this.#clock.now()
    const life = this.#life
    const held = life ? { ...this.#held, life } : this.#held
    this.#call ??= new CallContext()
    const call = this.#call
    return new Promise((resolve) => {
      const onFailure = (error: unknown) => {
        if (!this.#stopped) {
          this.#state = stateAfterFailure(this.#state, this.#clock.now(), this.#policy)
          this.#events.onAtRisk(error)
        }
        resolve(error)
      }
      let timedOut = false
      const timer = this.#clock.timer(
        this.#policy.callTimeoutMs,
        () => {
          timedOut = true
          onFailure(new CallTimeoutError(this.#policy.callTimeoutMs))
        },
        { keepAlive: this.#timerOptions === PROMPT_AND_ALIVE, afterIo: true },
      )
      callStore(() => this.#store.renew(held, call)).then(
        // A response that arrives after the timeout but before the deadline still extends the lease from `sentAt`.
        (outcome) => {
          timer.cancel()
          if (outcome?.kind !== 'lost' && !(outcome?.kind === 'renewed' && isValidGrant(outcome))) {
            return timedOut || onFailure(invalidResponseError('renew', outcome))
          }
          this.#onResponse(sentAt, life, outcome)
          resolve(null)
        },
        (error) => {
          timer.cancel()
          if (!timedOut) onFailure(error)
        },
      )
    })
  }

  #onResponse(sentAt: number, life: Life | null, outcome: RenewOutcome): void {
    this.checkExpiry()
    if (this.#stopped) return
    if (outcome.kind === 'lost') return this.#end(outcome.reason)
    // A different fencing token means a different grant, so another holder may have come between (invariant I5).
    if (outcome.fence !== this.#held.fence) return this.#end('taken')
    if (life === this.#life) this.#life = null
    this.#state = stateAfterGrant(this.#state, sentAt, outcome.ttlMs, this.#policy)
    this.#events.onRenewed(this.#clock.now() - sentAt)
    this.#schedule()
  }

  #onTimer(): void {
    const now = this.#clock.now()
    const action = this.#stopped ? 'wait' : nextAction(this.#state, now, this.#renewing !== null)
    if (action === 'expire') return this.#end('expired')
    if (action === 'wait') return this.#schedule()
    void this.#start()
  }

  /** Sets the timer for the next renewal or the deadline. During a renewal, only the deadline applies. */
  #schedule(): void {
    this.#timer?.cancel()
    if (this.#stopped) return
    const { deadline, renewAt } = this.#state
    const at = this.#renewing ? deadline : Math.min(renewAt, deadline)
    this.#timer = this.#clock.timer(Math.max(at - this.#clock.now(), 0), () => this.#onTimer(), this.#timerOptions)
  }

  #end(reason: LossReason): void {
    this.stop()
    this.#events.onLost(reason)
  }
}
