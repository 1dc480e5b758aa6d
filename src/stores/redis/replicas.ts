/** `waitReplicas`: a yes counts once so many replicas have it. */

import { StoreError } from '../../errors.js'
import type { ClaimRef, Store } from '../../store.js'
import { formatMs, optionName } from '../../util/message-style.js'
import type { Asker } from './client.js'
import type { Connection } from './connection.js'
import { UNCANCELLED } from './uncancelled.js'

/** Carried out, and may be lost by a failover. */
export class TooFewReplicasError extends StoreError {}

/** Told what the server answered, and why a yes in it does not count. */
interface Asking {
  answered(reply: unknown, doubt: StoreError | null): void
  failed(error: unknown): void
}

/** WAIT answers within this part of the time for which an answer is waited for at all. */
const SHARE = 0.5

/** A command and its WAIT, on one connection and in one packet. Told once both are answered: the first one comes first. */
export class Replicated implements Asker {
  readonly #connection: Connection
  readonly #replicas: number
  readonly #asking: Asking
  #reply: unknown
  #failed = false

  constructor(connection: Connection, replicas: number, asking: Asking) {
    this.#connection = connection
    this.#replicas = replicas
    this.#asking = asking
  }

  send(command: readonly string[], patienceMs: number): void {
    const waitMs = Math.max(1, Math.floor(patienceMs * SHARE))
    this.#connection.send(command, patienceMs, this)
    // Where that has failed already, so does this, and nobody is told twice.
    this.#connection.send(['WAIT', String(this.#replicas), String(waitMs)], patienceMs, {
      answered: (count) => this.#counted(Number(count), waitMs),
      failed: (error) => this.#uncounted(error),
    })
  }

  answered(reply: unknown): void {
    this.#reply = reply
  }

  failed(error: unknown): void {
    this.#failed = true
    this.#asking.failed(error)
  }

  #counted(count: number, waitMs: number): void {
    if (this.#failed) return
    const doubt =
      count >= this.#replicas
        ? null
        : new TooFewReplicasError(
            `${this.#connection.place}: ${count} of ${this.#replicas} replicas (${optionName('waitReplicas')}) had it within ${formatMs(waitMs)}`,
            'unknown',
          )
    this.#asking.answered(this.#reply, doubt)
  }

  #uncounted(error: unknown): void {
    if (this.#failed) return
    const why = error instanceof Error ? error.message : String(error)
    this.#asking.answered(
      this.#reply,
      new TooFewReplicasError(`${why} (WAIT, for ${optionName('waitReplicas')})`, 'unknown', { cause: error }),
    )
  }
}

/** What too few replicas have is given back at once: its owner is never used again. */
export function letGo(store: Store, { key, owner }: ClaimRef, error: TooFewReplicasError): StoreError {
  store.release({ key, owner }, UNCANCELLED).catch(() => {})
  return new StoreError(`${error.message}; it was let go again`, 'released', { cause: error })
}
