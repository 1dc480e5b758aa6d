/** A read of the store that all viewers share. It happens on demand, so a page that nobody views costs nothing. */
import { type Clock, sleep } from '../runtime/environment.js'
import { errorMessage } from '../util/error-message.js'

/** How long a viewer waits for a read, counted from its start. */
const PATIENCE_MS = 2_000
/** The same, if a recent result can be shown meanwhile. */
const BRIEF_PATIENCE_MS = 100
/** After two slow reads, the store rests for this many times as long. */
const REST_FACTOR = 5
const MAX_REST_MS = 60_000

export interface Snapshot<T> {
  /** The last successful read, which began at `at` by the wall clock, and at `startedAt` by the monotonic one. */
  readonly last?: Readonly<{ value: T; at: number; startedAt: number; ageMs: number }> | undefined
  /** Set if `last` is absent or may no longer be true. Without `error`, a read is still waiting for the store. */
  readonly doubt?: { readonly error?: string } | undefined
}

export class SharedRead<T> {
  readonly #clock: Clock
  readonly #refreshMs: number
  readonly #read: () => Promise<T>
  readonly #isCostly: boolean
  #last: { readonly value: T; readonly at: number; readonly startedAt: number } | undefined
  #error: string | undefined
  #pending: { readonly startedAt: number; readonly ended: Promise<void> } | undefined
  #dueAt = Number.NEGATIVE_INFINITY
  #recentUntil = Number.NEGATIVE_INFINITY
  #expiries = 0
  #tookMs = 0

  /** A costly read is repeated less often, and viewers get its recent result while the next is in progress. */
  constructor(clock: Clock, refreshMs: number, read: () => Promise<T>, isCostly = false) {
    this.#clock = clock
    this.#refreshMs = refreshMs
    this.#read = read
    this.#isCostly = isCostly
  }

  async get(patienceMs = PATIENCE_MS): Promise<Snapshot<T>> {
    const now = this.#clock.now()
    if (now >= this.#dueAt) this.#pending ??= { startedAt: now, ended: this.#refresh(now) }
    const isRecent = now < this.#recentUntil
    if (this.#pending) {
      const leftMs = this.#pending.startedAt + (isRecent ? BRIEF_PATIENCE_MS : patienceMs) - now
      if (leftMs > 0) await Promise.race([this.#pending.ended, sleep(this.#clock, leftMs)])
    }
    const last = this.#last && { ...this.#last, ageMs: this.#clock.now() - this.#last.startedAt }
    if (this.#error !== undefined) return { last, doubt: { error: this.#error } }
    return this.#pending && !isRecent ? { last, doubt: {} } : { last }
  }

  /** Makes the next viewer read again, also after a read that is in progress now. */
  expire(): void {
    this.#dueAt = Number.NEGATIVE_INFINITY
    this.#expiries++
  }

  async #refresh(startedAt: number): Promise<void> {
    const [at, expiries] = [this.#clock.wall(), this.#expiries]
    try {
      this.#last = { value: await Promise.resolve().then(this.#read), at, startedAt }
      this.#error = undefined
    } catch (error) {
      this.#error = errorMessage(error)
    }
    const now = this.#clock.now()
    const mayRest = this.#isCostly && this.#error === undefined
    const tookMs = mayRest ? now - startedAt : 0
    // A single slow read is more likely an outage, after which viewers want news.
    const restMs = Math.max(this.#refreshMs, Math.min(REST_FACTOR * Math.min(tookMs, this.#tookMs), MAX_REST_MS))
    this.#tookMs = tookMs
    if (expiries === this.#expiries) this.#dueAt = now + restMs
    this.#recentUntil = mayRest ? now + 3 * restMs : now
    this.#pending = undefined
  }
}
