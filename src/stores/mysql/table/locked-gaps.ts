/**
 * MySQL cannot limit the wait of one insertion for a gap that another transaction has locked. The statement waits for
 * 50 s, even after its connection has closed, and keeps the rows that it has already inserted locked. A second
 * connection therefore finds the gap and interrupts the statement.
 */

import { type Clock, sleep } from '../../../runtime/environment.js'
import type { Key } from '../../../store.js'
import { LazyAbortController } from '../../../util/cancellation.js'
import { resultWithin } from '../../../util/within.js'
import type { ConnectionPool, PooledConnection, Statement } from '../../sql-table/client.js'
import type { LocatedLock } from '../../sql-table/dialect.js'
import { ERRNO, serverErrno } from '../errors.js'
import type { TableReply } from './client.js'
import { idOf, LEASES } from './statements.js'

/** How long an insertion may wait, beyond its round trip, before each look at it. */
const PATIENCE_MS = [150, 500, 2_000]
/** How long a gap counts as locked. The next insertion then tries it again. */
const LOCKED_MS = 1_000
const FORGET_MS = 10_000
const STATEMENT_LIMIT_MS = 5_000

type Connection = PooledConnection<TableReply>

/** The IDs between two rows, in hexadecimal. */
interface Range {
  readonly above: string
  readonly below: string
}

type Gap = Range & { until: number }

interface Interruption {
  gap?: Range
  killed?: Promise<unknown>
}

export interface Insertion {
  readonly ids: readonly string[]
  /** The version of the new rows, which identifies the statement. */
  readonly version: string
  readonly connection: Connection
  readonly roundTripMs: number
  send(): Promise<unknown>
}

/** The error that the server would report if the statement could limit its wait. */
const lockWaitError = (isLocated: boolean): LocatedLock =>
  Object.assign(new Error('another transaction has locked the gap for a new row'), {
    errno: ERRNO.lockWaitTimeout,
    sqlState: 'HY000',
    isLocated,
  })

const contains = ({ above, below }: Range, id: string): boolean => above < id && id < below

export class LockedGaps {
  readonly #pool: ConnectionPool<TableReply>
  readonly #clock: Clock
  readonly #qualify: (text: string) => string
  readonly #gaps = new Set<Gap>()

  constructor(pool: ConnectionPool<TableReply>, clock: Clock, qualify: (text: string) => string) {
    this.#pool = pool
    this.#clock = clock
    this.#qualify = qualify
  }

  /** Returns whether a row with this ID could not be inserted a moment ago. */
  covers(id: string): boolean {
    return [...this.#gaps].some((gap) => contains(gap, id) && this.#clock.now() < gap.until)
  }

  knownLock(key: Key): Error | undefined {
    return this.#gaps.size > 0 && this.covers(idOf(key)) ? lockWaitError(true) : undefined
  }

  /** Sends an insertion, and rejects with a lock timeout if it waits for a lock. */
  async insert(insertion: Insertion): Promise<void> {
    const { ids, connection } = insertion
    if (ids.some((id) => this.covers(id))) throw lockWaitError(true)
    // One insertion at a time tries a gap again, so that the others keep their connections.
    const retried = [...this.#gaps].filter((gap) => ids.some((id) => contains(gap, id)))
    for (const gap of retried) gap.until = Number.POSITIVE_INFINITY
    const ended = new LazyAbortController()
    const interruption: Interruption = {}
    void this.#watch(insertion, ended, interruption).catch(() => {})
    try {
      await insertion.send()
    } catch (error) {
      if (!interruption.killed || serverErrno(error) !== ERRNO.queryInterrupted) throw error
      if (interruption.gap) this.#remember(interruption.gap)
      throw lockWaitError(interruption.gap !== undefined)
    } finally {
      ended.abort()
      for (const gap of retried) this.#gaps.delete(gap)
      // The interruption must not hit the connection's next statement, which could be the application's.
      await interruption.killed?.catch(() => connection.discard())
    }
  }

  async #watch(insertion: Insertion, ended: LazyAbortController, interruption: Interruption) {
    const { connection, version, ids, roundTripMs } = insertion
    const threadId = Number(Reflect.get(connection.id, 'threadId'))
    for (const patienceMs of Number.isSafeInteger(threadId) ? PATIENCE_MS : []) {
      await sleep(this.#clock, roundTripMs + patienceMs, { signal: ended })
      if (ended.aborted) return
      await this.#borrow(async (query) => {
        const select = async (text: string) => (await query({ text, returnsRows: true })).rows
        if (ended.aborted || (await select(findWaiting(threadId, version))).length === 0) return
        await query({ text: 'SET TRANSACTION ISOLATION LEVEL READ UNCOMMITTED' })
        const [[above, below] = []] = await select(this.#qualify(findGap(ids, version)))
        if (ended.aborted) return
        if (above !== undefined && below !== undefined) interruption.gap = { above, below }
        interruption.killed = query({ text: `KILL QUERY ${threadId}` })
        await interruption.killed
      })
    }
  }

  #remember(range: Range): void {
    const now = this.#clock.now()
    for (const gap of this.#gaps) if (gap.until + FORGET_MS < now) this.#gaps.delete(gap)
    this.#gaps.add({ ...range, until: now + LOCKED_MS })
  }

  /** After a failure, the connection could still have the isolation level for its next statement, so it is closed. */
  async #borrow(work: (query: (statement: Statement) => Promise<TableReply>) => Promise<void>): Promise<void> {
    const connection = await this.#pool.checkOut()
    try {
      await work(async (statement) => {
        const reply = await resultWithin(this.#clock, STATEMENT_LIMIT_MS, connection.query([statement]))
        if (!reply) throw new Error('the statement failed')
        return reply
      })
      connection.release()
    } catch (error) {
      connection.discard()
      throw error
    }
  }
}

/**
 * Finds the insertion unless it is already committing. A proxy that has connection IDs of its own makes this find
 * nothing, so no other client's statement is interrupted.
 */
const findWaiting = (threadId: number, version: string): string =>
  `SELECT 1 AS a FROM information_schema.processlist WHERE id = ${threadId} AND state = 'update' ` +
  `AND info LIKE 'INSERT%${version}%' LIMIT 1`

/**
 * Selects the neighbours of the row that the insertion is waiting to add: it adds its rows in ID order, and this query
 * sees them. Selects nothing if that row exists, because the lock may then be on the row alone.
 */
function findGap(ids: readonly string[], version: string): string {
  const wanted = ids.map((id) => `SELECT x'${id}' AS id`).join(' UNION ALL ')
  const isAdded = `EXISTS (SELECT 1 FROM ${LEASES} l WHERE l.id = w.id AND l.version = x'${version}')`
  const neighbour = (comparison: string, order: string) =>
    `(SELECT LOWER(HEX(l.id)) FROM ${LEASES} l WHERE l.id ${comparison} b.id AND l.version <> x'${version}' ` +
    `ORDER BY l.id ${order} LIMIT 1)`
  return (
    `SELECT IFNULL(${neighbour('<', 'DESC')}, '') AS a, IFNULL(${neighbour('>', 'ASC')}, 'g') AS b ` +
    `FROM (SELECT w.id FROM (${wanted}) w WHERE NOT ${isAdded} ORDER BY w.id LIMIT 1) b ` +
    `WHERE NOT EXISTS (SELECT 1 FROM ${LEASES} l WHERE l.id = b.id) LIMIT 1`
  )
}
