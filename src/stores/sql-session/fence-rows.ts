import { type Clock, sleep } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { backoff } from '../../util/backoff.js'
import { FenceTableLockedError } from './backend.js'
import type { Lock } from './operations.js'
import type { Session } from './session.js'

/**
 * Other clients lock a row for the length of a commit. It counts as blocked once it has been locked for `rowMs`, and
 * the request at hand has seen it locked for `requestMs`.
 */
const BLOCKED_AFTER = { rowMs: 1_000, requestMs: 250 }
const PAUSE = { baseMs: 5, capMs: 100 }

/**
 * Keeps a locked row of the fence table from affecting the keys of other rows. A write that waits for a row delays its
 * whole batch and the session's renewals. After one has failed, its rows are tested without waiting before each write,
 * until they are found unlocked.
 */
export class FenceRows {
  readonly #clock: Clock
  /** When each suspect row was first found locked, by bucket. */
  readonly #suspects = new Map<number, number>()

  constructor(clock: Clock) {
    this.#clock = clock
  }

  isSuspect({ operations: { fenceRows } }: Session, lock: Lock): boolean {
    return fenceRows !== null && this.#suspects.has(fenceRows.bucketOf(lock.id))
  }

  /** Records that a write which did not go through `write` has met a locked row. */
  noteConflict({ operations: { fenceRows } }: Session, lock: Lock): void {
    if (fenceRows) this.#suspect(fenceRows.bucketOf(lock.id), this.#clock.now())
  }

  /**
   * Calls `write`, and repeats it after a conflict. `mustNotWait` tests even a row that is not suspect.
   * @throws FenceTableLockedError if the row stays locked.
   */
  async write<T>(
    { session, lock }: { readonly session: Session; readonly lock: Lock },
    mustNotWait: boolean,
    signal: Cancellation,
    write: () => Promise<T>,
  ): Promise<T> {
    const { fenceRows } = session.operations
    if (!fenceRows) return write()
    const bucket = fenceRows.bucketOf(lock.id)
    const startedAt = this.#clock.now()
    const isLocked = () => session.submit(fenceRows.isLocked, bucket, signal)
    for (let conflicts = 0; ; conflicts++) {
      const mustTest = mustNotWait || conflicts > 0 || this.#suspects.has(bucket)
      if (mustTest && !(await this.#awaitUnlocked(bucket, isLocked, signal)))
        throw new FenceTableLockedError(session.location, fenceRows.describeLocked(bucket))
      try {
        return await write()
      } catch (error) {
        if (!(error instanceof FenceTableLockedError)) throw error
        this.#suspect(bucket, startedAt)
        if (conflicts > 0 && this.#clock.now() - startedAt >= BLOCKED_AFTER.rowMs) throw error
      }
      await this.#pause(conflicts, signal)
    }
  }

  async #awaitUnlocked(bucket: number, isLocked: () => Promise<boolean>, signal: Cancellation): Promise<boolean> {
    const startedAt = this.#clock.now()
    for (let tests = 0; await isLocked(); tests++) {
      const now = this.#clock.now()
      const lockedMs = now - this.#suspect(bucket, startedAt)
      if (tests > 0 && lockedMs >= BLOCKED_AFTER.rowMs && now - startedAt >= BLOCKED_AFTER.requestMs) return false
      await this.#pause(tests, signal)
    }
    this.#suspects.delete(bucket)
    return true
  }

  /** Returns since when the row has been suspect. */
  #suspect(bucket: number, at: number): number {
    const since = this.#suspects.getOrInsert(bucket, at)
    return since
  }

  #pause(attempts: number, signal: Cancellation): Promise<void> {
    return sleep(this.#clock, backoff(attempts, 1, PAUSE), { signal, keepAlive: true })
  }
}
