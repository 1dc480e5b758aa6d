/** What it means that the server refused a statement about the table of fences, and what a person can do. Fences must never fall: no advice may let them. */
import { StoreError, StoreUnsafeError } from '../../errors.js'
import { LockedError, type Statement } from '../sql-session/backend.js'
import { numberOf } from './errors.js'
import { TABLE } from './lock.js'

export type Run = (statement: Statement) => Promise<string>

const LOCK_WAIT = 1205
const DENIED = [1142, 1143]
const READ_ONLY = [1290, 1792, 1836]
/** The largest BIGINT. */
const LAST = 9_223_372_036_854_775_807n

/** The error with advice, or the same where the table is as it should be. */
export async function explained(run: Run, place: string, error: unknown): Promise<unknown> {
  const cause = error instanceof StoreError ? error.cause : null
  const number = numberOf(cause)
  if (number === null) return error
  if (number === LOCK_WAIT) return new LockedError(place, LOCKED, { cause })
  const found = await (DENIED.includes(number) ? rightsText(run) : damageText(run)).catch(() => null)
  const what = READ_ONLY.includes(number) ? "has become read-only, as replicas are; give the primary's address" : found
  return what === null ? error : new StoreUnsafeError(`${place}: ${what}`, { cause })
}

export const LOCKED = `somebody has locked the table of fences (${TABLE}), without which nothing is granted: by LOCK TABLES, a backup (mysqldump without --single-transaction), or a transaction that was left open; SHOW PROCESSLIST shows who`

const rightsText = async (run: Run): Promise<string> =>
  `its user may not use the table of fences; somebody who may has to run: ${await grantTo(run)}`

/** For the user of the connection. */
export async function grantTo(run: Run): Promise<string> {
  const [database = '', user = ''] = (await run({ text: 'SELECT DATABASE(), CURRENT_USER()' })).split('\t')
  const at = user.lastIndexOf('@')
  const [name, host] = [user.slice(0, at), user.slice(at + 1)].map((part) => `'${part.replaceAll("'", "''")}'`)
  const table = `\`${database.replaceAll('`', '``')}\`.${TABLE}`
  return `GRANT SELECT, INSERT, UPDATE ON ${table} TO ${name}@${host};`
}

/** `null`: it is as it should be, or not there. */
export async function damageText(run: Run): Promise<string | null> {
  const columns = await run({
    text: `SELECT column_name, data_type, table_type FROM information_schema.columns JOIN information_schema.tables USING (table_schema, table_name) WHERE table_schema = DATABASE() AND table_name = '${TABLE}'`,
  })
  if (columns === '') return null
  const rows = columns.split('\n').map((line) => line.toLowerCase().split('\t'))
  const types = new Map(rows.map(([name = '', type = '']) => [name, type]))
  const lacks = ['bucket', 'fence'].filter((name) => !types.has(name))
  if (rows.some(([, , kind]) => kind === 'view')) return notOurs('is a view, not a table')
  if (lacks.length > 0) return notOurs(`lacks the column ${lacks.join(' and ')}`)
  const spoilt = await run({
    text: `SELECT GROUP_CONCAT(bucket) AS a FROM ${TABLE} WHERE fence IS NULL OR fence >= ${LAST} OR CAST(fence AS CHAR) REGEXP '^$|[^0-9.e+]'`,
  })
  // Strict, it refuses what is no number; otherwise it would make a 0 of it.
  const retype = `SET sql_mode = 'STRICT_ALL_TABLES'; ALTER TABLE ${TABLE} MODIFY bucket SMALLINT NOT NULL, MODIFY fence BIGINT NOT NULL;`
  const isRetyped = types.get('fence') !== 'bigint' || !types.get('bucket')?.endsWith('int')
  const statements = [...(spoilt === '' ? [] : [refill(spoilt)]), ...(isRetyped ? [retype] : [])]
  if (statements.length === 0) return null
  const choice =
    spoilt === '' ? '' : ', with an N that is no smaller than any fence that was ever given, since fences must not fall'
  return `the table of fences is damaged; somebody who may has to run${choice}: ${statements.join(' ')}`
}

const notOurs = (what: string): string =>
  `${TABLE} ${what}: where it had fences, bring them back, since they must not fall; where it was never holdfast's, run: RENAME TABLE ${TABLE} TO ${TABLE}_other; and the next lease makes the right one`

/** What stands there is no number, or the last one there is, after which none can follow. */
const refill = (buckets: string): string =>
  `UPDATE ${TABLE} SET fence = N WHERE bucket IN (${buckets
    .split(',')
    .map((bucket) => `'${bucket.replaceAll("'", "''")}'`)
    .join(', ')});`
