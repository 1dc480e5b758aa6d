import { formatAddress } from '../../util/address.js'
import type { Opened, RedisClient, Wire, WireEvents } from './client.js'
import type { ReadSelectedDatabase } from './database.js'
import { isSharded } from './keys.js'
import { Resp, type Stream } from './resp.js'
import { serverNameOption } from './server-name.js'

/** The members of an ioredis client that are used (5 and 6, and iovalkey). */
export interface Ioredis {
  readonly options: {
    readonly host?: string
    readonly port?: number
    readonly path?: string | null
    readonly db?: number
    tls?: { readonly host?: string; readonly servername?: string }
    readonly role?: unknown
    readonly sentinels?: readonly { readonly host?: string; readonly port?: number }[] | null
  }
  readonly status: string
  /** Connection state; absent until the client first connects. */
  readonly condition?: { readonly select?: number | string; readonly subscriber?: unknown } | null
  readonly stream?: Stream & {
    ref?(): void
    unref?(): void
    destroy?(): void
    removeAllListeners?(event: string): unknown
  }
  /** What was sent and not answered; not in its types. */
  readonly commandQueue?: { readonly length: number }
  duplicate(overrides: object): Ioredis
  connect(): Promise<unknown>
  call(command: string, ...args: string[]): Promise<unknown>
  subscribe(channel: string): Promise<unknown>
  unsubscribe(channel: string): Promise<unknown>
  ssubscribe?(channel: string): Promise<unknown>
  sunsubscribe(channel: string): Promise<unknown>
  disconnect(): void
  on(event: string, listener: (...args: never[]) => void): unknown
}

/**
 * Set against the library's own habits: it would resend what may have run already, queue while offline and send that a
 * minute later, and put a prefix before our keys (which would keep two applications from meeting).
 */
export const OURS = {
  lazyConnect: true,
  keyPrefix: '',
  retryStrategy: () => null,
  reconnectOnError: null,
  enableOfflineQueue: false,
  autoResendUnfulfilledCommands: false,
  autoResubscribe: false,
  maxRetriesPerRequest: 0,
  enableReadyCheck: false,
  enableAutoPipelining: false,
  stringNumbers: false,
  replyMapping: 'legacy',
  readOnly: false,
  monitor: false,
  commandTimeout: undefined,
  socketTimeout: undefined,
  scripts: undefined,
  // The store has its own connect timeout.
  connectTimeout: 0,
  // If the socket is already closed, the driver never clears this timer, and it keeps the process alive.
  disconnectTimeout: 0,
}

export const isIoredis = (given: object): given is Ioredis =>
  'call' in given &&
  typeof given.call === 'function' &&
  'status' in given &&
  typeof given.status === 'string' &&
  'options' in given

export function selectedDatabaseReader(given: Ioredis): ReadSelectedDatabase {
  return (report) => {
    const selected = given.condition?.select
    if (selected !== undefined) report(Number(selected))
  }
}

export function ioredis(given: Ioredis, database?: number): RedisClient {
  const { path, host = 'localhost', port = 6379 } = given.options
  const db = database ?? Number(given.options.db ?? 0)
  const overrides = database === undefined ? OURS : { ...OURS, db }
  return {
    place: `redis at ${path || formatAddress({ host, port })}${db ? `, database ${db}` : ''}`,
    database: db,
    readSelectedDatabase: selectedDatabaseReader(given),
    connect: (events) => openIoredis(given.duplicate(overrides), events),
  }
}

/** Connects a client of our own, made with `OURS`. */
export function openIoredis(redis: Ioredis, events: WireEvents): Opened {
  const { tls, host } = redis.options
  if (tls) redis.options.tls = { ...serverNameOption(tls.host ?? host), ...tls }
  // What went wrong is told by an event; the promise only says that it is over.
  let failure: unknown
  redis.on('error', (error: unknown) => {
    failure ??= error
    events.ended(error)
  })
  redis.on('end', () => events.ended(failure ?? new Error('the connection was closed')))
  for (const event of ['message', 'smessage'])
    redis.on(event, (channel: string, text: string) => events.message(channel, text))
  let supportsSharded = true
  const subscribeSharded = async (channel: string): Promise<void> => {
    if (supportsSharded && redis.ssubscribe) {
      await redis.ssubscribe(channel)
      if (redis.condition?.subscriber !== false) return
      // Early ioredis 5 releases can send the command, but do not recognize the messages. Waiters poll instead.
      supportsSharded = false
      await redis.sunsubscribe(channel)
    }
    throw new Error('this version of ioredis does not support sharded Pub/Sub')
  }
  let short: Resp | undefined
  const wire: Wire = {
    send(args, asker) {
      if (short) return short.send(args, asker)
      redis.call(...(args as [string])).then(
        (reply) => asker.answered(reply),
        (error) => asker.failed(error),
      )
    },
    shorten() {
      const { stream, commandQueue } = redis
      if (short || !stream?.removeAllListeners || commandQueue?.length !== 0) return
      // As the library itself does where it only listens (MONITOR).
      stream.removeAllListeners('data')
      short = new Resp(stream, events.ended)
    },
    subscribe: (channel) => (isSharded(channel) ? subscribeSharded(channel) : redis.subscribe(channel)),
    unsubscribe: (channel) => (isSharded(channel) ? redis.sunsubscribe(channel) : redis.unsubscribe(channel)),
    hold: (keepsRunning) => (keepsRunning ? redis.stream?.ref?.() : redis.stream?.unref?.()),
    destroy() {
      const { stream } = redis
      redis.disconnect()
      // Its own way ends politely, which a server that hangs never answers.
      stream?.destroy?.()
    },
  }
  const ready = redis.connect().catch((error: unknown) => {
    throw failure ?? error
  })
  return { wire, ready }
}
