import type { Refusal } from '../core/acquisition.js'
import { ActiveLease } from '../core/active-lease.js'
import type { AcquireResult } from '../core/host.js'
import { releasedError } from '../core/messages.js'
import { releaseAfterWork } from '../core/run.js'
import { onAbort } from '../util/cancellation.js'
import { type CompositeCall, failure } from './composite-call.js'
import { renewWhileWaiting } from './interim-renewal.js'
import { extendEarlyParts } from './minimum-hold.js'

/** The parts that a call holds while it waits for more. */
export class Collection {
  readonly leases: ActiveLease[] = []
  readonly #call: CompositeCall
  readonly #ended = new AbortController()
  readonly #onEnded = (lease: ActiveLease): void => this.#ended.abort(lease.lost ?? releasedError(lease))
  /** Names the parts to a heartbeat thread. */
  #group: string | undefined

  constructor(call: CompositeCall) {
    this.#call = call
  }

  /** Aborts when a part is lost or the call is cancelled. */
  get signal(): AbortSignal {
    return this.#ended.signal
  }

  /** Keeps a grant. Returns the refusal if there was none. */
  add(result: AcquireResult): Refusal | undefined {
    if (!(result instanceof ActiveLease)) return result
    result.reserve()
    this.#group ??= result.owner
    result.endWith(this.#group)
    this.leases.push(result)
    result.addEndListener(this.#onEnded)
    return undefined
  }

  /** Gives up a part that is no longer needed. */
  async release(lease: ActiveLease): Promise<void> {
    this.leases.splice(this.leases.indexOf(lease), 1)
    lease.removeEndListener(this.#onEnded)
    await releaseAfterWork(lease)
  }

  /** Ends the wait for further parts. */
  abort(refusal: Refusal): void {
    this.#ended.abort(refusal.toError())
  }

  /** Calls `gather`, and releases everything unless it succeeds and every part is still valid. */
  async run(gather: () => Promise<Refusal | undefined>): Promise<Refusal | undefined> {
    const { signal, request } = this.#call
    if (signal.aborted) return failure(signal.reason)
    const unsubscribe = onAbort(signal, () => this.#ended.abort(signal.reason))
    const stopRenewing = renewWhileWaiting(this.leases, request.options)
    let refusal = await gather().catch(failure)
    if (!refusal) await extendEarlyParts(this.leases, this.signal)
    for (const lease of this.leases) lease.checkExpiry()
    if (!refusal && this.signal.aborted) refusal = failure(this.signal.reason)
    unsubscribe()
    stopRenewing()
    for (const lease of this.leases) lease.removeEndListener(this.#onEnded)
    if (refusal) await Promise.all(this.leases.map(releaseAfterWork))
    return refusal
  }

  /** Whether it failed because a part was lost to an outage or a pause, which a wait should outlast. */
  get wasInterrupted(): boolean {
    const reasons = this.leases.flatMap(({ lost }) => lost?.reason ?? [])
    return reasons.length > 0 && !reasons.includes('revoked') && !this.#call.signal.aborted
  }
}

/** Runs `gather` with a new collection, and again whenever that was interrupted and time remains. */
export async function collect(
  call: CompositeCall,
  gather: (collection: Collection) => Promise<Refusal | undefined>,
): Promise<[ActiveLease, ...ActiveLease[]] | Refusal> {
  for (;;) {
    const collection = new Collection(call)
    const refusal = await collection.run(() => gather(collection))
    if (!refusal) return collection.leases as [ActiveLease, ...ActiveLease[]]
    if (!collection.wasInterrupted || call.remainingMs === 0) return refusal
  }
}
