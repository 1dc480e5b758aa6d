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

/** Pipelines a command with WAIT and calls the handler when both replies have arrived. */
export class ReplicatedCommand implements ReplyHandler {
  readonly #connection: Connection
  readonly #replicas: number
  readonly #handler: ReplicatedReplyHandler
  #reply: unknown
  #failed = false

  constructor(connection: Connection, replicas: number, handler: ReplicatedReplyHandler) {
    this.#connection = connection
    this.#replicas = replicas
    this.#handler = handler
  }

  send(command: readonly string[], stallMs: number): void {
    const waitMs = Math.max(1, Math.floor(stallMs * WAIT_TIMEOUT_RATIO))
    this.#connection.send(command, stallMs, this)
    // If the command has already failed, WAIT fails too; `#failed` prevents a second callback.
    this.#connection.send(['WAIT', String(this.#replicas), String(waitMs)], stallMs, {
      onReply: (count) => this.#onWaitReply(Number(count), waitMs),
      onError: (error) => this.#onWaitError(error),
    })
  }

  onReply(reply: unknown): void {
    this.#reply = reply
  }

  onError(error: unknown): void {
    this.#failed = true
    this.#handler.onError(error)
  }

  #onWaitReply(count: number, waitMs: number): void {
    if (this.#failed) return
    const replicationError =
      count >= this.#replicas
        ? null
        : new StoreError(
            `${this.#connection.location}: only ${count} of ${this.#replicas} replicas ` +
              `(${optionName('waitReplicas')}) ` +
              `acknowledged the write within ${formatMs(waitMs)}. Check that the replicas are connected and in sync`,
            'unknown',
          )
    this.#handler.onReply(this.#reply, replicationError)
  }

  #onWaitError(error: unknown): void {
    if (this.#failed) return
    const message = `${errorMessage(error)} (while running WAIT for ${optionName('waitReplicas')})`
    this.#handler.onReply(this.#reply, new StoreError(message, 'unknown', { cause: error }))
  }
}
