import { type Clock, sleep, type Timer } from '../../runtime/environment.js'
import type { Claim, ClaimRef } from '../../store.js'
import { backoff } from '../../util/backoff.js'
import type { Line, Waiter } from '../sql-session/line.js'
import type { Lock } from '../sql-session/lock.js'
import type { Session } from '../sql-session/session.js'
import { get, letGo } from './questions.js'
import { type Queue, Spot } from './queue.js'
import type { WaitConnections } from './wait-connections.js'

/** The longest that the server is asked to wait, in s. It knows no "for ever" that all versions share. */
const WAIT_S = 1_000_000
/** How long an answer that may be under way is waited for. */
const GRACE_MS = 500
const DONE = Promise.resolve()
/** How often the server is told that a connection waits no more, before that is closed. */
const GIVE_UP = { attempts: 5, everyMs: 20 }
/** The polling interval grows with the number of keys, and after failures. */
const POLL = { baseMs: 50, capMs: 1_000, msPerKey: 0.25 }

/**
 * The server queues connections that block in `GET_LOCK`, so each awaited key takes a connection, and the lease stays
 * on it. If no connection is available, the key is polled on the shared connection until one is.
 */
export class BlockingLine implements Line {
  readonly #clock: Clock
  readonly #main: (preferred: Session | null) => Promise<Session>
  readonly #connections: WaitConnections
  readonly #places = new Map<string, Spot>()
  readonly #queues = new Map<string, Queue>()
  /** Queues without a connection, oldest first. */
  readonly #polled = new Set<Queue>()
  readonly #listeners = new Set<Waiter>()
  #pollTimer: Timer | undefined
  #pollFailures = 0

  constructor(clock: Clock, main: (preferred: Session | null) => Promise<Session>, connections: WaitConnections) {
    this.#clock = clock
    this.#main = main
    this.#connections = connections
  }

  placeOf({ owner }: ClaimRef): Spot | undefined {
    return this.#places.get(owner)
  }

  isAwaited({ id }: Lock): boolean {
    return this.#queues.has(id)
  }

  async join(claim: Claim, lock: Lock, session: Session): Promise<Spot> {
    const known = this.#queues.get(lock.id)
    const queue = known ?? {
      lock,
      spots: new Set(),
      session: null,
      asked: DONE,
      answer: Promise.resolve(''),
      hasLock: false,
    }
    const spot = new Spot(claim, queue, session, this.#clock.now())
    queue.spots.add(spot)
    this.#places.set(spot.owner, spot)
    this.#arm(spot)
    if (!known) {
      this.#queues.set(lock.id, queue)
      this.#wait(queue)
      await queue.asked
    }
    return spot
  }

  leave(place: Spot): void {
    const queue = this.#queues.get(place.lock.id)
    const [first] = queue?.spots ?? []
    if (!this.#remove(place) || !queue) return
    // Others go on waiting, unless the lock was for this one: it may be taking it, and gives it back then. They stand in line anew.
    if (queue.spots.size > 0 && !(queue.hasLock && first === place)) return
    const { session, answer, hasLock } = queue
    if (!session) return
    queue.session = null
    queue.hasLock = false
    if (queue.spots.size > 0) this.#wait(queue)
    const given = hasLock ? Promise.resolve() : this.#giveUp(session, answer)
    // Also where the server said that the wait was ended: by then it may have had the lock, and keeps it.
    given
      .then(() => session.run(letGo(place.lock.id)))
      .then(
        () => session.carry(-1),
        (error) => session.end(error),
      )
  }

  /** The lease stays where it was waited for, and those behind it wait elsewhere. */
  served(place: Spot, session: Session): void {
    const queue = this.#queues.get(place.lock.id)
    // Acquired by polling. The queue may have been given a connection meanwhile.
    if (queue?.session !== session) return this.leave(place)
    if (!this.#remove(place)) return
    session.carry(-1)
    queue.session = null
    queue.hasLock = false
    if (queue.spots.size > 0) this.#wait(queue)
  }

  leaveAll(session: Session): void {
    for (const queue of [...this.#queues.values()]) if (queue.session === session) this.#dissolve(queue)
  }

  listen(waiter: Waiter): () => void {
    this.#listeners.add(waiter)
    this.#schedulePoll()
    return () => this.#listeners.delete(waiter)
  }

  /** A connection that waits says nothing. Whether it still stands in line, another one has to ask. */
  async look(place: Spot): Promise<void> {
    const queue = this.#queues.get(place.lock.id)
    const [first] = queue?.spots ?? []
    if (!queue || first !== place) return
    await queue.asked
    const { session, answer } = queue
    if (!session) return this.#pollQueue(queue, await this.#main(null))
    // The waiter's previous attempt to take its turn may have failed.
    if (queue.hasLock) return this.#call(queue)
    const main = await this.#main(null)
    if (queue.session !== session || queue.hasLock) return
    const { pid } = session.life
    const isDue = `IFNULL(IS_USED_LOCK('${queue.lock.id}'), ${pid}) = ${pid}`
    const state = await main.run({ text: `SELECT ${isDue} AS a FROM information_schema.processlist WHERE id = ${pid}` })
    if (state === '') session.end(new Error('the server does not know the connection any more'))
    // The lock is free or already ours, so the grant is on its way.
    else if (state === '1') await this.#awaitBriefly(answer)
  }

  #awaitBriefly(reply: Promise<unknown>): Promise<void> {
    return new Promise((resolve) => {
      const done = (): void => {
        timer.cancel()
        resolve()
      }
      const timer = this.#clock.timer(GRACE_MS, done, { keepAlive: true, afterIo: true })
      reply.then(done, done)
    })
  }

  close(): void {
    this.#pollTimer?.cancel()
    this.#polled.clear()
    for (const { spots } of this.#queues.values()) spots.clear()
    for (const { timer } of this.#places.values()) timer?.cancel()
    this.#places.clear()
    this.#queues.clear()
    this.#listeners.clear()
  }

  /** Waits on a connection if one is available. Otherwise polls, and returns `false`. */
  #wait(queue: Queue): boolean {
    const reserved = this.#connections.reserve()
    if (!reserved) {
      this.#startPolling(queue)
      return false
    }
    this.#polled.delete(queue)
    queue.asked = reserved.then(
      (session) => this.#block(queue, session),
      () => {
        this.#connections.backOff()
        this.#startPolling(queue)
      },
    )
    return true
  }

  async #block(queue: Queue, session: Session): Promise<void> {
    const [first] = queue.spots
    if (!first) return session.carry(-1)
    first.isNext = false
    session.reach(first.ttlMs)
    const { configured } = session
    queue.session = session
    queue.answer = session.run(get(queue.lock.id, WAIT_S), Number.POSITIVE_INFINITY)
    queue.answer.then(
      (text) => {
        if (queue.session !== session) return
        queue.hasLock = text === '1'
        // Somebody has ended the wait, and it may have the lock all the same.
        if (!queue.hasLock) return session.end(new Error('its wait was ended'))
        this.#connections.resetBackoff()
        this.#call(queue)
      },
      (error) => queue.session === session && session.end(error),
    )
    // The driver sends GET_LOCK only after the settings, and until then a later waiter could overtake this one.
    await this.#awaitBriefly(configured)
  }

  /** It has the lock: for the first of them. */
  #call(queue: Queue): void {
    const [first] = queue.spots
    if (!queue.hasLock || !first || first.isNext) return
    first.isNext = true
    first.hint()
  }

  /** Another connection tells the server that this one waits no more: again where the question had not arrived yet. */
  async #giveUp(session: Session, answer: Promise<string>): Promise<void> {
    const main = await this.#main(null)
    const isAnswered = answer.then(
      () => true,
      () => true,
    )
    for (let attempt = 0; attempt < GIVE_UP.attempts; attempt++) {
      await main.run({ text: `KILL QUERY ${session.life.pid}` })
      const waited = sleep(this.#clock, GIVE_UP.everyMs, { keepAlive: true }).then(() => false)
      if (await Promise.race([isAnswered, waited])) return
    }
    throw new Error('nobody waits for it any more')
  }

  /** They have no place any more, and have to ask anew. */
  #dissolve(queue: Queue): void {
    this.#connections.backOff()
    const spots = [...queue.spots]
    queue.session = null
    for (const spot of spots) this.#remove(spot)
    for (const { hint } of spots) hint()
  }

  #remove(spot: Spot): boolean {
    if (this.#places.get(spot.owner) !== spot) return false
    spot.timer?.cancel()
    this.#places.delete(spot.owner)
    const queue = this.#queues.get(spot.lock.id)
    queue?.spots.delete(spot)
    if (queue?.spots.size === 0) {
      this.#queues.delete(spot.lock.id)
      this.#polled.delete(queue)
    }
    return true
  }

  #arm(spot: Spot): void {
    spot.timer = this.#clock.timer(Math.max(0, spot.until - this.#clock.now()), () => {
      if (this.#clock.now() < spot.until) this.#arm(spot)
      else this.leave(spot)
    })
  }

  #startPolling(queue: Queue): void {
    if (queue.spots.size > 0) this.#polled.add(queue)
    this.#schedulePoll()
  }

  #schedulePoll(): void {
    const keys = this.#polled.size + this.#listeners.size
    if (keys === 0 || this.#pollTimer) return
    const ms = Math.max(backoff(this.#pollFailures, 1, POLL), Math.min(keys * POLL.msPerKey, POLL.capMs))
    this.#pollTimer = this.#clock.timer(ms, () => void this.#poll())
  }

  async #poll(): Promise<void> {
    try {
      if (this.#polled.size + this.#listeners.size === 0) return
      const main = await this.#main(null)
      for (const queue of this.#polled) if (!this.#wait(queue)) break
      await Promise.all([
        ...[...this.#polled].map((queue) => this.#pollQueue(queue, main)),
        ...[...this.#listeners].map(async (waiter) => {
          if ((await isFree(main, waiter.lock)) && this.#listeners.has(waiter)) waiter.hint()
        }),
      ])
      this.#pollFailures = 0
    } catch {
      // The waiters' own attempts report the error.
      this.#pollFailures++
    } finally {
      this.#pollTimer = undefined
      this.#schedulePoll()
    }
  }

  async #pollQueue(queue: Queue, main: Session): Promise<void> {
    if (!(await isFree(main, queue.lock)) || queue.session) return
    const [first] = queue.spots
    if (!first) return
    first.isNext = true
    first.hint()
  }
}

const isFree = async (session: Session, { id }: Lock): Promise<boolean> => (await session.ask('poll', [id])) === 'y'
