import { type Clock, sleep } from '../../runtime/environment.js'
import type { Claim, ClaimRef, LossReason } from '../../store.js'
import { backoff } from '../../util/backoff.js'
import { NEVER_CANCELLED } from '../../util/cancellation.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import type { Client, Session } from './client.js'
import { codeOf, mayBeDone } from './errors.js'
import { dataOf, readData } from './label.js'
import { check, getData } from './messages.js'
import { Place } from './place.js'
import { baseOf, type Tree } from './tree.js'

/** Interval at which a waiter rereads the queue. This is only a safety net: watches report every change. */
const LOOK_AGAIN_MS = 30_000
/** Backoff for a failed delete. Without retries, the znode would block the key for the rest of the session. */
const RELEASE_RETRY = { baseMs: 500, capMs: 8_000 }
/** Delay before a holder watches its own znode. A revocation is noticed at most this much later. */
const GUARDED_AFTER_MS = 50
const nothing = (): void => {}

/** Manages this store's entries in the wait queues of all keys. A held lease is the first entry of its queue. */
export class Line {
  readonly #client: Client
  readonly #tree: Tree
  readonly #clock: Clock
  readonly #places = new Map<string, Place>()
  /** Waiter callbacks by owner token. They are kept outside the entries so that they survive rejoining the queue. */
  readonly #hints = new Map<string, () => void>()
  /** Loss reasons by owner token, kept for the holder's next renewal. */
  readonly #lost = new Map<string, LossReason>()

  constructor(client: Client, tree: Tree, clock: Clock) {
    this.#client = client
    this.#tree = tree
    this.#clock = clock
  }

  of({ owner }: ClaimRef): Place | undefined {
    return this.#places.get(owner)
  }

  /** Returns the local entry whose znode has this path. */
  at(path: string): Place | undefined {
    for (const place of this.#places.values()) if (place.node?.path === path) return place
    return undefined
  }

  reasonFor({ owner }: ClaimRef): LossReason {
    return this.#lost.get(owner) ?? 'missing'
  }

  join(claim: Claim, session: Session): Place {
    const place = new Place(claim, session, this.#clock.now())
    this.#places.set(place.owner, place)
    this.#arm(place)
    place.awaits(this.#enter(place))
    return place
  }

  /** Handles a repeated acquire: extends a waiting entry, and rereads the queue if the cached state is stale. */
  again(place: Place): void {
    if (place.isUnwanted || place.isAsking) return
    const now = this.#clock.now()
    if (!place.isHeld) place.until = Math.max(place.until, now + place.stayMs)
    if (!place.isStale && (place.isFirst || now - place.lookedAt < LOOK_AGAIN_MS)) return
    place.awaits(place.node ? this.#look(place) : this.#recover(place))
  }

  /** Checks with a majority of servers that the entry's znode exists and has not been revoked. */
  async confirm(place: Place): Promise<boolean> {
    if (!place.node) return false
    try {
      await this.#client.ask(check(place.node.path, 0))
      return true
    } catch (error) {
      if (codeOf(error) === 'no-node') this.#end(place, 'missing')
      else if (codeOf(error) === 'bad-version') place.isRevoked = true
      else throw error
      return false
    }
  }

  hold(place: Place, until: number): void {
    place.until = place.isHeld ? Math.max(place.until, until) : until
    if (!place.isHeld) place.since = this.#clock.now()
    place.isHeld = true
    this.#arm(place)
  }

  /** Deletes the entry's znode and returns whether it existed. Failures are retried while the session lasts (B172). */
  letGo(place: Place): Promise<boolean> {
    // Prevents `refresh` from creating a znode for this entry.
    place.isUnwanted = true
    place.letGo ??= this.#leave(place).catch((error) => {
      place.letGo = null
      place.until = this.#clock.now() + backoff(place.failedReleases++, 1, RELEASE_RETRY)
      this.#arm(place)
      throw error
    })
    return place.letGo
  }

  /** Calls `hint` when the owner reaches the front of the queue. Returns a function that unsubscribes. */
  listen(place: Place, hint: () => void): () => void {
    this.#hints.set(place.owner, hint)
    if (place.isFirst) hint()
    return () => void (this.#hints.get(place.owner) === hint && this.#hints.delete(place.owner))
  }

  /** Calls `listener` when a holder's znode is changed or deleted. The watch is delayed, so short leases skip it. */
  async guard(place: Place, ear: () => void): Promise<() => void> {
    place.ears.add(ear)
    await sleep(this.#clock, GUARDED_AFTER_MS)
    if (place.letGo) return nothing
    const path = place.node?.path ?? ''
    const tell = () => place.tell()
    try {
      const [{ stat }] = await this.#client.watch(getData(path, true), 'data', path, tell)
      if (stat.version > 0) ear()
    } catch (error) {
      if (codeOf(error) !== 'no-node') throw error
      ear()
    }
    return () => void place.ears.delete(ear)
  }

  /** Ends all entries of an expired session. */
  expired(session: Session): void {
    for (const place of [...this.#places.values()]) if (place.session === session) this.#end(place, 'session')
  }

  /** Retries the releases and queue reads that a lost connection interrupted. */
  resumed(): void {
    for (const place of [...this.#places.values()]) {
      if (place.isUnwanted) void this.letGo(place).catch(nothing)
      else if (place.isStale && place.node && !place.isHeld) this.#move(place)
    }
  }

  close(): void {
    for (const place of this.#places.values()) place.timer?.cancel()
    this.#places.clear()
    this.#hints.clear()
  }

  async #enter(place: Place): Promise<void> {
    const folder = this.#tree.folder(place.key)
    try {
      const names = await this.#tree.join(folder, place.name, dataOf(place.label), (node) => {
        place.node = node
      })
      if (!(await this.#seen(place, names))) await this.#look(place)
    } catch (error) {
      if (!place.node && !mayBeDone(error)) this.#remove(place)
      throw error
    }
  }

  /**
   * Finds or recreates the znode after a create request got no response (B173). The server discards requests that are
   * still in flight on the old connection, so the znode cannot appear later.
   */
  async #recover(place: Place): Promise<void> {
    const [first, ...more] = await this.#tree.made(this.#tree.folder(place.key), place.name, place.session)
    for (const { path } of more) this.#tree.delete(path).catch(nothing)
    if (!first) return this.#enter(place)
    place.node = first
    return this.#look(place)
  }

  async #look(place: Place): Promise<void> {
    const folder = this.#tree.folder(place.key)
    for (let attempts = 1; !(await this.#seen(place, await this.#tree.line(folder))); attempts++)
      await pauseAfterConflict(this.#clock, attempts)
  }

  /** Updates the entry's position and watches its predecessor. Returns `false` if the predecessor is already gone. */
  async #seen(place: Place, names: readonly string[]): Promise<boolean> {
    if (this.#places.get(place.owner) !== place || !place.node) return true
    const index = names.indexOf(baseOf(place.node.path))
    if (index === -1) this.#end(place, 'missing')
    place.lookedAt = this.#clock.now()
    place.isFirst = index === 0
    if (index <= 0) return true
    const folder = this.#tree.folder(place.key)
    const predecessor = `${folder}/${names[index - 1]}`
    place.unwatch()
    try {
      const [{ data }, forget] = await this.#client.watch(getData(predecessor, true), 'data', predecessor, () =>
        this.#move(place),
      )
      place.unwatch = forget
      const holder =
        index === 1 ? data : place.holder === undefined ? (await this.#tree.node(`${folder}/${names[0]}`))?.data : null
      if (holder) place.holder = readData(holder).label
      return true
    } catch (error) {
      if (codeOf(error) === 'no-node') return false
      throw error
    }
  }

  /** Rereads the queue after the predecessor changed, and notifies the waiter if it is now first. */
  #move(place: Place): void {
    place.awaits(this.#look(place))
    place.joined.then(() => place.isFirst && this.#hints.get(place.owner)?.(), nothing)
  }

  async #leave(place: Place): Promise<boolean> {
    place.unwatch()
    if (!this.#client.isConnected) await this.#client.connected(NEVER_CANCELLED)
    if (!place.node) await place.joined.catch(nothing)
    // The session may have expired, or the entry been removed, while waiting.
    if (this.#places.get(place.owner) !== place) return false
    const made = place.node
      ? [place.node]
      : await this.#tree.made(this.#tree.folder(place.key), place.name, place.session)
    const deleted = await Promise.all(made.map(({ path }) => this.#tree.delete(path)))
    this.#remove(place)
    return deleted.includes(true)
  }

  #remove(place: Place): void {
    if (this.#places.get(place.owner) !== place) return
    this.#places.delete(place.owner)
    place.timer?.cancel()
    place.unwatch()
  }

  #end(place: Place, reason: LossReason): void {
    this.#remove(place)
    if (!place.isHeld) return this.#hints.get(place.owner)?.()
    this.#lost.set(place.owner, reason)
    this.#clock.timer(Math.max(0, place.until - this.#clock.now()), () => this.#lost.delete(place.owner))
    place.tell()
  }

  /** Schedules deletion of an entry that is not renewed in time. The server would keep it for the whole session. */
  #arm(place: Place): void {
    place.timer?.cancel()
    place.timer = this.#clock.timer(Math.max(0, place.until - this.#clock.now()), () => {
      if (this.#places.get(place.owner) !== place) return
      if (this.#clock.now() < place.until) return this.#arm(place)
      // Reconnecting is left to the client; `onSessionResumed` then repeats the release.
      if (place.failedReleases > 0 && !this.#client.isConnected) return
      void this.letGo(place).catch(nothing)
    })
  }
}
