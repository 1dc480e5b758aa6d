/** The SQL for named locks. Only `waitForLock` and `waitForToken` wait for another holder. */
import { StoreError } from '../../../errors.js'
import { PASSING_READER } from '../../../util/reserved-names.js'
import { FenceTableLockedError } from '../../sql-session/backend.js'
import type { BatchResults } from '../../sql-session/batcher.js'
import type { Expression, Statement } from '../../sql-session/driver.js'
import {
  type AcquireRequest,
  type AcquireResult,
  type Executor,
  type Lock,
  type LockOperations,
  type Operation,
  operation,
} from '../../sql-session/operations.js'
import { isOn } from '../classify.js'
import { SESSION_LOCK, TABLE } from '../keys.js'
import { describeLocked, ensureFenceTable, fenceRows } from './fences.js'
import { type LabelledLock, mark, needsMark, parseHolder, readHolder, unmark, withMark } from './reader-marks.js'
import { issueFence, issueFenceBatch, issueFenceSql, raiseFences } from './tokens.js'

const TRUE = '1'
const NULL = ''
/** Returned instead of the result of `GET_LOCK` by a connection that has lost its session lock. */
const RESTARTED = '2'
/** Limits the attempts on a lock that is released each time before its holder can be identified. */
const MAX_ATTEMPTS = 4

type LockRef = LabelledLock

const READS: Expression = { order: 0, isRepeatable: true }
const CHANGES_LOCKS: Expression = { order: 1 }
export const MAX_CHECKS = 512

/** Uses fixed aliases, because mysql2 compiles a row parser for every new column name. */
export const combine = (expressions: readonly Statement[]): Statement => ({
  text: `SELECT ${expressions.map(({ text }, index) => `${text} AS a${index}`).join(', ')}`,
})

const getLockSql = (lock: LockRef, seconds = 0): string =>
  withMark(
    lock,
    `IF(IS_USED_LOCK(${SESSION_LOCK}) = CONNECTION_ID(), GET_LOCK('${lock.id}', ${seconds}), ${RESTARTED})`,
  )

/**
 * Evaluates an SQL expression for each lock. Ends the session if the server has become read-only: after a switchover,
 * the new primary knows nothing of its locks.
 */
async function evaluate(
  session: Executor,
  expression: Expression,
  locks: readonly LockRef[],
  sql: (lock: LockRef) => string,
): Promise<string[]> {
  const text = `CONCAT_WS(',', @@global.read_only, ${locks.map((lock) => `IFNULL(${sql(lock)}, '')`).join(', ')})`
  const [readOnly, ...values] = (await session.run({ text, expression })).split(',')
  if (isOn(readOnly?.toLowerCase())) throw endSession(session, 'the server has become read-only and may be a replica')
  // Without a result for each lock, the session cannot know what it holds.
  if (values.length !== locks.length) throw endSession(session, 'the server sent an incomplete response')
  return values
}

function endSession(session: Executor, why: string): StoreError {
  session.end(new Error(why))
  return new StoreError(`${session.location}: ${why}`, 'none')
}

const booleanOperation = (expression: Expression, sql: (lock: LockRef) => string, isUrgent = false) =>
  operation({ isExpression: true, isUrgent, maxBatchSize: MAX_CHECKS }, async (session, locks: readonly LockRef[]) =>
    (await evaluate(session, expression, locks, sql)).map((value) => value === TRUE),
  )

const check = booleanOperation(READS, ({ id }) => `IS_USED_LOCK('${id}') = CONNECTION_ID()`, true)
export const release: Operation<LockRef, boolean> = booleanOperation(CHANGES_LOCKS, (lock) =>
  withMark(lock, `RELEASE_LOCK('${lock.id}')`),
)
export const isLockFree: Operation<Lock, boolean> = booleanOperation(READS, ({ id }) => `IS_FREE_LOCK('${id}')`)
/** Sets or removes the mark of a lock that the session holds. */
export const relabel = booleanOperation(CHANGES_LOCKS, (lock) => (needsMark(lock) ? mark(lock.id) : unmark(lock.id)))

interface Attempt extends AcquireRequest {
  /** The number of earlier attempts. */
  readonly retries?: number
}

export function lockOperations(isFenced: boolean): LockOperations {
  const attempt: Operation<Attempt, AcquireResult> = operation({ isExpression: true }, (session, requests) =>
    acquire(session, requests, isFenced, (request) => session.submit(attempt, request)),
  )
  return { acquire: attempt, check, release, raiseFence: raiseFences, fenceRows: isFenced ? fenceRows : null }
}

/** Reports on connections that block in `GET_LOCK`. `due` means that the lock is free, or already theirs. */
export const inspectWait: Operation<{ readonly id: string; readonly pid: number }, 'gone' | 'waiting' | 'due'> = async (
  session,
  waits,
) => {
  const holders = waits.map(({ id, pid }) => `IFNULL(IS_USED_LOCK('${id}'), ${pid})`)
  const { rows } = await session.query({
    text: `SELECT id AS a, CONCAT_WS(',', ${holders}) AS b FROM information_schema.processlist
      WHERE id IN (${waits.map(({ pid }) => pid)}) LIMIT ${waits.length}`,
  })
  return waits.map(({ pid }, index) => {
    const holder = rows.find(([id]) => Number(id) === pid)?.[1]?.split(',')[index]
    if (holder === undefined) return 'gone'
    return Number(holder) === pid ? 'due' : 'waiting'
  })
}

/** Interrupts the statement of the connection with this ID. */
export const interrupt = operation<number, string>({ maxBatchSize: 1 }, async (session, [pid]) => [
  await session.run({ text: `KILL QUERY ${pid}` }),
])

/** Blocks in the server's queue, and returns whether the lock was granted. */
export async function waitForLock(
  session: Executor,
  lock: LockRef,
  seconds: number,
  onSent: () => void,
): Promise<boolean> {
  const statement = { text: `SELECT ${getLockSql(lock, seconds)} AS a`, isBackground: true, onSent }
  return (await session.run(statement, Number.POSITIVE_INFINITY)) === TRUE
}

/** Like `waitForLock`, but also issues a fencing token. After `null`, the session may or may not have the lock. */
export function waitForToken(
  session: Executor,
  lock: LockRef,
  seconds: number,
  onSent: () => void,
): Promise<bigint | null> {
  const text = `SELECT ${getLockSql(lock, seconds)} AS a; ${issueFenceSql({ id: lock.id, floor: 0n })}`
  return session.query({ text, isMultiple: true, isBackground: true, onSent }, Number.POSITIVE_INFINITY).then(
    ({ insertId }) => insertId || null,
    // The waiter's own request for a token reports any problem with the table.
    () => null,
  )
}

/** Returns the ID of the connection that holds the lock, or `null` if the lock is free. */
export const readHolderId = async (session: Executor, id: string): Promise<string | null> =>
  (await session.run({ text: `IS_USED_LOCK('${id}')`, expression: READS })) || null

interface Holder {
  /** `acquiring`: the connection has the lock but has yet to write its fencing token, so there is no lease. */
  readonly state: 'held' | 'acquiring' | 'free'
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
export const describeHolder: Operation<LockRef, Holder> = operation({ isExpression: true }, async (session, locks) => {
  const holders = locks.map(({ id }) => `IFNULL(IS_USED_LOCK('${id}'), 0)`).join(', ')
  const process = `CONCAT_WS('\t', id, CONCAT(' of ', user, '@', host), IF(${IS_ACQUIRING}, info, ''))`
  // One statement reads both holders and states, because a failed acquisition holds its lock only briefly.
  const text = `CONCAT_WS('\n', CONCAT_WS(',', ${locks.map(({ id }) => readHolder(id)).join(', ')}),
    (SELECT GROUP_CONCAT(${process} SEPARATOR '\n') FROM information_schema.processlist WHERE id IN (${holders})))`
  const [states = '', ...lines] = (await session.run({ text, expression: READS })).split('\n')
  const processes = new Map(lines.map((line) => line.split('\t')).map((row) => [row[0], row]))
  return states.split(',').map((state, index): Holder => {
    const holder = parseHolder(state)
    if (!holder) return { state: 'free', label: '' }
    const { pid, isReader } = holder
    const [, account = '', statement = ''] = processes.get(pid) ?? []
    const isAcquiring = statement.includes(locks[index]?.id ?? '')
    return {
      state: isAcquiring ? 'acquiring' : 'held',
      label: isReader ? PASSING_READER : `connection ${pid}${account}`,
    }
  })
})

type Retry = (request: Attempt) => Promise<AcquireResult>

/**
 * Takes the locks, then issues their tokens. These are separate statements because the server may evaluate a `GET_LOCK`
 * inside an UPDATE several times, and each evaluation would need its own release.
 */
async function acquire(
  session: Executor,
  requests: readonly Attempt[],
  isFenced: boolean,
  retry: Retry,
): BatchResults<AcquireResult> {
  const unreserved = requests.filter(({ hasReservation }) => !hasReservation)
  try {
    const values = unreserved.length > 0 ? await evaluate(session, CHANGES_LOCKS, unreserved, getLockSql) : []
    if (values.includes(RESTARTED))
      throw endSession(session, 'the connection has lost its locks, so the server may have restarted')
    const replies = new Map(unreserved.map(({ id }, index) => [id, values[index]]))
    const locked = requests.filter(({ id }) => (replies.get(id) ?? TRUE) === TRUE)
    const fences = await issueFences(session, locked, isFenced)
    return requests.map((request) => {
      const fence = fences.get(request.id)
      if (fence !== undefined) return { kind: 'granted', fence }
      if (replies.get(request.id) === NULL) return failInterrupted(session, request)
      return handleRefusal(session, request, retry)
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
async function handleRefusal(session: Executor, request: Attempt, retry: Retry): Promise<AcquireResult> {
  const { state, label } = await session.submit(describeHolder, request)
  if (state === 'held') return { kind: 'held', holder: label }
  // The other connection may be waiting for a locked row, and then fails. The caller tests the row and tries again.
  if (state === 'acquiring') throw new FenceTableLockedError(session.location, describeLocked())
  const retries = (request.retries ?? 0) + 1
  if (request.hasReservation || retries === MAX_ATTEMPTS) return { kind: 'held' }
  return retry({ ...request, retries })
}

/** Returns fencing tokens by lock ID, omitting locks that the session no longer holds. */
async function issueFences(
  session: Executor,
  requests: readonly AcquireRequest[],
  isFenced: boolean,
): Promise<ReadonlyMap<string, bigint>> {
  const justTaken = requests.filter(({ hasReservation }) => !hasReservation)
  const fences = isFenced ? await issueFenceBatch(session, justTaken) : new Map<string, bigint>()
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
