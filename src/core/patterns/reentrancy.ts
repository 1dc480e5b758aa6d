import { AsyncLocalStorage } from 'node:async_hooks'
import type { ActiveLease } from '../active-lease.js'
import type { ReleaseResult } from '../lease.js'
import type { AcquireRequest } from '../options.js'
import { releaseAfterWork, runWithLease, type Work } from '../run.js'

/** Runs work under leases, and decides whether nested work shares them. */
export interface WorkRunner {
  /** Returns the lease that enclosing work holds on the key, if any. The caller must pass it to `run` or `leave`. */
  join(key: string, request: AcquireRequest): ActiveLease | undefined
  /** Calls `work` in a context in which the leases can be joined. */
  enter<T>(leases: readonly ActiveLease[], work: () => T): T
  /** Ends one use of the lease. The last one releases it. */
  leave(lease: ActiveLease): ReleaseResult | Promise<ReleaseResult>
  /** Combines `enter` and `leave`, with the results and errors of `Leases.run`. */
  run<T>(lease: ActiveLease, work: Work<T>): Promise<T>
  close(): void
}

/** The default. It avoids `AsyncLocalStorage`, which slows every promise in the process before Node.js 24. */
export const EXCLUSIVE_RUNNER: WorkRunner = {
  join: () => undefined,
  enter: (_leases, work) => work(),
  leave: releaseAfterWork,
  run: runWithLease,
  close() {},
}

export class ReentrantRunner implements WorkRunner {
  readonly #context = new AsyncLocalStorage<readonly ActiveLease[]>()
  /** How many uses each lease has in addition to the one that will release it. */
  readonly #extraUses = new WeakMap<ActiveLease, number>()

  join(key: string, { signal }: AcquireRequest): ActiveLease | undefined {
    signal?.throwIfAborted()
    const lease = this.#context.getStore()?.find((each) => each.key === key && each.isHeld)
    if (lease) this.#extraUses.set(lease, (this.#extraUses.get(lease) ?? 0) + 1)
    return lease
  }

  enter<T>(leases: readonly ActiveLease[], work: () => T): T {
    // Work that schedules its own successor would otherwise accumulate ended leases.
    const outer = this.#context.getStore()?.filter((lease) => lease.isHeld) ?? []
    return this.#context.run([...new Set([...outer, ...leases])], work)
  }

  leave(lease: ActiveLease): ReleaseResult | Promise<ReleaseResult> {
    const extraUses = this.#extraUses.get(lease) ?? 0
    if (extraUses === 0) return releaseAfterWork(lease)
    this.#extraUses.set(lease, extraUses - 1)
    lease.checkExpiry()
    return lease.lost ? 'lost' : 'released'
  }

  run<T>(lease: ActiveLease, work: Work<T>): Promise<T> {
    return this.enter([lease], () => runWithLease(lease, work, () => this.leave(lease)))
  }

  close(): void {
    this.#context.disable()
  }
}
