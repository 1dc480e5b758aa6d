/** The reads and writes of the lease table that several operations share. */

import { StoreError } from '../../../errors.js'
import type { Environment } from '../../../runtime/environment.js'
import type { Claim, ClaimRef, HeldRef } from '../../../store.js'
import type { PooledConnection } from '../../sql-table/client.js'
import type { KeepRequest } from '../../sql-table/dialect.js'
import type { WaitOf } from '../../sql-table/promotion-wait.js'
import { serverErrno } from '../errors.js'
import type { TableReply } from './client.js'
import type { DatabaseBinding } from './database.js'
import { emptyIfMissing, isMissingTable, type TableExecutor, UNSUPPORTED } from './executor.js'
import type { LastPoll } from './last-poll.js'
import type { Statement } from './lock-waits.js'
import type { LockedGaps } from './locked-gaps.js'
import { knownPromotions, NO_PROMOTIONS, type Promotions, type PromotionWatch, recordPrimary } from './promotions.js'
import type { TableServerInspector } from './server-info.js'
import * as sql from './statements.js'

/** Rows by ID. */
export type Rows = ReadonlyMap<string, sql.LeaseRow>

/** What the tasks of one store share. */
export interface Shared {
  readonly inspector: TableServerInspector
  readonly environment: Environment
  readonly lastPoll: LastPoll
  readonly promotionWatch: PromotionWatch
  readonly waitOf: WaitOf
  /** Whether statements may change the session's `LAST_INSERT_ID()`, which an application could be about to read. */
  readonly isDedicated: boolean
  /** Present if the client lends connections. */
  readonly gaps: LockedGaps | undefined
  /** Present if the application shares the connections. */
  readonly database: DatabaseBinding | undefined
}

/** The table, as one task of the store reaches it. */
export class LeaseTable {
  readonly executor: TableExecutor
  readonly shared: Shared
  readonly connection: PooledConnection<TableReply> | undefined

  constructor(executor: TableExecutor, shared: Shared, connection: PooledConnection<TableReply> | undefined) {
    this.executor = executor
    this.shared = shared
    this.connection = connection
  }

  readForGrant(ids: readonly string[]): Promise<Map<string, sql.LeaseRow>> {
    return this.readById(
      this.shared.inspector.hasOneWriter ? sql.readWithServerId([...ids, sql.PRIMARY_ID]) : sql.read(ids),
    )
  }

  promotionsIn(rows: Rows): Promotions | undefined {
    return this.shared.inspector.hasOneWriter ? knownPromotions(rows.get(sql.PRIMARY_ID)) : NO_PROMOTIONS
  }

  async recordPrimary(primary: sql.LeaseRow | undefined): Promise<Promotions> {
    if (!primary) await this.executor.write(sql.insertPrimary(this.newVersion()))
    return recordPrimary(this.executor, this.shared.environment.clock, this.shared.promotionWatch)
  }

  /** Saves a read in the usual case, in which every lease is still held. Returns `false` if it changed nothing. */
  async releaseAll(batch: readonly sql.Identified<KeepRequest>[]): Promise<boolean> {
    if (!this.executor.canCount || batch.some(({ keepMs }) => keepMs > 0)) return false
    const statement = sql.releaseAll(batch, this.newVersion())
    const { affectedRows: freed } = await this.executor.write(statement).catch((error: unknown) => {
      if (isMissingTable(error) || UNSUPPORTED.includes(serverErrno(error))) return { affectedRows: 0 }
      throw error
    })
    if (freed === 0 || freed === batch.length) return freed > 0
    throw new StoreError(`${this.executor.location}: leases changed while they were being released`, 'unknown')
  }

  insert(batch: readonly sql.Identified<Pick<ClaimRef, 'key'>>[], version: string): Promise<void> {
    const send = () => this.writeBatch(sql.insert, batch, version)
    const [connection, { canInsertionsHang, roundTripMs }] = [this.connection, this.executor]
    if (batch.length === 0 || !canInsertionsHang || !connection || !this.shared.gaps) return send()
    return this.shared.gaps.insert({ ids: batch.map(({ id }) => id), version, connection, roundTripMs, send })
  }

  async writeBatch<T>(
    build: (batch: readonly T[], version: string) => Statement,
    batch: readonly T[],
    version: string,
  ) {
    if (batch.length > 0) await this.executor.write(build(batch, version))
  }

  async read(statement: Statement): Promise<sql.LeaseRow[]> {
    return (await this.executor.select(statement).catch(emptyIfMissing)).map(sql.parseRow)
  }

  async readById(statement: Statement): Promise<Map<string, sql.LeaseRow>> {
    return new Map((await this.read(statement)).map((row) => [row.id, row]))
  }

  newVersion(): string {
    return sql.versionOf(this.shared.environment.random.id())
  }
}

/**
 * Returns whether the owner has a full TTL, counted from the first read of the current call. Without this test,
 * overlapping calls of one owner could overwrite each other's versions indefinitely.
 */
export function isRenewedSince(first: sql.LeaseRow | undefined, row: sql.LeaseRow, request: Claim | HeldRef): boolean {
  if (!first || row.holding?.state !== 'held' || row.owner !== sql.ownerHash(request.owner)) return false
  const hasFloor = row.fence >= request.fenceFloor || row.fenceFloor >= request.fenceFloor
  return hasFloor && row.expiresAtUs >= first.readAtUs + (request.ttlMs + request.lockDelayMs) * 1_000
}
