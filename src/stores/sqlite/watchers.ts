/**
 * Notifies waiters when a key becomes free, and holders when their lease changes. Watching the write-ahead log detects
 * most changes immediately, and slow polling finds the rest. A holder's death causes no write, so its processes are
 * polled more often.
 *
 * Notifications only reduce latency. If one is missed, the next attempt or renewal finds the change.
 */
import { type FSWatcher, watch as watchFile } from 'node:fs'
import type { Clock, Timer } from '../../runtime/environment.js'
import type { ClaimRef, HeldRef, Key, Watch } from '../../store.js'
import { keyId } from '../shared/key-id.js'
import type { Observer, Snapshot } from './expiry.js'
import type { LeaseFile } from './lease-file.js'
import type { SqliteSession } from './session.js'
import type { QueuePlace, Turns } from './turns.js'

/** The interval for checking a holder's processes. It allows a takeover within 100 ms of their death. */
const LIVENESS_POLL_MS = 50
/** The interval for reading the file when no change was reported. */
const FILE_POLL_MS = 200
/** The log is written just before the commit becomes visible, so the file is read again after this delay. */
const COMMIT_MS = 2
const READS_PER_LOG_WRITE = 2
/** The largest fraction of time spent reading the file, however often other processes write. */
const MAX_TIME_SHARE = 0.05
/** The maximum number of this store's own leases that one poll reads. */
const OWN_LEASES_PER_POLL = 100

interface Watcher {
  readonly owner: string
  readonly onHint: () => void
  /** Whether this watcher's owner held the key at the last check. */
  isHolder: boolean
  /** Whether this watcher has been notified since the key became free. */
  notified: boolean
  /** Set if the watch was started by a waiter. */
  readonly turn: QueuePlace | undefined
  /** The fencing token of the latest lease seen on the key. */
  fence: bigint | undefined
}

interface WatchedKey {
  readonly key: Key
  readonly watchers: Set<Watcher>
  snapshot: Snapshot | null
  /** Whether the holder's processes need to be polled. */
  pollsHolder: boolean
  /** The number of watchers that have not yet been notified that the key is free. */
  unnotified: number
}

/** A `reserved` key has no holder, but it is another store's turn. */
type KeyStatus = 'held' | 'reserved' | 'free'

export class Watchers {
  readonly #file: LeaseFile
  readonly #observer: Observer
  readonly #turns: Turns
  readonly #clock: Clock
  readonly #keys = new Map<string, WatchedKey>()
  /** The entries of `#keys` that have a waiter. */
  readonly #waitedKeys = new Set<WatchedKey>()
  #unreadKeys: WatchedKey[] = []
  #session: SqliteSession | undefined
  #dataVersion = 0
  #replaced = false
  #timer: Timer | undefined
  #dueAt = 0
  #log: FSWatcher | undefined
  /** The reads that are still due after a write to the log. They happen no earlier than `#notBefore`. */
  #readsDue = 0
  #notBefore = 0
  #readAt = Number.NEGATIVE_INFINITY

  constructor(file: LeaseFile, observer: Observer, turns: Turns, clock: Clock) {
    this.#file = file
    this.#observer = observer
    this.#turns = turns
    this.#clock = clock
  }

  /** Starts a watch from a freshly read snapshot. If the key is already free, a waiter is notified immediately. */
  add(ref: ClaimRef | HeldRef, onHint: () => void, snapshot: Snapshot | null): Watch {
    const { key, owner } = ref
    const id = keyId(key)
    const watched: WatchedKey = this.#keys.get(id) ?? {
      key,
      watchers: new Set(),
      snapshot,
      pollsHolder: false,
      unnotified: 0,
    }
    watched.snapshot = snapshot
    const isHolder = 'fence' in ref
    const turn = isHolder ? undefined : this.#turns.open(key)
    const watcher: Watcher = { owner, onHint, isHolder, notified: false, turn, fence: snapshot?.row.fence }
    watched.watchers.add(watcher)
    this.#keys.set(id, watched)
    if (this.#file.session) this.#useSession(this.#file.session)
    this.#evaluate(watched)
    this.#schedule([watched])
    return {
      close: () => {
        turn?.close()
        watched.watchers.delete(watcher)
        if (watched.watchers.size > 0 || this.#keys.get(id) !== watched) return
        this.#keys.delete(id)
        this.#waitedKeys.delete(watched)
        if (this.#keys.size === 0) this.#stop()
      },
    }
  }

  hasWaiter(key: Key): boolean {
    const watched = this.#keys.get(keyId(key))
    return watched !== undefined && this.#waitedKeys.has(watched)
  }

  /** Rereads a key after this connection changed it. `data_version` reflects only other connections' commits. */
  touch(key: Key): void {
    const watched = this.#keys.get(keyId(key))
    const session = this.#file.session
    if (!watched || !session) return
    this.#ignoreErrors(() => this.#read(watched, session))
    this.#schedule([watched])
  }

  /** A refused waiter needs another notification, even if the key was held too briefly for a check to see it. */
  onRefused(key: Key): void {
    for (const watcher of this.#keys.get(keyId(key))?.watchers ?? []) watcher.notified = false
    this.touch(key)
  }

  close(): void {
    for (const { watchers } of this.#keys.values()) for (const { turn } of watchers) turn?.close()
    this.#keys.clear()
    this.#waitedKeys.clear()
    this.#stop()
  }

  #tick(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    const start = this.#clock.now()
    const due = this.#readsDue > 0 || start - this.#readAt >= FILE_POLL_MS || !this.#log
    if (this.#readsDue > 0) this.#readsDue--
    this.#ignoreErrors(() => (due ? this.#readFile() : this.#evaluateWaitedKeys(true)))
    if (due) {
      this.#readAt = this.#clock.now()
      this.#notBefore = this.#readAt + (this.#readAt - start) / MAX_TIME_SHARE
    }
    this.#schedule(this.#waitedKeys)
  }

  #logWritten(): void {
    this.#readsDue = READS_PER_LOG_WRITE
    if (this.#clock.now() >= this.#notBefore) this.#tick()
    else this.#schedule([])
  }

  #readFile(): void {
    const session = this.#file.session
    // If the session is gone, another call found the file replaced and the new file has not been opened yet.
    const replaced = session ? !session.isCurrent() : this.#session !== undefined
    if (replaced && !this.#replaced) this.#hintAll()
    this.#replaced = replaced
    if (!session || replaced) return
    this.#useSession(session)
    const before = this.#dataVersion
    this.#dataVersion = session.dataVersion()
    if (this.#dataVersion === before) return this.#evaluateWaitedKeys()
    for (const watched of [...this.#waitedKeys]) this.#read(watched, session)
    this.#readOwnLeases(session)
  }

  /** Checks keys with waiters for expiry and dead holders. Other keys only need checking when the file changes. */
  #evaluateWaitedKeys(quick = false): void {
    for (const watched of [...this.#waitedKeys]) this.#evaluate(watched, quick)
  }

  /** Reads the next batch of this store's own leases, round-robin. Their heartbeats detect a loss as well. */
  #readOwnLeases(session: SqliteSession): void {
    // Copy the values: a long-lived Map iterator would retain every hash table that the map has outgrown.
    if (this.#unreadKeys.length === 0) this.#unreadKeys = [...this.#keys.values()]
    for (const watched of this.#unreadKeys.splice(0, OWN_LEASES_PER_POLL)) {
      if (watched.watchers.size > 0 && !this.#waitedKeys.has(watched)) this.#read(watched, session)
    }
  }

  #useSession(session: SqliteSession): void {
    if (session === this.#session) return
    this.#session = session
    // An impossible version forces the next poll to reread the rows.
    this.#dataVersion = -1
    this.#watchLog(session)
  }

  #read(watched: WatchedKey, session: SqliteSession): void {
    watched.snapshot = this.#observer.read(session.rows, watched.key)
    this.#evaluate(watched)
  }

  #evaluate(watched: WatchedKey, quick = false): void {
    this.#notify(watched, this.#updateStatus(watched, quick))
  }

  /** Judges the key's last row by the current time, and by whether its holder is still alive. */
  #updateStatus(watched: WatchedKey, quick: boolean): KeyStatus {
    const snapshot = watched.snapshot && this.#observer.evaluate(watched.snapshot.row)
    watched.snapshot = snapshot
    watched.pollsHolder = snapshot !== null && this.#shouldPollHolder(watched, snapshot)
    const hasEnded =
      !snapshot || snapshot.status.expired || (watched.pollsHolder && this.#observer.isHolderDead(snapshot, quick))
    if (!hasEnded) return 'held'
    return this.#isReserved(watched) ? 'reserved' : 'free'
  }

  /**
   * Notifies holders that have lost the key, and one waiter if it is free: the oldest, since only one can acquire it.
   * If the key is still free at the next check, the next waiter is notified.
   */
  #notify(watched: WatchedKey, status: KeyStatus): void {
    const row = watched.snapshot?.row
    const holder = status === 'held' && row?.state === 'held' ? row.owner : undefined
    const next = status === 'free' ? firstUnnotified(watched.watchers) : undefined
    watched.unnotified = 0
    let hasWaiter = false
    for (const watcher of watched.watchers) {
      const isHolder = watcher.owner === holder
      if (watcher === next || (watcher.isHolder && !isHolder)) this.#hint(watched, watcher)
      const fence = row?.fence ?? watcher.fence
      const wasPassedOver = status === 'reserved' || fence !== watcher.fence
      if (!isHolder && wasPassedOver) watcher.turn?.reserve()
      watcher.fence = fence
      watcher.isHolder = isHolder
      watcher.notified = status !== 'held' && (watcher.notified || watcher === next)
      if (status !== 'held' && !watcher.notified) watched.unnotified++
      hasWaiter ||= !isHolder
    }
    this.#waitedKeys[hasWaiter ? 'add' : 'delete'](watched)
  }

  /** Whether it is another store's turn. The waiters then remain unnotified, so the key is checked again soon. */
  #isReserved({ key }: WatchedKey): boolean {
    const rows = this.#file.session?.rows
    return this.#ignoreErrors(() => rows && this.#turns.ahead(rows, key) !== null) ?? false
  }

  /** Polling is unnecessary if the only watcher is the holder, or if the holder's death cannot be detected. */
  #shouldPollHolder({ watchers }: WatchedKey, snapshot: Snapshot): boolean {
    const [only] = watchers
    if (watchers.size === 1 && only?.owner === snapshot.row.owner) return false
    return this.#observer.canDetectDeath(snapshot)
  }

  #hintAll(): void {
    for (const watched of this.#keys.values()) for (const watcher of watched.watchers) this.#hint(watched, watcher)
  }

  /** Calls the listener asynchronously, unless the watch has been closed by then. */
  #hint({ watchers }: WatchedKey, watcher: Watcher): void {
    queueMicrotask(() => watchers.has(watcher) && watcher.onHint())
  }

  /** Brings the next check forward to the earliest of: the poll interval, these keys' expiry, and a log write. */
  #schedule(keys: Iterable<WatchedKey>): void {
    if (this.#keys.size === 0) return
    let wait = this.#log ? FILE_POLL_MS : LIVENESS_POLL_MS
    for (const { snapshot, pollsHolder, unnotified } of keys) {
      if (pollsHolder || unnotified > 0) wait = Math.min(wait, LIVENESS_POLL_MS)
      if (snapshot && !snapshot.status.expired) wait = Math.min(wait, snapshot.status.remainingMs)
    }
    if (this.#readsDue > 0) wait = Math.min(wait, Math.max(COMMIT_MS, this.#notBefore - this.#clock.now()))
    const dueAt = this.#clock.now() + wait
    if (this.#timer && this.#dueAt <= dueAt) return
    this.#timer?.cancel()
    this.#dueAt = dueAt
    this.#timer = this.#clock.timer(Math.max(wait, 1), () => this.#tick())
  }

  /** Watches the write-ahead log. If that fails (at the inotify limit, for example), polling still finds changes. */
  #watchLog({ journalMode, real }: SqliteSession): void {
    this.#log?.close()
    this.#log = undefined
    // Never watch the database itself: on some systems a watch opens the file, and closing it releases SQLite's locks.
    if (journalMode !== 'wal') return
    this.#ignoreErrors(() => {
      const log = watchFile(`${real}-wal`, { persistent: false }, () => this.#logWritten())
      log.on('error', () => {
        log.close()
        if (this.#log === log) this.#log = undefined
      })
      this.#log = log
    })
  }

  #stop(): void {
    this.#timer?.cancel()
    this.#timer = undefined
    this.#log?.close()
    this.#log = undefined
    this.#session = undefined
    this.#unreadKeys = []
  }

  #ignoreErrors<T>(action: () => T): T | undefined {
    try {
      return action()
    } catch {
      return undefined
    }
  }
}

function firstUnnotified(watchers: Iterable<Watcher>): Watcher | undefined {
  for (const watcher of watchers) if (!watcher.notified) return watcher
  return undefined
}
