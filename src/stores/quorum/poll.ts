import type { Timer } from '../../runtime/environment.js'
import type { Board } from './board.js'
import type { Member } from './member.js'

export type Answer<T> = { readonly value: T } | { readonly error: unknown }

/** What the members have answered so far. */
export class Answers<T> {
  readonly members: readonly Member[]
  readonly need: number
  readonly values: T[] = []
  /** Nothing more will be waited for: there must be a verdict now. */
  isLast = false
  readonly #all: (Answer<T> | undefined)[] = []

  constructor(members: readonly Member[], need: number) {
    this.members = members
    this.need = need
  }

  add(member: Member, answer: Answer<T>): void {
    this.#all[member.index] = answer
    if ('value' in answer) this.values.push(answer.value)
  }

  /** `undefined`: none yet. */
  of(member: Member): Answer<T> | undefined {
    return this.#all[member.index]
  }

  /** Each member with its error, its silence, or its answer as a text. */
  told(text: (value: T) => string): (readonly [Member, unknown])[] {
    return this.members.map((member) => {
      const answer = this.of(member)
      if (!answer) return [member, 'no answer'] as const
      return [member, 'error' in answer ? answer.error : text(answer.value)] as const
    })
  }
}

/** Where there is enough to go by, the others have some ms more, and so many times as long as those took. */
const LATECOMERS = { ms: 50, times: 2 }

/** For questions to which a majority gives a good answer, and all of them a better one. */
export const hurried = { isEnough: ({ values, need }: Answers<unknown>): boolean => values.length >= need }

/**
 * Asks several members the same at once. `judge` sees the answers each time one comes, and gives the verdict as soon as there is one;
 * when nobody is waited for any more it must give one, or throw.
 */
export function poll<T, R>(
  board: Pick<Board, 'environment'> & { readonly members: Pick<Board['members'], 'need'> },
  members: readonly Member[],
  patienceMs: number,
  question: (member: Member) => Promise<T>,
  judge: (answers: Answers<T>) => R | undefined,
  { isEnough }: { isEnough?(answers: Answers<T>): boolean } = {},
): Promise<R> {
  const { clock } = board.environment
  const answers = new Answers<T>(members, board.members.need)
  return new Promise((resolve, reject) => {
    const endsAt = clock.now() + patienceMs
    let pending = members.length
    let isOver = false
    let isHurried = false
    let timer: Timer | undefined
    const look = (isLast: boolean) => {
      if (isOver) return
      answers.isLast = isLast
      try {
        const verdict = judge(answers)
        if (verdict === undefined) return
        resolve(verdict)
      } catch (error) {
        reject(error)
      }
      isOver = true
      timer?.cancel()
    }
    const expire = () => {
      for (const member of members) member.isSilent ||= answers.of(member) === undefined
      look(true)
    }
    const limit = (ms: number) => {
      timer?.cancel()
      timer = clock.timer(ms, expire, { afterIo: true })
    }
    const answered = (member: Member, answer: Answer<T>) => {
      // The verdict was given over what there was.
      if (isOver) return
      answers.add(member, answer)
      pending--
      if (!isHurried && isEnough?.(answers)) {
        isHurried = true
        const leftMs = endsAt - clock.now()
        limit(Math.min(LATECOMERS.ms + LATECOMERS.times * (patienceMs - leftMs), leftMs))
      }
      look(pending === 0)
    }
    limit(patienceMs)
    for (const member of members) {
      question(member).then(
        (value) => answered(member, { value }),
        (error) => answered(member, { error }),
      )
    }
    if (pending === 0) look(true)
  })
}
