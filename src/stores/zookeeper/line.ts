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

/** The server tells of every change: this is for what nobody has thought of. */
const LOOK_AGAIN_MS = 30_000
/** A place that could not be let go of must not stand in the way for as long as the session lives. */
const RELEASE_RETRY = { baseMs: 500, capMs: 8_000 }
/** An operator's wish is heard that much later, at most. */
const GUARDED_AFTER_MS = 50
const nothing = (): void => {}

/** The nodes that this process has in the lines for its keys, those of its leases among them. */
export class Line {
  readonly #client: Client
  readonly #tree: Tree
  readonly #clock: Clock
  readonly #places = new Map<string, Place>()
  /** Who waits, by owner: told when its turn has come, also in a place that it gets later. */
  readonly #hints = new Map<string, () => void>()
  /** How leases have ended that their holders have not asked about yet. */
  readonly #lost = new Map<string, LossReason>()

  constructor(client: Client, tree: Tree, clock: Clock) {
    this.#client = client
    this.#tree = tree
    this.#clock = clock
  }

  of({ owner }: ClaimRef): Place | undefined {
    return this.#places.get(owner)
  }

  /** The one whose node this is. */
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

  /** It is asked for again: what is known of it may have to be looked up. */
  again(place: Place): void {
    if (place.isUnwanted || place.isAsking) return
    const now = this.#clock.now()
    if (!place.isHeld) place.until = Math.max(place.until, now + place.stayMs)
    if (!place.isStale && (place.isFirst || now - place.lookedAt < LOOK_AGAIN_MS)) return
    place.awaits(place.node ? this.#look(place) : this.#recover(place))
  }

  /** The server, and a majority with it, says that it is there and was not asked back. */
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

  /** Whether it was there. Tried again by itself for as long as the session lasts (B172). */
  letGo(place: Place): Promise<boolean> {
    // From now on nobody makes it a node.
    place.isUnwanted = true
    place.letGo ??= this.#leave(place).catch((error) => {
      place.letGo = null
      place.until = this.#clock.now() + backoff(place.failedReleases++, 1, RELEASE_RETRY)
      this.#arm(place)
      throw error
    })
    return place.letGo
  }

  /** Hears when it is the owner's turn. */
  listen(place: Place, hint: () => void): () => void {
    this.#hints.set(place.owner, hint)
    if (place.isFirst) hint()
    return () => void (this.#hints.get(place.owner) === hint && this.#hints.delete(place.owner))
  }

  /** Hears when its node is changed or deleted, by whomever. Most leases are over before that is worth a question. */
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

  /** Everything that went with it. */
  expired(session: Session): void {
    for (const place of [...this.#places.values()]) if (place.session === session) this.#end(place, 'session')
  }

  /** On another connection, in the same session. */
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

  /** The request that made its node was not answered (B173). Whatever else the old connection had on its way, the server drops. */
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

  /** Watches only who is next before it. False where that one has gone in the meantime. */
  async #seen(place: Place, names: readonly string[]): Promise<boolean> {
    if (this.#places.get(place.owner) !== place || !place.node) return true
    const index = names.indexOf(baseOf(place.node.path))
    if (index === -1) this.#end(place, 'missing')
    place.lookedAt = this.#clock.now()
    place.isFirst = index === 0
    if (index <= 0) return true
    const folder = this.#tree.folder(place.key)
    const before = `${folder}/${names[index - 1]}`
    place.unwatch()
    try {
      const [{ data }, forget] = await this.#client.watch(getData(before, true), 'data', before, () =>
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

  /** Who was before it has gone, or something else has happened there. */
  #move(place: Place): void {
    place.awaits(this.#look(place))
    place.joined.then(() => place.isFirst && this.#hints.get(place.owner)?.(), nothing)
  }

  async #leave(place: Place): Promise<boolean> {
    place.unwatch()
    if (!this.#client.isConnected) await this.#client.connected(NEVER_CANCELLED)
    if (!place.node) await place.joined.catch(nothing)
    // It may have ended in the meantime.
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

  /** A session goes on for as long as its process, a lease or a place does not: who did not ask for it has lost it. */
  #arm(place: Place): void {
    place.timer?.cancel()
    place.timer = this.#clock.timer(Math.max(0, place.until - this.#clock.now()), () => {
      if (this.#places.get(place.owner) !== place) return
      if (this.#clock.now() < place.until) return this.#arm(place)
      // Reconnecting is left to the client; `resumed` then repeats the release.
      if (place.failedReleases > 0 && !this.#client.isConnected) return
      void this.letGo(place).catch(nothing)
    })
  }
}
