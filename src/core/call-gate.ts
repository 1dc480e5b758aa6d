/**
 * Treats a call that acquires keys according to whether a job awaits it. A job cannot wait for its own key, and can
 * still take other keys while `close()` drains.
 *
 * The evidence is the async stack trace, which is read only in those two situations. `AsyncLocalStorage` would slow
 * every promise in the process while a job runs. A trace can show that a call belongs to a job, but not that it does
 * not, so a drain lets other calls through unless they would wait long. Tested in `test/unit/core/call-gate.test.ts`.
 */
import { CallMarker, callerNames, untilAwaited } from '../runtime/call-marker.js'
import { type Clock, sleep } from '../runtime/environment.js'
import type { Holding } from '../store.js'
import { deferred } from '../util/async.js'
import { LazyAbortController } from '../util/cancellation.js'
import { LinkedList } from '../util/linked-list.js'
import type { ActiveLease } from './active-lease.js'
import { ownKeyError } from './messages.js'
import type { AcquireRequest, Settings } from './options.js'

/** How long a drain lets a new call wait, if no job is seen to await it. */
const PATIENCE_MS = 1_000

/** A call that has begun to acquire its keys. */
export interface Waiter {
  /** Whether it has found that it cannot have them at once. */
  readonly isWaiting: boolean
  cancel(reason: unknown): void
}

/** Starts the acquisition, which must call `settle` exactly once unless this throws. */
type Begin<T> = (settle: (result: T | Promise<T>) => void) => Waiter

interface PendingCall {
  readonly number: number
  readonly request: AcquireRequest
  waiter: Waiter | undefined
  resolve: (result: unknown) => void
}

/** A job or a leader. */
interface Holder {
  readonly gate: CallGate
  readonly lease: ActiveLease
  readonly marker: CallMarker
}

interface Drain {
  readonly drainMs: number
  readonly acceptCalls: boolean
  readonly error: Error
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
  #calls = 0
  #drain: Drain | undefined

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
  admit<T>(keys: string | readonly string[], request: AcquireRequest, begin: Begin<T>): Promise<T> {
    const holders = this.#holders
    const mayBeOwn =
      holders.size > 0 && (typeof keys === 'string' ? holders.has(keys) : keys.some((key) => holders.has(key)))
    if (!mayBeOwn && !(this.#drain && request.isOnce)) return this.#track(request, begin)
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
    this.#drain = drain
    const [firstJob] = this.#jobs.values()
    for (const call of this.#pending.toArray()) {
      if (drain.acceptCalls && !call.request.isOnce) continue
      if (!firstJob || call.number <= firstJob.lastCall) call.waiter?.cancel(drain.error)
      else this.#screen(call, drain, false)
    }
  }

  async #checkAndTrack<T>(keys: readonly string[], request: AcquireRequest, begin: Begin<T>): Promise<T> {
    const { waitMs, isOnce } = request
    const madeBy = callerNames()
    await untilAwaited()
    const awaitedBy = callerNames()
    // A call that waits, and that the job does not await, gets the key when the job has ended.
    const names = new Set(waitMs === 0 ? [...madeBy, ...awaitedBy] : awaitedBy)
    for (const key of keys)
      for (const holder of this.#holders.get(key) ?? [])
        if (names.has(holder.marker.name) && (await this.#sharesLock(holder))) throw ownKeyError(key)
    if (this.#drain && isOnce && !this.#includesJob([...madeBy, ...awaitedBy])) throw this.#drain.error
    return await this.#track(request, begin)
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

  #track<T>(request: AcquireRequest, begin: Begin<T>): Promise<T> {
    const { promise, resolve, reject } = deferred<unknown>()
    const call: PendingCall = {
      number: ++this.#calls,
      request,
      waiter: undefined,
      resolve: resolve as PendingCall['resolve'],
    }
    const position = this.#pending.push(call)
    try {
      call.waiter = begin((result) => {
        position.remove()
        call.resolve(result)
      })
    } catch (error) {
      position.remove()
      reject(error)
    }
    // `#checkAndTrack()` has decided about a call of `once()`.
    const drain = position.list && !request.isOnce ? this.#drain : undefined
    if (drain && !drain.acceptCalls && !this.#includesJob(callerNames())) this.#screen(call, drain, true)
    return promise as Promise<T>
  }

  /** Makes the caller wait for a function of this class, whose stack trace then shows who awaits the call. */
  #screen(call: PendingCall, { drainMs, error }: Drain, isNew: boolean): void {
    const { waitMs, isOnce } = call.request
    // A standby waits for longer than this.
    if (waitMs <= drainMs && !isOnce) return
    const result = deferred<unknown>()
    const settled = new LazyAbortController()
    const turnAwayUnlessNeeded = async () => {
      await untilAwaited()
      for (let mayWait = isNew; !settled.aborted && !this.#includesJob(callerNames()); mayWait = false) {
        if (isOnce || (call.waiter?.isWaiting && !mayWait)) return call.waiter?.cancel(error)
        await sleep(this.#clock, PATIENCE_MS, { signal: settled })
      }
    }
    call.resolve(Promise.all([result.promise, turnAwayUnlessNeeded()]).then(([value]) => value))
    call.resolve = (value) => {
      ;(result.resolve as PendingCall['resolve'])(value)
      settled.abort()
    }
  }

  #includesJob(names: readonly string[]): boolean {
    const callers = new Set(names)
    for (const { marker } of this.#jobs.values()) if (callers.has(marker.name)) return true
    return false
  }
}
