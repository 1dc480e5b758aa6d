import { StoreError } from '../../errors.js'
import { type Clock, sleep, type Timer } from '../../runtime/environment.js'
import type { Claim, ClaimRef, Key, LossReason } from '../../store.js'
import { backoff } from '../../util/backoff.js'
import { NEVER_CANCELLED } from '../../util/cancellation.js'
import { forAudience } from '../../util/message-style.js'
import { markPermanent } from '../../util/permanent-error.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import { queueEntryTtl } from '../shared/options.js'
import type { Client, ZooKeeperSession } from './client/client.js'
import { codeOf, mayHaveBeenApplied } from './client/errors.js'
import { type CreatedNode, check, getData } from './client/messages.js'
import { decodeData, encodeData, hashOwner } from './keys.js'
import { baseName, type Tree } from './tree.js'

/** Interval at which a waiter rereads the queue. This is only a safety net: watches report every change. */
const RECHECK_MS = 30_000
/** Backoff for a failed delete. Without retries, the znode would block the key for the rest of the session. */
const RELEASE_RETRY = { baseMs: 500, capMs: 8_000 }
/** Delay before a holder watches its own znode. A revocation is noticed at most this much later. */
const HOLDER_WATCH_DELAY_MS = 50
/** What an entry adds to its parent's path: a slash, its name and sequence number, and a length prefix. */
const ENTRY_BYTES = 1 + 32 + 11 + 4
const noop = (): void => {}

/** Manages this store's entries in the wait queues of all keys. A held lease is the first entry of its queue. */
export class WaitQueue {
  readonly #client: Client
  readonly #tree: Tree
  readonly #clock: Clock
  readonly #entries = new Map<string, QueueEntry>()
  readonly #byName = new Map<string, QueueEntry>()
  /** The room for further paths in the transaction that ends the session, which lists them all (ZOOKEEPER-4306). */
  #bytesLeft: number
  /** Waiter callbacks by owner token. They are kept outside the entries so that they survive rejoining the queue. */
  readonly #hints = new Map<string, () => void>()
  /** Loss reasons by owner token, kept for the holder's next renewal. */
  readonly #lost = new Map<string, LossReason>()

  constructor(client: Client, tree: Tree, clock: Clock, maxSessionBytes: number) {
    this.#bytesLeft = maxSessionBytes
    this.#client = client
    this.#tree = tree
    this.#clock = clock
  }

  get({ owner }: ClaimRef): QueueEntry | undefined {
    return this.#entries.get(owner)
  }

  /** Returns the local entry whose znode has this path. */
  findByPath(path: string): QueueEntry | undefined {
    const entry = this.#byName.get(baseName(path).replace(/-.*/, ''))
    return entry?.node?.path === path ? entry : undefined
  }

  lossReason({ owner }: ClaimRef): LossReason {
    return this.#lost.get(owner) ?? 'missing'
  }

  join(claim: Claim, session: ZooKeeperSession): QueueEntry {
    const bytes = this.#pathBytes(claim.key)
    if (bytes > this.#bytesLeft) throw sessionFullError(this.#entries.size)
    this.#bytesLeft -= bytes
    const entry = new QueueEntry(claim, session, this.#clock.now())
    this.#entries.set(entry.owner, entry)
    this.#byName.set(entry.name, entry)
    this.#scheduleExpiry(entry)
    entry.trackUpdate(this.#createNode(entry))
    return entry
  }

  /** Handles a repeated acquire: extends a waiting entry, and rereads the queue if the cached state is stale. */
  refresh(entry: QueueEntry): void {
    if (entry.isReleased || entry.position === 'updating') return
    const now = this.#clock.now()
    if (!entry.isHeld) entry.expiresAt = Math.max(entry.expiresAt, now + entry.queueEntryTtlMs)
    if (entry.position === 'known' && (entry.isFirst || now - entry.checkedAt < RECHECK_MS)) return
    entry.trackUpdate(entry.node ? this.#readPosition(entry) : this.#recover(entry))
  }

  /** Checks with a majority of servers that the entry's znode exists and has not been revoked. */
  async confirm(entry: QueueEntry): Promise<boolean> {
    if (!entry.node) return false
    try {
      await this.#client.send(check(entry.node.path, 0))
      // If the entry expired during the check, its deletion was sent after the check.
      return !entry.isReleased
    } catch (error) {
      if (codeOf(error) === 'no-node') this.#end(entry, 'missing')
      else if (codeOf(error) === 'bad-version') entry.isRevoked = true
      else throw error
      return false
    }
  }

  hold(entry: QueueEntry, until: number): void {
    entry.hold(this.#clock.now(), until)
    this.#scheduleExpiry(entry)
  }

  /** Deletes the entry's znode and returns whether it existed. Failures are retried while the session lasts (B172). */
  release(entry: QueueEntry): Promise<boolean> {
    // Prevents `refresh` from creating a znode for this entry.
    entry.isReleased = true
    entry.releasing ??= this.#deleteNodes(entry).catch((error) => {
      entry.releasing = null
      entry.expiresAt = this.#clock.now() + backoff(entry.failedReleases++, 1, RELEASE_RETRY)
      this.#scheduleExpiry(entry)
      throw error
    })
    return entry.releasing
  }

  /** Calls `hint` when the owner reaches the front of the queue. Returns a function that unsubscribes. */
  watchWaiter(entry: QueueEntry, hint: () => void): () => void {
    this.#hints.set(entry.owner, hint)
    if (entry.isFirst) hint()
    return () => void (this.#hints.get(entry.owner) === hint && this.#hints.delete(entry.owner))
  }

  /** Calls `listener` when a holder's znode is changed or deleted. The watch is delayed, so short leases skip it. */
  async watchHolder(entry: QueueEntry, listener: () => void): Promise<() => void> {
    entry.listeners.add(listener)
    if (entry.outlastsSession) listener()
    await sleep(this.#clock, HOLDER_WATCH_DELAY_MS)
    if (entry.releasing) return noop
    const path = entry.node?.path ?? ''
    const notify = () => entry.notify()
    try {
      const [{ stat }] = await this.#client.watch(getData(path, true), 'data', path, notify)
      if (stat.version > 0) listener()
    } catch (error) {
      if (codeOf(error) !== 'no-node') throw error
      listener()
    }
    return () => void entry.listeners.delete(listener)
  }

  /** Ends all entries of an expired session. */
  onSessionExpired(session: ZooKeeperSession): void {
    for (const entry of [...this.#entries.values()]) if (entry.session === session) this.#end(entry, 'session')
  }

  /**
   * Gives up the leases that were granted beyond the session's new end, because a holder's deadline cannot move back.
   * Their znodes stay until they are released or expire, so that no rival starts before the holder has been told.
   */
  onSessionShortened(session: ZooKeeperSession): void {
    for (const entry of [...this.#entries.values()]) {
      if (!entry.isHeld || entry.session !== session || entry.expiresAt <= session.lifetime.certainUntil) continue
      entry.outlastsSession = true
      entry.notify()
    }
  }

  /** Retries the releases and queue reads that a lost connection interrupted. */
  onSessionResumed(): void {
    for (const entry of [...this.#entries.values()]) {
      if (entry.isReleased) void this.release(entry).catch(noop)
      else if (entry.position === 'stale' && entry.node && !entry.isHeld) this.#advance(entry)
    }
  }

  close(): void {
    for (const entry of this.#entries.values()) entry.timer?.cancel()
    this.#entries.clear()
    this.#byName.clear()
    this.#hints.clear()
  }

  #pathBytes(key: Key): number {
    return Buffer.byteLength(this.#tree.parentPath(key)) + ENTRY_BYTES
  }

  async #createNode(entry: QueueEntry): Promise<void> {
    const parentPath = this.#tree.parentPath(entry.key)
    try {
      const names = await this.#tree.join(parentPath, entry.name, encodeData(entry.label), (node) => {
        entry.node = node
      })
      if (!(await this.#updatePosition(entry, names))) await this.#readPosition(entry)
    } catch (error) {
      if (!entry.node && !mayHaveBeenApplied(error)) this.#remove(entry)
      throw error
    }
  }

  /**
   * Finds or recreates the znode after a create request got no response (B173). The server discards requests that are
   * still in flight on the old connection, so the znode cannot appear later.
   */
  async #recover(entry: QueueEntry): Promise<void> {
    const [first, ...duplicates] = await this.#tree.findOwnNodes(
      this.#tree.parentPath(entry.key),
      entry.name,
      entry.session,
    )
    for (const { path } of duplicates) this.#tree.delete(path).catch(noop)
    if (!first) return this.#createNode(entry)
    entry.node = first
    return this.#readPosition(entry)
  }

  async #readPosition(entry: QueueEntry): Promise<void> {
    const parentPath = this.#tree.parentPath(entry.key)
    for (let attempts = 1; !(await this.#updatePosition(entry, await this.#tree.readQueue(parentPath))); attempts++)
      await pauseAfterConflict(this.#clock, attempts)
  }

  /** Updates the entry's position and watches its predecessor. Returns `false` if the predecessor is already gone. */
  async #updatePosition(entry: QueueEntry, names: readonly string[]): Promise<boolean> {
    if (this.#entries.get(entry.owner) !== entry || !entry.node) return true
    const index = names.indexOf(baseName(entry.node.path))
    if (index === -1) this.#end(entry, 'missing')
    entry.checkedAt = this.#clock.now()
    entry.isFirst = index === 0
    if (index <= 0) return true
    const parentPath = this.#tree.parentPath(entry.key)
    const predecessor = `${parentPath}/${names[index - 1]}`
    entry.unwatch()
    try {
      const [{ data }, unwatch] = await this.#client.watch(getData(predecessor, true), 'data', predecessor, () =>
        this.#advance(entry),
      )
      entry.unwatch = unwatch
      const holder =
        index === 1
          ? data
          : entry.holder === undefined
            ? (await this.#tree.node(`${parentPath}/${names[0]}`))?.data
            : null
      if (holder) entry.holder = decodeData(holder).label
      return true
    } catch (error) {
      if (codeOf(error) === 'no-node') return false
      throw error
    }
  }

  /** Rereads the queue after the predecessor changed, and notifies the waiter if it is now first. */
  #advance(entry: QueueEntry): void {
    entry.trackUpdate(this.#readPosition(entry))
    entry.joined.then(() => entry.isFirst && this.#hints.get(entry.owner)?.(), noop)
  }

  async #deleteNodes(entry: QueueEntry): Promise<boolean> {
    entry.unwatch()
    if (!this.#client.isConnected) await this.#client.ensureConnected(NEVER_CANCELLED)
    if (!entry.node) await entry.joined.catch(noop)
    // The session may have expired, or the entry been removed, while waiting.
    if (this.#entries.get(entry.owner) !== entry) return false
    const nodes = entry.node
      ? [entry.node]
      : await this.#tree.findOwnNodes(this.#tree.parentPath(entry.key), entry.name, entry.session)
    const deleted = await Promise.all(nodes.map(({ path }) => this.#tree.delete(path)))
    this.#remove(entry)
    return deleted.includes(true)
  }

  #remove(entry: QueueEntry): void {
    if (this.#entries.get(entry.owner) !== entry) return
    this.#entries.delete(entry.owner)
    this.#byName.delete(entry.name)
    this.#bytesLeft += this.#pathBytes(entry.key)
    entry.timer?.cancel()
    entry.unwatch()
  }

  #end(entry: QueueEntry, reason: LossReason): void {
    this.#remove(entry)
    if (!entry.isHeld) return this.#hints.get(entry.owner)?.()
    this.#lost.set(entry.owner, reason)
    this.#clock.timer(Math.max(0, entry.expiresAt - this.#clock.now()), () => this.#lost.delete(entry.owner))
    entry.notify()
  }

  /** Schedules deletion of an entry that is not renewed in time. The server would keep it for the whole session. */
  #scheduleExpiry(entry: QueueEntry): void {
    entry.timer?.cancel()
    entry.timer = this.#clock.timer(Math.max(0, entry.expiresAt - this.#clock.now()), () => {
      if (this.#entries.get(entry.owner) !== entry) return
      // Joining takes several round trips, during which the caller cannot refresh the entry.
      if (entry.position === 'updating' && !entry.isHeld && !entry.isReleased)
        entry.expiresAt = this.#clock.now() + entry.queueEntryTtlMs
      if (this.#clock.now() < entry.expiresAt) return this.#scheduleExpiry(entry)
      // Reconnecting is left to the client; `onSessionResumed` then repeats the release.
      if (entry.failedReleases > 0 && !this.#client.isConnected) return
      void this.release(entry).catch(noop)
    })
  }
}

const sessionFullError = (count: number): StoreError =>
  markPermanent(
    new StoreError(
      `zookeeper: the session is full: with more than its ${count} holders and waiters, ending it could exceed the ` +
        "servers' jute.maxbuffer; use shorter keys or several stores, or raise jute.maxbuffer and " +
        forAudience({ library: 'maxSessionBytes', cli: 'max-session-bytes in the store URL' }),
      'none',
    ),
  )

/** Whether the latest read of an entry's place in the queue is pending, has succeeded, or must be retried. */
type Position = 'updating' | 'known' | 'stale'

/** The client-side state of one znode in a key's wait queue. The first entry holds the key. */
export class QueueEntry {
  readonly key: Key
  readonly owner: string
  /** The znode's name without its sequence number. */
  readonly name: string
  readonly label: string
  readonly session: ZooKeeperSession
  /** How long a waiting entry is kept without another acquire call. */
  readonly queueEntryTtlMs: number
  /** `null` until the server has confirmed the znode's creation. */
  node: CreatedNode | null = null
  /** Settles when the znode exists and its position in the queue is known. */
  joined: Promise<void> = Promise.resolve()
  #position: Position = 'known'
  /** When the position was last read, and whether the entry was first then. */
  checkedAt = 0
  isFirst = false
  #heldSince: number | null = null
  /** Whether release has been requested, for a waiter or a holder. The znode may still exist. */
  isReleased = false
  isRevoked = false
  /** Whether the lease was granted for longer than its session is now certain to last. */
  outlastsSession = false
  /** The release in progress, which concurrent calls share. */
  releasing: Promise<boolean> | null = null
  failedReleases = 0
  /** The current holder's label, while this entry is waiting. */
  holder: string | undefined
  /** The local time at which the lease or queue entry expires. */
  expiresAt: number
  timer: Timer | undefined
  /** Notified when the lease may have been revoked or lost. */
  readonly listeners = new Set<() => void>()
  /** Stops watching the predecessor. */
  unwatch: () => void = () => {}

  constructor({ key, owner, label = '', ttlMs }: Claim, session: ZooKeeperSession, now: number) {
    this.key = key
    this.owner = owner
    this.name = hashOwner(owner)
    this.label = label
    this.session = session
    this.queueEntryTtlMs = queueEntryTtl(ttlMs)
    this.expiresAt = now + this.queueEntryTtlMs
  }

  /** Records an update of the entry's position, so that concurrent acquire calls wait for the same one. */
  trackUpdate(work: Promise<void>): void {
    this.joined = work
    this.#position = 'updating'
    const settle = (position: Position) => {
      if (this.joined === work) this.#position = position
    }
    work.then(
      () => settle('known'),
      () => settle('stale'),
    )
  }

  get position(): Position {
    return this.#position
  }

  /** Records a grant or a renewal. A grant replaces the waiter's expiry, and a renewal can only extend the lease. */
  hold(now: number, until: number): void {
    this.expiresAt = this.isHeld ? Math.max(this.expiresAt, until) : until
    this.#heldSince ??= now
  }

  /** Whether the lease has been granted to the caller. */
  get isHeld(): boolean {
    return this.#heldSince !== null
  }

  heldForMs(now: number): number {
    return now - (this.#heldSince ?? now)
  }

  notify(): void {
    for (const listener of [...this.listeners]) listener()
  }

  get fence(): bigint {
    return this.node?.czxid ?? 0n
  }
}
