import { StoreError } from '../../../errors.js'
import { type Clock, sleep } from '../../../runtime/environment.js'
import type { Holding, Key, RevokeOutcome } from '../../../store.js'
import { sha256 } from '../../shared/key-hash.js'
import type { Admin } from '../../sql-session/backend.js'
import type { HeldLock, HeldLocks } from '../../sql-session/held-locks.js'
import type { Session } from '../../sql-session/session.js'
import { SQLSTATE, sqlStateOf } from '../errors.js'
import { lockOf, SESSIONS } from '../keys.js'
import { type PeerRequest, Peers } from './peers.js'
import { inspectLock, type QueuePosition } from './queries.js'

const TERMINATE_TIMEOUT_MS = 2_000
const POLL_MS = 10
/** The maximum number of waiters reported for a key. */
const MAX_WAITERS = 100

/** Inspects and revokes leases by contacting the holder, and falls back on `pg_locks` if it does not respond. */
export class PostgresAdmin implements Admin {
  readonly #clock: Clock
  readonly #heldLocks: HeldLocks
  readonly #release: (held: HeldLock) => Promise<boolean>
  readonly #peers: Peers

  constructor(clock: Clock, heldLocks: HeldLocks, release: (held: HeldLock) => Promise<boolean>) {
    this.#clock = clock
    this.#heldLocks = heldLocks
    this.#release = release
    this.#peers = new Peers(clock, (request) => this.#handleRequest(request))
  }

  handleNotification(text: string, session: Session): void {
    this.#peers.handleNotification(text, session)
  }

  async inspect(session: Session, key: Key, isBrief = false): Promise<Holding | null> {
    const lock = lockOf(key)
    const { holderPid: pid, waiters } = await session.submit(inspectLock, lock)
    if (pid === null) return null
    if (isBrief) return { namespace: key.namespace, key: key.name, fence: 0n, state: 'held' }
    const replies = await this.#requestHoldings(session, pid, { what: 'show', about: lock.id })
    const [reply] = replies ?? [
      {
        namespace: key.namespace,
        key: key.name,
        fence: '0',
        state: 'held',
        label: await readSessionName(session, pid),
      },
    ]
    if (reply === undefined) return null
    return { ...decodeHolding(reply), waiters: await readWaiterNames(session, waiters) }
  }

  async #withWaiters(session: Session, holding: Holding): Promise<Holding> {
    const { waiters } = await session.submit(inspectLock, lockOf({ namespace: holding.namespace, name: holding.key }))
    return { ...holding, waiters: await readWaiterNames(session, waiters) }
  }

  /**
   * Lists leases, sorted by key. Only a holder knows its key names, so the locks of an unresponsive holder are listed
   * by number regardless of `namespace` and `prefix`.
   */
  async list(session: Session, namespace: string, prefix: string, onProgress: () => void): Promise<Holding[]> {
    const { rows } = await session.query({
      text: `select distinct pid::text from pg_locks where locktype = 'advisory' and objsubid = 1 and granted
        and database = (select oid from pg_database where datname = current_database())
        and classid = ((${SESSIONS} >> 32) & 4294967295)::oid and objid = (${SESSIONS} & 4294967295)::oid`,
    })
    onProgress()
    const request = { what: 'list', about: hashOf(namespace) } as const
    const lists = await Promise.all(
      rows.map(async (row) => {
        const pid = Number(row[0])
        const replies = await this.#requestHoldings(session, pid, request, onProgress)
        onProgress()
        if (!replies) return this.#listUnresponsive(session, pid)
        const matching = replies.map(decodeHolding).filter(({ key }) => key.startsWith(prefix))
        return Promise.all(matching.map((holding) => this.#withWaiters(session, holding).finally(onProgress)))
      }),
    )
    return lists.flat().sort((a, b) => (a.key < b.key ? -1 : a.key > b.key ? 1 : 0))
  }

  async revoke(session: Session, key: Key, force: boolean): Promise<RevokeOutcome> {
    const lock = lockOf(key)
    const { holderPid: pid } = await session.submit(inspectLock, lock)
    if (pid === null) return { kind: 'absent' }
    const replies = await this.#send(session, pid, { what: force ? 'free' : 'revoke', about: lock.id })
    if (replies) return { kind: replies.length === 0 ? 'absent' : force ? 'freed' : 'refusing' }
    if (!force) return { kind: 'asked' }
    const others = (await readLeaseLocks(session, pid)).filter((id) => id !== lock.id)
    await terminateSession(session, pid)
    const until = this.#clock.now() + TERMINATE_TIMEOUT_MS
    while ((await session.submit(inspectLock, lock)).holderPid === pid) {
      if (this.#clock.now() > until)
        throw new StoreError(
          `${session.location}: timed out waiting for backend ${pid} to terminate; inspect the key or retry`,
          'unknown',
        )
      await sleep(this.#clock, POLL_MS, { keepAlive: true })
    }
    return { kind: 'freed', ...(others.length > 0 && { alsoFreed: others.map(placeholderKey) }) }
  }

  /** Only the holder can compare the token. */
  async revokeGrant(session: Session, key: Key, fence: bigint): Promise<RevokeOutcome> {
    const lock = lockOf(key)
    const { holderPid: pid } = await session.submit(inspectLock, lock)
    if (pid === null) return { kind: 'absent' }
    const replies = await this.#send(session, pid, { what: 'free-grant', about: `${lock.id} ${fence}` })
    return { kind: !replies ? 'asked' : replies.length === 0 ? 'absent' : 'freed' }
  }

  /** A malformed reply counts as no reply. */
  async #requestHoldings(
    session: Session,
    pid: number,
    request: PeerRequest,
    onPart?: () => void,
  ): Promise<readonly unknown[] | null> {
    const replies = await this.#send(session, pid, request, onPart)
    return replies?.every(isEncodedHolding) ? replies : null
  }

  #send(session: Session, pid: number, request: PeerRequest, onPart?: () => void): Promise<readonly unknown[] | null> {
    return pid === session.server.pid ? this.#handleRequest(request) : this.#peers.send(session, pid, request, onPart)
  }

  /** Handles a request about this store's leases. The result is empty if no lease matches. */
  async #handleRequest({ what, about }: PeerRequest): Promise<readonly unknown[]> {
    const now = this.#clock.now()
    const isHeld = ({ fence, releasing }: HeldLock): boolean => fence !== null && releasing === null
    if (what === 'list')
      return [...this.#heldLocks.all()]
        .filter((held) => isHeld(held) && hashOf(held.key.namespace) === about)
        .map((held) => encodeHolding(held, now))
    const [id = '', fence] = about.split(' ')
    const held = this.#heldLocks.at({ id })
    if (!held || !isHeld(held) || (what === 'free-grant' && String(held.fence) !== fence)) return []
    if (what === 'show') return [encodeHolding(held, now)]
    if (what === 'revoke') {
      held.isRevoked = true
      this.#heldLocks.reportLoss(held, 'revoked')
      return [true]
    }
    const releasing = this.#release(held)
    this.#heldLocks.reportLoss(held, 'missing')
    return (await releasing) ? [true] : []
  }

  async #listUnresponsive(session: Session, pid: number): Promise<Holding[]> {
    const label = await readSessionName(session, pid)
    const leases = await readLeaseLocks(session, pid)
    return leases.map((id) => ({ namespace: '?', key: placeholderKey(id), fence: 0n, state: 'held', label }))
  }
}

const hashOf = (text: string): string => sha256(text).slice(0, 32)
const placeholderKey = (id: string): string => `(lock ${id})`

/** Encodes the fencing token as a string, because it can exceed the precision of a JSON number. */
const encodeHolding = (held: HeldLock, now: number): unknown => {
  const { fence, label, ...holding } = held.holding(now)
  return { ...holding, fence: String(fence), ...(label !== undefined && { label: label.slice(0, 256) }) }
}
const isEncodedHolding = (reply: unknown): boolean => {
  const { namespace, key, fence } = (reply ?? {}) as Record<string, unknown>
  return typeof namespace === 'string' && typeof key === 'string' && typeof fence === 'string' && /^\d+$/.test(fence)
}
const decodeHolding = (reply: unknown): Holding => {
  const { fence, ...holding } = reply as Omit<Holding, 'fence'> & { readonly fence: string }
  return { ...holding, fence: BigInt(fence) }
}

/** Reads a session's `application_name`, which defaults to the label of its latest lease. */
const readSessionName = (session: Session, pid: number): Promise<string> =>
  session.run({
    name: 'holdfast name',
    text: `select coalesce(
      (select nullif(application_name, '') from pg_stat_activity where pid = $1::int), 'process ' || $1)`,
    values: [String(pid)],
  })

function readWaiterNames(session: Session, waiters: readonly QueuePosition[]): Promise<readonly string[]> {
  const ordered = [...waiters].sort((a, b) => a.ticket - b.ticket)
  return Promise.all(ordered.slice(0, MAX_WAITERS).map(({ pid }) => readSessionName(session, pid)))
}

/** Returns the IDs of a backend's lease locks, which are its even-numbered advisory locks. */
async function readLeaseLocks(session: Session, pid: number): Promise<string[]> {
  const { rows } = await session.query({
    text: `select ((classid::bigint << 32) | objid::bigint)::text from pg_locks
      where locktype = 'advisory' and objsubid = 1 and granted and objid::bigint % 2 = 0 and pid = ${pid}`,
  })
  return rows.flat()
}

async function terminateSession(session: Session, pid: number): Promise<void> {
  try {
    await session.run({ text: `select pg_terminate_backend(${pid})` })
  } catch (error) {
    if (sqlStateOf((error as StoreError).cause) !== SQLSTATE.insufficientPrivilege) throw error
    throw new StoreError(
      `${session.location}: permission denied to terminate the session of the unresponsive holder. ` +
        `Ask an administrator to run: select pg_terminate_backend(${pid}); (or to grant you pg_signal_backend)`,
      'none',
      { cause: error },
    )
  }
}
