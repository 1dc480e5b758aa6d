import type { Clock, Timer } from '../../runtime/environment.js'
import type { Cancellation, Claim, ClaimRef } from '../../store.js'
import { backoff } from '../../util/backoff.js'
import { queueEntryTtl } from '../shared/options.js'
import type { Line, Place, Waiter } from '../sql-session/line.js'
import type { Lock } from '../sql-session/lock.js'
import type { Session } from '../sql-session/session.js'

/** How long the next one in line waits for who is before it, when the key is free and nobody takes it: a paused process, or one of another key. */
const TURN_MS = 250
/** How often the server is asked, in one statement for all: by those who are next, and hear of a death in no other way; and by everybody else. */
const LOOK_MS = { next: 100, others: 1_000 }
/** Places are numbered by a clock that begins anew after 2^31 ms. */
const CIRCLE = 0x7fff_ffff

class Ticket implements Place {
  readonly owner: string
  readonly lock: Lock
  readonly session: Session
  readonly stayMs: number
  hint: () => void = () => {}
  /** 0 until the server has given it. */
  ticket = 0
  joined: Promise<unknown> = Promise.resolve()
  /** It may take the key. */
  isNext = false
  /** How many are before it. */
  rank = Number.POSITIVE_INFINITY
  /** Since when the key was free, and nobody came. */
  freeAt: number | null = null
  /** Gone, unless it asks again by then. */
  until: number

  constructor({ owner, ttlMs }: Claim, lock: Lock, session: Session, now: number) {
    this.owner = owner
    this.lock = lock
    this.session = session
    this.stayMs = queueEntryTtl(ttlMs)
    this.until = now + this.stayMs
  }

  turn(): void {
    this.isNext = true
    this.hint()
  }
}

/**
 * Who of this process waits. A place in line is a lock too, shared and with a number that grows with time: it goes when its session does, and everybody
 * can see who is first. Who lets go of a key tells the first one; that somebody has died is found by looking.
 */
export class TicketLine implements Line {
  readonly #clock: Clock
  readonly #ask: (session: Session | null) => Promise<Session>
  /** By owner. */
  readonly #places = new Map<string, Ticket>()
  /** By lock, each in the order of asking. */
  readonly #lines = new Map<string, Set<Ticket>>()
  readonly #listeners = new Set<Waiter>()
  #timer: Timer | undefined
  #failures = 0
  #lookAt = Number.POSITIVE_INFINITY
  #looking: Promise<void> | null = null

  /** `session`: where questions go that are nobody's in particular. */
  constructor(clock: Clock, session: (preferred: Session | null) => Promise<Session>) {
    this.#clock = clock
    this.#ask = session
  }

  placeOf({ owner }: ClaimRef): Ticket | undefined {
    return this.#places.get(owner)
  }

  /** Somebody of this process stands in line for it, whom the server cannot tell from a newcomer of the same process. */
  isAwaited({ id }: Lock): boolean {
    return this.#lines.has(id)
  }

  async join(claim: Claim, lock: Lock, session: Session, signal: Cancellation): Promise<Ticket> {
    const place = new Ticket(claim, lock, session, this.#clock.now())
    this.#places.set(place.owner, place)
    const line = this.#lines.get(lock.id)
    if (line) line.add(place)
    else this.#lines.set(lock.id, new Set([place]))
    session.carry(1)
    // The key may have become free before anybody could see that we wait.
    let isFree = false
    place.joined = session.ask('join', [lock.id, lock.line], signal).then((answer) => {
      isFree = answer.endsWith(' free')
      place.ticket = Number.parseInt(answer, 10)
    })
    try {
      await place.joined
    } catch (error) {
      this.#remove(place)
      throw error
    }
    this.#lookIn(isFree ? 0 : LOOK_MS.next)
    return place
  }

  leave(place: Ticket): void {
    const { lock, session, joined } = place
    if (!this.#remove(place)) return
    joined.then(() => session.ask('leave', [lock.id, lock.line, String(place.ticket)])).catch(() => {})
  }

  #remove(place: Ticket): boolean {
    if (this.#places.get(place.owner) !== place) return false
    this.#places.delete(place.owner)
    const line = this.#lines.get(place.lock.id)
    line?.delete(place)
    if (line?.size === 0) this.#lines.delete(place.lock.id)
    place.session.carry(-1)
    return true
  }

  /** With their session their places are gone. They have to ask anew. */
  leaveAll(session: Session): void {
    for (const place of [...this.#places.values()]) {
      if (place.session === session && this.#remove(place)) place.hint()
    }
  }

  /** It stands in the way of others as long as it holds its place. */
  served(place: Ticket): void {
    this.leave(place)
  }

  /** Somebody has let go of a key, and found this place to be the first. */
  heard(text: string): boolean {
    const [, id = '', ticket] = /^turn (-?\d+) (\d+)$/.exec(text) ?? []
    if (ticket === undefined) return false
    // Those who came in the same millisecond have the same number: the first of them, and no other.
    for (const place of this.#lines.get(id) ?? [])
      if (place.ticket === Number(ticket)) {
        place.turn()
        break
      }
    return true
  }

  /** Hears when the key is free, without a place. */
  listen(waiter: Waiter): () => void {
    this.#listeners.add(waiter)
    this.#lookIn(LOOK_MS.next)
    return () => this.#listeners.delete(waiter)
  }

  /** Who is first, and what is free, by what the server says now. */
  look(): Promise<void> {
    this.#looking ??= this.#look().finally(() => {
      this.#looking = null
    })
    return this.#looking
  }

  close(): void {
    this.#timer?.cancel()
    this.#places.clear()
    this.#lines.clear()
    this.#listeners.clear()
  }

  async #look(): Promise<void> {
    const now = this.#clock.now()
    for (const place of [...this.#places.values()]) if (now >= place.until) this.leave(place)
    const waiters: readonly Waiter[] = [...this.#places.values(), ...this.#listeners]
    const locks = new Map(waiters.map(({ lock }) => [lock.id, lock]))
    if (locks.size === 0) return
    const [first] = this.#places.values()
    const session = await this.#ask(first?.session ?? null)
    const answers = await Promise.all(
      [...locks.values()].map(async ({ id, line }) => [id, await session.ask('look', [id, line])] as const),
    )
    for (const [id, answer] of answers) this.#seen(id, answer)
    const free = new Set(answers.filter(([, answer]) => answer.startsWith('-')).map(([id]) => id))
    for (const { lock, hint } of [...this.#listeners]) if (free.has(lock.id)) hint()
  }

  #seen(id: string, answer: string): void {
    const [holder, ...words] = answer.split(' ')
    const isFree = holder === '-'
    const now = this.#clock.now()
    const ours = [...(this.#lines.get(id) ?? [])].filter(({ ticket }) => ticket !== 0)
    const [first] = ours
    const before = first ? words.filter((word) => isBefore(word, first)).length : 0
    for (const [index, place] of ours.entries()) {
      place.rank = before + index
      place.freeAt = isFree ? (place.freeAt ?? now) : null
      if (place.freeAt !== null && now - place.freeAt >= place.rank * TURN_MS) place.turn()
      else place.isNext = false
    }
  }

  /** In so long at the latest. */
  #lookIn(ms: number): void {
    const at = this.#clock.now() + ms
    if (at >= this.#lookAt) return
    this.#lookAt = at
    this.#timer?.cancel()
    this.#timer = this.#clock.timer(ms, () => {
      this.#lookAt = Number.POSITIVE_INFINITY
      void this.look()
        .then(
          () => 0,
          () => this.#failures + 1,
        )
        .then((failures) => {
          this.#failures = failures
          if (this.#places.size + this.#listeners.size === 0) return
          const isNext = this.#listeners.size > 0 || [...this.#places.values()].some(({ rank }) => rank <= 1)
          this.#lookIn(isNext ? backoff(failures, 1, { baseMs: LOOK_MS.next, capMs: LOOK_MS.others }) : LOOK_MS.others)
        })
    })
  }
}

/** `ticket:process`. Of those who came in the same millisecond the lower process is first. */
function isBefore(word: string, { ticket, session }: Ticket): boolean {
  const [other = 0, process = 0] = word.split(':').map(Number)
  return other === ticket ? process < session.life.pid : ((ticket - other) & CIRCLE) < CIRCLE / 2
}
