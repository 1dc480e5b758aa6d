import { silenceError } from '../../util/timeout-error.js'

/** A connection that a pool is opening for the store. */
export interface Login {
  /** The longest time from one unanswered login to the next. */
  readonly maxGapMs: number
  /** The pool's limit on the time of the login, if it has one. */
  timeoutMs(): number | undefined
  /** `in-use` means that the login has ended, or that the application has taken over. It must not be closed. */
  stage(): 'lookup' | 'login' | 'in-use'
  /**
   * Frees the login's place in the pool but leaves it open, and returns whether that was possible. If the server still
   * answers, the connection logs out and the checkout fails. Present if the server penalises abandoned logins.
   */
  setAside?(): boolean
  /** Makes the checkout fail. */
  close(): void
}

export interface LoginSocket {
  readonly connecting?: boolean
  /** Node.js sets this before it looks up a name. */
  readonly _host?: string | null
  once?(event: 'lookup', listener: () => void): unknown
  destroy(error?: Error): unknown
}

const IP_ADDRESS = /^[\d.]+$|:/

/** Returns a function that tells whether a new socket is still looking up the server's name. */
export function watchLookup(socket: LoginSocket): () => boolean {
  let hasAddress = !socket._host || IP_ADDRESS.test(socket._host)
  socket.once?.('lookup', () => {
    hasAddress = true
  })
  return () => !hasAddress && socket.connecting === true
}

/** Without an error, mysql2 would not report the end of a TLS handshake to its caller. */
export const closeLogin = (socket: LoginSocket | undefined): void =>
  void socket?.destroy(silenceError('the server did not answer the login'))
