/** Creates and diagnoses the fence table. It is created by the first acquisition, never by inspection. */

import { StoreError, StoreUnsafeError } from '../../../errors.js'
import { storeOption } from '../../../util/message-style.js'
import { FenceTableLockedError, TABLE_STALL_MS } from '../../sql-session/backend.js'
import type { QueryResult } from '../../sql-session/driver.js'
import { type Executor, type FenceRowOperations, operation } from '../../sql-session/operations.js'
import { brief } from '../brief.js'
import { ERRNO, errnoOf, isReadOnlyError } from '../errors.js'
import { BUCKETS, bucketOf, TABLE } from '../keys.js'
import { quote, SELECT_GRANTEE } from '../privileges.js'
import { isLockConflict } from '../records.js'
import { describeSetup } from '../setup.js'

const COLUMNS = 'bucket SMALLINT NOT NULL PRIMARY KEY, fence BIGINT NOT NULL'
const CREATE = `CREATE TABLE IF NOT EXISTS ${TABLE} (${COLUMNS}) ENGINE = InnoDB`
const INITIAL_ROWS = Array.from({ length: BUCKETS }, (_, bucket) => `(${bucket}, 0)`).join(', ')
const FILL = `INSERT IGNORE INTO ${TABLE} (bucket, fence) VALUES ${INITIAL_ROWS}`
export const SET_UP_FENCE_TABLE = [CREATE, FILL]
export const FENCE_PRIVILEGES = 'SELECT, INSERT, UPDATE'
const COUNT = `SELECT COUNT(*) FROM ${TABLE} WHERE bucket BETWEEN 0 AND ${BUCKETS - 1} AND fence IS NOT NULL`

/** The server would rather scan so small a table, and would then wait for any row that is locked. */
export const BY_BUCKET = `${TABLE} FORCE INDEX (PRIMARY)`

const DENIED = [ERRNO.tableAccessDenied, ERRNO.columnAccessDenied]
const UNAVAILABLE = [...DENIED, ERRNO.noSuchTable, ERRNO.databaseAccessDenied, ERRNO.noDatabaseSelected]

export const MAX_BIGINT = 9_223_372_036_854_775_807n
/** How long a statement waits for a row or table, which delays renewals. MySQL allows no shorter limit. */
export const LOCK_WAIT_S = 1

export const describeLocked = (bucket?: number): string =>
  `table ${TABLE} is locked by another session${bucket === undefined ? '' : `, as a whole or in row ${bucket}`} ` +
  '(LOCK TABLES, mysqldump without --single-transaction, or an open transaction), ' +
  'so no fencing token can be issued for this key; find the session with SHOW PROCESSLIST'

/** Servers before MySQL 8.0 and MariaDB 10.6 wait instead, and all rows of the statement then count as locked. */
const SKIP_LOCKED = '/*!80001 SKIP LOCKED */ /*M!100600 SKIP LOCKED */'

export const fenceRows: FenceRowOperations = {
  lockWaitMs: LOCK_WAIT_S * 1_000,
  bucketOf,
  describeLocked,
  isLocked: operation({ isUrgent: true, precedesExpression: true }, async (session, buckets) => {
    const select = async (among: readonly number[], clause = '') => {
      const text = brief(`SELECT bucket AS a FROM ${BY_BUCKET} WHERE bucket IN (${among.join(', ')}) ${clause}`)
      return new Set((await session.query({ text }, TABLE_STALL_MS)).rows.flat().map(Number))
    }
    try {
      const free = await select(buckets, `FOR UPDATE ${SKIP_LOCKED}`)
      const skipped = buckets.filter((bucket) => !free.has(bucket))
      // A row that does not exist is not locked.
      const locked = skipped.length > 0 ? await select(skipped) : new Set()
      return buckets.map((bucket) => locked.has(bucket))
    } catch (error) {
      // The write reports any other problem.
      return buckets.map(() => isLockConflict(error))
    }
  }),
}

export const isFenceTableUnavailable = (error: unknown): boolean =>
  UNAVAILABLE.includes(errnoOf((error as StoreError | undefined)?.cause) ?? 0)

/**
 * Creates the table and any missing rows.
 * @throws StoreUnsafeError if the table is unusable. The message contains the statements that fix it.
 */
export async function ensureFenceTable(session: Executor): Promise<void> {
  const isComplete = async () => Number(await session.run({ text: COUNT })) >= BUCKETS
  try {
    const found = await isComplete().catch((error) => {
      if (isFenceTableUnavailable(error)) return false
      throw error
    })
    if (found) return
    await session.run({ text: CREATE })
    await session.run({ text: FILL })
    if (await isComplete()) return
  } catch (cause) {
    if (!isFenceTableUnavailable(cause)) throw await diagnose(session, cause)
    throw new StoreUnsafeError(
      `${session.location}: ${await describeUnavailable(session, cause)} ` +
        `(or disable fencing tokens with ${storeOption("fencing: 'none'", '?fencing=none')})`,
      { cause },
    )
  }
  const damage = await describeDamage(session)
  throw new StoreUnsafeError(
    `${session.location}: ${damage ?? `could not insert the missing rows of ${TABLE}; check the table's definition`}`,
  )
}

export async function queryTable(session: Executor, text: string): Promise<QueryResult> {
  try {
    return await session.query({ text }, TABLE_STALL_MS)
  } catch (error) {
    throw await diagnose(session, error)
  }
}

/** Returns an error that explains what is wrong with the table, or the original error if no cause is found. */
async function diagnose(session: Executor, error: unknown): Promise<unknown> {
  const cause = error instanceof StoreError ? error.cause : null
  const errno = errnoOf(cause)
  if (errno === null) return error
  if (isLockConflict(error)) return new FenceTableLockedError(session.location, describeLocked(), { cause })
  const found = await (DENIED.includes(errno) ? describeDenied(session) : describeDamage(session)).catch(() => null)
  const problem = isReadOnlyError(cause)
    ? 'the server has become read-only and may be a replica; connect to the primary'
    : found
  return problem === null ? error : new StoreUnsafeError(`${session.location}: ${problem}`, { cause })
}

async function describeUnavailable(session: Executor, error: unknown): Promise<string> {
  if (errnoOf((error as StoreError).cause) === ERRNO.noDatabaseSelected)
    return `no database is selected for table ${TABLE}; add one to the connection settings`
  return `permission denied to create or use table ${TABLE}. ${await describeRemedy(session, SET_UP_FENCE_TABLE)}`
}

const describeDenied = async (session: Executor): Promise<string> =>
  `permission denied for table ${TABLE}. ${await describeRemedy(session, [])}`

const describeRemedy = async (session: Executor, creations: readonly string[]): Promise<string> =>
  describeSetup(creations, { [TABLE]: FENCE_PRIVILEGES }, (await session.query({ text: SELECT_GRANTEE })).rows)

/** Returns repair instructions, or `null` if the table is intact or missing. A repair must never lower a token. */
async function describeDamage(session: Executor): Promise<string | null> {
  const { rows } = await session.query({
    text: `SELECT column_name, data_type, table_type
      FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name)
      WHERE table_schema = DATABASE() AND table_name = '${TABLE}'`,
  })
  if (rows.length === 0) return null
  const columns = rows.map((row) => row.map((value) => value.toLowerCase()))
  const types = new Map(columns.map(([name = '', type = '']) => [name, type]))
  const missing = ['bucket', 'fence'].filter((name) => !types.has(name))
  if (columns.some(([, , kind]) => kind === 'view')) return describeForeignTable('is a view, not a table')
  if (missing.length > 0) return describeForeignTable(`lacks the column ${missing.join(' and ')}`)
  // Finds values that are not numbers or cannot be incremented.
  const invalid = await session.run({
    text: `SELECT GROUP_CONCAT(bucket) AS a FROM ${TABLE}
      WHERE fence IS NULL OR fence >= ${MAX_BIGINT} OR CAST(fence AS CHAR) REGEXP '^$|[^0-9.e+]'`,
  })
  const repairs: string[] = []
  if (invalid !== '')
    repairs.push(`UPDATE ${TABLE} SET fence = N WHERE bucket IN (${invalid.split(',').map(quote).join(', ')});`)
  if (types.get('fence') !== 'bigint' || !types.get('bucket')?.endsWith('int'))
    repairs.push(
      // Without strict mode, the conversion would replace non-numeric values with 0.
      "SET sql_mode = 'STRICT_ALL_TABLES';",
      `ALTER TABLE ${TABLE} MODIFY bucket SMALLINT NOT NULL, MODIFY fence BIGINT NOT NULL;`,
    )
  if (repairs.length === 0) return null
  const choice = invalid === '' ? '' : 'choose an N at least as high as every fencing token issued so far, and '
  return `table ${TABLE} is damaged. Ask an administrator to ${choice}run: ${repairs.join(' ')}`
}

const describeForeignTable = (problem: string): string =>
  `${TABLE} ${problem}. If it held fencing tokens, restore it, because tokens must never decrease. ` +
  `Otherwise, to let holdfast create its own table, run: RENAME TABLE ${TABLE} TO ${TABLE}_other;`
