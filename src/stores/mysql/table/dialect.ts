/**
 * The operations of the MySQL table store. MySQL has no `UPDATE … RETURNING` and some clients hide row counts, so every
 * write sets a random version, and a grant or renewal counts only if its effect is read back or every row changed.
 */

import { StoreError } from '../../../errors.js'
import type { Environment } from '../../../runtime/environment.js'
import type { Adoption, Claim, ClaimRef, DataLoss, HeldRef, Holding, Key, LossReason } from '../../../store.js'
import { pauseAfterConflict } from '../../shared/conflict-retry.js'
import type { Mismatch, Usage } from '../../shared/other-clients.js'
import { isOnJobRecords, promotionRefusal } from '../../shared/promotion-wait.js'
import type { RecordTable } from '../../shared/record-table.js'
import { MAX_PAGE_HOLDINGS, type Page, type PageRange } from '../../shared/record-table.js'
import type { PooledConnection } from '../../sql-table/client.js'
import {
  type KeepRequest,
  type Postponed,
  type Reservation,
  reservationKey,
  type SessionLockQueries,
  type TableClaim,
  type TableDialect,
  type TableGrant,
  type TableRenewal,
  type TableServer,
} from '../../sql-table/dialect.js'
import type { WaitOf } from '../../sql-table/promotion-wait.js'
import { ERRNO, serverErrno } from '../errors.js'
import { findTableMismatches } from '../other-clients.js'
import { parseRecordColumn, RECORD_COLUMN, tableRecords } from '../records.js'
import type { TableReply } from './client.js'
import type { DatabaseBinding } from './database.js'
import { emptyIfMissing, isMissingTable, type TableExecutor, UNSUPPORTED } from './executor.js'
import type { LastPoll } from './last-poll.js'
import type { Statement } from './lock-waits.js'
import type { LockedGaps } from './locked-gaps.js'
import {
  isNewLongestWait,
  knownPromotions,
  latestPromotion,
  NO_PROMOTIONS,
  type Promotions,
  type PromotionWatch,
  raiseFloor,
  recordPrimary,
  storedPromotions,
  waitLeftMs,
  withFloor,
} from './promotions.js'
import type { TableServerInspector } from './server-info.js'
import { sessionLockQueries } from './session-locks.js'
import * as sql from './statements.js'

/** MariaDB turns a list of 1,000 values into a join, which may lock the whole table. */
const DELETE_BATCH = 500
/** A larger poll does not read ahead for a grant, which would double its size. */
const MAX_READ_AHEAD = 16

/** Rows by ID. */
type Rows = ReadonlyMap<string, sql.LeaseRow>

interface Attempt extends sql.Identified<TableClaim> {
  /** The first row that this call read. */
  first?: sql.LeaseRow | undefined
  /** The record in the version of the row that the latest write was to replace. */
  record?: string | undefined
  result?: TableGrant | Postponed | undefined
}

/** A release gives the running acquisitions of its owner a result, which stops them from writing. */
export type RunningAcquisitions = Set<readonly Attempt[]>

/** What the tasks of one store share. */
interface Shared {
  readonly inspector: TableServerInspector
  readonly environment: Environment
  readonly lastPoll: LastPoll
  readonly promotionWatch: PromotionWatch
  readonly waitOf: WaitOf
  readonly running: RunningAcquisitions
  /** Whether statements may change the session's `LAST_INSERT_ID()`, which an application could be about to read. */
  readonly isDedicated: boolean
  /** Present if the client lends connections. */
  readonly gaps: LockedGaps | undefined
  /** Present if the application shares the connections. */
  readonly database: DatabaseBinding | undefined
}

export class MysqlTableDialect implements TableDialect {
  readonly #executor: TableExecutor
  readonly #inspector: TableServerInspector
  readonly #environment: Environment
  readonly #lastPoll: LastPoll
  readonly #promotionWatch: PromotionWatch
  readonly #waitOf: WaitOf
  readonly #running: RunningAcquisitions
  readonly #isDedicated: boolean
  readonly #gaps: LockedGaps | undefined
  readonly #database: DatabaseBinding | undefined
  readonly #connection: PooledConnection<TableReply> | undefined

  constructor(
    executor: TableExecutor,
    { inspector, environment, lastPoll, promotionWatch, waitOf, running, isDedicated, gaps, database }: Shared,
    connection?: PooledConnection<TableReply>,
  ) {
    this.#executor = executor
    this.#inspector = inspector
    this.#environment = environment
    this.#lastPoll = lastPoll
    this.#promotionWatch = promotionWatch
    this.#waitOf = waitOf
    this.#running = running
    this.#isDedicated = isDedicated
    this.#gaps = gaps
    this.#database = database
    this.#connection = connection
  }

  get records(): RecordTable {
    return tableRecords(this.#executor)
  }

  get sessionLocks(): SessionLockQueries {
    return sessionLockQueries(this.#executor, this.#inspector, (fence) =>
      this.#creatingTables(() => this.#raiseAbove(fence)),
    )
  }

  /** The pruned fence applies only to keys that have no row, and the floor only where the primary is recorded. */
  async #raiseAbove(fence: bigint): Promise<void> {
    await this.#executor.write(sql.raisePrunedFence(fence))
    if (!this.#inspector.hasOneWriter) return
    await this.#recordPrimary(undefined)
    await raiseFloor(this.#executor, this.#environment.clock, fence + 1n)
  }

  async #creatingTables(operation: () => Promise<void>): Promise<void> {
    try {
      await operation()
    } catch (error) {
      if (!isMissingTable(error)) throw error
      await this.#executor.createTables()
      await operation()
    }
  }

  inspectServer(): Promise<TableServer> {
    return this.#inspector.inspect(this.#executor)
  }

  async findPromotion(): Promise<DataLoss | undefined> {
    if (!this.#inspector.hasOneWriter) return undefined
    const rows = await this.#executor.select(sql.readWithServerId([sql.PRIMARY_ID]))
    return latestPromotion(rows.map(sql.parseRow)[0])
  }

  async findMismatches(usage: Usage): Promise<readonly Mismatch[]> {
    return this.#inspector.hasNamedLocks ? findTableMismatches(this.#executor, usage) : []
  }

  async acquire(claims: readonly TableClaim[]): Promise<(TableGrant | Postponed)[]> {
    const batch = claims.map((claim): Attempt => ({ ...claim, id: sql.idOf(claim.key) }))
    this.#running.add(batch)
    try {
      await this.#creatingTables(() => this.#acquire(batch))
    } finally {
      this.#running.delete(batch)
    }
    return batch.map(
      ({ result, record, readAhead }) =>
        (readAhead && record ? { ...result, records: [parseRecordColumn(record)] } : result) as TableGrant | Postponed,
    )
  }

  async #acquire(batch: readonly Attempt[]): Promise<void> {
    const undecided = () => batch.filter(({ result }) => !result)
    const ids = batch.map(({ id }) => id)
    const polled = this.#lastPoll.take(this.#connection?.id, ids)
    let rows = polled ?? (await this.#readWithRecords([...ids, ...batch.flatMap(turnIdsOf)], batch))
    const primary = rows.get(sql.PRIMARY_ID)
    this.#assertOneDatabase(primary)
    let promotions = this.#promotionsIn(rows)
    if (primary && batch.every(isOnJobRecords)) promotions ??= storedPromotions(primary)
    refuseReserved(batch, rows)
    for (let rounds = 0; ; rounds++) {
      // A poll was read before this call began, so no TTL may be counted from it.
      if (rows !== polled) for (const attempt of batch) attempt.first ??= rows.get(attempt.id)
      if (selectWriters(undecided(), rows).size === 0) break
      await pauseAfterConflict(this.#environment.clock, rounds)
      promotions ??= await this.#recordPrimary(primary)
      for (const attempt of undecided()) attempt.result = this.#delay(attempt, rows, promotions)
      const writers = selectWriters(undecided(), rows)
      if (writers.size === 0) break
      const version = await this.#writeGrants([...writers.values()], rows, promotions)
      if (undecided().length === 0) break
      const seen = rows
      const expectedId = promotions.serverId
      rows = await this.#readBack([...writers.keys()], expectedId)
      // This read reaches the primary, so it also reveals a promotion that a replica without `read_only` has hidden.
      const isPromoted = rows.values().some(({ serverId }) => serverId !== undefined && serverId !== expectedId)
      if (isPromoted) {
        promotions = { ...(await this.#recordPrimary(primary)), isLate: true }
        await this.#undoEarlyGrants(writers, seen, promotions)
      }
      for (const attempt of writers.values()) confirmGrant(attempt, version, seen.get(attempt.id), rows.get(attempt.id))
      // In the first round, `seen` may predate this call or come from a replica, so a higher token proves nothing.
      if (rounds > 0) refuseOvertaken(undecided(), seen, rows)
    }
    for (const attempt of batch) this.#checkGrant(attempt, primary, promotions ?? NO_PROMOTIONS)
  }

  #assertOneDatabase(row: sql.LeaseRow | undefined): void {
    const refusal = this.#database?.check(row?.database)
    if (refusal) throw refusal
  }

  /** Returns what remains of the wait after a promotion. A request that repeats its own grant does not wait. */
  #waitLeftMs(attempt: Attempt, rows: Rows, promotions: Promotions): number {
    return rows.get(attempt.id)?.holding ? 0 : waitLeftMs(this.#waitOf(attempt), promotions)
  }

  /** Returns the result of an attempt that a promotion delays. A job can record its end without waiting for a scan. */
  #delay(attempt: Attempt, rows: Rows, promotions: Promotions): Attempt['result'] {
    if (promotions.countAfterScan !== undefined && !isOnJobRecords(attempt)) return { kind: 'postponed' }
    const leftMs = this.#waitLeftMs(attempt, rows, promotions)
    return leftMs > 0 ? promotionRefusal(leftMs) : undefined
  }

  /** Frees the keys that were granted before a promotion came to light, and removes them from `writers`. */
  async #undoEarlyGrants(writers: Map<string, Attempt>, seen: Rows, promotions: Promotions): Promise<void> {
    const early = [...writers.values()].filter((attempt) => this.#waitLeftMs(attempt, seen, promotions) > 0)
    await this.#writeBatch(sql.release, early, this.#newVersion())
    for (const attempt of early) {
      attempt.result = { kind: 'postponed' }
      writers.delete(attempt.id)
    }
  }

  /**
   * If a proxy sends reads to the former primary, a promotion is noticed only after a grant has been written. That
   * grant is postponed too, because nothing else would start the scan. The repeated request then renews the lease.
   */
  #checkGrant(attempt: Attempt, primary: sql.LeaseRow | undefined, promotions: Promotions): void {
    if (attempt.result?.kind !== 'granted' || isOnJobRecords(attempt)) return
    this.#promotionWatch.onGrant(attempt.key, attempt.result.fence, primary, promotions)
    if (promotions.countAfterScan !== undefined) attempt.result = { kind: 'postponed' }
  }

  async #recordPrimary(primary: sql.LeaseRow | undefined): Promise<Promotions> {
    if (!primary) await this.#executor.write(sql.insertPrimary(this.#newVersion()))
    return recordPrimary(this.#executor, this.#environment.clock, this.#promotionWatch)
  }

  async prepareGrants(fenceFloor: bigint, previous?: Promotions): Promise<Promotions | undefined> {
    const step = { fenceFloor, unsaved: previous?.unsaved }
    const promotions = await recordPrimary(this.#executor, this.#environment.clock, this.#promotionWatch, step)
    return promotions.countAfterScan === undefined ? undefined : promotions
  }

  #readBack(ids: readonly string[], expectedId: bigint | undefined): Promise<Map<string, sql.LeaseRow>> {
    return this.#rowsById(expectedId === undefined ? sql.readCommitted(ids) : sql.readWithServerId(ids, 'FOR UPDATE'))
  }

  /** A record table that is missing, locked or forbidden is left for the holder's own read to report. */
  #readWithRecords(ids: readonly string[], batch: readonly Attempt[]): Promise<Map<string, sql.LeaseRow>> {
    const wanted = batch.filter(({ readAhead }) => readAhead).map(({ id }) => id)
    if (wanted.length === 0 || !this.#inspector.hasOneWriter) return this.#readForGrant(ids)
    return this.#executor.select(sql.readWithRecords([...ids, sql.PRIMARY_ID], wanted, RECORD_COLUMN)).then(
      (rows) => new Map(rows.map(sql.parseRow).map((row) => [row.id, row])),
      (error) => (serverErrno(error) ? this.#readForGrant(ids) : Promise.reject(error)),
    )
  }

  #readForGrant(ids: readonly string[]): Promise<Map<string, sql.LeaseRow>> {
    return this.#rowsById(this.#inspector.hasOneWriter ? sql.readWithServerId([...ids, sql.PRIMARY_ID]) : sql.read(ids))
  }

  #promotionsIn(rows: Rows): Promotions | undefined {
    return this.#inspector.hasOneWriter ? knownPromotions(rows.get(sql.PRIMARY_ID)) : NO_PROMOTIONS
  }

  async handOver(ref: ClaimRef, claim: TableClaim): Promise<TableGrant | null> {
    // Without a row count, a later change to the row would hide whether the old lease was still held.
    if (!this.#executor.canCount) return null
    // The read would only delay the release for which another store is waiting.
    if (reservedRefusal(claim, this.#lastPoll.rows ?? new Map())) return null
    const id = sql.idOf(ref.key)
    const rows = await this.#readForGrant([id, ...turnIdsOf(claim)])
    const [row, promotions] = [rows.get(id), this.#promotionsIn(rows)]
    if (!row?.holding || row.owner !== sql.ownerHash(ref.owner) || promotions === undefined) return null
    const waitMs = this.#waitOf(claim)
    if (waitLeftMs(waitMs, promotions) > 0 || isNewLongestWait(waitMs, promotions)) return null
    if (this.#database?.check(row.database)) return null
    const refusal = reservedRefusal(claim, rows)
    if (refusal) return (await this.#releaseAll([{ ...ref, id, keepMs: 0 }])) ? refusal : null
    const [seen, version] = [{ ...withFloor(claim, promotions), id, row }, this.#newVersion()]
    // Any server that has this version of the row can hand it over, because no lost lease can have followed it.
    const { count } = promotions
    const reply = await this.#executor.write(sql.grant([seen], version, this.#isDedicated, { count }, 'held'))
    if (reply.affectedRows === 0) return null
    const fence =
      this.#isDedicated && reply.insertId ? sql.grantedFence(seen, reply.insertId) : await this.#fenceOf(id, version)
    this.#promotionWatch.onGrant(claim.key, fence, rows.get(sql.PRIMARY_ID), promotions)
    return { kind: 'granted', fence }
  }

  /** Reads the token of a grant that has written `version`. */
  async #fenceOf(id: string, version: string): Promise<bigint> {
    // A lock wait must not reach the caller, who would conclude that nothing was written.
    const [written] = await this.#rows(sql.readCommitted([id])).catch(() => [])
    if (written?.version === version) return written.fence
    throw new StoreError(`${this.#executor.location}: a grant could not be confirmed`, 'unknown')
  }

  /** Grants free keys, and renews the leases of repeated requests. Returns the version of the rows that changed. */
  async #writeGrants(attempts: readonly Attempt[], rows: Rows, promotions: Promotions): Promise<string> {
    const waitMs = Math.max(...attempts.map(this.#waitOf))
    if (isNewLongestWait(waitMs, promotions)) await this.#executor.write(sql.recordWait(waitMs))
    const inserted = { version: this.#newVersion(), fence: 0n, fenceFloor: 0n, holding: null }
    for (const attempt of attempts) attempt.record = rows.get(attempt.id)?.record
    const missing = attempts.filter(({ id }) => !rows.has(id))
    await this.#insert(missing, inserted.version)
    const seen = attempts
      .filter(({ result }) => !result)
      .map((attempt) => ({ ...attempt, attempt, row: rows.get(attempt.id) ?? inserted }))
    const free = seen.filter(({ row }) => !row.holding).map((each) => withFloor(each, promotions))
    const repeated = seen.filter(({ row }) => row.holding)
    const version = this.#newVersion()
    if (free.length > 0) {
      const reportsBase = this.#isDedicated && this.#executor.canCount
      const { affectedRows, insertId } = await this.#executor.write(sql.grant(free, version, reportsBase, promotions))
      if (reportsBase && insertId && affectedRows === free.length)
        for (const each of free) each.attempt.result = { kind: 'granted', fence: sql.grantedFence(each, insertId) }
    }
    const renewals = repeated.map((each) => ({ ...each, fence: each.row.fence }))
    await this.#writeBatch(sql.renew, renewals, version)
    return version
  }

  async reserve(reservations: readonly Reservation[], storeId: string): Promise<void> {
    const batch = reservations.map((each) => {
      const key = reservationKey(each.key)
      return { ...each, key, id: sql.idOf(key) }
    })
    const version = this.#newVersion()
    await this.#insert(
      batch.filter(({ lifetimeMs }) => lifetimeMs > 0),
      version,
    )
    await this.#executor.write(sql.reserve(batch, storeId, version))
  }

  async renew(batch: readonly HeldRef[]): Promise<TableRenewal[]> {
    const outcomes: TableRenewal[] = []
    const read = this.#inspector.hasOneWriter ? sql.readRenewed : sql.readCommitted
    let pending = batch.map((held, index) => ({ ...held, index, id: sql.idOf(held.key) }))
    let first: Map<string, sql.LeaseRow> | undefined
    for (let attempts = 0; pending.length > 0; attempts++) {
      await pauseAfterConflict(this.#environment.clock, attempts)
      const version = this.#newVersion()
      await this.#executor.write(sql.renew(pending, version)).catch(emptyIfMissing)
      const rows = await this.#rowsById(read(pending.map(({ id }) => id)))
      first ??= rows
      for (const held of pending) {
        const row = rows.get(held.id)
        const reason = lossReason(held, row)
        if (reason) outcomes[held.index] = { kind: 'lost', reason }
        else if (row && (row.version === version || isRenewedSince(first.get(held.id), row, held)))
          outcomes[held.index] = {
            kind: 'renewed',
            fence: held.fence,
            ttlMs: held.ttlMs,
            ...(row.serverId !== undefined && { isServerUnrecorded: true }),
          }
      }
      // The others were last written by an overlapping renewal, whose expiry may be earlier than this one's.
      pending = pending.filter(({ index }) => !outcomes[index])
    }
    return outcomes
  }

  async check(batch: readonly HeldRef[]): Promise<(LossReason | null)[]> {
    const rows = await this.#rowsById(sql.readCommitted(batch.map(({ key }) => sql.idOf(key))))
    return batch.map((held) => lossReason(held, rows.get(sql.idOf(held.key))))
  }

  async transfer(adoption: Adoption): Promise<void> {
    await this.#executor.write(sql.transfer(adoption, this.#newVersion())).catch(emptyIfMissing)
  }

  release(batch: readonly ClaimRef[]): Promise<boolean[]> {
    return this.keep(batch.map(({ key, owner }) => ({ key, owner, keepMs: 0 })))
  }

  async keep(requests: readonly KeepRequest[]): Promise<boolean[]> {
    const batch = requests.map((request) => ({ ...request, id: sql.idOf(request.key) }))
    const owners = new Map(batch.map(({ id, owner }) => [id, owner]))
    for (const attempt of [...this.#running].flat())
      if (owners.get(attempt.id) === attempt.owner) attempt.result ??= { kind: 'held' }
    if (await this.#releaseAll(batch)) return batch.map(() => true)
    const rows = await this.#rowsById(sql.readCommitted([...owners.keys()]))
    const kept: typeof batch = []
    const freed: typeof batch = []
    const wasHeld = batch.map((request) => {
      const row = rows.get(request.id)
      if (!row || (row.holding && row.owner !== sql.ownerHash(request.owner))) return false
      if (row.holding && request.keepMs > 0) kept.push(request)
      else freed.push(request)
      return row.holding !== null
    })
    const version = this.#newVersion()
    // If the second statement is blocked, a repeat of this batch must still find its leases.
    await this.#writeBatch(sql.release, freed, version)
    await this.#writeBatch(sql.keep, kept, version)
    return wasHeld
  }

  /** Saves a read in the usual case, in which every lease is still held. Returns `false` if it changed nothing. */
  async #releaseAll(batch: readonly sql.Identified<KeepRequest>[]): Promise<boolean> {
    if (!this.#executor.canCount || batch.some(({ keepMs }) => keepMs > 0)) return false
    const statement = sql.releaseAll(batch, this.#newVersion())
    const { affectedRows: freed } = await this.#executor.write(statement).catch((error: unknown) => {
      if (isMissingTable(error) || UNSUPPORTED.includes(serverErrno(error))) return { affectedRows: 0 }
      throw error
    })
    if (freed === 0 || freed === batch.length) return freed > 0
    throw new StoreError(`${this.#executor.location}: leases changed while they were being released`, 'unknown')
  }

  async read(keys: readonly Key[]): Promise<(Holding | null)[]> {
    const ids = keys.map(sql.idOf)
    const rows = await this.#rowsById(sql.read(ids))
    return ids.map((id) => rows.get(id)?.holding ?? null)
  }

  async poll(keys: readonly Key[]): Promise<(Holding | null)[]> {
    if (keys.length > MAX_READ_AHEAD) return this.read(keys)
    const ids = keys.map(sql.idOf)
    const turnIds = keys.filter(({ namespace }) => namespace).map((key) => sql.idOf(reservationKey(key)))
    const rows = await this.#readForGrant([...new Set([...ids, ...turnIds])])
    this.#lastPoll.set(this.#connection?.id, rows)
    return ids.map((id) => rows.get(id)?.holding ?? null)
  }

  async list(namespace: string, prefix: string, range: PageRange): Promise<Page<Holding>> {
    const [[end = null] = []] = await this.#executor.select(sql.listEnd(range)).catch(emptyIfMissing)
    const rows = await this.#rows(sql.list(namespace, prefix, range.after, end))
    return { values: rows.flatMap(({ holding }) => holding ?? []), next: rows[MAX_PAGE_HOLDINGS - 1]?.id ?? end }
  }

  async revoke(key: Key, force: boolean, onlyFence?: bigint): Promise<boolean> {
    const [row] = await this.#rows(sql.readCommitted([sql.idOf(key)]))
    if (!row?.holding || row.fence !== (onlyFence ?? row.fence)) return false
    await this.#executor.write(sql.revoke(row, force, this.#newVersion()))
    return true
  }

  /** The result includes rows that were spared because they had just been granted again. */
  async prune(limit: number): Promise<number> {
    const ended = await this.#executor.select(sql.findEnded(limit)).catch(emptyIfMissing)
    if (ended.length === 0) return 0
    let highest = 0n
    for (const [, fence = 0] of ended) if (BigInt(fence) > highest) highest = BigInt(fence)
    await this.#executor.write(sql.raisePrunedFence(highest))
    const [[committed = 0] = []] = await this.#executor.select(sql.READ_PRUNED_FENCE)
    const ids = ended.map(([id = '']) => id.toLowerCase())
    while (ids.length > 0) {
      const some = ids.splice(0, DELETE_BATCH)
      const unlocked = (await this.#findUnlocked(some)) ?? some
      if (unlocked.length === 0) continue
      const { hinted, limited } = sql.deleteEnded(unlocked, BigInt(committed))
      await this.#executor.write(hinted).catch((error: unknown) => {
        // Under `sql_safe_updates`, MariaDB can reject a deletion that has no limit.
        if (serverErrno(error) !== ERRNO.unsafeUpdate) throw error
        return this.#executor.write(limited)
      })
    }
    return ended.length
  }

  async findLocked(keys: readonly Key[]): Promise<boolean[]> {
    const ids = keys.map(sql.idOf)
    const unlocked = new Set((await this.#findUnlocked(ids)) ?? ids)
    const others = ids.filter((id) => !unlocked.has(id))
    const existing = others.length > 0 ? await this.#rowsById(sql.read(others)) : undefined
    return ids.map((id) => !unlocked.has(id) && Boolean(existing?.has(id) || this.#gaps?.covers(id)))
  }

  async testCommit(key: Key): Promise<void> {
    await this.#executor.write(sql.testCommit(key, this.#newVersion())).catch(emptyIfMissing)
  }

  async countStalledCommits(minMs: number): Promise<number> {
    const rows = await this.#executor
      .select(sql.countStalledCommits(minMs))
      .catch((error: unknown) => (serverErrno(error) === 0 ? Promise.reject(error) : []))
    return Number(rows[0]?.[0] ?? 0)
  }

  /** Returns `null` if the server cannot skip locked rows. */
  async #findUnlocked(ids: readonly string[]): Promise<string[] | null> {
    if (!this.#executor.canSkipLocked) return null
    return (await this.#rows(sql.findUnlocked(ids))).map(({ id }) => id)
  }

  #insert(batch: readonly sql.Identified<Pick<ClaimRef, 'key'>>[], version: string): Promise<void> {
    const send = () => this.#writeBatch(sql.insert, batch, version)
    const [connection, { canInsertionsHang, roundTripMs }] = [this.#connection, this.#executor]
    if (batch.length === 0 || !canInsertionsHang || !connection || !this.#gaps) return send()
    return this.#gaps.insert({ ids: batch.map(({ id }) => id), version, connection, roundTripMs, send })
  }

  async #writeBatch<T>(
    build: (batch: readonly T[], version: string) => Statement,
    batch: readonly T[],
    version: string,
  ) {
    if (batch.length > 0) await this.#executor.write(build(batch, version))
  }

  async #rows(statement: Statement): Promise<sql.LeaseRow[]> {
    return (await this.#executor.select(statement).catch(emptyIfMissing)).map(sql.parseRow)
  }

  async #rowsById(statement: Statement): Promise<Map<string, sql.LeaseRow>> {
    return new Map((await this.#rows(statement)).map((row) => [row.id, row]))
  }

  #newVersion(): string {
    return sql.versionOf(this.#environment.random.id())
  }
}

const turnIdsOf = ({ key, yieldsExceptTo }: TableClaim): string[] =>
  yieldsExceptTo ? [sql.idOf(reservationKey(key))] : []

function reservedRefusal(claim: TableClaim, rows: Rows): TableGrant | undefined {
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

/**
 * Returns whether the owner has a full TTL, counted from the first read of the current call. Without this test,
 * overlapping calls of one owner could overwrite each other's versions indefinitely.
 */
function isRenewedSince(first: sql.LeaseRow | undefined, row: sql.LeaseRow, request: Claim | HeldRef): boolean {
  if (!first || row.holding?.state !== 'held' || row.owner !== sql.ownerHash(request.owner)) return false
  const hasFloor = row.fence >= request.fenceFloor || row.fenceFloor >= request.fenceFloor
  return hasFloor && row.expiresAtUs >= first.readAtUs + (request.ttlMs + request.lockDelayMs) * 1_000
}

function lossReason(held: HeldRef, row: sql.LeaseRow | undefined): LossReason | null {
  if (!row?.holding) return 'missing'
  if (row.owner !== sql.ownerHash(held.owner) || row.fence !== held.fence) return 'taken'
  return row.holding.state === 'held' ? null : 'revoked'
}

/**
 * Refuses the attempts that `rows` rule out, and returns those that write, by row ID. Of several requests for one key,
 * only the first writes. The next round refuses the others.
 */
function selectWriters(attempts: readonly Attempt[], rows: Rows): Map<string, Attempt> {
  const writers = new Map<string, Attempt>()
  for (const attempt of attempts) {
    attempt.result = refusalOf(attempt, rows.get(attempt.id))
    if (!attempt.result && !writers.has(attempt.id)) writers.set(attempt.id, attempt)
  }
  return writers
}
