/**
 * Bounds the wait for a contended key. The process that releases a key wins every race for it, so a waiter that has
 * been passed over reserves a turn, and waiting callers are served in the order of the reservations. A reservation
 * decides order only, never ownership (invariant I17).
 *
 * It is a lease row in the empty namespace, which no caller can use. It therefore expires, ends with its process and is
 * pruned like any lease, and releases that do not take turns ignore it.
 */
import type { Environment, Timer } from '../../runtime/environment.js'
import type { Key } from '../../store.js'
import { LazyAbortController } from '../../util/cancellation.js'
import { RETRY_BUDGET } from './errors.js'
import type { Observer, Snapshot } from './expiry.js'
import type { LeaseFile } from './lease-file.js'
import type { Rows } from './rows.js'

/** The time from being passed over to reserving. A handover between processes is slow, so it should not be constant. */
const PATIENCE_MS = 50
/** An unresponsive waiter delays the others for this long. */
const LIFETIME_MS = 1_000
const REFRESH_MS = 300

/** One waiter's place in the order. */
export interface QueuePlace {
  /** Called when the key has gone to another caller. */
  reserve(): void
  close(): void
}

const prefixOf = ({ namespace, name }: Key): string => JSON.stringify([namespace, name])

export class Turns {
  readonly #file: LeaseFile
  readonly #observer: Observer
  readonly #environment: Environment
  /** The owner of this store's reservations. */
  readonly #id: string
  readonly #call = { signal: new LazyAbortController(), retryBudgetMs: RETRY_BUDGET.minMs }
  #count = 0
  #latestWrite: Promise<unknown> | undefined

  constructor(file: LeaseFile, observer: Observer, environment: Environment) {
    this.#file = file
    this.#observer = observer
    this.#environment = environment
    this.#id = environment.random.id()
  }

  /** Returns the key's first reservation, unless it belongs to this store. */
  ahead(rows: Rows, key: Key): Snapshot | null {
    const [first] = this.#reservations(rows, key)
    return first && first.row.owner !== this.#id ? first : null
  }

  /** Starts the expiry of reservations that use a foreign clock. Requires a write transaction. */
  observe(rows: Rows, key: Key): void {
    for (const snapshot of this.#reservations(rows, key))
      if (this.#observer.needsObservation(snapshot)) this.#observer.recordObservation(rows, snapshot.row)
  }

  open(key: Key): QueuePlace {
    let reservation: Key | undefined
    let timer: Timer | undefined
    let isClosed = false
    const schedule = (ms: number) => {
      if (!isClosed) timer ??= this.#environment.clock.timer(ms, refresh)
    }
    const refresh = async () => {
      let isUnused = false
      await this.#write((rows) => {
        // A waiter that leaves its turn unused must not block the key for good.
        isUnused = reservation !== undefined && this.#isDue(rows, key, reservation)
        if (isClosed || isUnused) return
        reservation ??= this.#nextPlace(rows, key)
        this.#put(rows, reservation)
      })
      timer = undefined
      if (!isUnused) schedule(REFRESH_MS)
    }
    return {
      reserve: () => schedule(PATIENCE_MS),
      close: () => {
        const written = isClosed ? undefined : reservation
        isClosed = true
        timer?.cancel()
        if (written) void this.#write((rows) => rows.remove(written))
      },
    }
  }

  /** The latest write, for which the store waits before it closes the file. */
  get latestWrite(): Promise<unknown> | undefined {
    return this.#latestWrite
  }

  /** Yields the key's valid reservations in order. */
  *#reservations(rows: Rows, key: Key): Generator<Snapshot, void> {
    const prefix = prefixOf(key)
    for (let name = prefix; ;) {
      const [row] = rows.page({ namespace: '', name }, 1)
      if (!row?.key.name.startsWith(prefix)) return
      const snapshot = this.#observer.evaluate(row)
      if (!snapshot.status.expired && !this.#observer.isHolderDead(snapshot, true)) yield snapshot
      name = `${row.key.name} `
    }
  }

  /** Whether the key is free and this reservation is its first. */
  #isDue(rows: Rows, key: Key, reservation: Key): boolean {
    const [first] = this.#reservations(rows, key)
    return first?.row.key.name === reservation.name && (this.#observer.read(rows, key)?.status.expired ?? true)
  }

  /** The fence counter rises with every grant, so it orders reservations without a clock. */
  #nextPlace(rows: Rows, key: Key): Key {
    const position = String(rows.meta().fence).padStart(19, '0')
    return { namespace: '', name: `${prefixOf(key)} ${position} ${this.#id} ${this.#count++}` }
  }

  #put(rows: Rows, reservation: Key): void {
    const observer = this.#observer
    const life = observer.encodeLife({ life: { pids: [process.pid] }, lockDelayMs: 0, minHoldMs: 0 })
    const now = observer.now()
    const times = { clock: observer.id, expires: now + LIFETIME_MS, term: LIFETIME_MS, granted: now }
    rows.put(reservation, { owner: this.#id, fence: 0n, renewals: 0, state: 'held', label: null, life, ...times })
    observer.afterWrite(rows, reservation)
  }

  /** A failure costs only fairness, and the waiter's own attempts report its cause. */
  #write(body: (rows: Rows) => void): Promise<unknown> {
    const skip = () => {}
    const write = this.#file.write(this.#call, 'normal', ({ rows }) => body(rows), { absent: skip, replaced: skip })
    this.#latestWrite = write.catch(skip)
    return this.#latestWrite
  }
}
