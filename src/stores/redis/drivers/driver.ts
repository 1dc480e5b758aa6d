/**
 * The interface between the store and a Redis driver. The store duplicates the application's client, so its commands
 * are unaffected by that client's key prefix, offline queue, resending, type mappings and pending commands.
 */

import { isIP } from 'node:net'
import type { Clock } from '../../../runtime/environment.js'
import type { Finding } from '../../../store.js'
import type { Address } from '../../../util/address.js'

/** Resolves with the database that the application's client has selected. It may also fail, or never settle. */
export type ReadSelectedDatabase = () => Promise<number | undefined>

/** Receives the result of a command. One of the two methods is called, once. */
export interface ReplyHandler {
  onReply(reply: unknown): void
  onError(error: unknown): void
}

/** One TCP connection, with the driver's reconnection disabled. */
export interface DriverConnection {
  /** Sends a command. May throw synchronously instead of calling the handler. */
  send(args: readonly string[], handler: ReplyHandler): void
  subscribe(channel: string): Promise<unknown>
  unsubscribe(channel: string): Promise<unknown>
  /** Bypasses the driver for later commands. The connection must be idle and must not be used for Pub/Sub. */
  useDirectSocket?(): void
  /** Returns the server's address while a TLS handshake is incomplete, otherwise `null`. */
  pendingTlsAddress?(): Address | null
  /** Calls `ref()` or `unref()` on the socket. */
  keepProcessAlive(enabled: boolean): void
  /** Closes the socket without waiting for pending replies. */
  destroy(): void
}

export interface DriverEvents {
  /** Called when the connection fails or closes, possibly more than once or before it is ready. */
  ended(error: unknown): void
  message(channel: string, text: string): void
}

export interface RedisClient {
  /** A human-readable location without credentials, such as `redis at host:port`. */
  readonly location: string
  /** The database of the store's connections. Default 0. */
  readonly database?: number
  readonly readSelectedDatabase?: ReadSelectedDatabase | undefined
  /** Opens a connection. `ready` rejects if connecting or authentication fails. */
  connect(events: DriverEvents, clock: Clock): OpeningConnection
  /** Returns diagnostics about the topology, in addition to those about the server. */
  findings?(): readonly Finding[]
  /** Checks that the server was still the master at a time, by default now. Returns `null` if that is already known. */
  readonly confirmMaster?: (at?: number) => Promise<void> | null
}

export interface OpeningConnection {
  readonly driver: DriverConnection
  readonly ready: Promise<unknown>
  /** Returns where the connection leads, once that is known, if another server supplied the address. */
  readonly announcement?: () => Announcement | undefined
}

export interface Announcement {
  readonly address: Address
  /** Who announced the address, such as `the sentinels`. */
  readonly by: string
}

/**
 * An ioredis (5 or later) or node-redis (5 or later) client, or the result of `redisSentinel()`.
 *
 * If your credentials expire, the store needs the current ones whenever it reconnects:
 *
 * - With node-redis, give the client a `credentialsProvider`.
 * - With ioredis or iovalkey, assign each new password to `client.options.password`. On a Cluster client, assign it to
 *   `client.options.redisOptions.password`.
 */
export interface RedisClientLike {
  // biome-ignore lint/suspicious/noExplicitAny: the libraries' own types differ in every version
  duplicate(overrides?: any): any
}

/** Returns the TLS option for SNI, which neither driver sets. SNI does not allow IP addresses. */
export const serverNameOption = (host: string | undefined): { readonly servername?: string } =>
  host && isIP(host) === 0 ? { servername: host } : {}
