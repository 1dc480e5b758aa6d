import { StoreError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type { CallOptions, ClaimRef, Probe, Store } from '../../store.js'
import { CallContext, cancellationOf } from '../../util/cancellation.js'

/** What a member's server said of itself when it was last asked. */
export interface Server extends Probe {
  /** Its wall clock less our own clock, in ms; `null` where it does not tell the time. */
  readonly aheadMs: number | null
}

/** One store of the quorum, and what is known of its server. */
export class Member {
  readonly store: Store
  readonly index: number
  /** In sets of members. */
  readonly bit: number
  /** For people. */
  readonly place: string
  readonly #clock: Clock
  /** `null` until it has answered once: before that it has no vote. */
  server: Server | null = null
  /** The last that was heard of it was an error, or nothing. */
  isSilent = false
  /** What came of the last question, where that was an error. */
  error: unknown = null
  /** Why it has no vote, although it answers. */
  excluded: string | null = null
  #probing: Promise<Server> | null = null

  constructor(store: Store, index: number, clock: Clock) {
    this.store = store
    this.index = index
    this.bit = 1 << index
    this.place = store.location ?? store.name
    this.#clock = clock
  }

  /** Asks who it is; whoever asks meanwhile gets the same answer. */
  probe(): Promise<Server> {
    this.#probing ??= this.#probe().finally(() => {
      this.#probing = null
    })
    return this.#probing
  }

  async #probe(): Promise<Server> {
    const sentAt = this.#clock.now()
    const call = new CallContext()
    const probe = await this.ask(call, (store) => store.probe(call))
    const middle = (sentAt + this.#clock.now()) / 2
    this.server = { ...probe, aheadMs: probe.serverTimeMs === undefined ? null : probe.serverTimeMs - middle }
    return this.server
  }

  /** Never throws but by rejecting, and remembers whether it answered. */
  ask<T>(call: CallOptions, question: (store: Store) => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => this.call(call, question, resolve, reject))
  }

  /** The same, calling back once. */
  call<T>(
    call: CallOptions,
    question: (store: Store) => Promise<T>,
    answered: (value: T) => void,
    failed: (error: unknown) => void,
  ): void {
    const fail = (error: unknown) => {
      // What was given up here says nothing of the member.
      if (!cancellationOf(call).aborted) {
        this.isSilent = true
        this.error = error
      }
      failed(error)
    }
    try {
      question(this.store).then((value) => {
        this.isSilent = false
        this.error = null
        answered(value)
      }, fail)
    } catch (error) {
      fail(error)
    }
  }

  /** One release, which nobody waits for; what it misses ends with its TTL. */
  letGo(ref: ClaimRef): Promise<unknown> {
    const { key, owner } = ref
    const call = new CallContext()
    return this.ask(call, (store) => store.release({ key, owner }, call)).catch(() => {})
  }
}

/** May a question that ended so have left something behind? */
export const mayStand = (error: unknown): boolean => !(error instanceof StoreError) || error.effect === 'unknown'
