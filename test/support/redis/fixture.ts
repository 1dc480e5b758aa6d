/** A client that reaches a Redis server through its own fault-injecting proxy. */

import {
  createLeases,
  type LeaseEvent,
  type Leases,
  type LeasesOptions,
  systemEnvironment,
} from '../../../src/index.js'
import type { Store } from '../../../src/store.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import type { RedisServer } from '../servers/redis.js'
import type { ClientLibrary } from '../servers/redis-clients.js'
import { until } from '../waiting/until.js'

const { clock } = systemEnvironment()
/** Reads the monotonic clock that lease deadlines use. */
export const now = (): number => clock.now()

export interface RedisFixture {
  readonly proxy: TcpProxy
  readonly store: Store
  readonly leases: Leases
  readonly events: LeaseEvent[]
  end(): Promise<void>
}

export interface RedisFixtureOptions extends LeasesOptions {
  readonly store?: RedisOptions
  /** Wraps the store before it is passed to `createLeases`. */
  readonly wrap?: (store: Store) => Store
}

/** Creates the fixture. It skips the restart grace period by default. */
export async function redisFixture(
  server: RedisServer,
  { open, close }: ClientLibrary,
  { store = {}, wrap = (each) => each, ...options }: RedisFixtureOptions = {},
): Promise<RedisFixture> {
  const proxy = await tcpProxy({ port: server.port })
  const client = await open({ port: proxy.port })
  const events: LeaseEvent[] = []
  const wrapped = wrap(redisStore(client, { trustRestart: true, ...store }))
  const leases = createLeases(wrapped, {
    ttlMs: 30_000,
    observe: (event) => void events.push(event),
    ...options,
  })
  return {
    proxy,
    store: wrapped,
    leases,
    events,
    async end() {
      proxy.heal()
      await leases.close().catch(() => {})
      close(client)
      await proxy.close()
    },
  }
}

/** The owner that the server has for a key of the default namespace; `%` for a tombstone, `null` when it is free. */
export async function ownerAt(server: RedisServer, key: string): Promise<string | null> {
  const value = await server.send('GET', `holdfast:lease:default:${key}`)
  if (value === null) return null
  const [, owner] = /^hf1 (\S+) /.exec(`${value}`) ?? []
  if (owner === undefined) throw new Error(`not a lease: ${value}`)
  return owner
}

/** For tests of expiry and heartbeats: short, but a stall of one second neither fails a call nor loses a lease. */
export const SHORT_TTL = { ttlMs: 3_000, callTimeoutMs: 1_500 } as const

/** Resolves when at least `count` waiters (up to 100) are queued for a held key. */
export const untilQueued = (leases: Leases, key: string, count = 1): Promise<void> =>
  until(`${count} queued for ${key}`, async () => ((await leases.inspect(key))?.waiters?.length ?? 0) >= count)

/** Resolves after the next successful renewal of `key`. */
export function untilRenewed(events: readonly LeaseEvent[], key: string): Promise<void> {
  const seen = events.length
  return until(`${key} is renewed`, async () =>
    events.slice(seen).some((event) => event.type === 'renewed' && event.key === key),
  )
}
