import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { Environment, Timer } from '../../runtime/environment.js'
import type { CallOptions, Key } from '../../store.js'
import { cancelledError, unlessAborted } from '../../util/cancellation.js'
import { errorMessage, stripLocation } from '../../util/error-message.js'
import { isPermanent, markPermanent } from '../../util/permanent-error.js'
import { StoreWarnings } from '../../util/warnings.js'
import { finishWithin } from '../../util/within.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import { closedError } from '../shared/outcomes.js'
import type { CasBackend, CasFilter, CasListing, CasRead, CasWrite } from './backend.js'
import { decode, encode, type Snapshot, type State } from './entry.js'
import { Guesses } from './guesses.js'
import { Pruner } from './pruner.js'
import { ServerClocks, type ServerTime } from './server-clocks.js'

const FINISH_MS = 1_000
const BACKGROUND_MS = 30_000

/** A built-in backend whose reads can lack other clients' latest writes. After this call, they include them. */
export const CATCH_UP = Symbol('catch up')
export type LaggingBackend<V> = CasBackend<V> & { [CATCH_UP]?(key: Key, signal: AbortSignal): Promise<void> }

/** Tells a built-in backend that a write grants a lease, so that it can refuse that and yet allow a renewal. */
export const grants = new WeakSet<CasWrite>()

function noteGrant(write: CasWrite, before: State, { lease }: Partial<State>): void {
  if (lease && lease.fence !== before.lease?.fence) grants.add(write)
}

interface Task {
  readonly done: Promise<void>
  readonly controller: AbortController
  readonly timer: Timer
}

/** A result, and the change that must be stored before the result counts. */
export interface Decision<T> {
  readonly result: T
  readonly change?: Partial<State>
  /** The time from which the change counts a duration. If a guess of it proves too early, the decision is repeated. */
  readonly countsFrom?: number
  /** Called if the backend reports that it has sent the write more than once. */
  readonly onRepeated?: () => void
}

/** Returning `undefined` asks for another read. `isOwnWrite` is set if the entry is as this call wrote it. */
export type Decide<T> = (snapshot: Snapshot, isOwnWrite: boolean) => Decision<T> | Promise<Decision<T> | undefined>

type Reading<V> = Snapshot<V> & { readonly time: ServerTime }
/** `stored` is the entry after the write, if the backend reports its version and time. */
type WriteResult<V> = { readonly isWritten: boolean; readonly stored?: Snapshot<V>; readonly refusal?: StoreError }

/** Reads and changes a backend's entries, and turns its failures into store errors. */
export class Entries<V> {
  readonly warnings = new StoreWarnings()
  readonly marginMs: number
  readonly clocks: ServerClocks
  readonly #backend: LaggingBackend<V>
  readonly #environment: Environment
  readonly #pruner: Pruner<V>
  readonly #guesses: Guesses<V>
  readonly #background = new Set<Task>()
  #closing: Promise<void> | undefined

  constructor(backend: CasBackend<V>, environment: Environment, maxSkewMs: number) {
    const { location, clockResolutionMs } = backend
    this.#backend = backend
    this.#environment = environment
    this.marginMs = clockResolutionMs + maxSkewMs
    this.clocks = new ServerClocks(environment.clock, location, clockResolutionMs, maxSkewMs, this.warnings.warn)
    this.#guesses = new Guesses(environment.clock, clockResolutionMs, this.marginMs)
    this.#pruner = new Pruner(backend, environment, (...page) => this.#decodePage(...page), this.warnings.warn)
  }

  /** Sends a request that changes nothing. */
  async query<T>({ signal }: CallOptions, request: (signal: AbortSignal) => Promise<T>): Promise<T> {
    this.#assertUsable(signal)
    try {
      return await unlessAborted(request(signal), signal)
    } catch (error) {
      this.#guesses.forget()
      throw this.#storeError(error, 'none')
    }
  }

  read(key: Key, call: CallOptions): Promise<Reading<V>> {
    return this.query(call, async (signal) => {
      const toReading = this.#beginRequest(key, 'read')
      return toReading(await this.#backend.read(key, signal))
    })
  }

  /** Yields the namespace's entries one page at a time. They may include some that the filter does not ask for. */
  async *pages(namespace: string, call: CallOptions, filter?: CasFilter): AsyncGenerator<[Key, Snapshot<V>][]> {
    const backend = this.#backend
    let read: CasListing<V>['nextPage'] = async (signal) => {
      const first = (await backend.list?.(namespace, signal, filter)) ?? { nowMs: 0, entries: [] }
      if (first.entries.length === 0) await backend.checkLocation?.(signal)
      return first
    }
    while (read) {
      const readPage = read
      yield await this.query(call, async (signal) => {
        const page = await readPage(signal)
        read = page.nextPage
        call.reportProgress?.()
        return this.#decodePage(namespace, page)
      })
    }
  }

  /**
   * Reads, decides and writes, and starts over if the entry has changed in between. With `mayGuess`, the first round
   * may go without the read. Its result counts only if a write confirms it.
   */
  async update<T>(key: Key, call: CallOptions, decide: Decide<T>, mayGuess = false): Promise<T> {
    const { clock, random } = this.#environment
    let sent: { readonly id: string; readonly result: T; readonly validUntil: number } | undefined
    let known = mayGuess ? this.#guesses.guess(key, call.timeoutMs) : undefined
    try {
      for (let conflicts = 0; ;) {
        const snapshot = known ?? (await this.read(key, call))
        known = undefined
        const { state, now, guess } = snapshot
        // This also finds a write that the driver sent twice, and that conflicted with its own copy.
        const isOwnWrite = isFrom(snapshot, sent?.id)
        if (sent && isOwnWrite && now <= sent.validUntil) return sent.result
        const decision = await decide(snapshot, isOwnWrite)
        if (!decision || (guess && !decision.change)) continue
        const { result, change, countsFrom, onRepeated } = decision
        if (!change) return result
        this.#assertUsable(call.signal)
        const next = encode(key, { ...state, ...change }, random.id(), now, this.marginMs)
        noteGrant(next, state, change)
        const earlier = sent
        sent = { id: next.id, result, validUntil: (guess && countsFrom) ?? Number.POSITIVE_INFINITY }
        const { isWritten, stored, refusal } = await this.#write(key, snapshot, next, call.signal, onRepeated)
        if (refusal) sent = earlier
        // An account that may not create entries can still use one that exists.
        if (refusal && !isGuessedNew(snapshot)) throw refusal
        if (isWritten && !guess) return result
        known = stored
        await pauseAfterConflict(clock, ++conflicts)
      }
    } catch (error) {
      // Even a write that reported a conflict may have had a copy that succeeded.
      throw this.#storeError(error, sent ? 'unknown' : 'none')
    }
  }

  /** For decisions about another client's lease. One that no write will check is repeated on a current read. */
  onCurrentState<T>(key: Key, call: CallOptions, decide: Decide<T>): Decide<T> {
    let catchUp = this.#backend[CATCH_UP]
    if (!catchUp) return decide
    return async (snapshot, isOwnWrite) => {
      const decision = await decide(snapshot, isOwnWrite)
      if (!catchUp || !decision || decision.change || snapshot.guess) return decision
      await this.query(call, async (signal) => catchUp?.(key, signal))
      catchUp = undefined
      return undefined
    }
  }

  /** Runs work whose outcome does not matter. `close()` waits briefly for it. */
  inBackground(work: (call: CallOptions) => Promise<unknown>): void {
    const controller = new AbortController()
    const timer = this.#environment.clock.timer(BACKGROUND_MS, () => controller.abort())
    const finish = () => {
      timer.cancel()
      this.#background.delete(task)
    }
    const task: Task = { controller, timer, done: work({ signal: controller.signal }).then(finish, finish) }
    this.#background.add(task)
  }

  close(): Promise<void> {
    this.#closing ??= this.#close()
    return this.#closing
  }

  async #close(): Promise<void> {
    const tasks = [...this.#background]
    const pending = [...this.#pruner.passes(), ...tasks.map(({ done }) => done)]
    // A short-lived process would otherwise cut off its pruning every time.
    if (pending.length > 0) await finishWithin(this.#environment.clock, FINISH_MS, Promise.all(pending))
    this.#pruner.stop()
    for (const { controller, timer } of tasks) {
      controller.abort()
      timer.cancel()
    }
    await this.#backend.close?.()
  }

  async #write(
    key: Key,
    { version, now, guess }: Snapshot<V>,
    next: CasWrite,
    signal: AbortSignal,
    repeated = () => {},
  ): Promise<WriteResult<V>> {
    const toReading = this.#beginRequest(key, 'write')
    let reply: CasRead<V> | undefined
    const written = (version: V, nowMs: number) => {
      if (Number.isFinite(nowMs)) reply = { nowMs, entry: { version, value: next.value } }
    }
    try {
      const writing = Promise.resolve(this.#backend.write(key, version, next, signal, { written, repeated }))
      const isWritten = await unlessAborted(writing, signal, () => new StoreError('no reply to a write', 'unknown'))
      if (typeof isWritten !== 'boolean') throw markPermanent(new Error('write() must return true or false'))
      if (!isWritten && guess && version === undefined && this.#backend.chargesFailedCreations)
        this.#guesses.suspendCreations()
      if (!isWritten) return { isWritten }
      if (version === undefined) this.#pruner.onCreation(key.namespace, now)
      this.#guesses.isEnabled = reply !== undefined
      return { isWritten, ...(reply && { stored: toReading(reply) }) }
    } catch (error) {
      this.#guesses.forget()
      if (!(error instanceof StoreError) || error.effect !== 'none') throw error
      // The refusal may come from a quota, which only pruning can free.
      if (version === undefined) this.#pruner.onCreation(key.namespace, now)
      return { isWritten: false, refusal: error }
    }
  }

  /** Call this before a request, and pass its reply to the result. */
  #beginRequest(key: Key, kind: 'read' | 'write'): (reply: CasRead<V>) => Reading<V> {
    const { clock } = this.#environment
    const sentAt = clock.now()
    const compare = this.clocks.begin()
    return ({ nowMs, entry }) => {
      if (entry && entry.version === undefined) throw markPermanent(new Error('the entry has no version'))
      const time = compare(serverTime(nowMs))
      const snapshot = decode(entry, nowMs + time.behindMs, this.marginMs, nowMs - time.aheadMs)
      this.#guesses.learn(key, entry, time, sentAt, kind)
      return { ...snapshot, time, roundTripMs: clock.now() - sentAt }
    }
  }

  #decodePage(namespace: string, { nowMs, entries }: CasListing<V>): [Key, Snapshot<V>][] {
    return entries.flatMap((entry): [Key, Snapshot<V>][] => {
      const now = serverTime(nowMs)
      try {
        const snapshot = decode(entry, now, this.marginMs)
        const { key } = snapshot.state
        return key?.namespace === namespace ? [[key, snapshot]] : []
      } catch (error) {
        const message = `${this.#backend.location}: listing and pruning skip entries that they cannot read`
        this.warnings.warn('HOLDFAST_ENTRY_SKIPPED', `${message}; ${errorMessage(error)}`)
        return []
      }
    })
  }

  #assertUsable(signal: AbortSignal): void {
    const isBackground = () => [...this.#background].some(({ controller }) => controller.signal === signal)
    if (this.#closing && !isBackground()) throw closedError(this.#backend.location)
    if (signal.aborted) throw cancelledError(signal)
  }

  #storeError(error: unknown, effect: 'none' | 'unknown'): Error {
    if (error instanceof StoreUnsafeError || (error instanceof StoreError && error.effect === effect)) return error
    const { location } = this.#backend
    const message = `${location}: ${stripLocation(errorMessage(error), location)}`
    const wrapped = new StoreError(message, effect, { cause: error })
    return isPermanent(error) ? markPermanent(wrapped) : wrapped
  }
}

const isFrom = ({ state, isForeign }: Snapshot, id?: string): boolean =>
  id !== undefined && state.write === id && !isForeign
const isGuessedNew = ({ guess, version }: Snapshot): boolean => guess !== undefined && version === undefined

function serverTime(nowMs: unknown): number {
  if (typeof nowMs === 'number' && Number.isFinite(nowMs) && nowMs >= 0) return nowMs
  throw new Error(
    'the server did not report its time, which decides when leases expire. ' +
      'If it uses HTTP, check that no proxy removes the Date header',
  )
}
