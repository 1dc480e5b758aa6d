import { StoreError } from '../../../errors.js'
import { type Clock, sleep } from '../../../runtime/environment.js'
import type { Holding, Key, RevokeOutcome } from '../../../store.js'
import type { Admin } from '../../sql-session/backend.js'
import type { HeldLock, HeldLocks } from '../../sql-session/held-locks.js'
import type { Session } from '../../sql-session/session.js'
import { ERRNO, errnoOf } from '../errors.js'
import { lockOf } from '../keys.js'
import { describeHolder, readHolderId } from './queries.js'

const TERMINATE_TIMEOUT_MS = 2_000
const POLL_MS = 10

/** Inspects and revokes leases. For a lease of another store, only the holding connection is known. */
export class MysqlAdmin implements Admin {
  readonly #clock: Clock
  readonly #heldLocks: HeldLocks
  readonly #release: (held: HeldLock) => Promise<boolean>

  constructor(clock: Clock, heldLocks: HeldLocks, release: (held: HeldLock) => Promise<boolean>) {
    this.#clock = clock
    this.#heldLocks = heldLocks
    this.#release = release
  }

  async inspect(session: Session, key: Key, isBrief = false): Promise<Holding | null> {
    const lock = lockOf(key)
    const pid = await readHolderId(session, lock.id)
    if (pid === null) return null
    if (isBrief) return { namespace: key.namespace, key: key.name, fence: 0n, state: 'held' }
    const local = this.#findLocal(key, pid)
    if (local) return local.holding(this.#clock.now())
    const holder = await session.submit(describeHolder, lock)
    if (holder.state !== 'held') return null
    return { namespace: key.namespace, key: key.name, fence: 0n, state: 'held', label: holder.label }
  }

  async revoke(session: Session, key: Key, force: boolean): Promise<RevokeOutcome> {
    const { id } = lockOf(key)
    const pid = await readHolderId(session, id)
    if (pid === null) return { kind: 'absent' }
    if (!force)
      throw new StoreError(
        `${session.location}: MySQL supports only forced revocation; revoke with force, or stop the holder`,
        'none',
      )
    const local = this.#findLocal(key, pid)
    if (local) return this.#free(local)
    await kill(session, pid)
    const until = this.#clock.now() + TERMINATE_TIMEOUT_MS
    while ((await readHolderId(session, id)) === pid) {
      if (this.#clock.now() > until)
        throw new StoreError(
          `${session.location}: timed out waiting for connection ${pid} to close; inspect the key or retry`,
          'unknown',
        )
      await sleep(this.#clock, POLL_MS, { keepAlive: true })
    }
    return { kind: 'freed', alsoFreed: [`whatever else connection ${pid} held`] }
  }

  /** Only the holder knows the token of its lease, and other stores cannot reach it. */
  async revokeGrant(session: Session, key: Key, fence: bigint): Promise<RevokeOutcome> {
    const pid = await readHolderId(session, lockOf(key).id)
    if (pid === null) return { kind: 'absent' }
    const local = this.#findLocal(key, pid)
    if (!local) return { kind: 'asked' }
    return local.fence === fence ? this.#free(local) : { kind: 'absent' }
  }

  async #free(held: HeldLock): Promise<RevokeOutcome> {
    const releasing = this.#release(held)
    this.#heldLocks.reportLoss(held, 'missing')
    return { kind: (await releasing) ? 'freed' : 'absent' }
  }

  #findLocal(key: Key, pid: string): HeldLock | undefined {
    const held = this.#heldLocks.at(lockOf(key))
    return held && String(held.session.server.pid) === pid && held.fence !== null && !held.releasing ? held : undefined
  }
}

async function kill(session: Session, pid: string): Promise<void> {
  try {
    await session.run({ text: `KILL ${Number(pid)}` })
  } catch (error) {
    const errno = errnoOf((error as StoreError).cause)
    if (errno === ERRNO.noSuchThread) return
    if (errno !== ERRNO.killDenied) throw error
    throw new StoreError(
      `${session.location}: permission denied to kill another user's connection. ` +
        `Ask an administrator to run: KILL ${pid};`,
      'none',
      { cause: error },
    )
  }
}
