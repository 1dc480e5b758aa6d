import type { Clock, Timer } from '../../../runtime/environment.js'
import type { Operation } from '../../sql-session/operations.js'
import type { Session } from '../../sql-session/session.js'
import { ASYNC_COMMIT } from './queries.js'

const REQUEST_KINDS = ['show', 'revoke', 'free', 'free-grant', 'list'] as const

/**
 * A request to a lease holder. The server knows only lock numbers; names, fencing tokens and labels stay with the
 * holder. The field names of these messages are a wire format.
 */
export interface PeerRequest {
  readonly what: (typeof REQUEST_KINDS)[number]
  /** The lock ID. For `free-grant`, a space and a fencing token follow. For `list`, the hash of the namespace. */
  readonly about: string
}

interface RequestMessage extends PeerRequest {
  readonly number: number
  readonly replyTo: number
}

interface ReplyMessage {
  readonly number: number
  readonly answers: readonly unknown[]
  readonly isLast: boolean
}

/** A notification is limited to 8,000 bytes. One key always fits: 1,024 bytes take at most 6,144 in JSON. */
const MAX_BYTES = 7_900

/** How long to wait for each part of a reply, unless the server is very distant. The holder may be paused. */
const REPLY_TIMEOUT_MS = 1_000

/** Exchanges requests between holdfast sessions with NOTIFY. Each listens on the channel `holdfast_<pid>`. */
export class Peers {
  readonly #clock: Clock
  readonly #handle: (request: PeerRequest) => Promise<readonly unknown[]>
  readonly #waiting = new Map<number, (reply: ReplyMessage) => void>()
  #lastNumber = 0

  constructor(clock: Clock, handle: (request: PeerRequest) => Promise<readonly unknown[]>) {
    this.#clock = clock
    this.#handle = handle
  }

  /** Sends a request. Returns `null` on timeout, which means that the peer is hung or is not a holdfast client. */
  send(session: Session, pid: number, request: PeerRequest, onPart?: () => void): Promise<readonly unknown[] | null> {
    const number = ++this.#lastNumber
    const answers: unknown[] = []
    return new Promise((resolve, reject) => {
      let timer: Timer | undefined
      const done = (result: readonly unknown[] | null) => {
        timer?.cancel()
        this.#waiting.delete(number)
        resolve(result)
      }
      const awaitPart = () => {
        timer?.cancel()
        if (!this.#waiting.has(number)) return
        const ms = Math.max(REPLY_TIMEOUT_MS, 1.5 * session.distanceMs)
        timer = this.#clock.timer(ms, () => done(null), { keepAlive: true, afterIo: true })
      }
      this.#waiting.set(number, (reply) => {
        answers.push(...reply.answers)
        onPart?.()
        if (reply.isLast) done(answers)
        else awaitPart()
      })
      const message: RequestMessage = { ...request, number, replyTo: session.server.pid }
      notify(session, pid, message).then(awaitPart, (error) => {
        reject(error)
        done(null)
      })
    })
  }

  /** Dispatches a request or a reply. Other notifications are ignored. */
  handleNotification(text: string, session: Session): void {
    const { what: kind, about, number, replyTo, answers, isLast } = parseFields(text)
    if (typeof number !== 'number') return
    if (Array.isArray(answers)) return this.#waiting.get(number)?.({ number, answers, isLast: isLast === true })
    const what = REQUEST_KINDS.find((known) => known === kind)
    if (what && typeof about === 'string' && typeof replyTo === 'number')
      void this.#reply(session, { what, about, number, replyTo }).catch(() => {})
  }

  async #reply(session: Session, { number, replyTo, ...request }: RequestMessage): Promise<void> {
    const answers = await this.#handle(request)
    let part: unknown[] = []
    for (const item of answers) {
      if (Buffer.byteLength(JSON.stringify([...part, item])) > MAX_BYTES - 100 && part.length > 0) {
        await notify(session, replyTo, { number, answers: part, isLast: false })
        part = []
      }
      part.push(item)
    }
    await notify(session, replyTo, { number, answers: part, isLast: true })
  }
}

/** Any session can notify the channel, so a payload may have any shape. */
function parseFields(text: string): Readonly<Record<string, unknown>> {
  try {
    return JSON.parse(text) ?? {}
  } catch {
    return {}
  }
}

/** One statement sends all pending messages, because the 64 slots of a writer would otherwise take 64 round trips. */
const notifyAll: Operation<readonly [pid: number, payload: string], void> = async (session, messages) => {
  await session.run({
    name: 'holdfast notify',
    text: `select count(pg_notify('holdfast_' || (m ->> 0), m ->> 1))::text, ${ASYNC_COMMIT}
      from json_array_elements($1::text::json) m`,
    values: [JSON.stringify(messages)],
  })
  return messages.map(() => undefined)
}

const notify = (session: Session, pid: number, message: RequestMessage | ReplyMessage): Promise<void> =>
  session.submit(notifyAll, [pid, JSON.stringify(message)])
