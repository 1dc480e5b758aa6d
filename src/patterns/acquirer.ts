import type { Refusal } from '../core/acquisition.js'
import { leaseOrNull, leaseOrThrow, optionsAndWork } from '../core/host.js'
import { Lease } from '../core/lease.js'
import { ACQUIRE_OPTIONS, type AcquireOptions, TRY_OPTIONS, type TryAcquireOptions } from '../core/options.js'
import type { AcquireMode } from '../core/resolve-options.js'
import type { RunnableLease, Work } from '../core/run.js'
import type { TryRunResult } from '../core/try-run.js'
import type { AllowUndefined } from '../util/allow-undefined.js'

type Acquire = (
  mode: AcquireMode,
  options: AllowUndefined<AcquireOptions> | undefined,
  keepAlive: boolean,
) => Promise<RunnableLease | Refusal>

/** Runs the work, and releases the lease. */
type Run = <T>(lease: RunnableLease, work: Work<T>) => Promise<T>

/** The ways to acquire a semaphore's permit, a read lease or a write lease. */
export class Acquirer {
  readonly #run: Run
  readonly #acquire: Acquire

  /** Use `Leases.semaphore` or `Leases.readWrite`. */
  constructor(run: Run, acquire: Acquire) {
    this.#run = run
    this.#acquire = acquire
  }

  /** Like `Leases.acquire`. */
  async acquire(options?: AllowUndefined<AcquireOptions>): Promise<Lease> {
    return new Lease(leaseOrThrow(await this.#acquire('wait', options, false)))
  }

  /** Like `Leases.tryAcquire`. Resolves with `null` if the caller would have to wait. */
  async tryAcquire(options?: AllowUndefined<TryAcquireOptions>): Promise<Lease | null> {
    const lease = leaseOrNull(await this.#acquire('try', options, false))
    return lease && new Lease(lease)
  }

  /** Like `Leases.run`, and waits without a limit. A nested call acquires another lease, even with `reentrant`. */
  run<T>(work: Work<T>): Promise<T>
  /** Like `Leases.run`, and waits up to `waitMs`. A nested call acquires another lease, even with `reentrant`. */
  run<T>(options: AllowUndefined<AcquireOptions> | undefined, work: Work<T>): Promise<T>
  async run<T>(first: AllowUndefined<AcquireOptions> | Work<T> | undefined, second?: Work<T>): Promise<T> {
    const [options, work] = optionsAndWork<AllowUndefined<AcquireOptions>, Work<T>>(
      'run',
      ACQUIRE_OPTIONS,
      first,
      second,
    )
    return await this.#run(leaseOrThrow(await this.#acquire('wait', options, true)), work)
  }

  /** Like `Leases.tryRun`. Skips the work if the caller would have to wait. */
  tryRun<T>(work: Work<T>): Promise<TryRunResult<T>>
  /** Like `Leases.tryRun`. Skips the work if the caller would have to wait. */
  tryRun<T>(options: AllowUndefined<TryAcquireOptions> | undefined, work: Work<T>): Promise<TryRunResult<T>>
  async tryRun<T>(
    first: AllowUndefined<TryAcquireOptions> | Work<T> | undefined,
    second?: Work<T>,
  ): Promise<TryRunResult<T>> {
    const [options, work] = optionsAndWork<AllowUndefined<TryAcquireOptions>, Work<T>>(
      'tryRun',
      TRY_OPTIONS,
      first,
      second,
    )
    const lease = leaseOrNull(await this.#acquire('try', options, true))
    return lease ? { ran: true, value: await this.#run(lease, work) } : { ran: false, reason: 'held' }
  }
}
