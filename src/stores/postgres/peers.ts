import type { Clock } from '../../runtime/environment.js'
import type { Session } from '../sql-session/session.js'
import { UNWRITTEN } from './steps.js'

/** The server knows numbers of locks and who holds them. Names, fences and labels are known to the holder alone, which is asked. */
export interface Question {
  readonly what: 'show' | 'revoke' | 'free' | 'list'
  /** The lock; the hash of the namespace for a list. */
  readonly about: string
}

interface Asked extends Question {
  readonly number: number
  readonly replyTo: number
}

interface Told {
  readonly number: number
  readonly answers: readonly unknown[]
  readonly isLast: boolean
}

/** Notifications end at 8,000 bytes; a name may take 6 for each of its own 1,024. */
const MAX_BYTES = 7_900

/** How long a holder has to answer. One that is stopped never does. */
const ANSWER_WITHIN_MS = 1_000

/** Sessions of holdfast that ask each other, through notifications of the server: each listens on a channel with the number of its process. */
export class Peers {
  readonly #clock: Clock
  readonly #answer: (question: Question) => Promise<readonly unknown[]>
  readonly #waiting = new Map<number, (told: Told) => void>()
  #number = 0

  constructor(clock: Clock, answer: (question: Question) => Promise<readonly unknown[]>) {
    this.#clock = clock
    this.#answer = answer
  }

  /** What the process has to say; `null` where it says nothing in time: it hangs, or is none of ours. */
  ask(session: Session, pid: number, question: Question): Promise<readonly unknown[] | null> {
    const number = ++this.#number
    const answers: unknown[] = []
    return new Promise((resolve, reject) => {
      const done = (result: readonly unknown[] | null) => {
        timer.cancel()
        this.#waiting.delete(number)
        resolve(result)
      }
      const timer = this.#clock.timer(ANSWER_WITHIN_MS, () => done(null), { keepAlive: true, afterIo: true })
      this.#waiting.set(number, (told) => {
        answers.push(...told.answers)
        if (told.isLast) done(answers)
      })
      const asked: Asked = { ...question, number, replyTo: session.life.pid }
      send(session, pid, asked).catch((error) => {
        reject(error)
        done(null)
      })
    })
  }

  /** A notification that is either a question or an answer. What is neither comes from somebody else. */
  heard(text: string, session: Session): void {
    let message: Partial<Asked & Told>
    try {
      message = JSON.parse(text) as Partial<Asked & Told>
    } catch {
      return
    }
    const { what, about, number = 0, replyTo, answers } = message
    if (answers) return this.#waiting.get(number)?.({ number, answers, isLast: message.isLast === true })
    if (what && about !== undefined && replyTo)
      void this.#reply(session, { what, about, number, replyTo }).catch(() => {})
  }

  async #reply(session: Session, { number, replyTo, ...question }: Asked): Promise<void> {
    const answers = await this.#answer(question)
    let part: unknown[] = []
    for (const answer of answers) {
      if (Buffer.byteLength(JSON.stringify([...part, answer])) > MAX_BYTES - 100 && part.length > 0) {
        await send(session, replyTo, { number, answers: part, isLast: false })
        part = []
      }
      part.push(answer)
    }
    await send(session, replyTo, { number, answers: part, isLast: true })
  }
}

const send = (session: Session, pid: number, message: Asked | Told): Promise<string> =>
  session.run({
    name: 'holdfast tell',
    text: `select pg_notify('holdfast_' || $1, $2), ${UNWRITTEN}`,
    values: [String(pid), JSON.stringify(message)],
  })
