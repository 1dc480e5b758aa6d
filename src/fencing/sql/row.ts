import { StaleFenceError } from '../../errors.js'
import * as check from '../../util/validate.js'
import { checkedGuardOptions, checkName, type Fenced, type GuardOptions, presentedBy } from '../fenced.js'
import type { Run } from './check-fence.js'
import { matchedBy, rowsOf } from './results.js'
import { checkDialect, list, type Part, quoted, type SqlDialect, sql, statementOf, text } from './statement.js'

export interface RowGuardOptions extends Omit<GuardOptions, 'resource'> {
  readonly dialect: SqlDialect
  /** Sends one statement with your client, in or outside of a transaction. */
  readonly run: Run
  readonly table: string
  /** Where the row's fence is kept, as a `BIGINT NOT NULL DEFAULT 0`. Default `lock_version`. */
  readonly column?: string
}

/** Inside of a transaction MySQL reads what was there when it began, though it writes to what is there now. */
const LATEST = { postgres: '', mysql: ' FOR UPDATE', sqlite: '' }

/** Columns with their values. */
export type Columns = Readonly<Record<string, unknown>>

export interface RowGuard {
  /**
   * Raises the row's fence to that of the lease. Call it before you read the row: see {@link SqlGuard.advance}.
   * @returns false where there is no such row.
   * @throws {StaleFenceError} when a later holder has been here.
   */
  advance(lease: Fenced, key: Columns): Promise<boolean>
  /**
   * Writes `values` into the row with this `key`, in one statement with the check of the fence.
   * The dangerous case: a `key` that fits several rows, of which only those are written whose fence allows it. Give all columns of a
   * unique key. For many rows at once there are {@link SqlGuard} and {@link checkFence}.
   * @returns false where there is no such row.
   * @throws {StaleFenceError} with nothing written, when a later holder has been here.
   */
  update(lease: Fenced, key: Columns, values: Columns): Promise<boolean>
}

/**
 * A guard for single rows: each carries the fence of its last write, in a column of its own. The column keeps no scope: whoever writes to the
 * table needs leases of one and the same store.
 */
export function rowGuard(options: RowGuardOptions): RowGuard {
  checkedGuardOptions('rowGuard', options, ['dialect', 'run', 'table', 'column'])
  const { dialect, run, table, column = 'lock_version' } = options
  checkDialect(dialect)
  check.callable('run', run)
  checkName('table', table)
  checkName('column', column)
  const name = (identifier: string) => text(quoted(dialect, identifier))
  const [rows, mark] = [name(table), name(column)]
  const columns = (what: string, given: Columns, part: (column: Part, value: unknown) => Part, between: string) => {
    if (typeof given !== 'object' || given === null) throw new TypeError(`${what} must be an object of columns`)
    const parts = Object.entries(given).map(([column, value]) => {
      // Most clients write NULL for it, or say something that is hard to understand.
      if (value === undefined) throw new TypeError(`${what}: ${column} is undefined`)
      return part(name(column), value)
    })
    return list(parts, between)
  }

  async function write(lease: Fenced, key: Columns, values: Columns, isSecond = false): Promise<boolean> {
    const { fence } = presentedBy(lease, options)
    if (typeof values !== 'object' || values === null) throw new TypeError('values must be an object of columns')
    if (Object.keys(key ?? {}).length === 0) throw new TypeError('key must name the row, by the columns of its key')
    if (column in values) throw new TypeError(`values: ${column} is the fence, which the guard writes itself`)
    const type = text(dialect === 'mysql' ? 'SIGNED' : 'BIGINT')
    const digits = sql`CAST(${String(fence)} AS ${type})`
    const isIt = columns(
      'key',
      key,
      (each, value) => (value === null ? sql`${each} IS NULL` : sql`${each} = ${value}`),
      ' AND ',
    )
    const fenced = sql`${mark} = ${digits}`
    const changes =
      Object.keys(values).length === 0
        ? fenced
        : sql`${columns('values', values, (each, value) => sql`${each} = ${value}`, ', ')}, ${fenced}`
    const update = sql`UPDATE ${rows} SET ${changes} WHERE ${isIt} AND ${mark} <= ${digits}`
    if (matchedBy(await run(statementOf(dialect, update))) > 0) return true
    const seen = sql`SELECT CAST(${mark} AS ${text(dialect === 'mysql' ? 'CHAR' : 'TEXT')}) AS fence FROM ${rows} WHERE ${isIt}${text(LATEST[dialect])}`
    const [row] = rowsOf(await run(statementOf(dialect, seen)))
    if (!row) return false
    const current = BigInt(String(row.fence))
    const resource = `${table} ${Object.entries(key)
      .map(([column, value]) => `${column} = ${value}`)
      .join(', ')}`
    if (current > fence) throw new StaleFenceError({ resource, presented: fence, current })
    // MySQL counts what it changed, where the client has not asked otherwise: the same values, by the same holder, once more.
    if (dialect === 'mysql' && current === fence) return true
    if (isSecond) throw new Error(`${resource} is there, and the database does not write it: a trigger, or a policy?`)
    // It came into being between the two statements.
    return write(lease, key, values, true)
  }

  return {
    advance: (lease, key) => write(lease, key, {}),
    update: (lease, key, values) => write(lease, key, values),
  }
}
