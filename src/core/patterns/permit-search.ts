import { sleep } from '../../runtime/environment.js'
import { backoff } from '../../util/backoff.js'
import { LazyAbortController } from '../../util/cancellation.js'
import type { Refusal } from '../acquisition.js'
import { ActiveLease } from '../active-lease.js'
import type { AcquireRequest } from '../options.js'
import type { AcquireResult, Cancellable, PatternHost } from './host.js'
import { permitKey } from './permit-key.js'
import type { Permits } from './permits.js'

/** How many permits a search waits for at the store. It polls the others. */
const MAX_WAITS = 8
/** If there are more permits, the waits move on after this time. It doubles, so that they outlast any queue. */
const FIRST_ROTATION_MS = 2_000
const POLL = { baseMs: 20, capMs: 250 }
/** Concurrent attempts can briefly take more permits than needed, so a scan adds one only after this many misses. */
const MISSES_PER_CONCURRENT_ATTEMPT = 16
const MAX_CONCURRENT_ATTEMPTS = 16

export interface SearchListener {
  onGranted(index: number, lease: ActiveLease): void
  /** Reports an error that waiting cannot overcome. */
  onFailed(refusal: Refusal): void
}

/** The store requests of one caller that needs a permit. The first grant cancels the rest. */
export class PermitSearch {
  readonly #host: PatternHost
  readonly #permits: Permits
  readonly #request: AcquireRequest
  readonly #keepAlive: boolean
  readonly #listener: SearchListener
  readonly #acquisitions = new Set<Cancellable>()
  readonly #waits = new Map<number, Cancellable | undefined>()
  #woken = new LazyAbortController()
  #polls = 0
  #rotations = 0
  #rotateAt = Number.NEGATIVE_INFINITY
  isStopped = false
  attempts = 0

  constructor(
    host: PatternHost,
    permits: Permits,
    caller: { readonly request: AcquireRequest; readonly keepAlive: boolean },
    listener: SearchListener,
  ) {
    this.#host = host
    this.#permits = permits
    this.#request = caller.request
    this.#keepAlive = caller.keepAlive
    this.#listener = listener
  }

  /**
   * Makes one attempt on each of at most `count` permits, and resolves with the error if the store fails. A caller
   * that is about to give up sets `isLastChance`, which includes the permits that are awaited or left to others.
   */
  async scan(count: number, isLastChance: boolean): Promise<Refusal | undefined> {
    this.#woken = new LazyAbortController()
    const candidates = this.#permits.candidates()
    for (let tried = 0; tried < count && !this.isStopped; ) {
      const width = Math.min(1 + Math.floor(tried / MISSES_PER_CONCURRENT_ATTEMPT), MAX_CONCURRENT_ATTEMPTS)
      const indexes = take(candidates, width, (index) => isLastChance || this.#isEligible(index))
      if (indexes.length === 0) break
      tried += indexes.length
      const attempts = indexes.map((index) => new Promise<Refusal | undefined>((done) => this.#start(index, 0, done)))
      const failure = (await Promise.all(attempts)).find((refusal) => refusal && !refusal.isBusy)
      if (failure) return failure
    }
    return undefined
  }

  /** Waits at the store, which brings notifications and a fair position. Resolves when the next scan is due. */
  wait(): Promise<void> {
    const { clock, random } = this.#host.settings.environment
    if (this.#permits.limit > MAX_WAITS && clock.now() >= this.#rotateAt) {
      this.#rotateAt = clock.now() + FIRST_ROTATION_MS * 2 ** this.#rotations++
      const waits = [...this.#waits.values()]
      this.#waits.clear()
      for (const wait of waits) wait?.cancel()
    }
    const vacancies = MAX_WAITS - this.#waits.size
    for (const index of take(this.#permits.candidates(), vacancies, (each) => this.#isEligible(each))) {
      const onEnd = (refusal?: Refusal) => refusal && this.#waits.has(index) && this.#listener.onFailed(refusal)
      this.#waits.set(index, undefined).set(index, this.#start(index, Number.POSITIVE_INFINITY, onEnd))
    }
    return sleep(clock, backoff(this.#polls++, random.next(), POLL), { signal: this.#woken, keepAlive: true })
  }

  /** Makes the next scan due now. */
  wake(): void {
    this.#woken.abort()
  }

  stop(): void {
    this.isStopped = true
    for (const acquisition of this.#acquisitions) acquisition.cancel()
    this.wake()
  }

  #isEligible(index: number): boolean {
    return !this.#waits.has(index) && !this.#permits.isYielded(index)
  }

  /** `onEnd` receives no refusal if the search has stopped. */
  #start(index: number, waitMs: number, onEnd: (refusal?: Refusal) => void): Cancellable | undefined {
    let acquisition: Cancellable | undefined
    const onResult = (result: AcquireResult) => {
      if (acquisition) this.#acquisitions.delete(acquisition)
      if (!(result instanceof ActiveLease)) return onEnd(this.isStopped ? undefined : result)
      // An observer of the grant may have cancelled the caller.
      if (this.isStopped) result.releaseInBackground()
      else this.#listener.onGranted(index, result)
      onEnd()
    }
    if (this.isStopped) return void onEnd()
    this.attempts++
    try {
      const request = { ...this.#request, waitMs, signal: undefined, untraced: true }
      acquisition = this.#host.start(permitKey(this.#permits.key, index), request, this.#keepAlive, onResult)
      this.#acquisitions.add(acquisition)
    } catch (error) {
      onResult({ isBusy: false, toError: () => error })
    }
    return acquisition
  }
}

/** Returns up to `count` accepted items, and leaves the iterator open. */
function take(items: Iterator<number, void>, count: number, accept: (item: number) => boolean): number[] {
  const taken: number[] = []
  while (taken.length < count) {
    const item = items.next()
    if (item.done) break
    if (accept(item.value)) taken.push(item.value)
  }
  return taken
}
