/**
 * Decides whether a lease has expired. If its row uses this process's clock, the times are compared directly.
 * Otherwise the row must be observed unchanged for its whole term.
 */

import type { Environment } from '../../runtime/environment.js'
import type { Key, Life } from '../../store.js'
import { keyId } from '../shared/key-id.js'
import {
  areAllDead,
  checkPid,
  currentViewpoint,
  decodeLife,
  encodeLife,
  inspectProcess,
  isVisible,
  type RecordedLife,
  recordLife,
  type Viewpoint,
} from './liveness.js'
import type { LeaseRow, NamedRow, Rows } from './rows.js'

export interface ExpiryStatus {
  readonly expired: boolean
  /** The time until the key can be taken, unless the lease is renewed. */
  readonly remainingMs: number
  /** Whether the row uses a clock that this process cannot read. */
  readonly foreign: boolean
}

/** The observation period exceeds the term, to allow for clock drift and timer granularity. */
const OBSERVATION_RATIO = 1.02
const OBSERVATION_MARGIN_MS = 50

/**
 * `now` must be read from the host clock after the row. If more than the row's term remains, the clock has gone back
 * (as in a restored virtual machine), so the row is treated as foreign even though the identity matches.
 */
function evaluateExpiry(row: LeaseRow, now: number, observer: string): ExpiryStatus {
  const left = row.expires - now
  if (row.clock === observer && left <= row.term)
    return { expired: left <= 0, remainingMs: Math.max(left, 0), foreign: false }
  const span = row.term * OBSERVATION_RATIO + OBSERVATION_MARGIN_MS
  const watched = isObserved(row, now) ? now - row.since : 0
  return { expired: watched >= span, remainingMs: Math.max(span - watched, 0), foreign: true }
}

/** An observation dated in the future is ignored: the clock has gone back, so the period starts again. */
const isObserved = (row: LeaseRow, now: number): row is LeaseRow & { since: number } =>
  row.since !== null && row.since <= now

export const sameVersion = (
  a: { fence: bigint; renewals: number } | null,
  b: { fence: bigint; renewals: number },
): boolean => a !== null && a.fence === b.fence && a.renewals === b.renewals

/** A row together with its expiry status at the time it was evaluated. */
export interface Snapshot {
  readonly row: NamedRow
  readonly status: ExpiryStatus
}

/** The limit on observations kept in memory. Evicting one only delays a takeover. */
const MAX_OBSERVATIONS = 1_000

/** Evaluates rows using this process's host clock, PID namespace and earlier observations. */
export class Observer {
  /** The identity of the host clock. If the system has no shared clock, a random ID that only this store uses. */
  readonly id: string
  readonly #environment: Environment
  #lastLife: { readonly text: string | null; readonly life: RecordedLife | null } = { text: null, life: null }
  readonly #viewpoint: Viewpoint | null
  /** Observations made without a shared clock, which no other process could use. Null if they are kept in the file. */
  readonly #observations: Map<string, { fence: bigint; renewals: number; since: number }> | null

  constructor(environment: Environment) {
    const { identity } = environment.host
    this.id = identity ?? `process ${environment.random.id()}`
    this.#environment = environment
    this.#viewpoint = currentViewpoint(identity)
    this.#observations = identity === null ? new Map() : null
  }

  now(): number {
    return this.#environment.host.now()
  }

  read(rows: Rows, key: Key): Snapshot | null {
    const row = rows.read(key)
    return row && this.evaluate(row)
  }

  /** Reads the clock after the row, so that an observation never starts before the observed version was written. */
  evaluate(read: NamedRow): Snapshot {
    const seen = this.#observations?.get(keyId(read.key))
    const row = seen && sameVersion(seen, read) ? { ...read, since: seen.since } : read
    return { row, status: evaluateExpiry(row, this.now(), this.id) }
  }

  /** Whether the row uses a foreign clock and its current version has not been observed yet. */
  needsObservation({ row, status }: Snapshot): boolean {
    return status.foreign && !status.expired && !isObserved(row, this.now())
  }

  /** Records when this version was first seen. Requires a write transaction unless `observesInMemory` is true. */
  recordObservation(rows: Rows, { row }: Snapshot): void {
    if (!this.#observations) return rows.recordObservation(row.key, row, this.now())
    const [oldest] = this.#observations.keys()
    if (oldest !== undefined && this.#observations.size >= MAX_OBSERVATIONS) this.#observations.delete(oldest)
    this.#observations.set(keyId(row.key), { fence: row.fence, renewals: row.renewals, since: this.now() })
  }

  get observesInMemory(): boolean {
    return this.#observations !== null
  }

  /**
   * Whether the lease is tied to processes that are all certainly dead.
   * @param quick Skips `/proc`, for a quarter of the cost. Zombies and reused PIDs then count as alive.
   */
  isHolderDead({ row }: Snapshot, quick = false): boolean {
    return areAllDead(this.#lifeOf(row), this.#viewpoint, quick ? checkPid : inspectProcess)
  }

  /** Whether this process would be able to detect the holder's death. */
  canDetectDeath({ row }: Snapshot): boolean {
    return isVisible(this.#lifeOf(row), this.#viewpoint)
  }

  /** Caches the last result, because waiters check the same row many times per second. */
  #lifeOf({ life }: NamedRow): RecordedLife | null {
    if (this.#lastLife.text !== life) this.#lastLife = { text: life, life: decodeLife(life) }
    return this.#lastLife.life
  }

  /** Returns the value of the `life` column. A lease with a lock delay or minimum hold time is never freed early. */
  encodeLife(claim: { life: Life; lockDelayMs: number; minHoldMs: number }): string | null {
    if (claim.lockDelayMs > 0 || claim.minHoldMs > 0) return null
    return encodeLife(recordLife(claim.life, this.#viewpoint))
  }
}
