/**
 * The operations of the MySQL table store. MySQL has no `UPDATE … RETURNING` and some clients hide row counts, so every
 * write sets a random version, and a grant or renewal counts only if its effect is read back.
 */

import { StoreError } from '../../errors.js'
import type { Environment } from '../../runtime/environment.js'
import type { Adoption, Claim, ClaimRef, HeldRef, Holding, Key, LossReason, RenewOutcome } from '../../store.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import type { RecordTable } from '../shared/record-table.js'
import type { TableDialect, TableGrant, TableServer } from '../sql-table/dialect.js'
import type { TableSettings } from '../sql-table/options.js'
import { tableRecords } from './records.js'
import { serverErrno, type TableClient } from './table-client.js'
import { isMissingTable, TableExecutor } from './table-executor.js'
import { TableServerInspector } from './table-server.js'
import * as sql from './table-statements.js'

/** MariaDB turns a list of 1,000 values into a join, which may lock the whole table. */
const DELETE_BATCH = 500
/** Under `sql_safe_updates`, MariaDB can reject a deletion that has no limit. */
const UNSAFE_UPDATE = 1175

export class MysqlTableDialect implements TableDialect {
  readonly name = 'mysql-table'
  readonly location: string
  readonly isPoolExhausted: () => boolean | undefined
  readonly records: RecordTable
  readonly #executor: TableExecutor
  readonly #inspector: TableServerInspector
  readonly #environment: Environment
  /** The running acquisitions by key and owner. A release removes the entry, which stops them from writing. */
  readonly #acquiring = new Map<string, { count: number }>()

  constructor(client: TableClient, { location = client.location, environment }: TableSettings) {
    this.location = location
    this.isPoolExhausted = client.isPoolExhausted
    this.#environment = environment
    this.#executor = new TableExecutor(client, location, environment.clock)
    this.records = tableRecords(this.#executor)
    this.#inspector = new TableServerInspector(this.#executor)
  }

  inspectServer(): Promise<TableServer> {
    return this.#inspector.inspect()
  }

  async acquire(claim: Claim): Promise<TableGrant> {
    const id = sql.idOf(claim.key)
    const name = id + claim.owner
    const running = this.#acquiring.get(name) ?? { count: 0 }
    running.count++
    this.#acquiring.set(name, running)
    const isWanted = () => this.#acquiring.get(name) === running
    try {
      return await this.#acquire(id, claim, isWanted)
    } catch (error) {
      if (!isMissingTable(error)) throw error
      await this.#executor.createTables()
      return await this.#acquire(id, claim, isWanted)
    } finally {
      if (--running.count === 0 && isWanted()) this.#acquiring.delete(name)
    }
  }

  async #acquire(id: string, claim: Claim, isWanted: () => boolean): Promise<TableGrant> {
    let [row] = await this.#rows(sql.read([id]))
    let first = row
    for (let attempts = 1; ; attempts++) {
      const holding = row?.holding
      if (holding && (holding.state !== 'held' || row?.owner !== sql.ownerHash(claim.owner)))
        return { kind: 'held', retryAfterMs: holding.remainingMs, ...(holding.label ? { holder: holding.label } : {}) }
      const seen = row ?? { id, version: this.#newVersion(), fence: 0n }
      if (!row) await this.#executor.write(sql.insert(id, claim.key, seen.version))
      if (!isWanted()) throw new StoreError(`${this.location}: the request was released before it finished`, 'unknown')
      const version = this.#newVersion()
      await this.#executor.write(
        holding ? sql.renew([{ ...claim, id, fence: seen.fence }], version) : sql.grant(seen, claim, version),
      )
      row = (await this.#rows(sql.readCommitted([id])))[0]
      first ??= row
      if (row && (row.version === version || isRenewedSince(first, row, claim)))
        return { kind: 'granted', fence: row.fence }
      await pauseAfterConflict(this.#environment.clock, attempts)
    }
  }

  async renew(batch: readonly HeldRef[]): Promise<RenewOutcome[]> {
    const outcomes: RenewOutcome[] = []
    let pending = batch.map((held, index) => ({ ...held, index, id: sql.idOf(held.key) }))
    let first: Map<string, sql.LeaseRow> | undefined
    for (let attempts = 0; pending.length > 0; attempts++) {
      await pauseAfterConflict(this.#environment.clock, attempts)
      const version = this.#newVersion()
      await this.#executor.write(sql.renew(pending, version)).catch(emptyIfMissing)
      const rows = await this.#rowsById(sql.readCommitted(pending.map(({ id }) => id)))
      first ??= rows
      for (const held of pending) {
        const row = rows.get(held.id)
        const reason = lossReason(held, row)
        if (reason) outcomes[held.index] = { kind: 'lost', reason }
        else if (row && (row.version === version || isRenewedSince(first.get(held.id), row, held)))
          outcomes[held.index] = { kind: 'renewed', fence: held.fence, ttlMs: held.ttlMs }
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

  async release({ key, owner }: ClaimRef, keepMs: number): Promise<boolean> {
    const id = sql.idOf(key)
    this.#acquiring.delete(id + owner)
    const [row] = await this.#rows(sql.readCommitted([id]))
    if (!row || (row.holding && row.owner !== sql.ownerHash(owner))) return false
    const version = this.#newVersion()
    await this.#executor.write(
      row.holding && keepMs > 0 ? sql.keep(id, owner, keepMs, version) : sql.release(id, owner, version),
    )
    return row.holding !== null
  }

  async read(keys: readonly Key[]): Promise<(Holding | null)[]> {
    const ids = keys.map(sql.idOf)
    const rows = await this.#rowsById(sql.read(ids))
    return ids.map((id) => rows.get(id)?.holding ?? null)
  }

  async list(namespace: string, prefix: string): Promise<Holding[]> {
    return (await this.#rows(sql.list(namespace, prefix))).flatMap(({ holding }) => holding ?? [])
  }

  async revoke(key: Key, force: boolean): Promise<boolean> {
    const [row] = await this.#rows(sql.readCommitted([sql.idOf(key)]))
    if (!row?.holding) return false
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
    const ids = ended.map(([id = '']) => id)
    while (ids.length > 0) {
      const { hinted, limited } = sql.deleteEnded(ids.splice(0, DELETE_BATCH), BigInt(committed))
      await this.#executor.write(hinted).catch((error: unknown) => {
        if (serverErrno(error) !== UNSAFE_UPDATE) throw error
        return this.#executor.write(limited)
      })
    }
    return ended.length
  }

  async #rows(text: string): Promise<sql.LeaseRow[]> {
    return (await this.#executor.select(text).catch(emptyIfMissing)).map(sql.parseRow)
  }

  async #rowsById(text: string): Promise<Map<string, sql.LeaseRow>> {
    return new Map((await this.#rows(text)).map((row) => [row.id, row]))
  }

  #newVersion(): string {
    return sql.versionOf(this.#environment.random.id())
  }
}

function emptyIfMissing(error: unknown): never[] {
  if (isMissingTable(error)) return []
  throw error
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
