import { type Environment, sleep } from '../../runtime/environment.js'
import type { CallOptions, Key } from '../../store.js'
import type { Entries } from './entries.js'
import { keyHash, type Snapshot, type State } from './entry.js'

/** How long a busy key may go without a look at its reservation. */
const SLICE_MS = 1_000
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

interface Waiter {
  /** When the wait began, on the server's clock. */
  readonly since: number
  /** The key's counter at the last attempt. */
  counter: string
  seenAt: number
  reserved?: { readonly id: string; readonly at: number }
}

/** One acquire call's part in taking turns. */
export interface Turn {
  /** Reserves the next turn if the key has gone to another caller since the last read. */
  observe(snapshot: Snapshot): Promise<void>
  /** For a free key, returns what the grant must store, or pauses and returns `undefined` if the turn is another's. */
  take(snapshot: Snapshot): Promise<State['turn']>
  /** Shortens the time until the next attempt if the turn is likely to come soon. */
  retryAfter(ms: number): number
  onGranted(): void
}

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
  /** Ordered by `seenAt`. */
  readonly #waiters = new Map<string, Waiter>()

  constructor(entries: Entries<V>, environment: Environment) {
    this.#entries = entries
    this.#environment = environment
  }

  open(key: Key, isWaiting: boolean, call: CallOptions): Turn {
    const { clock } = this.#environment
    const name = keyHash(key)
    const place = { namespace: '', name: `turn ${name}` }
    // The caller waits for another's turn within its call, so that `held` always means that the key has a holder.
    const { timeoutMs = Number.POSITIVE_INFINITY } = call
    const patientUntil = clock.now() + Math.min(TURN_MS, timeoutMs / 2)
    let roundTripMs: number | undefined
    let waiter: Waiter | undefined
    return {
      observe: async (snapshot) => {
        const isFirstRead = roundTripMs === undefined
        if (!snapshot.guess) roundTripMs ??= snapshot.roundTripMs
        // The counter of a key that is guessed to be new would make its holder look like a change of hands.
        if (!isWaiting || (snapshot.guess && snapshot.version === undefined)) return
        waiter = this.#waiter(name, snapshot)
        const { counter } = snapshot.state
        if (waiter.counter === counter || snapshot.version === undefined || snapshot.isForeign) return
        if (isFirstRead && !snapshot.state.lease) return
        waiter.counter = counter
        // A failure costs only fairness, and the waiter's own attempts report its cause.
        await this.#reserve(place, waiter, snapshot.state.turn?.spent, call).catch(() => {})
      },
      take: async ({ state: { freeAt, turn }, now }) => {
        if (waiter?.reserved) return { at: now, spent: waiter.reserved.id }
        if (!turn || now - freeAt > UNCLAIMED_MS) return { ...turn, at: now }
        const mayTimeOut = ROUND_TRIPS_WITH_RESERVATION * (roundTripMs ?? 0) > timeoutMs
        if (Math.abs(now - turn.at) < SLICE_MS || mayTimeOut) return turn
        const id = (await this.#entries.read(place, call).catch(() => undefined))?.state.reservation?.id
        const remainingMs = patientUntil - clock.now()
        if (!id || id === turn.spent || remainingMs <= 0) return { at: now, spent: id ?? turn.spent }
        await sleep(clock, Math.min(POLL_MS, remainingMs), { signal: call.signal, keepAlive: true })
        return undefined
      },
      retryAfter: (ms) =>
        waiter?.reserved && clock.now() < waiter.reserved.at + EAGER_MS ? Math.min(ms, POLL_MS) : ms,
      onGranted: () => void this.#waiters.delete(name),
    }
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

  async #reserve(place: Key, waiter: Waiter, spent: string | undefined, call: CallOptions): Promise<void> {
    const { clock, random } = this.#environment
    const { since, reserved } = waiter
    const id = await this.#entries.update<string | undefined>(place, call, ({ state: { reservation } }) => {
      if (reservation && reservation.id !== spent && reservation.since <= since)
        return { result: reservation.id === reserved?.id ? reservation.id : undefined }
      const id = random.id()
      return { result: id, change: { reservation: { id, since } } }
    })
    if (id) waiter.reserved = { id, at: clock.now() }
    else delete waiter.reserved
  }
}
