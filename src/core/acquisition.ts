import { StoreUnsafeError } from '../errors.js'
import type { AcquireOutcome, Cancellation, Key, Store, Watch } from '../store.js'
import { backoff, POLL, POLL_BESIDE_HINTS, POLL_UNAVAILABLE } from '../util/backoff.js'
import { LazyAbortController } from '../util/cancellation.js'
import { isPermanent } from '../util/permanent-error.js'
import { type Attempt, attempt, CallTimeoutError, type Grant, Owner } from './attempt.js'
import { deadlineOf } from './deadline.js'
import { emit, type LeaseEvent, type Observers } from './events.js'
import { HintLimiter } from './hint-limiter.js'
import { heldError, notReadyError, unavailableError } from './messages.js'
import type { ResolvedAcquireOptions } from './options.js'
import { listen } from './store-call.js'

/** Hints may come in storms; questions do not. Those for a place in line are for one waiter, and come once. */
const MIN_GAP_MS = 2
/** The average gap between attempts when hints keep arriving but the key is not granted. */
const SUSTAINED_HINT_GAP_MS = 100

/** A store that says nothing at all is given so long for its first answer, whatever the time-out of a call. */
const FIRST_ANSWER_MS = 3_000

/** What an acquisition needs of its `Leases`. */
export interface Acquirer {
  /** Gives an owner's claim back in the background. */
  retire(owner: Owner, wish: ResolvedAcquireOptions): void
  /** This process has the key. */
  holds(name: string): boolean
  /** The store has answered before: who waits then goes on waiting when it is away. */
  reached: boolean
}

type Answer = { kind: 'held' | 'not-ready'; outcome: AcquireOutcome } | { kind: 'unavailable'; error: unknown }

/** One acquisition from its first question to its grant, or to the error that ends it. */
export class Acquisition {
  readonly #store: Store
  readonly #wish: ResolvedAcquireOptions
  readonly #key: Key
  readonly #startedAt: number
  readonly #endsAt: number
  readonly #cancelled = new LazyAbortController()
  readonly #acquirer: Acquirer
  #owner: Owner
  /** The present owner has a place in line. */
  #queued = false
  #attempts = 0
  #askedAt = Number.NEGATIVE_INFINITY
  #holder: string | undefined
  #hinted = false
  readonly #hintLimiter = new HintLimiter(SUSTAINED_HINT_GAP_MS)
  #wake: (() => void) | undefined
  #watch: Watch | undefined
  #armed = false
  #polls = 0

  constructor(store: Store, wish: ResolvedAcquireOptions, key: Key, acquirer: Acquirer) {
    this.#store = store
    this.#wish = wish
    this.#key = key
    this.#acquirer = acquirer
    this.#startedAt = this.#now()
    this.#endsAt = this.#startedAt + wish.waitMs
    this.#owner = this.#freshOwner()
  }

  /** Ends it: `run` rejects with the reason. */
  cancel(reason: unknown): void {
    this.#cancelled.abort(reason)
  }

  get cancelled(): Cancellation {
    return this.#cancelled
  }

  /** @throws the reason of the cancelling, or the error that the last answer decides. */
  async run(): Promise<{ readonly owner: Owner; readonly grant: Grant }> {
    let settled = false
    try {
      for (;;) {
        const result = await this.#ask()
        if (!this.#cancelled.aborted) this.#report(result)
        const answer = this.#judge(result)
        if ('grant' in answer) {
          settled = true
          return { owner: this.#owner, grant: answer.grant }
        }
        if (this.#cancelled.aborted) throw this.#cancelled.reason
        if (answer.kind === 'unavailable' && !this.#mayAnswerYet(answer.error)) throw this.#errorFor(answer)
        if (this.#now() >= this.#endsAt) throw this.#errorFor(answer)
        if (answer.kind === 'unavailable' && answer.error instanceof StoreUnsafeError) this.#warnUnsafe(answer.error)
        await this.#pause(answer)
        if (this.#cancelled.aborted) throw this.#cancelled.reason
      }
    } finally {
      this.#watch?.close()
      if (!settled && !this.#owner.retired && (this.#queued || this.#owner.suspect)) this.#retire(this.#owner)
    }
  }

  /** A store that was never reached is more likely a wrong address; but silence may be our own, while a process starts. */
  #mayAnswerYet(error: unknown): boolean {
    if (error instanceof StoreUnsafeError) return this.#acquirer.reached && !isPermanent(error)
    return (
      this.#acquirer.reached || (error instanceof CallTimeoutError && this.#now() < this.#startedAt + FIRST_ANSWER_MS)
    )
  }

  /** The condition may pass, as in a failover. If it does not, an unlimited wait would otherwise hide it. */
  #warnUnsafe({ message }: StoreUnsafeError): void {
    this.#wish.warn('HOLDFAST_STORE_UNSAFE', `Waiting for the store to become safe to use again: ${message}`)
  }

  #ask(): Promise<Attempt> {
    const { clock } = this.#wish.environment
    const { ttlMs, lockDelayMs, minHoldMs, fenceFloor, label, life, callTimeoutMs } = this.#wish
    if (this.#owner.retired) {
      this.#owner = this.#freshOwner()
      if (this.#queued) this.#unlisten()
      this.#queued = false
    }
    const owner = this.#owner
    const [key, queue] = [this.#key, this.#wish.waitMs > 0]
    const claim = { key, owner: owner.owner, ttlMs, lockDelayMs, minHoldMs, fenceFloor, queue, label, life }
    this.#askedAt = this.#attempts === 0 ? this.#startedAt : clock.now()
    this.#attempts++
    const budgetMs = Math.max(this.#endsAt - this.#askedAt, 0) + callTimeoutMs
    // A store that many ask at once, as they start, would never get done what is given up each time.
    const patience = this.#acquirer.reached ? 1 : Math.min(this.#attempts, 3)
    const limits = { callTimeoutMs: patience * callTimeoutMs, budgetMs, signal: this.#cancelled }
    return attempt(this.#store, clock, claim, owner, limits, () => this.#retire(owner))
  }

  #retire(owner: Owner): void {
    this.#acquirer.retire(owner, this.#wish)
  }

  #judge(result: Attempt): { grant: Grant } | Answer {
    if (result.kind === 'unavailable') {
      // A quorum that reports an unsafe condition has sent releases for this owner, which could free a later grant.
      const isUnsafe = result.error instanceof StoreUnsafeError
      if (isUnsafe && this.#queued) this.#owner.suspect = true
      if (result.suspect || isUnsafe) this.#letGo()
      return { kind: 'unavailable', error: result.error }
    }
    this.#acquirer.reached = true
    const { outcome, sentAt } = result
    if (outcome.kind === 'granted') {
      // Nobody is handed a lease whose deadline has passed, nor one after it was cancelled (B222).
      const answeredAt = this.#now()
      if (!this.#cancelled.aborted && answeredAt < deadlineOf(sentAt, outcome.ttlMs, this.#wish)) {
        const { ttlMs, fence } = outcome
        const waitedMs = sentAt - this.#startedAt
        return { grant: { sentAt, answeredAt, ttlMs, fence, waitedMs, attempts: this.#attempts } }
      }
      this.#retire(this.#owner)
      return { kind: 'unavailable', error: new Error('the grant came too late to be used') }
    }
    if (outcome.kind === 'held') {
      this.#holder = outcome.holder
      // Who has a place is told otherwise than who has none.
      if (outcome.queued && !this.#queued) this.#unlisten()
      this.#queued = outcome.queued
      // The store may have released this owner while answering: never ask with it again (I4).
      if (!outcome.queued) this.#letGo()
      this.#listen()
    } else if (this.#owner.suspect || !this.#queued) {
      // A quorum that is not ready has given back what its ready members granted.
      this.#letGo()
    }
    return { kind: outcome.kind, outcome }
  }

  /** Never asks with this owner again; what may stand for it in the store is given back (I11). */
  #letGo(): void {
    if (this.#owner.suspect || this.#cancelled.aborted) this.#retire(this.#owner)
    else this.#owner.retired = true
  }

  /** A release between our question and our listening must not go unheard: once armed, ask again (B051). */
  #listen(): void {
    if (this.#watch || this.#wish.waitMs === 0) return
    const hint = () => {
      this.#hinted = true
      this.#wake?.()
    }
    this.#watch = listen(this.#store, this.#owner, hint, (watch) => {
      // Where it failed, it is tried again after the next question.
      if (!watch) return this.#unlisten()
      this.#armed = true
      if (!watch.sinceAsked) hint()
    })
  }

  /** Also where the owner was given up: what watched its place tells nothing of the next one's. */
  #unlisten(): void {
    this.#watch?.close()
    this.#watch = undefined
    this.#armed = false
  }

  /** Until a hint, the time that the store named, a capped poll, or the end of the wait: whichever comes first. */
  #pause(answer: Answer): Promise<void> {
    const { clock } = this.#wish.environment
    const gapMs = this.#queued ? 0 : MIN_GAP_MS
    const ms = this.#hinted ? Math.max(this.#askedAt + gapMs - this.#now(), this.#throttleMs()) : this.#pollMs(answer)
    if (ms <= 0 && this.#hinted) return Promise.resolve(this.#forgetHint())
    return new Promise((resolve) => {
      const wake = () => {
        timer.cancel()
        this.#wake = undefined
        this.#cancelled.removeEventListener('abort', wake)
        if (this.#hinted) this.#forgetHint()
        resolve()
      }
      const wakeAfter = (delayMs: number) =>
        clock.timer(Math.max(Math.min(delayMs, this.#endsAt - this.#now()), 0), wake, { keepAlive: true })
      const wakeAt = this.#now() + ms
      let timer = wakeAfter(ms)
      const onHint = () => {
        this.#wake = undefined
        const delayMs = Math.min(this.#throttleMs(), wakeAt - this.#now())
        if (delayMs <= 0) return wake()
        timer.cancel()
        timer = wakeAfter(delayMs)
      }
      if (!this.#hinted) this.#wake = onHint
      this.#cancelled.addEventListener('abort', wake)
    })
  }

  /** How long to delay following a hint. Without jitter, waiters would wake together and leave the key idle between. */
  #throttleMs(): number {
    const delayMs = this.#hintLimiter.allowedAt - this.#now()
    if (delayMs <= 0) return 0
    return Math.min(delayMs, SUSTAINED_HINT_GAP_MS) * (0.5 + this.#wish.environment.random.next())
  }

  #forgetHint(): void {
    this.#hintLimiter.record(this.#now())
    this.#hinted = false
    this.#polls = 0
  }

  #pollMs(answer: Answer): number {
    const bounds = answer.kind === 'unavailable' ? POLL_UNAVAILABLE : this.#armed ? POLL_BESIDE_HINTS : POLL
    const named = 'outcome' in answer && 'retryAfterMs' in answer.outcome ? answer.outcome.retryAfterMs : undefined
    // Who has a place in line is told, and asks besides as often as the store says that the place needs.
    if (named !== undefined && answer.kind === 'held' && this.#queued)
      return Math.max(this.#askedAt + named - this.#now(), 1)
    const poll = backoff(this.#polls++, this.#wish.environment.random.next(), bounds)
    return named === undefined ? poll : Math.min(poll, Math.max(named, 0) + 1)
  }

  #errorFor(answer: Answer): Error {
    if (answer.kind === 'unavailable') {
      if (answer.error instanceof StoreUnsafeError) return answer.error
      return unavailableError(this.#store, `acquire ${JSON.stringify(this.#key.name)}`, answer.error)
    }
    const { outcome } = answer
    const { name } = this.#key
    if (outcome.kind === 'not-ready') return notReadyError(this.#store, name, outcome)
    const waitedMs = Math.round(this.#now() - this.#startedAt)
    const facts = { key: name, holder: this.#holder, waitedMs, attempts: this.#attempts }
    return heldError(facts, this.#acquirer.holds(name))
  }

  #report(result: Attempt): void {
    reportAttempt(this.#wish.observers, result, () => ({
      namespace: this.#key.namespace,
      key: this.#key.name,
      store: this.#store.name,
      durationMs: this.#now() - this.#askedAt,
      attempt: this.#attempts,
    }))
  }

  #freshOwner(): Owner {
    return new Owner(this.#key, this.#wish.environment.random.id())
  }

  #now(): number {
    return this.#wish.environment.clock.now()
  }
}

type Told = Extract<LeaseEvent, { readonly type: 'attempt' }>

/** One question to the store, with its answer, as an event. `about` is called only if somebody listens. */
export function reportAttempt(
  observers: Observers,
  result: Attempt,
  about: () => Pick<Told, 'namespace' | 'key' | 'store' | 'durationMs' | 'attempt'>,
): void {
  emit(observers, 'attempt', () => {
    if (result.kind === 'unavailable')
      return { type: 'attempt', ...about(), outcome: 'unavailable', error: result.error }
    const { kind, ...facts } = result.outcome
    return { type: 'attempt', ...about(), ...facts, outcome: kind }
  })
}
