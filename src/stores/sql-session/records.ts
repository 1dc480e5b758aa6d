import { StoreError } from '../../errors.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import type { Cancellation, HeldRef, Key } from '../../store.js'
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

/** The result of a read or write. Unless its statement has proved ownership, the lock must be checked afterwards. */
export interface RecordResult<T> {
  /** `null` if the statement did not find the lock held. */
  readonly value: T | null
  readonly isProven: boolean
}

/** Reads and writes records on the session that holds the lock. The server ends a write before it frees the lock. */
export class SessionRecords {
  readonly #backend: Backend
  readonly #clock: Clock
  readonly #pruner: Pruner
  readonly #reads = this.#attempts(readAll)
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

  read({ session }: HeldLock, ref: HeldRef, signal: Cancellation): Promise<RecordResult<string[]>> {
    return this.#retry(session, this.#reads, { ...ref, sessionId: session.server.pid }, signal)
  }

  peek(session: Session, key: Key, signal: Cancellation): Promise<string[]> {
    return this.#retry(session, this.#peeks, key, signal)
  }

  page(session: Session, request: PageRequest, signal: Cancellation): Promise<RecordPage> {
    return this.#retry(session, this.#pages, request, signal)
  }

  async write(held: HeldLock, request: RecordWrite, signal: Cancellation): Promise<RecordResult<true>> {
    const { session } = held
    const pending = this.#retry(session, this.#writes, { ...request, sessionId: session.server.pid }, signal)
    // The release must wait, because the server cannot tell this owner from the session's next one.
    held.settled = Promise.allSettled([held.settled, pending])
    const result = await pending
    if (result.value) this.#pruner.onWrite((limit) => this.#backend.records(session).prune(limit))
    return result
  }

  finish(): Promise<void> {
    return this.#pruner.finish()
  }

  #attempts<Request, Result>(
    use: (table: RecordTable, requests: readonly Request[]) => Promise<Result[]>,
    sizes = BATCH_SIZES,
  ): Operation<Request, Result>[] {
    return sizes.map((maxBatchSize) =>
      operation({ maxBatchSize }, (session, requests: readonly Request[]) =>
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

async function readAll(table: RecordTable, refs: readonly RecordRef[]): Promise<RecordResult<string[]>[]> {
  const values = await (table.readHeld?.(refs) ?? table.read(refs.map(({ key }) => key)))
  return values.map((value) => ({ value, isProven: value !== null && table.readHeld !== undefined }))
}

async function writeDistinct(table: RecordTable, requests: readonly RecordWrite[]): Promise<RecordResult<true>[]> {
  const distinct = [...new Map(requests.map((request) => [keyId(request.key), request])).values()]
  const results = await table.write(distinct)
  const stored = new Set(distinct.filter((_, i) => results[i]).map(({ key }) => keyId(key)))
  return requests.map(({ key }) =>
    stored.has(keyId(key)) ? { value: true, isProven: table.provesWrites === true } : { value: null, isProven: false },
  )
}
