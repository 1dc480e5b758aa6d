/**
 * Decides a batch of claims. `GrantBatch.decide()` is the whole flow, and has these steps:
 *
 * 1. Read the rows, and refuse the keys that are held or reserved.
 * 2. Delay the claims that must wait after a promotion.
 * 3. Write the grants. Each changes its row only if that still has the version that was read.
 * 4. Confirm the grants by reading the rows back, unless the row count has confirmed them all.
 *
 * A claim whose write has lost a race repeats steps 2 to 4, with the rows that step 4 has read.
 */

import type { Claim } from '../../../store.js'
import { pauseAfterConflict } from '../../shared/conflict-retry.js'
import { isOnJobRecords, promotionRefusal } from '../../shared/promotion-wait.js'
import { type Postponed, reservationKey, type TableClaim, type TableGrant } from '../../sql-table/dialect.js'
import { serverErrno } from '../errors.js'
import { RECORD_COLUMN } from '../records.js'
import { isRenewedSince, type LeaseTable, type Rows } from './lease-table.js'
import {
  isNewLongestWait,
  NO_PROMOTIONS,
  type Promotions,
  storedPromotions,
  waitLeftMs,
  withFloor,
} from './promotions.js'
import * as sql from './statements.js'

export interface Attempt extends sql.Identified<TableClaim> {
  /** The first row that this call read. */
  first?: sql.LeaseRow | undefined
  /** The record in the version of the row that the latest write was to replace. */
  record?: string | undefined
  result?: TableGrant | Postponed | undefined
}

/** A release gives the running acquisitions of its owner a result, which stops them from writing. */
export type RunningAcquisitions = Set<readonly Attempt[]>

/** The attempts that write in one round, by row ID. */
type Writers = Map<string, Attempt>

export class GrantBatch {
  readonly #table: LeaseTable
  readonly #attempts: readonly Attempt[]
  /** The result of the latest read. */
  #rows!: Rows
  /** The row that names the primary, from the first read. */
  #primary: sql.LeaseRow | undefined
  /** Unset until the server is known to be recorded as the primary. */
  #promotions: Promotions | undefined

  constructor(table: LeaseTable, attempts: readonly Attempt[]) {
    this.#table = table
    this.#attempts = attempts
  }

  /** Gives each attempt its `result`. */
  async decide(): Promise<void> {
    await this.#read()
    for (let round = 0; this.#selectWriters().size > 0; round++) {
      await pauseAfterConflict(this.#table.shared.environment.clock, round)
      this.#promotions ??= await this.#table.recordPrimary(this.#primary)
      this.#delay(this.#promotions)
      const writers = this.#selectWriters()
      if (writers.size === 0) break
      const version = await this.#write([...writers.values()], this.#promotions)
      if (this.#undecided().length > 0) await this.#confirm(writers, version, this.#promotions, round)
    }
    for (const attempt of this.#attempts) this.#checkGrant(attempt, this.#promotions ?? NO_PROMOTIONS)
  }

  #undecided(): Attempt[] {
    return this.#attempts.filter(({ result }) => !result)
  }

  /**
   * Refuses the attempts that the rows rule out, and returns those that write. Of several requests for one key, only
   * the first writes. The next round refuses the others.
   */
  #selectWriters(): Writers {
    const writers: Writers = new Map()
    for (const attempt of this.#undecided()) {
      attempt.result = refusalOf(attempt, this.#rows.get(attempt.id))
      if (!attempt.result && !writers.has(attempt.id)) writers.set(attempt.id, attempt)
    }
    return writers
  }

  // 1. Read

  async #read(): Promise<void> {
    const [table, attempts] = [this.#table, this.#attempts]
    const ids = attempts.map(({ id }) => id)
    const polled = table.shared.lastPoll.take(table.connection?.id, ids)
    this.#rows = polled ?? (await this.#readWithRecords([...ids, ...attempts.flatMap(turnIdsOf)]))
    this.#primary = this.#rows.get(sql.PRIMARY_ID)
    const otherDatabase = table.shared.database?.check(this.#primary?.database)
    if (otherDatabase) throw otherDatabase
    this.#promotions = table.promotionsIn(this.#rows)
    if (this.#primary && attempts.every(isOnJobRecords)) this.#promotions ??= storedPromotions(this.#primary)
    refuseReserved(attempts, this.#rows)
    // A poll was read before this call began, so no TTL may be counted from it.
    if (!polled) this.#noteFirstRows()
  }

  /** A record table that is missing, locked or forbidden is left for the holder's own read to report. */
  #readWithRecords(ids: readonly string[]): Promise<Map<string, sql.LeaseRow>> {
    const table = this.#table
    const wanted = this.#attempts.filter(({ readAhead }) => readAhead).map(({ id }) => id)
    if (wanted.length === 0 || !table.shared.inspector.hasOneWriter) return table.readForGrant(ids)
    return table.executor.select(sql.readWithRecords([...ids, sql.PRIMARY_ID], wanted, RECORD_COLUMN)).then(
      (rows) => new Map(rows.map(sql.parseRow).map((row) => [row.id, row])),
      (error) => (serverErrno(error) ? table.readForGrant(ids) : Promise.reject(error)),
    )
  }

  #noteFirstRows(): void {
    for (const attempt of this.#attempts) attempt.first ??= this.#rows.get(attempt.id)
  }

  // 2. Delay

  #delay(promotions: Promotions): void {
    for (const attempt of this.#undecided()) attempt.result = this.#delayOf(attempt, promotions)
  }

  /** Returns the result of an attempt that a promotion delays. A job can record its end without waiting for a scan. */
  #delayOf(attempt: Attempt, promotions: Promotions): Attempt['result'] {
    if (promotions.countAfterScan !== undefined && !isOnJobRecords(attempt)) return { kind: 'postponed' }
    const leftMs = this.#waitLeftMs(attempt, this.#rows, promotions)
    return leftMs > 0 ? promotionRefusal(leftMs) : undefined
  }

  /** Returns what remains of the wait after a promotion. A request that repeats its own grant does not wait. */
  #waitLeftMs(attempt: Attempt, rows: Rows, promotions: Promotions): number {
    return rows.get(attempt.id)?.holding ? 0 : waitLeftMs(this.#table.shared.waitOf(attempt), promotions)
  }

  // 3. Write

  /** Grants free keys, and renews the leases of repeated requests. Returns the version of the rows that changed. */
  async #write(attempts: readonly Attempt[], promotions: Promotions): Promise<string> {
    const [table, rows] = [this.#table, this.#rows]
    const waitMs = Math.max(...attempts.map(table.shared.waitOf))
    if (isNewLongestWait(waitMs, promotions)) await table.executor.write(sql.recordWait(waitMs))
    const inserted = { version: table.newVersion(), fence: 0n, fenceFloor: 0n, holding: null }
    for (const attempt of attempts) attempt.record = rows.get(attempt.id)?.record
    const missing = attempts.filter(({ id }) => !rows.has(id))
    await table.insert(missing, inserted.version)
    const seen = attempts
      .filter(({ result }) => !result)
      .map((attempt) => ({ ...attempt, attempt, row: rows.get(attempt.id) ?? inserted }))
    const free = seen.filter(({ row }) => !row.holding).map((each) => withFloor(each, promotions))
    const repeated = seen.filter(({ row }) => row.holding)
    const version = table.newVersion()
    if (free.length > 0) {
      const reportsBase = table.shared.isDedicated && table.executor.canCount
      const { affectedRows, insertId } = await table.executor.write(sql.grant(free, version, reportsBase, promotions))
      if (reportsBase && insertId && affectedRows === free.length)
        for (const each of free) each.attempt.result = { kind: 'granted', fence: sql.grantedFence(each, insertId) }
    }
    const renewals = repeated.map((each) => ({ ...each, fence: each.row.fence }))
    await table.writeBatch(sql.renew, renewals, version)
    return version
  }

  // 4. Confirm

  async #confirm(
    writers: Writers,
    version: string,
    { serverId: expectedId }: Promotions,
    round: number,
  ): Promise<void> {
    const seen = this.#rows
    const ids = [...writers.keys()]
    const read = expectedId === undefined ? sql.readCommitted(ids) : sql.readWithServerId(ids, 'FOR UPDATE')
    const rows = await this.#table.readById(read)
    // This read reaches the primary, so it also reveals a promotion that a replica without `read_only` has hidden.
    const isPromoted = rows.values().some(({ serverId }) => serverId !== undefined && serverId !== expectedId)
    if (isPromoted) {
      this.#promotions = { ...(await this.#table.recordPrimary(this.#primary)), isLate: true }
      await this.#undoEarlyGrants(writers, seen, this.#promotions)
    }
    for (const attempt of writers.values()) confirmGrant(attempt, version, seen.get(attempt.id), rows.get(attempt.id))
    // In the first round, `seen` may predate this call or come from a replica, so a higher token proves nothing.
    if (round > 0) refuseOvertaken(this.#undecided(), seen, rows)
    this.#rows = rows
    this.#noteFirstRows()
  }

  /** Frees the keys that were granted before a promotion came to light, and removes them from `writers`. */
  async #undoEarlyGrants(writers: Writers, seen: Rows, promotions: Promotions): Promise<void> {
    const early = [...writers.values()].filter((attempt) => this.#waitLeftMs(attempt, seen, promotions) > 0)
    await this.#table.writeBatch(sql.release, early, this.#table.newVersion())
    for (const attempt of early) {
      attempt.result = { kind: 'postponed' }
      writers.delete(attempt.id)
    }
  }

  /**
   * If a proxy sends reads to the former primary, a promotion is noticed only after a grant has been written. That
   * grant is postponed too, because nothing else would start the scan. The repeated request then renews the lease.
   */
  #checkGrant(attempt: Attempt, promotions: Promotions): void {
    if (attempt.result?.kind !== 'granted' || isOnJobRecords(attempt)) return
    this.#table.shared.promotionWatch.onGrant(attempt.key, attempt.result.fence, this.#primary, promotions)
    if (promotions.countAfterScan !== undefined) attempt.result = { kind: 'postponed' }
  }
}

export const turnIdsOf = ({ key, yieldsExceptTo }: TableClaim): string[] =>
  yieldsExceptTo ? [sql.idOf(reservationKey(key))] : []

export function reservedRefusal(claim: TableClaim, rows: Rows): TableGrant | undefined {
  const [turn] = turnIdsOf(claim).map((id) => rows.get(id)?.holding)
  return turn && turn.label !== claim.yieldsExceptTo ? { kind: 'held', retryAfterMs: turn.remainingMs } : undefined
}

function refusalOf({ owner }: Claim, row: sql.LeaseRow | undefined): TableGrant | undefined {
  if (!row?.holding) return undefined
  const { state, label, remainingMs } = row.holding
  if (state === 'held' && row.owner === sql.ownerHash(owner)) return undefined
  return { kind: 'held', retryAfterMs: remainingMs, ...(label ? { holder: label } : {}) }
}

function refuseReserved(attempts: readonly Attempt[], rows: Rows): void {
  for (const attempt of attempts) if (!rows.get(attempt.id)?.holding) attempt.result ??= reservedRefusal(attempt, rows)
}

/**
 * Refuses the keys that were granted and freed again after `seen` was read. A nearby process can do that between any
 * two statements of a distant one, whose retries would then delay every other key in its batch.
 */
function refuseOvertaken(attempts: readonly Attempt[], seen: Rows, rows: Rows): void {
  for (const attempt of attempts) {
    const row = rows.get(attempt.id)
    if (row && !row.holding && row.fence > (seen.get(row.id)?.fence ?? 0n)) attempt.result = { kind: 'held' }
  }
}

/** Decides an attempt that wrote `version`, if the `row` that was read back shows its grant or renewal. */
function confirmGrant(attempt: Attempt, version: string, seen?: sql.LeaseRow, row?: sql.LeaseRow): void {
  if (!row) return
  // Another call's write can be visible before a semi-synchronous replica has it. Our own has waited.
  const wasRenewed = seen?.holding?.fence === row.fence
  if (row.version === version || (wasRenewed && isRenewedSince(attempt.first ?? row, row, attempt)))
    attempt.result = { kind: 'granted', fence: row.fence }
}
