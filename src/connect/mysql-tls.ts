/** Encrypts the connections of a MySQL URL that does not mention TLS, if the server offers it. */

import type { Socket } from 'node:net'
import { sleep, systemEnvironment } from '../runtime/environment.js'
import { errnoOf } from '../stores/mysql/errors.js'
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

/** mysql2 can only require TLS or do without it, so this chooses for each connection. */
export class PreferredTls {
  readonly #loggedIn = new WeakSet<ConnectionSettings>()
  readonly #loginTimeoutMs: number
  #attempts = 0
  #isUnusable = false

  /** Half of the timeout is left for a second login, in case something drops TLS packets. */
  constructor(connectTimeoutMs = 3_000) {
    this.#loginTimeoutMs = connectTimeoutMs / 2
  }

  /** Call this for each new socket, before the greeting can arrive. */
  watch(socket: Socket, settings: ConnectionSettings): void {
    socket.prependOnceListener('data', (greeting: Buffer) => {
      if (this.#isUnusable || !offersTls(greeting)) return
      settings.ssl = UNVERIFIED
      this.#attempts++
      void sleep(systemEnvironment().clock, this.#loginTimeoutMs).then(
        () => this.#loggedIn.has(settings) || socket.destroy(silenceError('the login over TLS timed out')),
      )
    })
  }

  /** Opens a connection, and tries again without TLS if that fails. A login that the server denies is not repeated. */
  async connect<C extends { readonly config: ConnectionSettings }>(open: () => Promise<C>): Promise<C> {
    const attempts = this.#attempts
    const logIn = () =>
      open().then((connection) => {
        this.#loggedIn.add(connection.config)
        return connection
      })
    // The account may require TLS, so a failure without it gives TLS another chance.
    const fail = (error: unknown): never => {
      this.#isUnusable = false
      throw error
    }
    return logIn().catch((error: unknown) => {
      if (this.#attempts === attempts || errnoOf(error) !== null) return fail(error)
      this.#isUnusable = true
      return logIn().catch(fail)
    })
  }
}
