import { AsyncResource } from 'node:async_hooks'
import { AcquireTimeoutError } from '../../errors.js'
import { sleep } from '../../runtime/environment.js'
import { LazyAbortController } from '../../util/cancellation.js'
import { LinkedList } from '../../util/linked-list.js'
import { formatMs } from '../../util/message-style.js'
import type { Refusal } from '../acquisition.js'
import type { ActiveLease } from '../active-lease.js'
import type { AcquireRequest } from '../options.js'
import { type AcquireResult, onCancel, type PatternHost } from './host.js'
import { PermitSearch } from './permit-search.js'
import { Permits, YIELD_MS } from './permits.js'

/** How many permits one scan tries while the semaphore is known to be full. */
const POLL_SIZE = 64

interface Waiter {
  readonly request: AcquireRequest
  readonly keepAlive: boolean
  readonly startedAt: number
  readonly context: AsyncResource
  /** Removes the waiter and delivers its result. Idempotent. */
  settle(result: AcquireResult): void
}

/**
 * The callers of one semaphore in one `Leases`, in order of arrival. Only the first sends requests, so the load on the
 * store does not depend on their number.
 */
export class PermitQueue {
  readonly #host: PatternHost
  readonly #permits: Permits
  readonly #onUnused: () => void
  readonly #waiters = new LinkedList<Waiter>()
  /** The waiters whose time is up, numbered in order. They fail when a scan that began later finds no permit. */
  readonly #expired = new Map<Waiter, number>()
  #expirations = 0
  #current: { readonly waiter: Waiter; readonly search: PermitSearch } | undefined
  #isServing = false
  /** Whether a scan of every permit has failed since the queue was last empty. */
  #wasFull = false
  #lingering: LazyAbortController | undefined

  constructor(host: PatternHost, key: string, limit: number, onUnused: () => void) {
    this.#host = host
    this.#permits = new Permits(host, key, limit)
    this.#onUnused = onUnused
  }

  acquire(request: AcquireRequest, keepAlive: boolean): Promise<AcquireResult> {
    const { clock } = this.#host.settings.environment
    const { waitMs, signal } = request
    this.#lingering?.abort()
    let trace = this.#host.traceWait(this.#permits.key)
    return new Promise((resolve) => {
      const settle = (result: AcquireResult) => {
        const attempts = this.#current?.waiter === waiter ? this.#current.search.attempts : 0
        trace?.end(attempts, 'isBusy' in result ? result : undefined)
        trace = undefined
        position.remove()
        timer?.cancel()
        unsubscribe()
        this.#expired.delete(waiter)
        if (this.#current?.waiter === waiter) this.#current.search.stop()
        resolve(result)
      }
      const expire = () => {
        this.#expired.set(waiter, ++this.#expirations)
        this.#current?.search.wake()
      }
      const context = new AsyncResource('HoldfastPermit')
      const waiter: Waiter = { request, keepAlive, startedAt: clock.now(), context, settle }
      const position = this.#waiters.push(waiter)
      const unsubscribe = onCancel(this.#host, signal, (reason) => settle({ isBusy: false, toError: () => reason }))
      const timer = waitMs > 0 && Number.isFinite(waitMs) ? clock.timer(waitMs, expire) : undefined
      if (waitMs === 0) expire()
      if (!this.#isServing) void this.#serve()
    })
  }

  async #serve(): Promise<void> {
    this.#isServing = true
    // A caller that has just awaited a release can get here before that release is recorded.
    await Promise.resolve()
    for (let waiter = this.#waiters.shift(); waiter; waiter = this.#waiters.shift())
      await waiter.context.runInAsyncScope(this.#findPermit, this, waiter)
    this.#current = undefined
    this.#isServing = false
    this.#wasFull = false
    await this.#discardIfUnused()
  }

  async #findPermit(waiter: Waiter): Promise<void> {
    const search = new PermitSearch(this.#host, this.#permits, waiter, {
      onGranted: (index, lease) => {
        void this.#hold(index, lease)
        waiter.settle(lease)
      },
      onFailed: (refusal) => {
        for (const each of [waiter, ...this.#waiters.toArray()]) each.settle(refusal)
      },
    })
    this.#current = { waiter, search }
    while (!search.isStopped) {
      const expirations = this.#expirations
      const isPoll = this.#wasFull && waiter.request.waitMs > 0
      const failure = await search.scan(isPoll ? POLL_SIZE : Number.POSITIVE_INFINITY, this.#expired.size > 0)
      if (search.isStopped) return
      this.#wasFull ||= !failure
      for (const [each, number] of this.#expired)
        if (number <= expirations) each.settle(failure ?? this.#fullRefusal(each, search.attempts))
      if (!search.isStopped) await search.wait()
    }
  }

  async #hold(index: number, lease: ActiveLease): Promise<void> {
    await this.#permits.hold(index, lease)
    this.#current?.search.wake()
    await this.#discardIfUnused()
  }

  async #discardIfUnused(): Promise<void> {
    if (this.#isServing || this.#permits.heldCount > 0) return
    // A loop that releases and reacquires must find its history, or it would never yield a permit.
    if (this.#permits.mustYield) {
      const signal = new LazyAbortController()
      this.#lingering?.abort()
      this.#lingering = signal
      await sleep(this.#host.settings.environment.clock, YIELD_MS, { signal })
      if (signal.aborted) return
    }
    this.#onUnused()
  }

  #fullRefusal({ startedAt }: Waiter, attempts: number): Refusal {
    const { key, limit } = this.#permits
    const waitedMs = Math.round(this.#host.settings.environment.clock.now() - startedAt)
    const toError = () =>
      new AcquireTimeoutError(
        `could not acquire ${JSON.stringify(key)}: every permit is held (limit ${limit}, waited ${formatMs(waitedMs)})`,
        { key, holder: undefined, waitedMs, attempts },
      )
    return { isBusy: true, toError }
  }
}
