import type { Environment, Timer } from '../../runtime/environment.js'
import type { Member, MemberReport } from './member.js'

type Reply<T> = { readonly value: T } | { readonly error: unknown }

/** The replies received so far. */
export class Replies<T> {
  readonly members: readonly Member[]
  readonly majority: number
  readonly values: T[] = []
  /** No more replies are awaited, so a result is required now. */
  isFinal = false
  readonly #all: (Reply<T> | undefined)[] = []

  constructor(members: readonly Member[], majority: number) {
    this.members = members
    this.majority = majority
  }

  add(member: Member, reply: Reply<T>): void {
    this.#all[member.index] = reply
    if ('value' in reply) this.values.push(reply.value)
  }

  /** Returns `undefined` if the member has not replied. */
  get(member: Member): Reply<T> | undefined {
    return this.#all[member.index]
  }

  /** Returns each member's result for an error message. `text` describes a successful reply. */
  reports(text: (value: T) => string): MemberReport[] {
    return this.members.map((member) => {
      const reply = this.get(member)
      if (!reply) return [member, 'no response'] as const
      return [member, 'error' in reply ? reply.error : text(reply.value)] as const
    })
  }
}

/** Once there are enough replies, the remaining members get `ms` plus `times` the time elapsed so far. */
const STRAGGLER_GRACE = { ms: 50, times: 2 }

/** Options for a request that needs a majority of replies but benefits from having all of them. */
export const untilMajority = {
  isEnough: ({ values, majority }: Replies<unknown>): boolean => values.length >= majority,
}

/**
 * Sends a request to several members in parallel. `decide` is called after each reply and returns the result, or
 * `undefined` to keep waiting. When `isFinal` is set it must return a result or throw. Once `isEnough` returns true,
 * the timeout is shortened.
 */
export function fanOut<T, R>(
  context: { readonly environment: Environment; readonly members: { readonly majority: number } },
  members: readonly Member[],
  timeoutMs: number,
  send: (member: Member) => Promise<T>,
  decide: (replies: Replies<T>) => R | undefined,
  { isEnough }: { isEnough?(replies: Replies<T>): boolean } = {},
): Promise<R> {
  const { clock } = context.environment
  const replies = new Replies<T>(members, context.members.majority)
  return new Promise((resolve, reject) => {
    const deadline = clock.now() + timeoutMs
    let pending = members.length
    let isSettled = false
    let isShortened = false
    let timer: Timer | undefined
    const evaluate = (isFinal: boolean) => {
      if (isSettled) return
      replies.isFinal = isFinal
      try {
        const result = decide(replies)
        if (result === undefined) return
        resolve(result)
      } catch (error) {
        reject(error)
      }
      isSettled = true
      timer?.cancel()
    }
    const expire = () => {
      for (const member of members) member.isUnresponsive ||= replies.get(member) === undefined
      evaluate(true)
    }
    const startTimeout = (ms: number) => {
      timer?.cancel()
      timer = clock.timer(ms, expire, { afterIo: true })
    }
    const onReply = (member: Member, reply: Reply<T>) => {
      // Late replies must not change the data that the result was based on.
      if (isSettled) return
      replies.add(member, reply)
      pending--
      if (!isShortened && isEnough?.(replies)) {
        isShortened = true
        const leftMs = deadline - clock.now()
        startTimeout(Math.min(STRAGGLER_GRACE.ms + STRAGGLER_GRACE.times * (timeoutMs - leftMs), leftMs))
      }
      evaluate(pending === 0)
    }
    startTimeout(timeoutMs)
    for (const member of members) {
      send(member).then(
        (value) => onReply(member, { value }),
        (error) => onReply(member, { error }),
      )
    }
    if (pending === 0) evaluate(true)
  })
}
