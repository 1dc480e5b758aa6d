/**
 * Implements the `waitReplicas` option. An unacknowledged write fails with effect `unknown`. The store must not release
 * such a grant: the core may already have sent a retry with the same owner token (invariant I22).
 */
import { StoreError } from '../../errors.js'
import { errorMessage } from '../../util/error-message.js'
import { formatMs, optionName } from '../../util/message-style.js'
import type { Connection } from './connection.js'
import type { ReplyHandler } from './drivers/driver.js'

interface ReplicatedReplyHandler {
  onReply(reply: unknown, replicationError: StoreError | null): void
  onError(error: unknown): void
}

/** The timeout of WAIT, as a fraction of the stall threshold. */
const WAIT_TIMEOUT_RATIO = 0.5

/** Sends a command, and calls the handler when its reply and that of a later WAIT have arrived. */
export class ReplicatedCommand implements ReplyHandler {
  readonly #connection: Connection
  readonly #replicas: number
  readonly #handler: ReplicatedReplyHandler
  #reply: unknown
  #replicationError: StoreError | null = null
  /** Never reaches 0 if the command fails. */
  #missingReplies = 2

  constructor(connection: Connection, replicas: number, handler: ReplicatedReplyHandler) {
    this.#connection = connection
    this.#replicas = replicas
    this.#handler = handler
  }

  send(command: readonly string[], stallMs: number): void {
    const connection = this.#connection
    const waits = waitsByConnection.getOrInsertComputed(connection, () => new Waits(connection, this.#replicas))
    connection.send(command, stallMs, this)
    waits.add(this, stallMs)
  }

  onReply(reply: unknown): void {
    this.#reply = reply
    this.#countReply()
  }

  onError(error: unknown): void {
    this.#handler.onError(error)
  }

  onWaitEnded(error: StoreError | null): void {
    this.#replicationError = error
    this.#countReply()
  }

  #countReply(): void {
    if (--this.#missingReplies === 0) this.#handler.onReply(this.#reply, this.#replicationError)
  }
}

const waitsByConnection = new WeakMap<Connection, Waits>()

/**
 * Keeps at most one WAIT pending on a connection. WAIT blocks the connection for a round trip to the replicas and
 * covers all of its earlier writes, so the commands that are sent meanwhile share the next one.
 */
class Waits {
  readonly #connection: Connection
  readonly #replicas: number
  #isPending = false
  readonly #next: ReplicatedCommand[] = []
  #nextStallMs = Number.POSITIVE_INFINITY

  constructor(connection: Connection, replicas: number) {
    this.#connection = connection
    this.#replicas = replicas
  }

  add(command: ReplicatedCommand, stallMs: number): void {
    this.#next.push(command)
    this.#nextStallMs = Math.min(this.#nextStallMs, stallMs)
    if (!this.#isPending) this.#sendNext()
  }

  #sendNext(): void {
    const commands = this.#next.splice(0)
    const stallMs = this.#nextStallMs
    this.#nextStallMs = Number.POSITIVE_INFINITY
    this.#isPending = commands.length > 0
    if (!this.#isPending) return
    const waitMs = Math.max(1, Math.floor(stallMs * WAIT_TIMEOUT_RATIO))
    const end = (error: StoreError | null) => {
      this.#sendNext()
      for (const command of commands) command.onWaitEnded(error)
    }
    this.#connection.send(['WAIT', String(this.#replicas), String(waitMs)], stallMs, {
      onReply: (count) => end(Number(count) >= this.#replicas ? null : this.#tooFewError(Number(count), waitMs)),
      onError(cause) {
        const message = `${errorMessage(cause)} (while running WAIT for ${optionName('waitReplicas')})`
        end(new StoreError(message, 'unknown', { cause }))
      },
    })
  }

  #tooFewError(count: number, waitMs: number): StoreError {
    return new StoreError(
      `${this.#connection.location}: only ${count} of ${this.#replicas} replicas (${optionName('waitReplicas')}) ` +
        `acknowledged the write within ${formatMs(waitMs)}. Check that the replicas are connected and in sync`,
      'unknown',
    )
  }
}
