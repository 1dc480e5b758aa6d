/** Issues fencing tokens from the rows of the fence table. */
import type { Executor, FenceRequest } from '../../sql-session/operations.js'
import { bucketOf, TABLE } from '../keys.js'
import { BY_BUCKET, MAX_BIGINT, queryTable } from './fences.js'

/** The server's time in µs since the Unix epoch. It is constant within a statement. */
const CLOCK = 'CAST(UNIX_TIMESTAMP(NOW(6)) * 1000000 AS SIGNED)'

export const issueFenceSql = ({ id, floor }: FenceRequest): string =>
  `UPDATE ${TABLE} SET fence = LAST_INSERT_ID(GREATEST(fence + 1, ${CLOCK}, ${BigInt(floor)})) ` +
  `WHERE bucket = ${bucketOf(id)} AND IS_USED_LOCK('${id}') = CONNECTION_ID()`

/**
 * Durably issues the token `max(stored + 1, clock, floor)`. Returns 0 if the session does not hold the lock or the row
 * is missing.
 */
export async function issueFence(session: Executor, request: FenceRequest): Promise<bigint> {
  const { insertId = 0n } = await queryTable(session, issueFenceSql(request))
  return insertId
}

/** The sessions whose last batch met a row or a floor ahead of the clock, where `shareClock` would fail again. */
const aheadOfClock = new WeakSet<Executor>()

/**
 * Issues tokens with one disk write, and returns them by lock ID. One statement must just have taken all the locks,
 * because only the first is verified. Requests that are missing from the result need `issueFence`.
 */
export async function issueFenceBatch(
  session: Executor,
  requests: readonly FenceRequest[],
): Promise<Map<string, bigint>> {
  if (requests.length < 2) return new Map()
  const shared = aheadOfClock.has(session) ? null : await shareClock(session, requests)
  return shared ?? (await continueRows(session, requests)) ?? new Map()
}

const isHolder = (requests: readonly FenceRequest[]): string => `IS_USED_LOCK('${requests[0]?.id}') = CONNECTION_ID()`

/** The SQL comment shows other clients, through the process list, that these locks are not leases yet. */
const updateRows = (session: Executor, requests: readonly FenceRequest[], fence: string, condition: string) =>
  queryTable(
    session,
    `UPDATE ${BY_BUCKET} SET fence = ${fence} WHERE ${condition} AND ${isHolder(requests)} ` +
      `/* ${requests.map(({ id }) => id).join(' ')} */`,
  )

/**
 * Sets the rows of all requests to the same value, because an update can return only one number. Locks that share a row
 * count down from it. Returns `null` unless the clock is ahead of every row and floor: a higher value would permanently
 * raise the tokens of other keys.
 */
async function shareClock(session: Executor, requests: readonly FenceRequest[]): Promise<Map<string, bigint> | null> {
  const buckets = new Map<number, string[]>()
  let highestFloor = 0n
  for (const { id, floor } of requests) {
    const bucket = bucketOf(id)
    buckets.set(bucket, [...(buckets.get(bucket) ?? []), id])
    highestFloor = highest(highestFloor, floor)
  }
  const { insertId = 0n, affectedRows } = await updateRows(
    session,
    requests,
    `LAST_INSERT_ID(${CLOCK} + ${requests.length})`,
    `bucket IN (${[...buckets.keys()].join(', ')}) AND GREATEST(fence, ${highestFloor}) <= ${CLOCK}`,
  )
  if (affectedRows !== buckets.size) return null
  return new Map([...buckets.values()].flatMap((ids) => ids.map((id, index) => [id, insertId - BigInt(index)])))
}

/**
 * Reads the rows, counts on from each, and stores the results. Another client may write a row in between, but not for
 * one of these keys, whose locks the session holds. Returns `null` if a row is missing or damaged.
 */
async function continueRows(session: Executor, requests: readonly FenceRequest[]): Promise<Map<string, bigint> | null> {
  const inBuckets = `bucket IN (${[...new Set(requests.map(({ id }) => bucketOf(id)))].join(', ')})`
  // The values are concatenated because the driver may round a BIGINT column.
  const { rows } = await queryTable(
    session,
    `SELECT CONCAT_WS(',', ${CLOCK}, bucket, fence) AS a FROM ${TABLE} WHERE ${inBuckets} AND ${isHolder(requests)}`,
  )
  let clock = 0n
  const last = new Map<number, bigint>()
  for (const [row = ''] of rows) {
    const [, time, bucket, fence] = /^(\d+),(\d+),(\d+)$/.exec(row) ?? []
    if (!time || !fence) return null
    clock = BigInt(time)
    last.set(Number(bucket), BigInt(fence))
  }
  if (highest(...last.values(), ...requests.map(({ floor }) => floor)) > clock) aheadOfClock.add(session)
  else aheadOfClock.delete(session)

  const fences = new Map<string, bigint>()
  for (const { id, floor } of requests) {
    const previous = last.get(bucketOf(id))
    if (previous === undefined || previous >= MAX_BIGINT) return null
    const fence = highest(previous + 1n, clock, floor)
    fences.set(id, fence)
    last.set(bucketOf(id), fence)
  }
  // Every row changes, so that the commit waits for the disk and for replicas even if another client was first.
  const cases = [...last].map(([bucket, fence]) => `WHEN ${bucket} THEN ${fence}`).join(' ')
  const { affectedRows } = await updateRows(
    session,
    requests,
    `GREATEST(fence + 1, CASE bucket ${cases} END)`,
    inBuckets,
  )
  return affectedRows === last.size ? fences : null
}

const highest = (...values: bigint[]): bigint => values.reduce((a, b) => (b > a ? BigInt(b) : a), 0n)

/** Ensures that later tokens of each key exceed its floor. */
export async function raiseFences(session: Executor, requests: readonly FenceRequest[]): Promise<undefined[]> {
  // CASE takes the first match, which must be the bucket's highest floor.
  const cases = [...requests]
    .sort((a, b) => Number(b.floor - a.floor))
    .map(({ id, floor }) => `WHEN ${bucketOf(id)} THEN ${BigInt(floor)}`)
  await queryTable(
    session,
    `UPDATE ${BY_BUCKET} SET fence = GREATEST(fence, CASE bucket ${cases.join(' ')} END) ` +
      `WHERE bucket IN (${requests.map(({ id }) => bucketOf(id)).join(', ')})`,
  )
  return requests.map(() => undefined)
}
