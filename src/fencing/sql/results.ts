/** Reads the result formats of pg, postgres.js, mysql2, mariadb, the SQLite drivers, and the ORMs. */

/**
 * Extracts the rows from a result, with column names in lower case, because a client may transform them.
 * @throws TypeError if the format is not recognised.
 */
export const extractRows = (result: unknown): readonly Record<string, unknown>[] =>
  rowsOf(result).map(withLowerCaseNames)

/** Copies the row only if a name must change, because a copy would lose columns that a client exposes as getters. */
function withLowerCaseNames(row: Record<string, unknown>): Record<string, unknown> {
  const columns = Object.entries(row ?? {})
  if (columns.every(([name]) => name === name.toLowerCase())) return row
  return Object.fromEntries(columns.map(([name, value]) => [name.toLowerCase(), value]))
}

/** Tells whether a result has a row with this column. Unlike {@link extractRows}, it accepts any result. */
export const hasColumn = (result: unknown, name: string): boolean => findRows(result)?.[0]?.[name] !== undefined

export const hasRows = (result: unknown): boolean => findRows(result)?.[0] !== undefined

function rowsOf(result: unknown): readonly Record<string, unknown>[] {
  const rows = findRows(result)
  if (rows) return rows
  throw new TypeError(describeMissing('rows', result))
}

function findRows(result: unknown): readonly Record<string, unknown>[] | undefined {
  if (Array.isArray(result)) return Array.isArray(result[0]) ? result[0] : result
  return isObject(result) ? [result.rows, result.records].find(Array.isArray) : undefined
}

const COUNT_FIELDS = ['rowCount', 'affectedRows', 'changes', 'numAffectedRows', 'rowsAffected', 'affected']

/** Returns the number of rows that an UPDATE matched, including those it left unchanged. */
export function countMatchedRows(result: unknown): number {
  const count = Array.isArray(result) ? countInArray(result) : countIn(result)
  if (count !== undefined) return count
  const message = `${describeMissing('row count', result)}; the UPDATE has been sent, so the row may have changed`
  throw Object.assign(new TypeError(message), { effect: 'unknown' })
}

/**
 * mysql2 returns `[summary, fields]`, Sequelize `[rows, summary]` and TypeORM `[rows, count]`. postgres.js returns the
 * rows, with the count as a property of the array.
 */
function countInArray(result: readonly unknown[] & { readonly count?: unknown }): number | undefined {
  const [first, second] = result
  return (isObject(first) ? countIn(first) : undefined) ?? countIn(second) ?? countIn(result) ?? countIn(result.count)
}

function countIn(summary: unknown): number | undefined {
  if (typeof summary === 'number' || typeof summary === 'bigint') return Number(summary)
  if (!isObject(summary)) return undefined
  // Without the FOUND_ROWS flag, MySQL counts only changed rows. The info string always has the matched count.
  const info = typeof summary.info === 'string' ? /Rows matched: (\d+)/.exec(summary.info)?.[1] : undefined
  const count = info ?? COUNT_FIELDS.map((name) => summary[name]).find((each) => each !== undefined && each !== null)
  return count === undefined ? undefined : Number(count)
}

const describeMissing = (what: string, result: unknown): string =>
  "run must resolve with your database client's result, " +
  `but found no ${what} in ${isObject(result) ? `{ ${Object.keys(result).join(', ')} }` : typeof result}`

const isObject = (value: unknown): value is Record<string, unknown> => typeof value === 'object' && value !== null
