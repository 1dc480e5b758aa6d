import { StoreError } from '../../errors.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import type { Cancellation, Key } from '../../store.js'
import type { Warn } from '../../util/warnings.js'
import { keyId } from '../shared/key-id.js'
import { Pruner } from '../shared/pruner.js'
import { MAX_RECORD_READS } from '../shared/record-listing.js'
import {
  MAX_RECORD_BATCH,
  type PageRequest,
  type RecordPage,
  type RecordRef,
  type RecordTable,
  type RecordWrite,
} from '../shared/record-table.js'
import type { Backend } from './backend.js'
import type { HeldLock } from './held-locks.js'
import { type Operation, operation } from './operations.js'
import type { Session } from './session.js'

/** The batch size of each attempt. It shrinks, so that a request does not keep failing because of another's row. */
const BATCH_SIZES = [MAX_RECORD_BATCH, 7, 1, 1]
const RETRY_PAUSE_MS = 100

/** Reads and writes records on the session that holds the lock. The server ends a write before it frees the lock. */
export class SessionRecords {
  readonly #backend: Backend
  readonly #clock: Clock
  readonly #pruner: Pruner
  readonly #reads = this.#attempts((table, refs: readonly RecordRef[]) => table.read(refs))
  readonly #writes = this.#attempts(writeDistinct)
  readonly #peeks = this.#attempts(
    (table, keys: readonly Key[]) => table.peek(keys),
    BATCH_SIZES.map(() => MAX_RECORD_READS),
  )
  /** Each attempt examines fewer rows, because MySQL's limit on lock waits also ends a slow scan. */
  readonly #pages = BATCH_SIZES.map((_, attempt) =>
    operation({ maxBatchSize: 1 }, (session, requests: readonly PageRequest[]) => {
      const table = this.#backend.records(session)
      return Promise.all(requests.map((each) => table.page({ ...each, rows: Math.ceil(each.rows / 4 ** attempt) })))
    }),
  )

  constructor(backend: Backend, clock: Clock, warn: Warn) {
    this.#backend = backend
    this.#clock = clock
    this.#pruner = new Pruner('records', clock, warn)
  }

  /** Returns `null` if the session does not hold the lock. */
  read({ session }: HeldLock, ref: RecordRef, signal: Cancellation): Promise<string[] | null> {
    return this.#retry(session, this.#reads, { ...ref, sessionId: session.server.pid }, signal)
  }

  peek(session: Session, key: Key, signal: Cancellation): Promise<string[]> {
    return this.#retry(session, this.#peeks, key, signal)
  }

  page(session: Session, request: PageRequest, signal: Cancellation): Promise<RecordPage> {
    return this.#retry(session, this.#pages, request, signal)
  }

  /** Returns whether the value is stored. */
  async write(held: HeldLock, request: RecordWrite, signal: Cancellation): Promise<boolean> {
    const { session } = held
    const pending = this.#retry(session, this.#writes, { ...request, sessionId: session.server.pid }, signal)
    // The release must wait, because the server cannot tell this owner from the session's next one.
    held.settled = Promise.allSettled([held.settled, pending])
    if (!(await pending)) return false
    this.#pruner.onWrite((limit) => this.#backend.records(session).prune(limit))
    return true
  }

  finish(): Promise<void> {
    return this.#pruner.finish()
  }

  #attempts<Request, Result>(
    use: (table: RecordTable, requests: readonly Request[]) => Promise<Result[]>,
    sizes = BATCH_SIZES,
  ): Operation<Request, Result>[] {
    return sizes.map((maxBatchSize) =>
      operation({ maxBatchSize, isUrgent: true }, (session, requests: readonly Request[]) =>
        use(this.#backend.records(session), requests),
      ),
    )
  }

  async #retry<Request, Result>(
    session: Session,
    attempts: readonly Operation<Request, Result>[],
    request: Request,
    signal: Cancellation,
  ): Promise<Result> {
    let cause: unknown
    for (const attempt of attempts) {
      if (cause) await sleep(this.#clock, RETRY_PAUSE_MS, { signal, keepAlive: true })
      try {
        return await session.submit(attempt, request, signal)
      } catch (error) {
        if (!this.#backend.isLockConflict(error)) throw error
        cause = error
      }
    }
    throw new StoreError(
      `${session.location}: the record table is locked by another session, as a whole or in this key's row; ` +
        'end its transaction or table lock',
      'unknown',
      { cause },
    )
  }
}

async function writeDistinct(table: RecordTable, requests: readonly RecordWrite[]): Promise<boolean[]> {
  const distinct = [...new Map(requests.map((request) => [keyId(request.key), request])).values()]
  const results = await table.write(distinct)
  const stored = new Set(distinct.filter((_, i) => results[i]).map(({ key }) => keyId(key)))
  return requests.map(({ key }) => stored.has(keyId(key)))
}
