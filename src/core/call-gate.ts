/**
 * Treats a call that acquires keys according to whether a job awaits it. A job cannot wait for its own key, and can
 * still take other keys while `close()` drains.
 *
 * The evidence is the async stack trace, which is read only in those two situations. `AsyncLocalStorage` would slow
 * every promise in the process while a job runs. A trace can show that a call belongs to a job, but not that it does
 * not, so a drain passes the other calls to `standby-screen.ts`. `docs/reference/jobs.md` has the rules.
 * Tested in `test/unit/core/call-gate.test.ts`.
 */
import { CallMarker, callerNames, untilAwaited } from '../runtime/call-marker.js'
import type { Clock } from '../runtime/environment.js'
import type { Holding } from '../store.js'
import { deferred } from '../util/async.js'
import { LinkedList } from '../util/linked-list.js'
import type { ActiveLease } from './active-lease.js'
import { ownKeyError } from './messages.js'
import type { AcquireRequest, Settings } from './options.js'
import { type Drain, isGrant, PATIENCE_MS, type ScreenedCall, StandbyScreen, type Waiter } from './standby-screen.js'

/** Starts the acquisition, which must call `settle` exactly once unless this throws. */
type Begin<T> = (settle: (result: T | Promise<T>) => void) => Waiter

type Keys = string | readonly string[]

interface PendingCall extends ScreenedCall {
  readonly number: number
  readonly keys: Keys
}

/** A job or a leader. */
interface Holder {
  readonly gate: CallGate
  readonly lease: ActiveLease
  readonly marker: CallMarker
}

/** By key. They belong to a clock, because each simulated process has its own. */
const holdersByClock = new WeakMap<Clock, Map<string, Set<Holder>>>()

export class CallGate {
  readonly #clock: Clock
  readonly #label: string
  readonly #inspect: (key: string) => Promise<Holding | null>
  /** Includes those of the other instances in this process. */
  readonly #holders: Map<string, Set<Holder>>
  /** The jobs of this instance in the order of their grants, each with the number of the last call before it. */
  readonly #jobs = new Map<ActiveLease, { readonly marker: CallMarker; readonly lastCall: number }>()
  readonly #pending = new LinkedList<PendingCall>()
  /** The calls that have just timed out, oldest first, by their keys. */
  readonly #timedOut = new Map<string, { readonly at: number; readonly waitsSince: number }>()
  #calls = 0
  /** Set during a drain. */
  #screen: StandbyScreen | undefined

  constructor({ environment: { clock }, label }: Settings, inspect: (key: string) => Promise<Holding | null>) {
    this.#clock = clock
    this.#label = label
    this.#inspect = inspect
    this.#holders = holdersByClock.get(clock) ?? new Map()
    holdersByClock.set(clock, this.#holders)
  }

  get jobLeases(): ActiveLease[] {
    return [...this.#jobs.keys()]
  }

  /** Call this at the grant, because the job's work will start even if `close()` is called before it does. */
  addJob(lease: ActiveLease): void {
    this.#jobs.set(lease, { marker: this.markerFor(lease), lastCall: this.#calls })
    lease.addEndListener(() => this.#jobs.delete(lease))
  }

  /** Returns the marker through which to call the work of a job or a leader. */
  markerFor(lease: ActiveLease): CallMarker {
    const job = this.#jobs.get(lease)
    if (job) return job.marker
    const holder = { gate: this, lease, marker: new CallMarker() }
    const holders = this.#holders.get(lease.key) ?? new Set()
    this.#holders.set(lease.key, holders.add(holder))
    lease.addEndListener(() => holders.delete(holder) && holders.size === 0 && this.#holders.delete(lease.key))
    return holder.marker
  }

  /** Runs the acquisition of a caller, as opposed to one of its parts. `keys` are those that a job could hold. */
  admit<T>(keys: Keys, request: AcquireRequest, begin: Begin<T>): Promise<T> {
    const holders = this.#holders
    const mayBeOwn =
      holders.size > 0 && (typeof keys === 'string' ? holders.has(keys) : keys.some((key) => holders.has(key)))
    if (!mayBeOwn && !(this.#screen && request.isOnce)) return this.#track(keys, request, begin)
    return this.#checkAndTrack([keys].flat(), request, begin)
  }

  /** Like `admit`, for an acquisition that is an async function. */
  admitAsync<T>(
    keys: readonly string[],
    request: AcquireRequest,
    waiter: Waiter,
    acquire: () => Promise<T>,
  ): Promise<T> {
    return this.admit<T>(keys, request, (settle) => {
      const result = acquire()
      result.then(settle, () => settle(result))
      return waiter
    })
  }

  /** Turns away the calls that the running jobs do not need. Without this, `close()` cancels them all. */
  beginDrain(drain: Drain): void {
    this.#screen = new StandbyScreen(this.#clock, drain, () => this.#includesJob(callerNames()))
    const [firstJob] = this.#jobs.values()
    for (const call of this.#pending.toArray()) {
      if (drain.acceptCalls && !call.request.isOnce) continue
      if (!firstJob || call.number <= firstJob.lastCall || this.#followsLeader(call)) call.waiter?.cancel(drain.error)
      else this.#screen.add(call)
    }
  }

  /** Call this when `close()` begins to refuse all calls. */
  endDrain(): void {
    this.#screen?.end()
  }

  /** Without the drain, such a call would have waited for the whole term. */
  #followsLeader({ keys }: PendingCall): boolean {
    const holders = [keys].flat().flatMap((key) => [...(this.#holders.get(key) ?? [])])
    return holders.some(({ gate, lease }) => gate === this && !this.#jobs.has(lease))
  }

  async #checkAndTrack<T>(keys: readonly string[], request: AcquireRequest, begin: Begin<T>): Promise<T> {
    const madeBy = this.#screen ? callerNames() : []
    await untilAwaited()
    // A call that the job only sets off, as through a listener, skips or waits like one from outside.
    const awaitedBy = callerNames()
    for (const key of keys)
      for (const holder of this.#holders.get(key) ?? [])
        if (awaitedBy.includes(holder.marker.name) && (await this.#sharesLock(holder)))
          throw ownKeyError(key, holder.gate !== this)
    if (this.#screen && request.isOnce && !this.#includesJob([...madeBy, ...awaitedBy])) throw this.#screen.drain.error
    return await this.#track(keys, request, begin)
  }

  /** Another instance may have another store or namespace, in which the same key is another lock. */
  async #sharesLock({ gate, lease }: Holder): Promise<boolean> {
    if (gate === this) return lease.isHeld
    // An instance with a label of its own stands for another process, as in a test.
    if (gate.#label !== this.#label) return false
    const read = (each: CallGate) => each.#inspect(lease.key).catch(() => null)
    const [ours, theirs] = await Promise.all([read(this), read(gate)])
    if (!ours || !theirs || !lease.isHeld) return false
    return ours.namespace === theirs.namespace && ours.fence === theirs.fence && ours.label === theirs.label
  }

  #track<T>(keys: Keys, request: AcquireRequest, begin: Begin<T>): Promise<T> {
    const { promise, resolve, reject } = deferred<unknown>()
    const mayTimeOut = request.waitMs > 0 && request.waitMs !== Number.POSITIVE_INFINITY
    // No drain asks for the age of a call that began before its jobs.
    const startedAt = mayTimeOut || this.#jobs.size > 0 ? this.#clock.now() : 0
    const earlier = mayTimeOut ? this.#timedOut.get(String(keys)) : undefined
    const call: PendingCall = {
      number: ++this.#calls,
      keys,
      request,
      startedAt,
      waitsSince: earlier && startedAt - earlier.at < PATIENCE_MS ? earlier.waitsSince : startedAt,
      waiter: undefined,
      resolve: resolve as PendingCall['resolve'],
    }
    const position = this.#pending.push(call)
    try {
      call.waiter = begin((result) => {
        position.remove()
        if (mayTimeOut) this.#noteEnd(call, result)
        call.resolve(result)
      })
    } catch (error) {
      position.remove()
      reject(error)
    }
    // `#checkAndTrack()` has decided about a call of `once()`.
    const screen = position.list && !request.isOnce ? this.#screen : undefined
    if (screen && !screen.drain.acceptCalls && !this.#includesJob(callerNames())) screen.add(call)
    return promise as Promise<T>
  }

  /** A standby with a `waitMs` calls again after each timeout, and all of that counts as one wait. */
  #noteEnd({ keys, waitsSince }: PendingCall, result: unknown): void {
    const name = String(keys)
    this.#timedOut.delete(name)
    if (isGrant(result) || name === '') return
    const now = this.#clock.now()
    for (const [each, { at }] of this.#timedOut) {
      if (now - at < PATIENCE_MS) break
      this.#timedOut.delete(each)
    }
    this.#timedOut.set(name, { at: now, waitsSince })
  }

  #includesJob(names: readonly string[]): boolean {
    const callers = new Set(names)
    for (const { marker } of this.#jobs.values()) if (callers.has(marker.name)) return true
    return false
  }
}
