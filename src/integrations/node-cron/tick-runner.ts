import type { Work } from '../../core/run.js'
import { LeaseLostError, StoreUnavailableError, StoreUnsafeError } from '../../errors.js'
import type { OnceOptions } from '../../jobs/run/once.js'
import { mayHaveUsedSlot } from '../../jobs/run/start.js'
import type { Leases } from '../../leases.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'

/** Covers a restart or failover and the grace period that follows it. */
const DEFAULT_WAIT_MS = 300_000

/** Runs the ticks of tasks with `once()`, late if necessary. Only the latest tick of a task waits. */
export class TickRunner {
  readonly #leases: Leases
  readonly #waitMs: number | undefined
  readonly #latest = new Map<string, AbortController>()

  constructor(leases: Leases, waitMs: number | undefined) {
    this.#leases = leases
    this.#waitMs = waitMs
    // A call waits only for a store that has responded before, and the first tick may be hours away.
    if (waitMs !== 0)
      Promise.resolve()
        .then(() => leases.inspect('#holdfast-cron'))
        .catch(() => {})
  }

  /** Resolves after the work, or if the tick is left to another replica. Rejects if nobody may have run it. */
  async run(key: string, options: AllowUndefined<OnceOptions>, canWait: boolean, work: Work<unknown>): Promise<void> {
    if (!canWait || this.#waitMs === 0) return void (await this.#leases.once(key, options, work))
    const superseded = new AbortController()
    this.#latest.get(key)?.abort()
    this.#latest.set(key, superseded)
    try {
      await this.#runOrWait(key, options, superseded.signal, work)
    } finally {
      if (this.#latest.get(key) === superseded) this.#latest.delete(key)
    }
  }

  async #runOrWait(
    key: string,
    options: AllowUndefined<OnceOptions>,
    signal: AbortSignal,
    work: Work<unknown>,
  ): Promise<void> {
    let hasStarted = false
    let failure: Error | undefined
    try {
      // The next tick does not cancel this attempt, or a task with a short period might never run on a slow store.
      const result = await this.#leases.once(key, options, (lease) => {
        hasStarted = true
        return work(lease)
      })
      if (result.ran || result.reason !== 'held' || this.#waitMs === undefined) return
    } catch (error) {
      if (hasStarted || !mayPass(error)) throw error
      failure = error
    }
    try {
      // This also waits for a holder, which after a failure may be a grant that nobody received.
      const result = await this.#leases.once(key, { ...options, waitMs: this.#waitMs ?? DEFAULT_WAIT_MS, signal }, work)
      if (result.ran || !failure || !mayHaveUsedSlot(failure)) return
    } catch (error) {
      if (!signal.aborted || error !== signal.reason) throw error
    }
    if (failure) throw failure
  }
}

const mayPass = (error: unknown): error is Error =>
  error instanceof StoreUnavailableError || error instanceof StoreUnsafeError || error instanceof LeaseLostError
