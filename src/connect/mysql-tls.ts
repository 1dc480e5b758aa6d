/** Encrypts the connections of a MySQL URL that does not mention TLS, if the server offers it. */

import type { Socket } from 'node:net'
import { systemEnvironment } from '../runtime/environment.js'
import { silenceError } from '../util/timeout-error.js'

/** The settings of one mysql2 connection. The driver reads `ssl` when the server's greeting arrives. */
export interface ConnectionSettings {
  ssl?: unknown
}

const PROTOCOL_VERSION = 10
const CLIENT_SSL = 0x800
/** A default server's certificate is self-signed, so it cannot be verified. */
const UNVERIFIED = { rejectUnauthorized: false, verifyIdentity: false }

/** The capability flags follow the server's version, the connection ID, and nine bytes of challenge and padding. */
function offersTls(greeting: Buffer): boolean {
  const at = greeting.indexOf(0, 5) + 14
  return greeting[4] === PROTOCOL_VERSION && at + 2 <= greeting.length && (greeting.readUInt16LE(at) & CLIENT_SSL) !== 0
}

const ADVICE =
  'check the TLS settings of the server and of any proxy, or add ssl=false to the URL to connect without encryption'
const UNANSWERED = `the server offers TLS, but has not answered the handshake; ${ADVICE}`
/** The codes with which mysql2 reports a handshake that the other side has rejected or broken off. */
const BROKEN_HANDSHAKE: readonly unknown[] = ['HANDSHAKE_SSL_ERROR', 'PROTOCOL_CONNECTION_LOST', 'ECONNRESET', 'EPIPE']
/** An unanswered handshake ends just before the login would time out with an error that does not name TLS. */
const SHARE_OF_TIMEOUT = 0.9

/**
 * mysql2 can only require TLS or do without it, so this chooses for each connection. Some proxies pass on the server's
 * offer of TLS, and then reset or ignore the handshake. Until TLS has worked once, such a failure names the setting
 * that turns it off.
 */
export class PreferredTls {
  readonly #patienceMs: number
  /** For each open socket that has begun a handshake, whether the server has been silent since. */
  readonly #handshakes = new Set<() => boolean>()
  #attempts = 0
  #hasWorked = false

  constructor(connectTimeoutMs: number) {
    this.#patienceMs = connectTimeoutMs * SHARE_OF_TIMEOUT
  }

  /** Call this for each new socket, before the greeting can arrive. */
  watch(socket: Socket, settings: ConnectionSettings): void {
    const { clock } = systemEnvironment()
    const deadline = clock.now() + this.#patienceMs
    socket.prependOnceListener('data', (greeting: Buffer) => {
      if (!offersTls(greeting)) return
      settings.ssl = UNVERIFIED
      if (this.#hasWorked) return
      this.#attempts++
      const { bytesRead } = socket
      const isSilent = () => !this.#hasWorked && !socket.destroyed && socket.bytesRead === bytesRead
      this.#handshakes.add(isSilent)
      socket.once('close', () => this.#handshakes.delete(isSilent))
      // After a late greeting, the server is slow rather than deaf to TLS.
      const leftMs = deadline - clock.now()
      if (leftMs < this.#patienceMs / 2) return
      clock.timer(leftMs, () => isSilent() && socket.destroy(silenceError(UNANSWERED, 'explained')), { afterIo: true })
    })
  }

  /** Opens a connection, and explains a failed handshake. */
  async connect<C extends { readonly config: ConnectionSettings }>(open: () => Promise<C>): Promise<C> {
    const attempts = this.#attempts
    try {
      const connection = await open()
      if (connection.config.ssl) this.#hasWorked = true
      return connection
    } catch (error) {
      const failure = error as NodeJS.ErrnoException
      if (!this.#hasWorked && this.#attempts > attempts && BROKEN_HANDSHAKE.includes(failure.code))
        failure.message = `the server offers TLS, but the handshake failed (${failure.message.trim()}); ${ADVICE}`
      throw error
    }
  }

  explainTimeout(): string | undefined {
    return [...this.#handshakes].some((isSilent) => isSilent()) ? UNANSWERED : undefined
  }
}
