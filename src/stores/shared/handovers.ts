import type { AcquireOutcome, CallOptions, Claim, ClaimRef, ReleaseOptions, ReleaseOutcome } from '../../store.js'
import { deferred } from '../../util/async.js'
import { keyId } from './key-id.js'

/** A release and the acquisition that follows it. Each has its own caller, who can cancel or repeat it alone. */
export interface Handover {
  readonly ref: ClaimRef
  readonly releaseCall: ReleaseOptions
  readonly claim: Claim
  readonly acquireCall: CallOptions
}

export interface HandoverOperations {
  acquire(claim: Claim, call: CallOptions): Promise<AcquireOutcome>
  release(ref: ClaimRef, call: ReleaseOptions): Promise<ReleaseOutcome>
  /** Has the effect of the release followed by the acquisition. Must not throw synchronously. */
  handOver(handover: Handover): readonly [Promise<ReleaseOutcome>, Promise<AcquireOutcome>]
}

interface HeldBackRelease extends Pick<Handover, 'ref' | 'releaseCall'> {
  resolve(outcome: Promise<ReleaseOutcome>): void
}

/** Pairs a release that has a successor with that successor's attempt, for a store that makes one request of both. */
export class Handovers {
  readonly #operations: HandoverOperations
  readonly #heldBack = new Map<string, HeldBackRelease>()

  constructor(operations: HandoverOperations) {
    this.#operations = operations
  }

  release(ref: ClaimRef, releaseCall: ReleaseOptions): Promise<ReleaseOutcome> {
    const id = releaseCall.hasSuccessor && !releaseCall.keepMs && keyId(ref.key)
    if (!id || this.#heldBack.has(id)) return this.#operations.release(ref, releaseCall)
    const { promise, resolve, reject } = deferred<ReleaseOutcome>()
    const release: HeldBackRelease = { ref, releaseCall, resolve: (outcome) => void outcome.then(resolve, reject) }
    this.#heldBack.set(id, release)
    const sendAlone = () => {
      if (this.#heldBack.get(id) !== release) return
      this.#heldBack.delete(id)
      release.resolve(this.#operations.release(ref, releaseCall))
    }
    Promise.resolve().then(sendAlone).catch(reject)
    return promise
  }

  acquire(claim: Claim, acquireCall: CallOptions): Promise<AcquireOutcome> {
    const release = this.#heldBack.size > 0 && this.#heldBack.get(keyId(claim.key))
    if (!release) return this.#operations.acquire(claim, acquireCall)
    this.#heldBack.delete(keyId(claim.key))
    const { ref, releaseCall } = release
    const [released, acquired] = this.#operations.handOver({ ref, releaseCall, claim, acquireCall })
    release.resolve(released)
    return acquired
  }
}
