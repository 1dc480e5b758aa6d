import type { Refusal } from '../../core/acquisition.js'
import { ActiveLease } from '../../core/active-lease.js'
import { PartObservers } from '../../core/events.js'
import type { AcquireResult, PatternHost } from '../../core/host.js'
import type { ReleaseResult } from '../../core/lease.js'
import type { AcquireRequest } from '../../core/options.js'
import { releaseAfterWork } from '../../core/run.js'
import type { Life } from '../../store.js'
import * as check from '../../util/validate.js'
import { acquirePart, type CompositeCall, holderOf, partRequest } from '../composite-call.js'
import type { Parts } from '../composite-lease.js'
import { SLOTS, slotKey, WRITER_SLOT } from '../shared-keys.js'

/** Every place is held. */
const FULL: Refusal = { isBusy: true, toError: () => undefined }

/** A reader's place, which is a lease on one of the slot keys, from the search for it until its last reader leaves. */
export class ReaderPlace {
  readonly found: Promise<AcquireResult>
  /** The token of a lease on the key that overlapped this place. No writer can have begun since. Otherwise `0n`. */
  readFence = 0n
  readonly #host: PatternHost
  readonly #key: string
  readonly #request: AcquireRequest
  readonly #observers = new PartObservers()
  /** The places that this process holds or is trying. */
  readonly #taken: Set<number>
  /** The processes that each reader has tied the lease to. */
  readonly #readers = new Map<object, Life>()
  readonly #onUnused: () => void
  #lease: ActiveLease | undefined
  /** Unless sharing ends, processes that read continuously keep their places, and a further process never gets one. */
  #admitsUntil = Number.POSITIVE_INFINITY

  /** `hasKey` says that no writer is active, so that a place with a writer's label is only a leftover. */
  constructor(
    origin: Pick<CompositeCall, 'host' | 'key' | 'request' | 'waitTime'>,
    taken: Set<number>,
    hasKey: boolean,
    onUnused: () => void,
  ) {
    this.#host = origin.host
    this.#key = origin.key
    this.#request = { ...origin.request, partOf: origin.waitTime }
    this.#taken = taken
    this.#onUnused = onUnused
    this.found = this.#find(hasKey)
  }

  /** Whether a reader with this request can use the place too. Hold limits and manual renewals belong to one reader. */
  admits({ options, label }: AcquireRequest): boolean {
    if (options !== this.#request.options || label !== this.#request.label) return false
    if (!options.heartbeat || options.minHoldMs > 0 || options.maxHoldMs !== undefined) return false
    return this.#lease?.isHeld !== false && options.environment.clock.now() < this.#admitsUntil
  }

  /** Adds a reader, which must eventually call `release`, even if no place is found. */
  join(): Omit<Parts, 'leases'> {
    const reader = {}
    let isLast = false
    this.#readers.set(reader, this.#request.options.life)
    const release = async (): Promise<ReleaseResult> => {
      if (this.#readers.delete(reader) && this.#readers.size === 0) {
        isLast = true
        this.#admitsUntil = Number.NEGATIVE_INFINITY
      }
      if (!isLast) return 'released'
      const lease = this.#lease ?? (await this.found)
      const outcome = lease instanceof ActiveLease ? lease.release() : 'released'
      this.#onUnused()
      return outcome
    }
    const setLife = (life: Life) => {
      check.life('life', life)
      this.#readers.set(reader, life)
      return (this.#lease as ActiveLease).setLife(longestLife([...this.#readers.values()]))
    }
    return { observers: this.#observers, fence: 0n, release, setLife }
  }

  /** Tries the places in a random order, and twice as many in each round. */
  async #find(hasKey: boolean): Promise<AcquireResult> {
    const { random } = this.#host.settings.environment
    const request = partRequest({ ...this.#request, waitMs: 0, signal: undefined }, this.#observers)
    const untried = Array.from({ length: SLOTS }, (_, index) => index).filter((index) => !this.#taken.has(index))
    let refusal: Refusal | undefined
    for (let width = 1; untried.length > 0 && !refusal; width *= 2) {
      const indexes: number[] = []
      while (indexes.length < width && untried.length > 0)
        for (const index of untried.splice(Math.floor(random.next() * untried.length), 1))
          if (!this.#taken.has(index)) indexes.push(index)
      const results = await Promise.all(indexes.map((index) => this.#try(index, request)))
      const [lease, ...surplus] = results.filter((result) => result instanceof ActiveLease)
      await Promise.all(surplus.map(releaseAfterWork))
      if (lease) {
        const { environment, ttlMs } = request.options
        this.#admitsUntil = Math.min(this.#admitsUntil, environment.clock.now() + ttlMs)
        this.#lease = lease
        return lease
      }
      refusal = (results as Refusal[]).find((each) => !each.isBusy || (!hasKey && holderOf(each) === WRITER_SLOT))
    }
    this.#admitsUntil = Number.NEGATIVE_INFINITY
    return refusal ?? FULL
  }

  async #try(index: number, request: AcquireRequest): Promise<AcquireResult> {
    this.#taken.add(index)
    const result = await acquirePart(this.#host, slotKey(this.#key, index), request)
    if (result instanceof ActiveLease) result.addEndListener(() => this.#taken.delete(index))
    else this.#taken.delete(index)
    return result
  }
}

/** The place must last for as long as any of its readers needs it. */
function longestLife(lives: readonly Life[]): Life {
  const pids = new Set<number>()
  for (const life of lives) {
    if (life === 'outlives-process') return life
    for (const pid of life.pids) pids.add(pid)
  }
  return { pids: [...pids] }
}
