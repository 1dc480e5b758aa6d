import { StoreError } from '../../errors.js'
import { formatMs } from '../../util/message-style.js'
import type { TableDialect } from './dialect.js'

/**
 * Limits the statements that a store abandons on the server. A commit that waits for a synchronous standby keeps its
 * server connection even after the client has closed it, so each further attempt would use up another.
 */
export class StalledCommits {
  readonly #location: string
  readonly #limit: number
  /** Set from an unanswered statement until the server has no commit that has waited as long. */
  #suspicion: { readonly waitedMs: number } | undefined

  constructor(location: string, limit: number) {
    this.#location = location
    this.#limit = limit
  }

  onSilence(waitedMs: number): void {
    this.#suspicion = { waitedMs: Math.min(waitedMs, this.#suspicion?.waitedMs ?? waitedMs) }
  }

  /** Calls `write`, unless too many commits are already waiting. The server is asked only after a silence. */
  async guard<T>(dialect: TableDialect, write: () => Promise<T>): Promise<T> {
    const suspicion = this.#suspicion
    if (!suspicion) return write()
    // The server started timing the statement later than the client.
    const minMs = Math.floor(suspicion.waitedMs / 2)
    const count = await dialect.countStalledCommits(minMs)
    if (count === 0 && this.#suspicion === suspicion) this.#suspicion = undefined
    if (count < this.#limit) return write()
    // An earlier statement of the same call may be among them.
    throw new StoreError(
      `${this.#location}: ${count} commits have waited for over ${formatMs(minMs)}, probably for a synchronous ` +
        'standby or replica, so the store sends no more writes until they end. Restore the standby',
      'unknown',
    )
  }
}
