import { StoreError } from '../../errors.js'
import { type Clock, sleep } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { awaitResponse, cancelledInFlightError } from '../../util/cancellation.js'
import type { Backend } from './backend.js'
import type { Lock } from './operations.js'
import type { ServerInfo } from './server-info.js'
import type { Session } from './session.js'

/** The server takes a moment to release the locks of a closed connection. */
const CLEANUP = { pollMs: 10, timeoutMs: 1_000 }

interface EndedSession {
  readonly server: ServerInfo
  /** `false` if it had a valid lease, whose holder may need the rest of the TTL to stop. */
  readonly mayTerminate: boolean
  terminating: Promise<void> | null
}

/**
 * The locks whose requests were unanswered when their connection ended. The server may have granted them. If it has not
 * noticed the end, it keeps them until its idle timeout, and every client sees a holder that does no work.
 */
export class AbandonedLocks {
  readonly #clock: Clock
  readonly #backend: Backend
  readonly #getSession: (signal: Cancellation) => Promise<Session>
  readonly #byLock = new Map<string, EndedSession>()

  constructor(clock: Clock, backend: Backend, getSession: (signal: Cancellation) => Promise<Session>) {
    this.#clock = clock
    this.#backend = backend
    this.#getSession = getSession
  }

  add(session: Session, locks: readonly Lock[], mayTerminate: boolean): void {
    if (locks.length === 0) return
    const ended = { server: session.server, mayTerminate, terminating: null }
    for (const { id } of locks) this.#byLock.set(id, ended)
    this.#clock.timer(session.idleTimeoutMs, () => {
      for (const lock of locks) this.#forget(lock, ended)
    })
  }

  has(lock: Lock): boolean {
    return this.#byLock.has(lock.id)
  }

  /**
   * Resolves when the ended session no longer has the lock.
   * @throws StoreError if the server keeps it.
   */
  async free(lock: Lock, signal: Cancellation): Promise<void> {
    let until: number | undefined
    while (!(await this.tryFree(lock, signal))) {
      const session = await this.#getSession(signal)
      until ??= this.#clock.now() + CLEANUP.timeoutMs
      if (this.#clock.now() >= until)
        throw new StoreError(
          `${session.location}: the key is still locked by a connection that this client has lost; ` +
            'the server will free it after about one TTL',
          'unknown',
        )
      await sleep(this.#clock, CLEANUP.pollMs, { signal, keepAlive: true })
      if (signal.aborted) throw cancelledInFlightError(signal)
    }
  }

  /** Returns whether the ended session is without the lock. If it has the lock, asks the server to terminate it. */
  async tryFree(lock: Lock, signal: Cancellation): Promise<boolean> {
    const ended = this.#byLock.get(lock.id)
    if (!ended) return true
    const session = await this.#getSession(signal)
    const { pid, id, incarnation } = ended.server
    // Another session can have the same ID after a restart or a failover, or if a pooler has reused the backend.
    const mayExist =
      session.server.id === id && session.server.incarnation === incarnation && session.server.pid !== pid
    if (!mayExist || (await awaitResponse(this.#backend.findHolder(session, lock), signal)) !== pid) {
      this.#forget(lock, ended)
      return true
    }
    if (!ended.mayTerminate) return false
    ended.terminating ??= this.#backend
      .terminate(session, ended.server)
      // The session has usually ended by itself. Otherwise the next check tries again.
      .catch(() => false)
      .then((isDone) => {
        if (!isDone) ended.terminating = null
      })
    await awaitResponse(ended.terminating, signal)
    return false
  }

  #forget(lock: Lock, ended: EndedSession): void {
    if (this.#byLock.get(lock.id) === ended) this.#byLock.delete(lock.id)
  }
}
