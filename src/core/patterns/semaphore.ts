import * as check from '../../util/validate.js'
import { Lease } from '../lease.js'
import {
  ACQUIRE_OPTIONS,
  type AcquireMode,
  type AcquireOptions,
  TRY_OPTIONS,
  type TryAcquireOptions,
} from '../options.js'
import { runWithLease, type Work } from '../run.js'
import { type AcquireResult, leaseOrNull, leaseOrThrow, optionsAndWork, type PatternHost } from './host.js'
import { PermitQueue } from './permit-queue.js'
import type { TryRunResult } from './try-run.js'

export interface SemaphoreOptions {
  /** The number of permits, from 1 to 10,000. If processes disagree, the largest limit applies. */
  readonly limit: number
}

export const MAX_LIMIT = 10_000

/** The queues in use. Equal semaphores share one, so a program may create a semaphore for every call. */
const queuesByHost = new WeakMap<PatternHost, Map<string, PermitQueue>>()

/** Admits up to `limit` holders. Each permit is a lease on a key of its own. Created by `Leases.semaphore`. */
export class Semaphore {
  readonly #host: PatternHost
  readonly #key: string
  readonly #limit: number

  /** Use `Leases.semaphore`. */
  constructor(host: PatternHost, key: string, options: SemaphoreOptions) {
    check.key(key)
    check.knownOptions('semaphore', options, ['limit'])
    check.integer('limit', options.limit, [1, MAX_LIMIT])
    this.#host = host
    this.#key = key
    this.#limit = options.limit
  }

  /** Like `Leases.acquire`, for any free permit. */
  async acquire(options?: AcquireOptions): Promise<Lease> {
    return new Lease(leaseOrThrow(await this.#acquire('wait', options, false)))
  }

  /** Like `Leases.tryAcquire`. Resolves with `null` if every permit is held or goes to an earlier waiter. */
  async tryAcquire(options?: TryAcquireOptions): Promise<Lease | null> {
    const permit = leaseOrNull(await this.#acquire('try', options, false))
    return permit && new Lease(permit)
  }

  /** Like `Leases.run`. A nested call takes another permit, even with `reentrant`. */
  run<T>(work: Work<T>): Promise<T>
  run<T>(options: AcquireOptions | undefined, work: Work<T>): Promise<T>
  async run<T>(first: AcquireOptions | Work<T> | undefined, second?: Work<T>): Promise<T> {
    const [options, work] = optionsAndWork<AcquireOptions, Work<T>>('run', ACQUIRE_OPTIONS, first, second)
    return await runWithLease(leaseOrThrow(await this.#acquire('wait', options, true)), work)
  }

  /** Like `Leases.tryRun`. */
  tryRun<T>(work: Work<T>): Promise<TryRunResult<T>>
  tryRun<T>(options: TryAcquireOptions | undefined, work: Work<T>): Promise<TryRunResult<T>>
  async tryRun<T>(first: TryAcquireOptions | Work<T> | undefined, second?: Work<T>): Promise<TryRunResult<T>> {
    const [options, work] = optionsAndWork<TryAcquireOptions, Work<T>>('tryRun', TRY_OPTIONS, first, second)
    const permit = leaseOrNull(await this.#acquire('try', options, true))
    return permit ? { ran: true, value: await runWithLease(permit, work) } : { ran: false, reason: 'held' }
  }

  #acquire(mode: AcquireMode, options: AcquireOptions | undefined, keepAlive: boolean): Promise<AcquireResult> {
    const host = this.#host
    const request = host.options.resolve(mode, options)
    host.assertOpen()
    request.signal?.throwIfAborted()
    const queues = queuesByHost.get(host) ?? new Map<string, PermitQueue>()
    const id = `${this.#limit} ${this.#key}`
    const queue = queues.get(id) ?? new PermitQueue(host, this.#key, this.#limit, () => queues.delete(id))
    queuesByHost.set(host, queues.set(id, queue))
    return queue.acquire(request, keepAlive)
  }
}
