import type { Refusal } from '../../core/acquisition.js'
import { ActiveLease } from '../../core/active-lease.js'
import type { AcquireResult, PatternHost } from '../../core/host.js'
import type { ReleaseResult } from '../../core/lease.js'
import { unconfirmedReleaseError } from '../../core/messages.js'
import { releaseAfterWork } from '../../core/run.js'
import { StoreUnavailableError, StoreUnsafeError } from '../../errors.js'
import { sleep } from '../../runtime/environment.js'
import type { Holding } from '../../store.js'
import { deferred } from '../../util/async.js'
import { backoff } from '../../util/backoff.js'
import { onAbort } from '../../util/cancellation.js'
import { LinkedList } from '../../util/linked-list.js'
import { isPermanent } from '../../util/permanent-error.js'
import { acquirePart, type CompositeCall, type CompositeResult, failure, holderOf } from '../composite-call.js'
import type { Parts } from '../composite-lease.js'
import { PASSING_READER, SLOTS } from '../shared-keys.js'
import { findWriter, outwaitReaders } from './passing-readers.js'
import { ReaderPlace } from './reader-place.js'

/** The backoff while every place is held. */
const POLL = { baseMs: 20, capMs: 1_000 }
/** How many waiting readers are admitted in one turn of the event loop, so that renewals get a turn in between. */
const READERS_PER_STEP = 512
/** How many readers that need a place of their own are passed over, in search of those that can share one. */
const MAX_PASSED_OVER = 256

type Outcome = Parts | (Refusal & { readonly isFinal?: true; readonly lostTurn?: true })

type Share = Parts & { readonly place: ReaderPlace }

interface Reader {
  readonly call: CompositeCall
  /** Whether it needs a `readFence`. */
  readonly isFenced: boolean
  hadKey: boolean
}

/** A reader that waits while another one of this process waits at the store. */
interface Follower {
  readonly reader: Reader
  /** Ends its wait. Without an outcome, it goes to the store itself. */
  wake(outcome?: Promise<Outcome>): void
}

const readersByHost = new WeakMap<PatternHost, Map<string, Readers>>()

/** Acquires a place, or a share of one, unless a writer holds the key. */
export function acquireRead(call: CompositeCall, isFenced: boolean): Promise<CompositeResult> {
  const { host, key } = call
  const byKey = readersByHost.get(host) ?? new Map<string, Readers>()
  const readers = byKey.get(key) ?? new Readers(() => byKey.get(key) === readers && byKey.delete(key))
  readersByHost.set(host, byKey.set(key, readers))
  return readers.acquire({ call, isFenced, hadKey: false })
}

/** The readers of one key in one `Leases`. */
class Readers {
  readonly #onUnused: () => void
  readonly #places = new Set<ReaderPlace>()
  readonly #taken = new Set<number>()
  readonly #followers = new LinkedList<Follower>()
  /** The reader that waits at the store. */
  #leader: CompositeCall | undefined
  /** Whether the leader is waiting for a place. */
  #isFull = false
  /** The leader, while it asks for the key and has not been refused by a holder. */
  #asking: CompositeCall | undefined
  #inspection: Promise<boolean> | undefined
  #writerSearch: Promise<Holding | null> | undefined
  #calls = 0

  constructor(onUnused: () => void) {
    this.#onUnused = onUnused
  }

  acquire(reader: Reader): Promise<CompositeResult> {
    const { call } = reader
    const acquire = async () => {
      this.#calls++
      const stopLooking = reader.isFenced ? outwaitReaders(call, () => this.#findWriter(call)) : undefined
      try {
        return await this.#acquire(reader)
      } finally {
        stopLooking?.()
        if (this.#leader === call) this.#passLead()
        this.#calls--
        this.#discardIfUnused()
      }
    }
    return call.run(acquire, (holder) => ` for reading: ${describeObstacle(holder, reader.hadKey)}`)
  }

  async #acquire(reader: Reader): Promise<Outcome> {
    const { call } = reader
    const { clock, random } = call.host.settings.environment
    // A newcomer would take each place that this process frees, before the readers of other processes see it.
    const mustQueue = this.#isFull && !call.isOverdue
    const canSkipKey = () => (reader.isFenced ? this.#placeFor(call, true) !== undefined : this.#hasRoomFor(call))
    if (!mustQueue && canSkipKey() && (await call.race(this.#isOpen(call))) && canSkipKey()) {
      const outcome = await this.#takePlace(reader, false)
      if (!('isBusy' in outcome)) return outcome
    }
    for (let polls = 0; ;) {
      let outcome = await call.mayWait(this.#follow(reader))
      if (!outcome) {
        const turn = await this.#askForKey(call)
        reader.hadKey = false
        if (!(turn instanceof ActiveLease)) return this.#withoutKey(reader, turn)
        outcome = await this.#admitAll(reader, turn)
      }
      if (!('isBusy' in outcome) || outcome.isFinal) return outcome
      call.signal.throwIfAborted()
      if (outcome.lostTurn && call.remainingMs > 0) continue
      reader.hadKey = true
      call.reportRefusal(outcome)
      if (call.isOverdue || (!outcome.isBusy && !isTransient(outcome))) return outcome
      if (this.#leader !== call) continue
      this.#isFull = true
      const delayMs = Math.min(backoff(polls++, random.next(), POLL), call.remainingMs)
      await sleep(clock, delayMs, { signal: call.signal, keepAlive: true })
    }
  }

  async #askForKey(call: CompositeCall): Promise<AcquireResult> {
    call.nextStep()
    const stopAsking = () => {
      if (this.#asking === call) this.#asking = undefined
    }
    if (this.#leader === call) this.#asking = call
    const request = { ...call.turnRequest, label: PASSING_READER, onBehind: stopAsking }
    const turn = await call.mayWait(acquirePart(call.host, call.key, request))
    stopAsking()
    return turn
  }

  /** If the writer has gone since the inspection, another reader may have won the key. That is no reason to skip. */
  #withoutKey(reader: Reader, refusal: Refusal): Outcome | Promise<Outcome> {
    const { call, isFenced } = reader
    const isSingleTry = !isFenced && call.request.waitMs === 0 && !call.signal.aborted
    const lostToReader = isSingleTry && refusal.isBusy && holderOf(refusal) === PASSING_READER
    return lostToReader && this.#hasRoomFor(call) ? this.#takePlace(reader, false) : this.#onRefused(call, refusal)
  }

  /** Affects only fairness: a wrong answer can delay somebody, but cannot admit a reader beside a writer. */
  #isOpen({ host, key }: CompositeCall): Promise<boolean> {
    this.#inspection ??= host
      .inspect(key)
      .then((holding) => !holding || holding.label === PASSING_READER)
      // The acquisition of the key then decides whether to wait for the store, and creates the error.
      .catch(() => false)
      .finally(() => {
        this.#inspection = undefined
      })
    return this.#inspection
  }

  /**
   * Returns the lease of the writer that holds the key, if any. A store on one host, such as SQLite, can still list a
   * lease from before a reboot, and only an attempt to acquire the key shows whether it is live. On such a store, no
   * writer is reported while the leading reader's attempt is unanswered.
   */
  async #findWriter({ host, key }: CompositeCall): Promise<Holding | null> {
    this.#writerSearch ??= findWriter(host, key).finally(() => {
      this.#writerSearch = undefined
    })
    const writer = await this.#writerSearch
    return this.#asking && host.traits.scope === 'host' ? null : writer
  }

  /** Resolves with nothing if the reader should try the key: as the leader, or once more because its time is up. */
  #follow(reader: Reader): Promise<Outcome | undefined> | undefined {
    const { call } = reader
    call.signal.throwIfAborted()
    const { remainingMs, waitTime, signal } = call
    if (remainingMs === 0) return undefined
    this.#leader ??= call
    if (this.#leader === call) return undefined
    return new Promise((resolve) => {
      const wake = (outcome?: Promise<Outcome>) => {
        position.remove()
        timer?.cancel()
        unsubscribe()
        resolve(outcome)
      }
      const position = this.#followers.push({ reader, wake })
      const timer = Number.isFinite(remainingMs) ? waitTime.timer(remainingMs, wake) : undefined
      const unsubscribe = onAbort(signal, wake)
    })
  }

  /** A wait that fails early has met an error that each follower would otherwise have to discover in turn. */
  #onRefused(call: CompositeCall, refusal: Refusal): Refusal {
    if (!refusal.isBusy && !call.signal.aborted && call.remainingMs > 0)
      for (const { wake } of this.#followers.toArray()) wake(Promise.resolve({ ...refusal, isFinal: true }))
    return refusal
  }

  #passLead(): void {
    const next = this.#followers.first
    this.#leader = next?.reader.call
    this.#isFull = false
    next?.wake()
  }

  /** Tries places for the waiting readers. Never waits for one while it holds the key, which would starve writers. */
  async #admitAll(leader: Reader, turn: ActiveLease): Promise<Outcome> {
    const pause = () => sleep(leader.call.host.settings.environment.clock, 0, { keepAlive: true })
    const shares: Promise<Share | Refusal>[] = []
    // The readers of a step continue when its promise resolves, which is after the release of the key.
    let step = deferred<ReleaseResult>()
    const steps = [step]
    const admit = async (reader: Reader): Promise<Outcome> => {
      const share = this.#takePlace(reader, true)
      shares.push(share)
      return outcomeOf(reader, turn, ...(await Promise.all([share, step.promise])))
    }
    const outcome = admit(leader)
    // Later readers wait for the next turn, so that a stream of them cannot keep the key held.
    for (let left = this.#followers.size; this.#admitStep(admit) && left > READERS_PER_STEP; left -= READERS_PER_STEP) {
      await pause()
      step = deferred()
      steps.push(step)
    }
    await Promise.all(shares)
    const result = await releaseAfterWork(turn)
    for (const [index, { resolve }] of steps.entries()) {
      if (index > 0) await pause()
      resolve(result)
    }
    return outcome
  }

  /** Admits the first followers for which a place may be free. Returns whether there may be more of them. */
  #admitStep(admit: (reader: Reader) => Promise<Outcome>): boolean {
    const admitted: [Follower, Promise<Outcome>][] = []
    let passedOver = 0
    for (const follower of this.#followers) {
      if (this.#hasRoomFor(follower.reader.call)) admitted.push([follower, admit(follower.reader)])
      else passedOver++
      if (admitted.length === READERS_PER_STEP || passedOver === MAX_PASSED_OVER) break
    }
    for (const [{ wake }, outcome] of admitted) wake(outcome)
    return admitted.length === READERS_PER_STEP
  }

  /** Returns false if this process is using every place, and the call can share none of them. */
  #hasRoomFor(call: CompositeCall): boolean {
    return this.#places.size < SLOTS || this.#placeFor(call, false) !== undefined
  }

  /** Never rejects. Without the key, a fenced reader needs a place that already has a token. */
  async #takePlace({ call, isFenced }: Reader, hasKey: boolean): Promise<Share | Refusal> {
    call.nextStep()
    const place = this.#placeFor(call, isFenced && !hasKey) ?? this.#createPlace(call, hasKey)
    const share = place.join()
    const result = await call.race(place.found).catch(failure)
    if (result instanceof ActiveLease)
      return { ...share, place, leases: [result], readFence: isFenced ? place.readFence : 0n }
    call.host.track(share.release())
    return result
  }

  #placeFor({ request }: CompositeCall, needsToken: boolean): ReaderPlace | undefined {
    for (const place of this.#places) if (place.admits(request) && (!needsToken || place.readFence !== 0n)) return place
    return undefined
  }

  #createPlace(call: CompositeCall, hasKey: boolean): ReaderPlace {
    const place: ReaderPlace = new ReaderPlace(call, this.#taken, hasKey, () => {
      this.#places.delete(place)
      this.#discardIfUnused()
    })
    this.#places.add(place)
    return place
  }

  #discardIfUnused(): void {
    if (this.#calls === 0 && this.#places.size === 0) this.#onUnused()
  }
}

/** Completes the admission of a reader, once the release of the key has given `result`. */
function outcomeOf(
  { call, isFenced }: Reader,
  turn: ActiveLease,
  share: Share | Refusal,
  result: ReleaseResult,
): Outcome {
  if ('isBusy' in share || !isFenced) return share
  if (turn.wasHeldUntilRelease) {
    share.place.readFence = turn.fence
    return { ...share, readFence: turn.fence }
  }
  // A writer with a higher token may have run before the place was granted.
  call.host.track(share.release())
  const error =
    result === 'lost' ? (turn.lost ?? turn.missingError()) : unconfirmedReleaseError(call.key, turn.unconfirmed?.error)
  return { ...failure(error), lostTurn: true }
}

function isTransient(refusal: Refusal): boolean {
  const error = refusal.toError()
  if (error instanceof StoreUnsafeError) return !isPermanent(error)
  return error instanceof StoreUnavailableError && !isPermanent(error.cause)
}

function describeObstacle(holder: string | undefined, hadKey: boolean): string {
  if (hadKey) return `all ${SLOTS} slots for readers are held`
  if (holder === PASSING_READER) return 'other callers are waiting for it'
  return holder === undefined ? 'a writer holds it or is waiting' : `the writer ${holder} holds it or is waiting`
}
