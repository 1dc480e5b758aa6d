import type { Cancellation } from '../../store.js'
import { cancelledError, cancelledInFlightError } from '../../util/cancellation.js'
import type { Connection } from './connection.js'

/** How long an answer is still waited for when nobody waits for it any more. */
const LINGER_MS = 1_000

/** One question about one key. Listens to its own signal. */
export class Item {
  readonly connection: Connection
  readonly key: string
  readonly arg: string
  readonly signal: Cancellation
  readonly patienceMs: number
  readonly whole: boolean
  /** Of a claim. */
  readonly #unanswered: Unanswered | null
  readonly #resolve: (answer: string) => void
  readonly #reject: (error: unknown) => void
  #isSent = false

  constructor(
    connection: Connection,
    key: string,
    arg: string,
    unanswered: Unanswered | null,
    { signal, patienceMs, whole = false }: Asked,
    resolve: (answer: string) => void,
    reject: (error: unknown) => void,
  ) {
    this.connection = connection
    this.key = key
    this.arg = arg
    this.#unanswered = unanswered
    this.signal = signal
    this.patienceMs = patienceMs
    this.whole = whole
    this.#resolve = resolve
    this.#reject = reject
    signal.addEventListener('abort', this.#onAbort)
  }

  resolve(answer: string): void {
    this.#over()
    this.#resolve(answer)
  }

  reject(error: unknown): void {
    this.#over()
    this.#reject(error)
  }

  #over(): void {
    this.signal.removeEventListener('abort', this.#onAbort)
    if (this.#isSent) this.#unanswered?.delete(this)
  }

  sent(): void {
    this.#isSent = true
    this.#unanswered?.add(this)
  }

  /** It turns out that it was not carried out. */
  unsent(): void {
    this.#unanswered?.delete(this)
    this.#isSent = false
    if (this.signal.aborted) this.reject(cancelledError(this.signal))
  }

  readonly #onAbort = (): void => {
    if (!this.#isSent) return this.reject(cancelledError(this.signal))
    this.connection.givenUp()
    const unknown = cancelledInFlightError(this.signal)
    if (!this.#unanswered) return this.reject(unknown)
    // A grant that comes a little late is still given back by who asked (B173); one that comes later, by the release that follows it.
    this.connection.later(LINGER_MS, () => this.#reject(unknown))
  }
}

/**
 * Claims that were sent and have no answer. The server may grant them at any time, also when nobody waits for them any more: on one connection what is
 * asked later is carried out later, so that a release that follows a claim there finds it, even if this process has ended by then. Kept by owner: when
 * a server hangs, thousands are released in the same moment, and looking through all for each blocks this process for seconds.
 */
export class Unanswered {
  readonly #claims = new Map<string, Item[]>()

  add(claim: Item): void {
    const owner = ownerIn(claim.arg)
    const others = this.#claims.get(owner)
    if (others) others.push(claim)
    else this.#claims.set(owner, [claim])
  }

  delete(claim: Item): void {
    const owner = ownerIn(claim.arg)
    const left = this.#claims.get(owner)?.filter((each) => each !== claim)
    if (left && left.length > 0) this.#claims.set(owner, left)
    else this.#claims.delete(owner)
  }

  /** Those of the owner that `release` lets go, which gets no others. */
  take(release: string): readonly Item[] {
    const owner = ownerIn(release)
    const claims = this.#claims.get(owner) ?? []
    this.#claims.delete(owner)
    return claims
  }
}

/** The argument of either begins with it. */
const ownerIn = (arg: string): string => arg.slice(0, arg.indexOf(' '))

export interface Asked {
  readonly signal: Cancellation
  /** Without an answer for longer, others are better asked on another connection. */
  readonly patienceMs: number
  /**
   * `now`: with what else is asked in the same tick. `soon`: with what falls due in the same turn of the event loop, where timers
   * fire one after another. Default `now`; either costs a lone question nothing that counts.
   */
  readonly when?: 'now' | 'soon'
  /** In full from the start, for when nobody may be there to send it again. */
  readonly whole?: boolean
}

/** Clearly less than a call time-out at its default, so that what is asked again then goes out on another connection. */
export const patienceOf = (ttlMs: number): number => Math.min(Math.max(ttlMs / 8, 25), 2_000)
