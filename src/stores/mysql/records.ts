/** The record table, for both kinds of lease. As in the lease table, values are hexadecimal literals or integers. */

import { StoreUnsafeError } from '../../errors.js'
import type { HeldRef, Key } from '../../store.js'
import { MAX_RECORD_READS } from '../shared/record-listing.js'
import type {
  AccessProblem,
  PageRequest,
  RecordPage,
  RecordRef,
  RecordTable,
  RecordWrite,
} from '../shared/record-table.js'
import { TABLE_STALL_MS } from '../sql-session/backend.js'
import type { QueryResult } from '../sql-session/driver.js'
import type { Executor } from '../sql-session/operations.js'
import { brief } from './brief.js'
import { describeError, ERRNO, serverErrno } from './errors.js'
import { privilegesOn } from './grants.js'
import { lockOf } from './keys.js'
import { SELECT_GRANTEE } from './privileges.js'
import { CREATE_RECORD_TABLE, describeSetup, READ_WRITE, RECORDS as TABLE } from './setup.js'
import { emptyIfMissing, isMissingTable, type TableExecutor } from './table/executor.js'
import {
  forUpdate,
  type NoWaitSyntax,
  type Statement,
  select,
  selectHint,
  selectPage,
  textOf,
  write,
} from './table/lock-waits.js'
import {
  after,
  BY_ID,
  bytes,
  type Identified,
  idBetween,
  idIn,
  idOf,
  isOwned,
  LEASES,
  NOW,
  pageEnd,
  perRow,
} from './table/statements.js'

const DENIED = [ERRNO.tableAccessDenied, ERRNO.columnAccessDenied, ERRNO.databaseAccessDenied]
const LOCK_CONFLICTS = [ERRNO.lockWaitTimeout, ERRNO.deadlock, ERRNO.statementTimeout, ERRNO.statementTimeoutMariadb]

export const isLockConflict = (error: unknown): boolean => LOCK_CONFLICTS.includes(serverErrno(error))

const BY_RECORD_ID = `${TABLE} FORCE INDEX (PRIMARY)`
const LIVE_ROWS = `LOWER(HEX(id)) AS a, HEX(value) AS b FROM ${BY_RECORD_ID} WHERE expires_at > ${NOW}`
const FIND_TABLE =
  "SELECT COALESCE(DATABASE(), '') AS a, CONCAT(COUNT(*)) AS b FROM information_schema.tables " +
  `WHERE table_schema = DATABASE() AND table_name = '${TABLE}'`
const fromHex = (hex = ''): string => Buffer.from(hex, 'hex').toString()

/** A column for a query on the lease table: `=` and the key's record in hexadecimal, or `-` if it has none. */
export const RECORD_COLUMN =
  `COALESCE((SELECT CONCAT('=', HEX(r.value)) FROM ${TABLE} r ` +
  `WHERE r.id = ${LEASES}.id AND r.expires_at > ${NOW}), '-')`

export const parseRecordColumn = (text: string): string[] => (text === '-' ? [] : [fromHex(text.slice(1))])

const identified = <T extends RecordRef>(batch: readonly T[]): Identified<T>[] =>
  batch.map((each) => ({ ...each, id: idOf(each.recordKey ?? each.key) }))

interface RecordConnection {
  readonly location: string
  select(statement: Statement | string): Promise<QueryResult['rows']>
  /** Changes the rows `ids`. Returns whether the reply proves that a row was written. */
  write(statement: Statement, ids: readonly string[]): Promise<boolean>
  create(text: string): Promise<unknown>
  /** Builds the clauses that select the `id` of each lease that is held. */
  owned(batch: readonly Identified<HeldRef>[]): { readonly from: string; readonly where: string }
  /** The clause that keeps the selected keys from changing hands during a write. */
  lock(syntax: NoWaitSyntax): string
}

class MysqlRecords implements RecordTable {
  readonly #connection: RecordConnection

  constructor(connection: RecordConnection) {
    this.#connection = connection
  }

  async read(batch: readonly HeldRef[]): Promise<(string[] | null)[]> {
    const rows = await this.#withTable(() => this.#ownedRows(identified(batch))).catch(emptyIfMissing)
    return batch.map((_, i) => {
      const row = rows[i]
      return row ? (row.isLive ? [row.value] : []) : null
    })
  }

  async peek(keys: readonly Key[]): Promise<string[][]> {
    const ids = keys.map(idOf)
    const rows = await this.#selectOnly(select(`${LIVE_ROWS} AND ${idIn(ids)}`, ids.length))
    const values = new Map(rows.map(([id, hex]) => [id, [fromHex(hex)]]))
    return ids.map((id) => values.get(id) ?? [])
  }

  async page({ valuePrefix, valueField, after, rows }: PageRequest): Promise<RecordPage> {
    const [[end = null] = []] = await this.#selectOnly(selectHint(pageEnd(BY_RECORD_ID, { after, rows })))
    const contains = (text: string) => `LOCATE(${bytes(text)}, value) > 0`
    const conditions = [
      idBetween(after, end),
      valueField && `(${contains(valueField.marker + valueField.prefix)} OR NOT (${contains(valueField.marker)}))`,
      valuePrefix && `LEFT(value, ${Buffer.byteLength(valuePrefix)}) = ${bytes(valuePrefix)}`,
    ]
    const found = await this.#selectOnly(
      selectPage(`${LIVE_ROWS} AND ${conditions.filter(Boolean).join(' AND ')}`, MAX_RECORD_READS),
    )
    return { values: found.map(([, hex]) => fromHex(hex)), next: found[MAX_RECORD_READS - 1]?.[0] ?? end }
  }

  async write(requests: readonly RecordWrite[]): Promise<boolean[]> {
    const batch = identified(requests)
    const { from, where } = this.#connection.owned(batch)
    const ids = batch.map(({ id }) => id)
    const body = (syntax: NoWaitSyntax) =>
      `INTO ${TABLE} (id, value, expires_at) SELECT id, ${perRow(batch, ({ value }) => bytes(value))}, ` +
      `${perRow(batch, ({ retainMs }) => after(retainMs))} FROM ${from} WHERE ${where} ` +
      `${this.#connection.lock(syntax)} ` +
      `ON DUPLICATE KEY UPDATE value = VALUES(value), ${TABLE}.expires_at = VALUES(${TABLE}.expires_at)`
    const hasWritten = await this.#withTable(() => this.#connection.write(write('INSERT', body), ids))
    if (batch.length === 1 && hasWritten) return [true]
    return (await this.#ownedRows(batch)).map((row, i) => row?.value === batch[i]?.value)
  }

  async checkAccess(): Promise<AccessProblem | null> {
    const connection = this.#connection
    // Some proxies refuse this statement. The first job then reports a missing privilege.
    const grants = await connection
      .select('SHOW GRANTS')
      .catch((error) => (serverErrno(error) === 0 ? Promise.reject(error) : []))
    const [[database, count] = []] = await connection.select(FIND_TABLE)
    if (!database) throw this.#noDatabaseError()
    const held = privilegesOn(grants, database, TABLE)
    const exists = count !== '0'
    const needed = [...READ_WRITE.split(', '), ...(exists ? [] : ['CREATE'])]
    if (!held || needed.every((privilege) => held.has(privilege))) return null
    // The catalog hides a table from a user who has no privilege on it.
    return { remedy: await this.#describeSetup(READ_WRITE), isMissing: !exists && held.has('SELECT') }
  }

  async prune(limit: number): Promise<number> {
    const isExpired = `expires_at <= ${NOW}`
    const expired = selectHint(`HEX(id) AS a FROM ${TABLE} WHERE ${isExpired} ORDER BY expires_at LIMIT ${limit}`)
    const ids = (await this.#connection.select(expired)).flat()
    const body = () => `FROM ${TABLE} WHERE ${idIn(ids)} AND ${isExpired} ORDER BY id LIMIT ${ids.length}`
    if (ids.length > 0) await this.#connection.write(write('DELETE', body), ids)
    return ids.length
  }

  /** Returns a row for each lease that is held. A locking read sees only committed rows. */
  async #ownedRows(batch: readonly Identified<HeldRef>[]) {
    const { from, where } = this.#connection.owned(batch)
    const body =
      `LOWER(HEX(id)) AS a, HEX(value) AS b, CONCAT(${TABLE}.expires_at > ${NOW}) AS c ` +
      `FROM ${from} LEFT JOIN ${BY_RECORD_ID} USING (id) WHERE ${where}`
    const rows = await this.#connection.select(select(body, batch.length, 'FOR UPDATE'))
    const byId = new Map(rows.map(([id, hex, live]) => [id, { value: fromHex(hex), isLive: live === '1' }]))
    return batch.map(({ id }) => byId.get(id))
  }

  #selectOnly(statement: Statement): Promise<QueryResult['rows']> {
    return this.#connection.select(statement).catch((error) => this.#throwUnlessMissing(error, 'SELECT').then(() => []))
  }

  async #throwUnlessMissing(error: unknown, privileges: string): Promise<void> {
    if (DENIED.includes(serverErrno(error))) throw await this.#setupError('permission denied for', error, privileges)
    if (serverErrno(error) === ERRNO.noDatabaseSelected) throw this.#noDatabaseError()
    if (!isMissingTable(error)) throw error
  }

  #noDatabaseError(): Error {
    return new StoreUnsafeError(
      `${this.#connection.location}: no database is selected for ${TABLE}; add one to the connection settings`,
    )
  }

  async #withTable<T>(use: () => Promise<T>): Promise<T> {
    try {
      return await use()
    } catch (error) {
      await this.#throwUnlessMissing(error, READ_WRITE)
    }
    await this.#connection.create(CREATE_RECORD_TABLE).catch(async (error: unknown) => {
      throw serverErrno(error) === 0 || isLockConflict(error)
        ? error
        : await this.#setupError('could not create', error, READ_WRITE)
    })
    return use()
  }

  async #setupError(problem: string, error: unknown, privileges: string): Promise<Error> {
    const { location } = this.#connection
    const { cause } = error as Error
    const setup = await this.#describeSetup(privileges)
    return new StoreUnsafeError(`${location}: ${problem} table ${TABLE} (${describeError(cause)}). ${setup}`, { cause })
  }

  async #describeSetup(privileges: string): Promise<string> {
    return describeSetup([], { [TABLE]: privileges }, await this.#connection.select(SELECT_GRANTEE))
  }
}

export const tableRecords = (executor: TableExecutor): RecordTable =>
  new MysqlRecords({
    location: executor.location,
    select: (statement) => executor.select(statement),
    write: async (statement) => Number((await executor.write(statement)).affectedRows) > 0 && executor.canCount,
    create: (text) => executor.create([text]),
    owned: (batch) => ({ from: BY_ID, where: isOwned(batch) }),
    lock: forUpdate,
  })

/** After a switchover, the new primary knows nothing of the session's locks. The value is a number or a name. */
const IS_WRITABLE = "CONCAT(@@global.read_only) IN ('0', 'OFF')"

export function sessionRecords(session: Executor): RecordTable {
  const run = (text: string) => session.query({ text }, TABLE_STALL_MS)
  const read = async (statement: Statement | string) => (await run(brief(textOf(statement)))).rows
  return new MysqlRecords({
    location: session.location,
    select: read,
    async write(statement, ids) {
      // MySQL cannot limit a write's lock wait to less than a second, so a read tries the same locks first.
      await read(select(`1 AS a FROM ${BY_RECORD_ID} WHERE ${idIn(ids)}`, ids.length, 'FOR UPDATE'))
      return Number((await run(textOf(statement))).affectedRows) > 0
    },
    create: run,
    owned(batch) {
      const rows = batch.map(({ id, key }) => `SELECT x'${id}' AS id, IS_USED_LOCK('${lockOf(key).id}') AS holder`)
      return { from: `(${rows.join(' UNION ALL ')}) AS locks`, where: `holder = CONNECTION_ID() AND ${IS_WRITABLE}` }
    },
    lock: () => '',
  })
}
