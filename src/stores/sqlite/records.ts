/** The records that holders leave for later holders. The first write creates their table. */

import type { Environment } from '../../runtime/environment.js'
import type { Key, KeyRecord, RecordFilter } from '../../store.js'
import { listedValues } from '../shared/record-listing.js'
import type { RecordPage } from '../shared/record-table.js'
import type { Connection, Statement, Value } from './driver.js'
import { CREATE_RECORDS } from './schema.js'

/**
 * Only the wall clock continues across a reboot, but it can jump. As long as the writer's host clock is available, a
 * record must therefore have expired on both.
 */
const EXPIRED = 'wall_expires <= ? AND (clock <> ? OR expires <= ?)'
const PRUNED_PER_WRITE = 64
/** A page blocks the event loop while it examines this many rows. */
const PAGE_ROWS = 1_000

const TABLE_EXISTS = "SELECT 1 FROM sqlite_schema WHERE name = 'holdfast_records'"
const SELECT = `SELECT value FROM holdfast_records WHERE namespace = ? AND name = ? AND NOT (${EXPIRED})`
const FROM_NAME = 'FROM holdfast_records WHERE namespace = ? AND name >= ?'
const NEXT_PAGE = `SELECT hex(name) ${FROM_NAME} ORDER BY name LIMIT 1 OFFSET ${PAGE_ROWS}`
/**
 * The subquery reads only the index, so rows with other names are never loaded. The start of the next page comes from
 * the same statement, and so from the same snapshot.
 */
const PAGE =
  'SELECT name, value, NULL AS next FROM holdfast_records WHERE rowid IN (SELECT id FROM ' +
  `(SELECT rowid AS id, name ${FROM_NAME} ORDER BY name LIMIT ${PAGE_ROWS}) ` +
  'WHERE instr(name, ?) = 1 AND instr(name, ?)) ' +
  `AND NOT (${EXPIRED}) UNION ALL SELECT NULL, NULL, (${NEXT_PAGE})`
const PUT =
  'INSERT OR REPLACE INTO holdfast_records (namespace, name, value, wall_expires, clock, expires) ' +
  'VALUES (?, ?, ?, ?, ?, ?)'
const PRUNE =
  'DELETE FROM holdfast_records WHERE rowid IN ' +
  `(SELECT rowid FROM holdfast_records WHERE ${EXPIRED} LIMIT ${PRUNED_PER_WRITE})`

export const NO_RECORDS: RecordPage = { values: [], next: null }

export class Records {
  readonly #connection: Connection
  readonly #environment: Environment
  readonly #observer: string
  readonly #statements = new Map<string, Statement>()

  constructor(connection: Connection, environment: Environment, observer: string) {
    this.#connection = connection
    this.#environment = environment
    this.#observer = observer
  }

  /** Returns the key's value, or an empty array if it has none. */
  read({ namespace, name }: Key): string[] {
    if (!this.#prepare(TABLE_EXISTS).get()) return []
    const rows = this.#prepare(SELECT).all(namespace, name, ...this.#timesAfter(0)) as { value: string }[]
    return rows.map(({ value }) => value)
  }

  /** Returns the matching values among the names that start at `from`, and where the next page starts, if any. */
  page(filter: RecordFilter, namePrefix: string, from: string): RecordPage {
    const { namespace, nameIncludes } = filter
    if (!this.#prepare(TABLE_EXISTS).get()) return NO_RECORDS
    const rows = this.#prepare(PAGE).all(
      namespace,
      from,
      namePrefix,
      nameIncludes,
      ...this.#timesAfter(0),
      namespace,
      from,
    ) as { name: string; value: string | null; next: string | null }[]
    const next = rows.find((row) => row.next !== null)?.next
    const values = rows.flatMap(({ name, value }) =>
      value === null ? [] : listedValues(name, [String(value)], filter),
    )
    return { values, next: next ? Buffer.from(next, 'hex').toString() : null }
  }

  /** Replaces the key's record and deletes some expired ones. Must be called in a write transaction. */
  write({ namespace, name }: Key, { value, retainMs }: KeyRecord): void {
    if (!this.#prepare(TABLE_EXISTS).get()) for (const sql of CREATE_RECORDS) this.#connection.exec(sql)
    this.#prepare(PRUNE).run(...this.#timesAfter(0))
    this.#prepare(PUT).run(namespace, name, value, ...this.#timesAfter(retainMs))
  }

  /** Returns the values of `wall_expires`, `clock` and `expires` for the moment `ms` from now. */
  #timesAfter(ms: number): Value[] {
    const { clock, host } = this.#environment
    return [clock.wall() + ms, this.#observer, host.now() + ms]
  }

  #prepare(sql: string): Statement {
    const statement = this.#statements.get(sql) ?? this.#connection.prepare(sql)
    this.#statements.set(sql, statement)
    return statement
  }
}
