/** Quorum stores over real Redis servers, which are stopped when the test ends. */
import type { TestContext } from 'node:test'
import {
  type AcquireOptions,
  createLeases,
  type Lease,
  type Leases,
  type LeasesOptions,
  type Store,
} from '../../../src/index.js'
import { type QuorumOptions, quorumStore } from '../../../src/stores/quorum.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import { establishedRedis, type RedisServer, redisServer } from '../servers/redis.js'
import { CLIENTS } from '../servers/redis-clients.js'
import { until } from '../waiting/until.js'

/** Quorum tests use one driver; the single-server tests cover the others. */
export const QUORUM_LIBRARY = 'ioredis 6'

export interface OpenOptions {
  /** Options for each member store. */
  readonly redis?: RedisOptions
  readonly quorum?: QuorumOptions
  /** Ports to connect to instead of the servers' own, such as those of proxies. */
  readonly ports?: readonly number[]
}

export class RedisQuorum {
  readonly servers: readonly RedisServer[]
  readonly #undo: (() => unknown)[] = []

  constructor(servers: readonly RedisServer[]) {
    this.servers = servers
  }

  async store({ redis = {}, quorum = {}, ports }: OpenOptions = {}): Promise<Store> {
    const store = await openQuorum(ports ?? this.servers.map(({ port }) => port), redis, quorum)
    this.atEnd(() => store.close())
    return store
  }

  /** The default TTL of 30 s gives each member 1.5 s to reply, so that a stall does not look like an outage. */
  async leases(options: LeasesOptions = {}, storeOptions: OpenOptions = {}): Promise<Leases> {
    return this.#leasesOn(await this.store(storeOptions), options)
  }

  /** Like `leases`, but resolves when every member has a vote. */
  async connected(options: LeasesOptions = {}, storeOptions: OpenOptions = {}): Promise<Leases> {
    // The servers are known to be reachable, so a slow first response must not end a wait.
    return this.#leasesOn(await waitForAllVotes(await this.store(storeOptions)), { waitForStore: true, ...options })
  }

  #leasesOn(store: Store, options: LeasesOptions): Leases {
    const leases = createLeases(store, { ttlMs: 30_000, ...options })
    this.atEnd(() => leases.close().catch(() => {}))
    return leases
  }

  /** Starts a proxy in front of each server. */
  async proxies(): Promise<readonly TcpProxy[]> {
    const proxies = await Promise.all(this.servers.map(({ port }) => tcpProxy({ port })))
    this.atEnd(() => Promise.all(proxies.map((proxy) => proxy.close())))
    return proxies
  }

  /** Acquires a lease and releases it during cleanup, so that `close()` does not wait for its deadline. */
  async held(leases: Leases, key: string, options: AcquireOptions = {}): Promise<Lease> {
    const lease = await leases.acquire(key, options)
    this.atEnd(() => lease.release())
    return lease
  }

  /** Registers a cleanup function. They run in reverse order. */
  atEnd(undo: () => unknown): void {
    this.#undo.push(undo)
  }

  async end(): Promise<void> {
    for (const server of this.servers) server.resume()
    for (const undo of this.#undo.reverse()) await undo()
    await Promise.all(this.servers.map((server) => server.end()))
  }
}

/** Creates a quorum store over the servers on the given ports. */
export async function openQuorum(
  ports: readonly number[],
  redis: RedisOptions = {},
  quorum: QuorumOptions = {},
): Promise<Store> {
  const library = CLIENTS.find(({ name }) => name === QUORUM_LIBRARY)
  if (!library) throw new Error('no client library')
  const also = { lazyConnect: true }
  const clients = await Promise.all(ports.map((port) => library.open({ port, connect: false, also })))
  const store = quorumStore(
    clients.map((client) => redisStore(client, redis)),
    quorum,
  )
  const close = store.close.bind(store)
  return Object.assign(store, {
    close: async () => {
      await close()
      for (const client of clients) library.close(client)
    },
  })
}

/** Starts durable servers that have no restart grace period. */
export const establishedServers = (count: number): Promise<RedisServer[]> =>
  Promise.all(Array.from({ length: count }, () => establishedRedis()))

/** Starts servers without persistence. */
export const volatileServers = (count: number): Promise<RedisServer[]> =>
  Promise.all(Array.from({ length: count }, () => redisServer()))

export async function redisQuorum(
  t: Pick<TestContext, 'after'>,
  servers: Promise<readonly RedisServer[]>,
): Promise<RedisQuorum> {
  const quorum = new RedisQuorum(await servers)
  t.after(() => quorum.end())
  return quorum
}

/** Waits until every member has a vote. A new quorum otherwise starts as soon as a majority has connected. */
export async function waitForAllVotes(store: Store): Promise<Store> {
  await until('every member has a vote', async () => {
    const { findings } = await store.probe({ signal: new AbortController().signal })
    return !findings.some(({ message }) => message.includes('no vote'))
  })
  return store
}
