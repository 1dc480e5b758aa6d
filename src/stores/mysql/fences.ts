/** The one table of the store: a few rows that outlive every lease. Made by the first acquisition, never by who only looks. */

import { type StoreError, StoreUnsafeError } from '../../errors.js'
import { forAudience } from '../../util/message-style.js'
import type { Statement } from '../sql-session/backend.js'
import { damageText, explained, grantTo, type Run } from './damage.js'
import { numberOf } from './errors.js'
import { BUCKETS, bucketOf, TABLE } from './lock.js'

const CREATE = `CREATE TABLE IF NOT EXISTS ${TABLE} (bucket SMALLINT NOT NULL PRIMARY KEY, fence BIGINT NOT NULL) ENGINE = InnoDB`
const FILL = `INSERT IGNORE INTO ${TABLE} (bucket, fence) VALUES ${Array.from({ length: BUCKETS }, (_, bucket) => `(${bucket}, 0)`).join(', ')}`

/** No table, no right to it, no database. */
const LACKS = [1142, 1143, 1146, 1044, 1046]
export const lacksFences = (error: unknown): boolean =>
  LACKS.includes(numberOf((error as StoreError | undefined)?.cause) ?? 0)

/** @throws StoreUnsafeError with what an administrator has to run. */
export async function needFences(run: Run, place: string): Promise<void> {
  const isThere = async () =>
    Number(
      await run({
        text: `SELECT COUNT(*) FROM ${TABLE} WHERE bucket BETWEEN 0 AND ${BUCKETS - 1} AND fence IS NOT NULL`,
      }),
    ) >= BUCKETS
  try {
    const found = await isThere().catch((error) => {
      if (lacksFences(error)) return false
      throw error
    })
    if (found) return
    await run({ text: CREATE })
    await run({ text: FILL })
    if (await isThere()) return
  } catch (cause) {
    if (!lacksFences(cause)) throw await explained(run, place, cause)
    throw new StoreUnsafeError(
      `${place}: ${await lackText(run, cause)} (or do without fences: ${forAudience({ library: "fencing: 'none'", cli: '?fencing=none' })})`,
      {
        cause,
      },
    )
  }
  throw new StoreUnsafeError(
    `${place}: ${(await damageText(run)) ?? `rows of ${TABLE} are missing, and cannot be made`}`,
  )
}

async function lackText(run: Run, cause: unknown): Promise<string> {
  if (numberOf((cause as StoreError).cause) === 1046)
    return 'the connection names no database, and fences need a table in one; name one'
  return `there is no table for fences that its user may use, or it is not whole; somebody who may has to run: ${CREATE}; ${FILL}; ${await grantTo(run)}`
}

/** In µs since 1970; the same wherever it stands in one statement. */
const CLOCK = 'CAST(UNIX_TIMESTAMP(NOW(6)) * 1000000 AS SIGNED)'

/**
 * `max(stored + 1, clock, floor)`, durable when it is answered; the driver gets the number with the answer. 0 where the connection does not have the lock
 * (or there is no such row): no fence is given without it.
 */
export const raised = (id: string, floor: string): Statement => ({
  text: `UPDATE ${TABLE} SET fence = LAST_INSERT_ID(GREATEST(fence + 1, ${CLOCK}, ${BigInt(floor)})) WHERE bucket = ${bucketOf(id)} AND IS_USED_LOCK('${id}') = CONNECTION_ID()`,
})

/** In µs. A floor further ahead of the clock than this is for its own key alone. */
const NEAR = 60_000_000

/** Each with its values: the lock, and for a claim the least fence, and whether the session has it already, since it has waited for it. */
export type Asked = readonly (readonly string[])[]

/**
 * The same for several locks that were taken together, with one write to disk: all their rows get one number, above each of them and above `floor`, and
 * the locks that share a row count down from it.
 */
export function raisedTogether(asked: Asked, floor: bigint) {
  const locks = new Map<number, string[]>()
  let least = floor
  for (const [id = '', own = '0'] of asked) {
    const bucket = bucketOf(id)
    locks.set(bucket, [...(locks.get(bucket) ?? []), id])
    if (BigInt(own) > least) least = BigInt(own)
  }
  const below = `GREATEST(${CLOCK}, ${least})`
  const text = `UPDATE ${TABLE} SET fence = LAST_INSERT_ID(${below} + ${asked.length}) WHERE bucket IN (${[...locks.keys()].join(', ')}) AND fence <= ${below} AND ${least} <= ${CLOCK} + ${NEAR} AND IS_USED_LOCK('${asked[0]?.[0]}') = CONNECTION_ID()`
  // Others see by the names that nobody has these yet.
  const names = asked.map(([id]) => id).join(' ')
  return {
    statement: { text: `${text} /* ${names} */` },
    /** By lock. `null` where a row was left as it was, since it is ahead of the clock. */
    fences(answer: string): ReadonlyMap<string, string> | null {
      const [top = '0', rows] = answer.split(' ')
      if (Number(rows) !== locks.size) return null
      return new Map([...locks.values()].flatMap((ids) => ids.map((id, i) => [id, String(BigInt(top) - BigInt(i))])))
    },
  }
}

/** How far the rows of several locks are. */
export function rowsOf(asked: Asked) {
  const isNear = `fence <= ${CLOCK} + ${NEAR}`
  const text = `SELECT CONCAT_WS(',', ${CLOCK} + ${NEAR}, MAX(IF(${isNear}, fence, 0)), GROUP_CONCAT(IF(${isNear}, NULL, bucket))) AS a FROM ${TABLE} WHERE bucket IN (${asked.map(([id = '']) => bucketOf(id)).join(', ')})`
  return {
    statement: { text },
    read(answer: string) {
      const [limit = '0', newest = '0', ...far] = answer.split(',')
      const buckets = new Set(far.map(Number))
      return {
        /** Of those that are not far ahead of the clock. */
        newest: BigInt(newest),
        /** Its row, or the least fence that was asked for. */
        isFar: ([id = '', floor = '0']: readonly string[]) =>
          buckets.has(bucketOf(id)) || BigInt(floor) > BigInt(limit),
      }
    },
  }
}

/** No later fence of the key is below this. */
export const atLeast = (bucket: number, floor: string): Statement => ({
  text: `UPDATE ${TABLE} SET fence = GREATEST(fence, ${BigInt(floor)}) WHERE bucket = ${bucket}`,
})
