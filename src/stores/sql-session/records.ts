import { StoreError } from '../../errors.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import type { Cancellation, Key } from '../../store.js'
import type { Warn } from '../../util/warnings.js'
import { keyId } from '../shared/key-id.js'
import { Pruner } from '../shared/pruner.js'
import { MAX_RECORD_BATCH, type RecordTable, type RecordWrite } from '../shared/record-table.js'
import type { Backend } from './backend.js'
import type { HeldLock } from './held-locks.js'
import type { Executor, Operation } from './operations.js'

/** Renewals use the connection during each pause. */
const RETRY = { attempts: 6, pauseMs: 100 }

/** Reads and writes records on the session that holds the lock. The server ends a write before it frees the lock. */
export class SessionRecords {
  readonly #backend: Backend
  readonly #clock: Clock
  readonly #pruner: Pruner

  constructor(backend: Backend, clock: Clock, warn: Warn) {
    this.#backend = backend
    this.#clock = clock
    this.#pruner = new Pruner('records', clock, warn)
  }

  read({ session, key }: HeldLock, signal: Cancellation): Promise<string[]> {
    return session.submit(this.#read, key, signal, MAX_RECORD_BATCH)
  }

  /** Returns whether the value is stored. */
  async write(held: HeldLock, request: RecordWrite, signal: Cancellation): Promise<boolean> {
    const pending = held.session.submit(this.#write, request, signal, MAX_RECORD_BATCH)
    // The release must wait, because the server cannot tell this owner from the session's next one.
    held.settled = Promise.allSettled([held.settled, pending])
    if (!(await pending)) return false
    this.#pruner.onWrite((limit) => this.#backend.records(held.session).prune(limit))
    return true
  }

  finish(): Promise<void> {
    return this.#pruner.finish()
  }

  readonly #read: Operation<Key, string[]> = (session, keys) => this.#retry(session, (table) => table.read(keys))

  readonly #write: Operation<RecordWrite, boolean> = async (session, requests) => {
    const distinct = [...new Map(requests.map((request) => [keyId(request.key), request])).values()]
    const results = await this.#retry(session, (table) => table.write(distinct))
    const stored = new Set(distinct.filter((_, i) => results[i]).map(({ key }) => keyId(key)))
    return requests.map(({ key }) => stored.has(keyId(key)))
  }

  async #retry<T>(session: Executor, use: (table: RecordTable) => Promise<T>): Promise<T> {
    for (let attempt = 1; ; attempt++) {
      try {
        return await use(this.#backend.records(session))
      } catch (cause) {
        if (!this.#backend.isLockConflict(cause)) throw cause
        if (attempt === RETRY.attempts)
          throw new StoreError(
            `${session.location}: the record table is locked by another session; end its transaction or table lock`,
            'unknown',
            { cause },
          )
      }
      await sleep(this.#clock, RETRY.pauseMs, { keepAlive: true })
    }
  }
}
