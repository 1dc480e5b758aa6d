import { formatAddress } from '../../util/address.js'
import type { Opened, RedisClient, Wire, WireEvents } from './client.js'
import type { ReadSelectedDatabase } from './database.js'
import { isSharded } from './keys.js'
import { CONNECT_TIMEOUT_MS } from './options.js'
import { codeOf } from './replies.js'
import { serverNameOption } from './server-name.js'

/** The members of a node-redis client that are used (4, 5 and 6). */
export interface NodeRedis {
  readonly options?: {
    readonly socket?: { readonly host?: string; readonly port?: number; readonly path?: string }
    readonly database?: number
    readonly legacyMode?: boolean
  }
  readonly isOpen: boolean
  readonly isReady: boolean
  readonly isPubSubActive?: boolean
  /** The promise API of version 4 in legacy mode. Throws in any other mode. */
  readonly v4?: Pick<NodeRedis, 'sendCommand'>
  duplicate(overrides: object): NodeRedis
  connect(): Promise<unknown>
  sendCommand(args: readonly string[]): Promise<unknown>
  subscribe(channel: string, listener: (text: string, channel: string) => void): Promise<unknown>
  unsubscribe(channel: string): Promise<unknown>
  /** 5 and newer. */
  sSubscribe?(channel: string, listener: (text: string, channel: string) => void): Promise<unknown>
  sUnsubscribe?(channel: string): Promise<unknown>
  /** 5 and newer; `disconnect` before. */
  destroy?(): void
  disconnect?(): Promise<unknown>
  ref(): void
  unref(): void
  on(event: string, listener: (...args: never[]) => void): unknown
}

/** Set against habits that would change replies, keep commands for later, or move a connection to another server. */
const OURS = {
  disableOfflineQueue: true,
  legacyMode: false,
  readonly: false,
  commandOptions: {},
  commandsQueueMaxLength: undefined,
  pingInterval: undefined,
  clientSideCache: undefined,
  emitInvalidate: undefined,
  maintNotifications: 'disabled',
  keyPrefix: undefined,
}

export const isNodeRedis = (given: object): given is NodeRedis =>
  'sendCommand' in given &&
  typeof given.sendCommand === 'function' &&
  'isReady' in given &&
  typeof given.isReady === 'boolean' &&
  'isOpen' in given &&
  'connect' in given &&
  'options' in given

export function nodeRedis(given: NodeRedis, pinned?: number): RedisClient {
  const { socket = {} } = given.options ?? {}
  const database = pinned ?? Number(given.options?.database ?? 0)
  // A database in the URL would take precedence. The driver has already copied the URL's parts into the options.
  const overrides = pinned === undefined ? {} : { url: undefined, database }
  const { path, host = 'localhost', port = 6379 } = socket
  return {
    place: `redis at ${path ?? formatAddress({ host, port })}${database ? `, database ${database}` : ''}`,
    database,
    readSelectedDatabase: selectedDatabaseReader(given),
    connect: (events) => openNodeRedis(given, { ...overrides, socket }, events),
  }
}

const DATABASE_CHECK_INTERVAL_MS = 60_000

/** node-redis keeps the selected database private, so this queries the server on the application's connection. */
function selectedDatabaseReader(given: NodeRedis): ReadSelectedDatabase {
  let nextCheckAt = Number.NEGATIVE_INFINITY
  return async (report, now) => {
    if (now < nextCheckAt || !given.isReady || given.isPubSubActive) return
    nextCheckAt = Number.POSITIVE_INFINITY
    try {
      const client = (given.options?.legacyMode && given.v4) || given
      const selected = / db=(\d+)/.exec(String(await client.sendCommand(['CLIENT', 'INFO'])))?.[1]
      if (selected !== undefined) report(Number(selected))
    } catch (error) {
      // Do not repeat a command that the server forbids or does not implement.
      if (codeOf(error) === 'NOPERM' || codeOf(error) === 'ERR') return
    }
    nextCheckAt = now + DATABASE_CHECK_INTERVAL_MS
  }
}

/** Connects a duplicate of `template`, with `options` and the store's own overrides. */
export function openNodeRedis(
  template: NodeRedis,
  options: { readonly socket: { readonly host?: string; readonly tls?: boolean } },
  events: WireEvents,
): Opened {
  const connecting = new AbortController()
  const socket = {
    ...(options.socket.tls && serverNameOption(options.socket.host)),
    ...options.socket,
    reconnectStrategy: false,
    // The store has its own connect timeout.
    connectTimeout: CONNECT_TIMEOUT_MS.max,
    socketTimeout: undefined,
    signal: connecting.signal,
  }
  const redis = template.duplicate({ ...options, ...OURS, socket })
  // Without this listener an error would end the process (B103).
  redis.on('error', (error: unknown) => events.ended(error))
  redis.on('end', () => events.ended(new Error('the connection was closed')))
  let hasSocket = false
  redis.on('connect', () => {
    hasSocket = true
  })
  const kill = () => {
    try {
      if (redis.destroy) redis.destroy()
      else redis.disconnect?.().catch(() => {})
    } catch {
      // It is closed already, which is what was asked for.
    }
  }
  const wire: Wire = {
    send: (args, asker) =>
      void redis.sendCommand(args).then(
        (reply) => asker.answered(reply),
        (error) => asker.failed(error),
      ),
    subscribe(channel) {
      const heard = (text: string, from: string) => events.message(from, text)
      const sharded = isSharded(channel) && redis.sSubscribe?.(channel, heard)
      return sharded || redis.subscribe(channel, heard)
    },
    unsubscribe: (channel) => (isSharded(channel) && redis.sUnsubscribe?.(channel)) || redis.unsubscribe(channel),
    hold: (keepsRunning) => (keepsRunning ? redis.ref() : redis.unref()),
    destroy() {
      if (hasSocket) return kill()
      // It forgets a socket that is still connecting, which would stay open then and keep the process running. And it
      // leaves rejections to nobody where it is ended before it has begun to log in.
      connecting.abort()
      redis.unref()
      redis.on('connect', () => queueMicrotask(kill))
    },
  }
  return { wire, ready: redis.connect() }
}
