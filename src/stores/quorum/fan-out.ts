import type { BatchedTimer, TimerTarget } from '../../util/timer-batches.js'
import type { Member, MemberReport } from './member.js'
import type { ReplyTimers } from './reply-timers.js'

/** Once there are enough replies, the remaining members get `ms` plus `times` the time elapsed so far. */
export const STRAGGLER_GRACE = { ms: 50, times: 2 }

interface Quorum {
  readonly majority: number
  readonly timers: ReplyTimers
}

/** Sends one request to several members in parallel, and collects replies of type `T` until it has a result `R`. */
export abstract class Round<T, R> implements TimerTarget {
  readonly members: readonly Member[]
  readonly majority: number
  /** No more replies are awaited, so a result is required now. */
  isFinal = false
  readonly #timers: ReplyTimers
  /** Each member's reply or error. The two bit sets say which it is. */
  readonly #results: unknown[]
  #succeeded = 0
  #failed = 0
  #pending: number
  #startedAt = 0
  #timeoutMs = 0
  #timer: BatchedTimer | undefined
  #isShortened = false
  #isSettled = false
  #resolve!: (result: R) => void
  #reject!: (error: unknown) => void

  constructor({ majority, timers }: Quorum, members: readonly Member[]) {
    this.members = members
    this.majority = majority
    this.#timers = timers
    this.#results = new Array(members.length)
    this.#pending = members.length
  }

  /** Contacts a member, and passes the result to `onReply` or `onError`. */
  protected abstract request(member: Member): void

  /** Returns the result, or `undefined` to keep waiting. When `isFinal` is set it must return a result or throw. */
  protected abstract decide(): R | undefined

  /** Once this returns true, the timeout is shortened to the stragglers' grace period. */
  protected abstract isEnough(): boolean

  run(timeoutMs: number, now = this.#timers.clock.now()): Promise<R> {
    const result = new Promise<R>((resolve, reject) => {
      this.#resolve = resolve
      this.#reject = reject
    })
    this.#startedAt = now
    this.#timeoutMs = timeoutMs
    this.#timer = this.#timers.timeout(this, now, timeoutMs)
    for (const member of this.members) this.request(member)
    if (this.members.length === 0) this.#evaluate(true)
    return result
  }

  /** The successful replies. */
  get values(): T[] {
    return this.members.filter(({ bit }) => this.#succeeded & bit).map(({ index }) => this.#results[index] as T)
  }

  /** The number of requests that failed. */
  get failures(): number {
    return this.members.filter(({ bit }) => this.#failed & bit).length
  }

  valueAt(member: Member): T | undefined {
    return this.#succeeded & member.bit ? (this.#results[member.index] as T) : undefined
  }

  hasResponded(member: Member): boolean {
    return ((this.#succeeded | this.#failed) & member.bit) !== 0
  }

  /** Returns each member's result for an error message. `text` describes a successful reply. */
  reports(text: (value: T) => string): MemberReport[] {
    return this.members.map((member) => {
      if (!this.hasResponded(member)) return [member, member.explain('no response')]
      const result = this.#results[member.index]
      return [member, this.#failed & member.bit ? result : text(result as T)]
    })
  }

  onReply(member: Member, value: T): void {
    // Late replies must not change the data that the result was based on.
    if (this.#isSettled) return
    this.#succeeded |= member.bit
    this.#add(member, value)
  }

  onError(member: Member, error: unknown): void {
    if (this.#isSettled) return
    this.#failed |= member.bit
    this.#add(member, error)
  }

  onTimer(): void {
    const waitedMs = this.#isShortened ? this.#timers.clock.now() - this.#startedAt : Number.POSITIVE_INFINITY
    for (const member of this.members) if (!this.hasResponded(member)) member.recordSilence(waitedMs)
    this.#evaluate(true)
  }

  #add(member: Member, result: unknown): void {
    this.#results[member.index] = result
    this.#evaluate(--this.#pending === 0)
    if (this.#isSettled || this.#isShortened || !this.isEnough()) return
    this.#isShortened = true
    const now = this.#timers.clock.now()
    const graceMs = STRAGGLER_GRACE.ms + STRAGGLER_GRACE.times * (now - this.#startedAt)
    this.#timer?.remove()
    this.#timer = this.#timers.grace(this, now + graceMs, this.#startedAt + this.#timeoutMs)
  }

  #evaluate(isFinal: boolean): void {
    this.isFinal = isFinal
    try {
      const result = this.decide()
      if (result === undefined) return
      this.#resolve(result)
    } catch (error) {
      this.#reject(error)
    }
    this.#isSettled = true
    this.#timer?.remove()
  }
}

/** The replies that a round has received so far. */
export type Replies<T> = Pick<
  Round<T, unknown>,
  'members' | 'majority' | 'isFinal' | 'values' | 'failures' | 'valueAt' | 'reports'
>

/** Options for a request that needs a majority of replies but benefits from having all of them. */
export const untilMajority = {
  isEnough: ({ values, majority }: Replies<unknown>): boolean => values.length >= majority,
}

interface Callbacks<T, R> {
  send(member: Member): Promise<T>
  decide(replies: Replies<T>): R | undefined
  isEnough?(replies: Replies<T>): boolean
}

class CallbackRound<T, R> extends Round<T, R> {
  readonly #callbacks: Callbacks<T, R>

  constructor(quorum: Quorum, members: readonly Member[], callbacks: Callbacks<T, R>) {
    super(quorum, members)
    this.#callbacks = callbacks
  }

  protected request(member: Member): void {
    this.#callbacks.send(member).then(
      (value) => this.onReply(member, value),
      (error) => this.onError(member, error),
    )
  }

  protected decide(): R | undefined {
    return this.#callbacks.decide(this)
  }

  protected isEnough(): boolean {
    return this.#callbacks.isEnough?.(this) ?? false
  }
}

/** Runs a {@link Round} whose methods are given as functions. For operations that are not part of every lease. */
export function fanOut<T, R>(
  context: { readonly members: Quorum },
  members: readonly Member[],
  timeoutMs: number,
  send: Callbacks<T, R>['send'],
  decide: Callbacks<T, R>['decide'],
  options: Pick<Callbacks<T, R>, 'isEnough'> = {},
): Promise<R> {
  return new CallbackRound(context.members, members, { send, decide, ...options }).run(timeoutMs)
}
