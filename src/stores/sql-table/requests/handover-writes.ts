import { StoreError } from '../../../errors.js'
import type { ClaimRef } from '../../../store.js'
import type { TableBackend, TableClaim, TableGrant } from '../dialect.js'
import type { Submission } from '../pool/batcher.js'
import type { Connections } from '../pool/connections.js'

/** Each takes a connection for one key. Further keys are better served by batches of releases and of grants. */
const MAX_IN_FLIGHT = 2

/** A release that waits to be sent with an acquisition. */
export interface Predecessor {
  readonly ref: ClaimRef
  /** Tells the release whether the acquisition ended its lease. If not, it is sent alone. Later calls are ignored. */
  settle(wasEnded: Promise<boolean> | false): void
  /** Resolves when the release has succeeded or failed. */
  readonly finished: Promise<unknown>
}

/** Sends the writes that pass a key from its holder to a waiter of the same store. */
export class HandoverWrites {
  readonly #backend: TableBackend
  readonly #connections: Connections
  #inFlight = 0

  constructor(backend: TableBackend, connections: Connections) {
    this.#backend = backend
    this.#connections = connections
  }

  /** Returns `null` if the lease had to be released alone, so that the claim has yet to be sent. */
  async send(predecessor: Predecessor, claim: TableClaim, submission: Submission): Promise<TableGrant | null> {
    const written = this.#write(predecessor.ref, claim, submission)
    predecessor.settle(written.then(Boolean))
    return (await written) ?? predecessor.finished.then(() => null)
  }

  async #write(ref: ClaimRef, claim: TableClaim, submission: Submission): Promise<TableGrant | null> {
    if (this.#inFlight >= MAX_IN_FLIGHT) return null
    this.#inFlight++
    let wasSent = false
    try {
      return await this.#connections.run({
        isForHolder: true,
        timeoutMs: submission.timeoutMs,
        run: async (sql) => {
          submission.assertWanted?.()
          submission.onSend?.()
          wasSent = true
          return this.#connections.stalledCommits.guard(sql, () => sql.handOver(ref, claim))
        },
        onVacated: () => this.#inFlight--,
      })
    } catch (error) {
      if (wasSent && error instanceof StoreError && error.effect === 'unknown' && !this.#backend.isLockWait(error))
        throw error
      // Nothing has changed, and the cause may concern only one of the two calls.
      return null
    }
  }
}
