/** The SQL for named locks. Only `waitForLock` waits for another holder. */
import { StoreError } from '../../errors.js'
import { FenceTableLockedError } from '../sql-session/backend.js'
import type { BatchResults } from '../sql-session/batcher.js'
import type { Statement } from '../sql-session/driver.js'
import type {
  AcquireRequest,
  AcquireResult,
  Executor,
  Lock,
  LockOperations,
  Operation,
} from '../sql-session/operations.js'
import { ensureFenceTable, issueFence, issueFenceBatch, raiseFences, TABLE_LOCKED } from './fences.js'
import { SESSION_LOCK, TABLE } from './keys.js'

const TRUE = '1'
const NULL = ''
/** Returned instead of the result of `GET_LOCK` by a connection that has lost its session lock. */
const RESTARTED = '2'
/** Limits the attempts on a lock that is released each time before its holder can be identified. */
const MAX_ATTEMPTS = 4

type LockRef = Pick<Lock, 'id'>

/** Uses a fixed alias, because mysql2 compiles a row parser for every new column name. */
const select = (expression: string): Statement => ({ text: `SELECT ${expression} AS a` })

const getLockSql = (id: string, seconds = 0): string =>
  `IF(IS_USED_LOCK(${SESSION_LOCK}) = CONNECTION_ID(), GET_LOCK('${id}', ${seconds}), ${RESTARTED})`

/** Evaluates an SQL expression for each lock, in a single statement. */
async function evaluate(session: Executor, locks: readonly LockRef[], sql: (id: string) => string): Promise<string[]> {
  const expressions = locks.map(({ id }) => `IFNULL(${sql(id)}, '')`)
  return (await session.run(select(`CONCAT_WS(',', ${expressions.join(', ')})`))).split(',')
}

const booleanOperation =
  (sql: (id: string) => string) =>
  async (session: Executor, locks: readonly LockRef[]): Promise<boolean[]> =>
    (await evaluate(session, locks, sql)).map((value) => value === TRUE)

const check = booleanOperation((id) => `IS_USED_LOCK('${id}') = CONNECTION_ID()`)
const release = booleanOperation((id) => `RELEASE_LOCK('${id}')`)
export const isLockFree: Operation<Lock, boolean> = booleanOperation((id) => `IS_FREE_LOCK('${id}')`)

export const lockOperations = (isFenced: boolean): LockOperations => ({
  acquire: (session, requests) => acquire(session, requests, isFenced),
  check,
  release,
  raiseFence: raiseFences,
})

/** Blocks in the server's queue, and returns whether the lock was granted. */
export async function waitForLock(session: Executor, id: string, seconds: number): Promise<boolean> {
  const statement = { ...select(getLockSql(id, seconds)), isBackground: true }
  return (await session.run(statement, Number.POSITIVE_INFINITY)) === TRUE
}

export const releaseLock = (session: Executor, id: string): Promise<unknown> =>
  session.run(select(`RELEASE_LOCK('${id}')`))

/** Returns the ID of the connection that holds the lock, or `null` if the lock is free. */
export const readHolderId = async (session: Executor, id: string): Promise<string | null> =>
  (await session.run(select(`IS_USED_LOCK('${id}')`))) || null

interface Holder {
  /**
   * `acquiring`: the connection has the lock but is still writing its fencing token, so there is no lease yet.
   * `blocked`: that write is waiting for a lock on the fence table.
   */
  readonly state: 'held' | 'acquiring' | 'blocked' | 'free'
  readonly label: string
}

/**
 * Matches the process states of a statement that waits for a table or server-wide lock. Healthy commits pass through
 * similar states, such as "waiting for handler commit" and "Waiting for semi-sync ACK".
 */
const IS_BLOCKED = "state REGEXP '^Waiting for (table|global read lock|backup lock|commit lock|.*metadata lock)'"
/**
 * Matches a token update that cannot have returned yet. The statement's text alone is not enough, because it stays in
 * the process list for a moment after the client has received the response.
 */
const IS_ACQUIRING = `info LIKE 'UPDATE ${TABLE}%' AND (state LIKE 'Updating' OR ${IS_BLOCKED})`

/** Finds holders in the process list. Without the PROCESS privilege, another user's connection shows only its ID. */
export async function describeHolders(session: Executor, locks: readonly LockRef[]): Promise<Map<string, Holder>> {
  if (locks.length === 0) return new Map()
  const holderOf = (id: string) => `IFNULL(IS_USED_LOCK('${id}'), 0)`
  const holders = locks.map(({ id }) => holderOf(id)).join(', ')
  // One statement reads both holders and states, because a failed acquisition holds its lock only briefly.
  const { rows } = await session.query({
    text: `SELECT id AS a, CONCAT(' of ', user, '@', host) AS b, IF(${IS_ACQUIRING}, info, '') AS c,
        ${IS_BLOCKED} AS d, CONCAT_WS(',', ${holders}) AS e
      FROM information_schema.processlist WHERE id IN (${holders})`,
  })
  const pids = rows[0]?.[4]?.split(',') ?? (await evaluate(session, locks, holderOf))
  const processes = new Map(rows.map((row) => [row[0], row]))
  return new Map(
    locks.map(({ id }, index): [string, Holder] => {
      const pid = pids[index]
      if (pid === '0') return [id, { state: 'free', label: '' }]
      const [, account = '', statement = '', isBlocked] = processes.get(pid) ?? []
      const pending = isBlocked === TRUE ? 'blocked' : 'acquiring'
      return [id, { state: statement.includes(id) ? pending : 'held', label: `connection ${pid}${account}` }]
    }),
  )
}

/**
 * Takes the locks, then issues their tokens. These are separate statements because the server may evaluate a `GET_LOCK`
 * inside an UPDATE several times, and each evaluation would need its own release.
 */
async function acquire(
  session: Executor,
  requests: readonly AcquireRequest[],
  isFenced: boolean,
  attempt = 1,
): BatchResults<AcquireResult> {
  const unreserved = requests.filter(({ hasReservation }) => !hasReservation)
  try {
    const values = unreserved.length > 0 ? await evaluate(session, unreserved, getLockSql) : []
    if (values.includes(RESTARTED)) {
      const why = 'the connection has lost its locks, so the server may have restarted'
      session.end(new Error(why))
      throw new StoreError(`${session.location}: ${why}`, 'none')
    }
    const replies = new Map(unreserved.map(({ id }, index) => [id, values[index]]))
    const locked = requests.filter(({ id }) => (replies.get(id) ?? TRUE) === TRUE)
    const fences = await issueFences(session, locked, isFenced)
    const refused = requests.filter(({ id }) => !fences.has(id) && replies.get(id) !== NULL)
    const holders = describeHolders(session, refused)
    return requests.map((request) => {
      const fence = fences.get(request.id)
      if (fence !== undefined) return { kind: 'granted', fence }
      if (replies.get(request.id) === NULL) return failInterrupted(session, request)
      return holders.then((found) => handleRefusal(session, request, found.get(request.id), isFenced, attempt))
    })
  } catch (error) {
    // Named locks survive a failed statement.
    if (unreserved.length > 0 && !session.hasEnded)
      await release(session, unreserved).catch((cause) => session.end(cause))
    throw error
  }
}

/** Handles a NULL from `GET_LOCK`, which may nevertheless have taken the lock. */
async function failInterrupted(session: Executor, lock: LockRef): Promise<never> {
  await release(session, [lock]).catch((cause) => session.end(cause))
  throw new StoreError(
    `${session.location}: GET_LOCK returned NULL because it was killed or ran out of time or memory; try again`,
    'none',
  )
}

/** Reports the holder of a lock that was not granted, or tries again if the lock has become free. */
async function handleRefusal(
  session: Executor,
  request: AcquireRequest,
  holder: Holder | undefined,
  isFenced: boolean,
  attempt: number,
): Promise<AcquireResult> {
  const state = holder?.state
  if (state === 'blocked') throw new FenceTableLockedError(session.location, TABLE_LOCKED)
  if (state === 'free' && !request.hasReservation && attempt < MAX_ATTEMPTS)
    return (await acquire(session, [request], isFenced, attempt + 1))[0] ?? { kind: 'held' }
  return holder?.state === 'held' ? { kind: 'held', holder: holder.label } : { kind: 'held' }
}

/** Returns fencing tokens by lock ID, omitting locks that the session no longer holds. */
async function issueFences(
  session: Executor,
  requests: readonly AcquireRequest[],
  isFenced: boolean,
): Promise<ReadonlyMap<string, bigint>> {
  // A batched update verifies only one lock, which is enough only if one statement has just taken them all.
  const canBatch = isFenced && requests.every(({ hasReservation }) => !hasReservation)
  const fences = canBatch ? await issueFenceBatch(session, requests) : new Map<string, bigint>()
  for (const request of requests) {
    if (fences.has(request.id)) continue
    let fence = isFenced ? await issueFence(session, request) : 0n
    if (fence === 0n && (isFenced || request.hasReservation)) {
      const [isHeld] = await check(session, [request])
      if (!isHeld) continue
      if (isFenced) {
        // The lock is held, so the update failed because its row was deleted.
        await ensureFenceTable(session)
        fence = await issueFence(session, request)
        if (fence === 0n) continue
      }
    }
    fences.set(request.id, fence)
  }
  return fences
}
