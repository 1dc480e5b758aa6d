/**
 * Follows the session of a pooled connection, also while the application uses it. A statement that fails would abort
 * the application's transaction and appear in its logs, so the store must know beforehand what it can execute.
 */

/** The messages that end a command and a whole response. The status `I` means that no transaction is open. */
interface Messages {
  readonly commandComplete: { readonly text?: string }
  readonly readyForQuery: { readonly status?: string }
}

export type Listen = <Name extends keyof Messages>(event: Name, listener: (message: Messages[Name]) => void) => void

export interface Client {
  /** The backend process ID that was announced at login. A pooler such as PgBouncer makes up its own. */
  readonly processID?: number | null
  readonly readyForQuery?: boolean
  /** Absent with the native bindings. */
  readonly connection?: { readonly on?: Listen }
  /** Only in recent versions. */
  getTransactionStatus?(): string | null
  query(text: string, values?: string[]): Promise<unknown>
}

/** The key is the driver's connection, because a pool may lend a new wrapper of its client each time. */
const states = new WeakMap<object, SessionState>()

export class SessionState {
  /** The statements that any store has prepared, if they are known. */
  names: ReadonlySet<string> | undefined
  /** Whether the backend is the one that was announced at login, if that is known. */
  isDirect: boolean | undefined
  /** Set once the session has been reset or has proved to be shared, because that is likely to happen again. */
  isUnsuitable = false
  #status: string | undefined

  static of(client: Client): SessionState {
    const key = client.connection ?? client
    const state = states.getOrInsertComputed(key, () => new SessionState(client))
    return state
  }

  private constructor({ connection }: Client) {
    // The native bindings and some wrappers report nothing, so they prepare only on request.
    if (!connection?.on) {
      this.#status = 'I'
      this.isDirect = false
    }
    connection?.on?.('readyForQuery', ({ status }) => {
      this.#status = status
    })
    connection?.on?.('commandComplete', ({ text }) => {
      if (text === 'DISCARD ALL' || text === 'DEALLOCATE ALL') this.isUnsuitable = true
      // Another copy of holdfast may share the pool.
      else if (text === 'PREPARE' || text === 'DEALLOCATE') this.names = undefined
    })
  }

  /** Whether a message would run at once and outside a transaction. A pool's hook may have sent a reset just before. */
  isIdle(client: Client): boolean {
    return client.readyForQuery !== false && (client.getTransactionStatus?.() ?? this.#status) === 'I'
  }
}
