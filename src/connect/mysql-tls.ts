/** Encrypts the connections of a MySQL URL that does not mention TLS, if the server offers it. */

import type { Socket } from 'node:net'
import { systemEnvironment } from '../runtime/environment.js'
import { errnoOf } from '../stores/mysql/errors.js'
import { silenceError, silenceOf } from '../util/timeout-error.js'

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

interface TrialConnection {
  readonly stream: Socket
  readonly config: ConnectionSettings
  on(event: 'error', listener: () => void): unknown
  connect(callback: (error: unknown) => void): void
  end(callback: () => void): void
}

interface Hooks {
  /** Begins a login outside any pool. */
  createConnection(): TrialConnection
  onFallback(): void
}

/**
 * mysql2 can only require TLS or do without it, so this chooses for each connection. Some proxies pass on the server's
 * offer of TLS, and then reset or ignore the handshake. Logins then go without TLS, unless it has ever worked.
 */
export class PreferredTls {
  readonly #hooks: Hooks
  readonly #patienceMs: number
  /** The sockets whose handshake has had no reply, each with a function that tells whether that is still so. */
  readonly #stalled = new Map<Socket, () => boolean>()
  /** The errors with which those were closed, so that their logins are repeated. */
  readonly #restarts = new WeakSet<object>()
  #trial: Socket | undefined
  #attempts = 0
  #state: 'untried' | 'working' | 'unusable' = 'untried'
  #isClosed = false

  /** After two ignored handshakes, half of the timeout is left for a login without TLS. */
  constructor(hooks: Hooks, connectTimeoutMs = 3_000) {
    this.#hooks = hooks
    this.#patienceMs = connectTimeoutMs / 4
  }

  /** Call this for each new socket, before the greeting can arrive. */
  watch(socket: Socket, settings: ConnectionSettings): void {
    socket.prependOnceListener('data', (greeting: Buffer) => {
      if (this.#state === 'unusable' || !offersTls(greeting)) return
      settings.ssl = UNVERIFIED
      this.#attempts++
      const { bytesRead } = socket
      const isStalled = () => !this.#isClosed && !socket.destroyed && socket.bytesRead === bytesRead
      const check = () => isStalled() && this.#onStall(socket, isStalled)
      if (this.#state === 'untried') systemEnvironment().clock.timer(this.#patienceMs, check, { afterIo: true })
    })
  }

  /** Opens a connection, and tries again if its handshake fails. A login that the server denies is not repeated. */
  async connect<C extends { readonly config: ConnectionSettings }>(open: () => Promise<C>): Promise<C> {
    const attempts = this.#attempts
    const logIn = () =>
      open().then((connection) => {
        if (connection.config.ssl) this.#state = 'working'
        else if (this.#state === 'unusable') this.#hooks.onFallback()
        return connection
      })
    // The account may require TLS, so a failure without it gives TLS another chance.
    const fail = (error: unknown): never => {
      if (this.#state === 'unusable') this.#state = 'untried'
      throw error
    }
    return logIn().catch((error: unknown) => {
      if (!this.#restarts.has(error as object)) {
        if (this.#attempts === attempts || !mayBeBrokenHandshake(error)) return fail(error)
        this.#giveUpTls()
      }
      return logIn().catch(fail)
    })
  }

  close(): void {
    this.#isClosed = true
    this.#trial?.destroy(new Error('the store is closed'))
  }

  #giveUpTls(): void {
    if (this.#state !== 'working') this.#state = 'unusable'
  }

  /**
   * One unanswered handshake may have been lost in an outage. TLS is to blame only if the server then greets a trial
   * connection, and both handshakes stay unanswered.
   */
  #onStall(socket: Socket, isStalled: () => boolean): void {
    if (socket === this.#trial) {
      if (![...this.#stalled.values()].some((isStill) => isStill())) return
      this.#giveUpTls()
    }
    this.#stalled.set(socket, isStalled)
    socket.once('close', () => this.#stalled.delete(socket))
    if (this.#state !== 'untried') this.#restartStalled()
    else this.#trial ??= this.#beginTrial()
  }

  #beginTrial(): Socket {
    const connection = this.#hooks.createConnection()
    const socket = connection.stream.unref()
    this.watch(socket, connection.config)
    connection.on('error', () => {})
    connection.connect((error) => {
      this.#trial = undefined
      if (error) return void socket.destroy()
      if (connection.config.ssl) this.#state = 'working'
      connection.end(() => {})
      this.#restartStalled()
    })
    return socket
  }

  #restartStalled(): void {
    const error = silenceError('the server did not answer the TLS handshake')
    this.#restarts.add(error)
    for (const [socket, isStalled] of this.#stalled) if (isStalled()) socket.destroy(error)
    this.#stalled.clear()
  }
}

function mayBeBrokenHandshake(error: unknown): boolean {
  const { syscall } = (error ?? {}) as NodeJS.ErrnoException
  return errnoOf(error) === null && !silenceOf(error) && syscall !== 'connect' && syscall !== 'getaddrinfo'
}
