import type { StoreUnsafeError } from '../../errors.js'
import { closedError } from '../shared/outcomes.js'
import type { Environment, Timer } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { type Address, formatAddress } from '../../util/address.js'
import { cancelledError, NEVER_CANCELLED, unlessAborted } from '../../util/cancellation.js'
import { Authenticator } from './authenticator.js'
import { Connection } from './connection.js'
import { dial, meet } from './dial.js'
import { isLeaderless, isLoggedOut, isStopping, refusal } from './errors.js'
import type { Stream } from './grpc.js'
import type { Servers } from './options.js'
import type { Received } from './protobuf.js'

/** How long a request that has no caller may delay the exit of the process. */
const BACKGROUND_MS = 1_000
/** Longer than any request can take. */
const KEEP_ALIVE_MS = 3_600_000

/** Sends requests to any responsive cluster member. Resends a request only if it certainly had no effect. */
export class Client {
  readonly #servers: Servers
  readonly #environment: Environment
  readonly #authenticator: Authenticator | null
  #current: Connection | null = null
  #opening: Promise<Connection> | null = null
  readonly #connections = new Set<Connection>()
  /** Index of the member to try first. It starts at a random value to spread clients over the cluster. */
  #first: number
  #closed = false
  /** Whether the check that all endpoints belong to one cluster has been started. */
  #haveMet = false
  #refusal: StoreUnsafeError | null = null

  constructor(servers: Servers, environment: Environment) {
    this.#servers = servers
    this.#environment = environment
    this.#authenticator = servers.auth && new Authenticator(servers.auth, environment)
    this.#first = Math.floor(environment.random.next() * servers.addresses.length)
  }

  get place(): string {
    return `etcd at ${this.#servers.addresses.map(formatAddress).join(',')}`
  }

  /**
   * Sends a request and keeps the process alive until it settles.
   * @param onLateResponse Receives a response that arrives after `signal` has aborted.
   * @throws StoreError whose `effect` says whether the request may have been applied.
   */
  async ask(
    method: string,
    message: Buffer,
    signal: Cancellation = NEVER_CANCELLED,
    late?: (answer: Received) => void,
  ): Promise<Received> {
    const keepAlive = this.#keepAlive(KEEP_ALIVE_MS)
    try {
      return await this.#send(method, message, signal, late)
    } finally {
      keepAlive.cancel()
    }
  }

  /** Sends a cleanup request and ignores the result. */
  sendInBackground(method: string, message: Buffer): void {
    const keepAlive = this.#keepAlive(BACKGROUND_MS)
    const done = () => keepAlive.cancel()
    this.#send(method, message, NEVER_CANCELLED).then(done, done)
  }

  /** Opens a bidirectional stream. `onEnd` is called once. */
  async stream(method: string, onMessage: (message: Received) => void, onEnd: () => void): Promise<Stream> {
    const connection = await this.#connected(NEVER_CANCELLED)
    return connection.stream(method, onMessage, onEnd)
  }

  refuseWhenClosed(): void {
if (this.#closed) throw closedError(this.place)
  }

  close(): void {
    this.#closed = true
    for (const connection of this.#connections) connection.end()
  }

  #keepAlive(ms: number): Timer {
    return this.#environment.clock.timer(ms, () => {}, { keepAlive: true })
  }

  async #send(
    method: string,
    message: Buffer,
    signal: Cancellation,
    late?: (answer: Received) => void,
  ): Promise<Received> {
    for (let left = this.#servers.addresses.length; ; left--) {
      const connection = await this.#connected(signal)
      try {
        return await connection.ask(method, message, signal, late)
      } catch (error) {
        // A retired connection does not log in again.
        const canResend = isLeaderless(error) ? left > 1 : left > 0 && isLoggedOut(error) && !connection.isUsable
        if (canResend || isStopping(error)) this.#leave(connection)
        if (!canResend) throw refusal(connection.place, error)
      }
    }
  }

  #leave(connection: Connection): void {
    if (this.#current !== connection) return
    this.#current = null
    connection.retire()
    this.#first++
  }

  async #connected(signal: Cancellation): Promise<Connection> {
    if (signal.aborted) throw cancelledError(signal)
    this.refuseWhenClosed()
    if (this.#refusal) throw this.#refusal
    if (this.#current?.isUsable) return this.#current
    if (this.#current) this.#leave(this.#current)
    this.#opening ??= this.#open().finally(() => {
      this.#opening = null
    })
    const connection = await unlessAborted(this.#opening, signal)
    if (this.#refusal) throw this.#refusal
    // The caller may have cancelled just as the connection became ready.
    if (signal.aborted) throw cancelledError(signal)
    return connection
  }

  async #open(): Promise<Connection> {
    const { addresses } = this.#servers
    const { clock } = this.#environment
    const connect = (address: Address) => {
      const connection = new Connection(address, this.#servers.tls, this.#authenticator, clock)
      this.#connections.add(connection)
      void connection.ended.then(() => this.#connections.delete(connection))
      return connection
    }
    const inOrder = addresses.map((_, at) => addresses[(this.#first + at) % addresses.length] as Address)
    const dialing = { addresses: inOrder, clock, connect, isOver: () => this.#closed }
    if (!this.#haveMet && addresses.length > 1) {
      this.#haveMet = true
      await meet(dialing, (error) => {
        this.#refusal = error
      })
    }
    this.refuseWhenClosed()
    this.#current = await dial(dialing)
    return this.#current
  }
}
