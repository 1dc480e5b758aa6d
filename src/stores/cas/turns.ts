import { type Environment, sleep } from '../../runtime/environment.js'
import type { AcquireOutcome, CallOptions, Key } from '../../store.js'
import type { Entries } from './entries.js'
import { keyHash, type Reservation, type Snapshot, type State } from './entry.js'

/** How long a busy key may go without a look at its reservation. */
const SLICE_MS = 1_000
/** Callers that pass a key among themselves look more often, for a waiter whose wait would end before their slice. */
const EARLY_LOOK = { minMs: 50, roundTrips: 20 }
/** How long a free key is left to the waiter that reserved it. Longer than that waiter's poll interval. */
const TURN_MS = 1_500
/** The poll interval of a caller that defers to a reservation, and of a waiter that has just reserved. */
const POLL_MS = 200
/** How long a waiter polls at that interval after it has reserved. */
const EAGER_MS = 3_000
/** A waiter that has made no attempt for this long has given up. */
const FORGET_MS = 10_000
/** A key that has been free for this long was not taken by the waiter that reserved it, so it goes to any caller. */
const UNCLAIMED_MS = 2 * TURN_MS
/**
 * A grant takes two round trips, to read and write the key, and reading the reservation adds a third. A call skips
 * that read unless its timeout covers all three, with half a round trip to spare.
 */
const ROUND_TRIPS_WITH_RESERVATION = 3.5
/** A waiter reads and writes the reservation, and then the key. One more round trip is spare. */
const ROUND_TRIPS_TO_CLAIM = 5
/** Attempts whose waits end this close together belong to one wait. */
const SAME_WAIT_MS = 20

type Refusal = Extract<AcquireOutcome, { kind: 'held' }>
const RESERVED: Refusal = { kind: 'held', queued: false, retryAfterMs: POLL_MS }

interface Waiter {
  /** When the wait began, on the server's clock. */
  readonly since: number
  /** The key's counter at the last attempt. */
  counter: string
  seenAt: number
  wasRefused?: true
  hasDeferred?: true
  hasMissedTurn?: true
  reserved?: { readonly id: string; readonly at: number; readonly waitEndsAt: number }
}

/** One acquire call's part in taking turns. */
export interface Contender {
  /** Reserves the next turn if the key has gone to another caller since the last read. */
  observe(snapshot: Snapshot): Promise<void>
  /**
   * For a free key, returns what the grant must store. If the turn is another's, it either refuses, or pauses and
   * returns `undefined`.
   */
  take(snapshot: Snapshot): Promise<State['turn'] | Refusal>
  /** Shortens the time until the next attempt if the turn is likely to come soon. */
  retryAfter(ms: number): number
  onGranted(): void
}

const hasLapsed = ({ until = Number.POSITIVE_INFINITY }: Reservation, now: number): boolean => until <= now

/** Whether a free key must still be left to the reservation's owner. */
const isDue = (reservation: Reservation, { state: { freeAt, turn }, now }: Snapshot): boolean =>
  reservation.id !== turn?.spent &&
  !hasLapsed(reservation, now) &&
  Math.abs(now - freeAt) < (reservation.turnMs ?? TURN_MS)

/**
 * Bounds the wait for a contended key. The process that releases a key wins every race for it, so a waiter that has
 * been passed over reserves the next turn, and the longest wait wins the reservation. It decides order only, never
 * ownership (invariant I17).
 *
 * The reservation has an entry of its own. In the key's entry, it would conflict with the holder's writes, and a
 * distant waiter could never store it: a nearby process changes that entry many times in one of its round trips.
 */
export class Turns<V> {
  readonly #entries: Entries<V>
  readonly #environment: Environment
  readonly #resolutionMs: number
  /** Ordered by `seenAt`. */
  readonly #waiters = new Map<string, Waiter>()
  /** By key, when the callers that do not wait will ask again. */
  readonly #postponed = new Map<string, number>()

  constructor(entries: Entries<V>, environment: Environment, resolutionMs: number) {
    this.#entries = entries
    this.#environment = environment
    this.#resolutionMs = resolutionMs
  }

  open(key: Key, isWaiting: boolean, followsRelease: boolean, call: CallOptions): Contender {
    const { clock } = this.#environment
    const name = keyHash(key)
    const place = { namespace: '', name: `turn ${name}` }
    const { timeoutMs = Number.POSITIVE_INFINITY, waitMs } = call
    const waitEndsAt = clock.now() + (waitMs ?? Number.POSITIVE_INFINITY)
    const patientUntil = clock.now() + Math.min(TURN_MS, timeoutMs / 2)
    let roundTripMs: number | undefined
    let waiter: Waiter | undefined
    let reading: Promise<Snapshot | undefined> | undefined
    /** A caller's last attempt waits within the call and then takes the key, because the other waiter may be gone. */
    const defer = async (
      { id, insists, turnMs = TURN_MS }: Reservation,
      now: number,
    ): ReturnType<Contender['take']> => {
      if (waiter) waiter.hasDeferred = true
      if (waitMs !== undefined && waitEndsAt - clock.now() > POLL_MS) return RESERVED
      const remainingMs = patientUntil - clock.now()
      if (remainingMs <= 0) {
        const refusal = insists && (isWaiting ? RESERVED : this.#postpone(name, turnMs))
        return refusal ?? { at: now, spent: id }
      }
      await sleep(clock, Math.min(POLL_MS, remainingMs), { signal: call.signal, keepAlive: true })
      reading = undefined
      return undefined
    }
    return {
      observe: async (snapshot) => {
        const isFirstRead = roundTripMs === undefined
        if (!snapshot.guess) roundTripMs ??= snapshot.roundTripMs
        // The counter of a key that is guessed to be new would make its holder look like a change of hands.
        if (!isWaiting || (snapshot.guess && snapshot.version === undefined)) return
        waiter = this.#waiter(name, snapshot)
        const { counter, lease } = snapshot.state
        if (lease) waiter.wasRefused = true
        if (snapshot.version === undefined || snapshot.isForeign || (isFirstRead && !lease)) return
        const waitsLonger = waiter.reserved && waitEndsAt > waiter.reserved.waitEndsAt + SAME_WAIT_MS
        if (waiter.counter === counter && !waitsLonger) return
        waiter.counter = counter
        // A failure costs only fairness, and the waiter's own attempts report its cause.
        await this.#reserve(place, waiter, snapshot.state.turn?.spent, waitEndsAt, call).catch(() => {})
      },
      take: async (snapshot) => {
        const { now } = snapshot
        const { freeAt, turn } = snapshot.state
        if (waiter?.reserved) return { at: now, spent: waiter.reserved.id }
        if (!turn || (now - freeAt > UNCLAIMED_MS && !waiter?.hasDeferred)) return { at: now, spent: turn?.spent }
        if (ROUND_TRIPS_WITH_RESERVATION * (roundTripMs ?? 0) > timeoutMs) return turn
        const isEarly = Math.abs(now - turn.at) < SLICE_MS
        const lookMs = Math.max(EARLY_LOOK.minMs, EARLY_LOOK.roundTrips * (snapshot.roundTripMs ?? 0))
        const looksEarly = (followsRelease || waiter?.wasRefused) && now - (turn.lookedAt ?? turn.at) >= lookMs
        if (isEarly && !looksEarly && !waiter?.hasDeferred) return turn
        reading ??= this.#entries.read(place, call).catch(() => undefined)
        const reservation = (await reading)?.state.reservation
        const isUrgent = reservation && hasLapsed(reservation, now + TURN_MS + this.#resolutionMs)
        if (reservation && isDue(reservation, snapshot) && (!isEarly || isUrgent)) return defer(reservation, now)
        return isEarly ? { ...turn, lookedAt: now } : { at: now, spent: reservation?.id ?? turn.spent }
      },
      retryAfter: (ms) =>
        waiter?.reserved && clock.now() < waiter.reserved.at + EAGER_MS ? Math.min(ms, POLL_MS) : ms,
      onGranted: () => void this.#waiters.delete(name),
    }
  }

  /** Has a caller that does not wait ask again after the turn. Returns `undefined` when it does. */
  #postpone(name: string, turnMs: number): Refusal | undefined {
    const { clock } = this.#environment
    if (!this.#postponed.has(name)) {
      this.#postponed.set(name, clock.now() + turnMs)
      clock.timer(2 * turnMs, () => this.#postponed.delete(name))
    }
    const pauseMs = (this.#postponed.get(name) as number) - clock.now()
    return pauseMs > 0 ? { ...RESERVED, uncertain: true, pauseMs } : undefined
  }

  #waiter(name: string, { state, now }: Snapshot): Waiter {
    const seenAt = this.#environment.clock.now()
    for (const [other, waiter] of this.#waiters) {
      if (waiter.seenAt > seenAt - FORGET_MS) break
      this.#waiters.delete(other)
    }
    const waiter = this.#waiters.get(name) ?? { since: now, counter: state.counter, seenAt }
    waiter.seenAt = seenAt
    this.#waiters.delete(name)
    this.#waiters.set(name, waiter)
    return waiter
  }

  async #reserve(
    place: Key,
    waiter: Waiter,
    spent: string | undefined,
    waitEndsAt: number,
    call: CallOptions,
  ): Promise<void> {
    const { clock, random } = this.#environment
    const { since, reserved } = waiter
    const id = await this.#entries.update<string | undefined>(place, call, ({ state, now, roundTripMs = 0 }) => {
      const current = state.reservation && !hasLapsed(state.reservation, now) ? state.reservation : undefined
      if (reserved && current?.id === reserved.id) {
        if (current.id === spent) waiter.hasMissedTurn = true
        else if (waitEndsAt <= reserved.waitEndsAt + SAME_WAIT_MS) return { result: current.id }
      } else if (current && current.id !== spent && current.since <= since) return { result: undefined }
      const claimMs = Math.ceil(ROUND_TRIPS_TO_CLAIM * roundTripMs)
      const until = Math.ceil(now + this.#resolutionMs + Math.max(waitEndsAt - clock.now(), 0) + claimMs)
      const reservation: Reservation = {
        id: random.id(),
        since,
        ...(Number.isFinite(until) && { until }),
        ...(claimMs > TURN_MS && { turnMs: claimMs }),
        ...(waiter.hasMissedTurn && { insists: true }),
      }
      return { result: reservation.id, change: { reservation } }
    })
    if (id) waiter.reserved = { id, at: clock.now(), waitEndsAt }
    else delete waiter.reserved
  }
}
