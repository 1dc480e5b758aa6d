/**
 * MySQL blocks a host that abandons `max_connect_errors` logins in a row. An unanswered login is therefore taken out of
 * its pool and left open, so that a server which was only frozen can still complete it.
 */

import type { EventEmitter } from 'node:events'
import { cancelDriverTimer } from '../../../runtime/time-source.js'
import { silenceError } from '../../../util/timeout-error.js'
import { closeLogin, type Login, type LoginSocket, watchLookup } from '../../sql-table/login.js'

const MAX_GAP_MS = 8_000

/** A pooled `mysql2` connection in the callback style. */
export interface CoreConnection extends EventEmitter {
  readonly stream?: LoginSocket & { readonly destroyed?: boolean; unref?(): unknown }
  readonly config?: { readonly connectTimeout?: number }
  /** The driver's timer, for as long as its timeout applies. */
  readonly connectTimeout?: NodeJS.Timeout | null
  readonly _pool?: unknown
  destroy?(): void
  _removeFromPool?(): void
  _realEnd?(callback: () => void): void
}

/** The server would log destroy() as an aborted connection, and in older drivers end() only returns it to the pool. */
export function logOut(connection: CoreConnection): void {
  connection.stream?.unref?.()
  if (!connection._removeFromPool || !connection._realEnd) return connection.destroy?.()
  connection._removeFromPool()
  connection._realEnd(() => {})
}

export class MysqlLogin implements Login {
  readonly maxGapMs = MAX_GAP_MS
  readonly #connection: CoreConnection
  /** A TLS socket later takes its place in the connection. */
  readonly #socket: NonNullable<CoreConnection['stream']>
  readonly #isLookingUp: () => boolean

  /** Takes over the driver's timeout, which would abandon the login. */
  constructor(connection: CoreConnection, socket: NonNullable<CoreConnection['stream']>) {
    this.#connection = connection
    this.#socket = socket
    this.#isLookingUp = watchLookup(socket)
    if (connection.connectTimeout) cancelDriverTimer(connection.connectTimeout)
  }

  timeoutMs(): number | undefined {
    return this.#connection.connectTimeout ? this.#connection.config?.connectTimeout : undefined
  }

  /** A login whose socket has closed fails by itself, with an error that says more than a timeout would. */
  stage(): ReturnType<Login['stage']> {
    return this.#socket.destroyed ? 'in-use' : this.#isLookingUp() ? 'lookup' : 'login'
  }

  setAside(): boolean {
    const connection = this.#connection
    // The server knows nothing of a socket that is still connecting, and it would keep the process running.
    if (this.#socket.connecting || !connection._removeFromPool) return false
    connection._removeFromPool()
    // A pool that is ending keeps its connections.
    if (connection._pool) return false
    this.#socket.unref?.()
    connection.on('error', () => {})
    // The pool's listener would pass the connection to the application's hooks.
    connection.removeAllListeners('connect').once('connect', () => {
      logOut(connection)
      connection.emit('error', silenceError('the login was answered too late'))
    })
    return true
  }

  close(): void {
    this.#connection.on('error', () => {})
    closeLogin(this.#socket)
  }
}
