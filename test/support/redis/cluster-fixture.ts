/** Fixtures and slot helpers for Redis Cluster tests. */
import { after } from 'node:test'
import type { RedisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { createLeases, type Leases, type LeasesOptions } from '../../../src/index.js'
import type { Key, Store } from '../../../src/store.js'
import { BUCKET_SLOTS, bucketOf, TAGS } from '../../../src/stores/redis/cluster/slots.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import type { Harness } from '../../../src/verification/conformance/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { withLongTimeout } from '../core/long-timeout.js'
import type { RedisServer } from '../servers/redis.js'
import type { ClusterClientOptions, ClusterLibrary } from '../servers/redis-cluster-clients.js'
import { killedHolder, lossyLink } from './harness.js'
import { rawLease } from './raw.js'

export const slotOfName = (name: string, namespace = 'default'): number =>
  BUCKET_SLOTS[bucketOf({ namespace, name })] as number

/** Returns the first of `start1`, `start2`, ... whose slot satisfies the predicate. */
export function nameWhere(start: string, isWanted: (slot: number) => boolean): string {
  for (let i = 1; ; i++) if (isWanted(slotOfName(`${start}${i}`))) return `${start}${i}`
}

export interface ClusterFixture {
  readonly store: Store
  readonly leases: Leases
  /** Stays empty if the test passes its own `onWarning`. */
  readonly warnings: readonly string[]
  end(): Promise<void>
}

export function clusterFixture(
  { ports }: Pick<RedisCluster, 'ports'>,
  library: ClusterLibrary,
  {
    store = {},
    client = {},
    ...options
  }: LeasesOptions & { store?: RedisOptions; client?: Partial<ClusterClientOptions> } = {},
): ClusterFixture {
  const given = library.open({ ports, keyPrefix: 'app:', ...client })
  const made = redisStore(given, { trustRestart: true, prefix: 'holdfast', ...store })
  const warnings: string[] = []
  const leases = createLeases(
    made,
    withLongTimeout({ onWarning: ({ message }) => void warnings.push(message), ...options }, 12_000),
  )
  return {
    store: made,
    leases,
    warnings,
    async end() {
      await leases.close().catch(() => {})
      library.close(given)
    },
  }
}

export async function startNodeProxies({ ports }: RedisCluster) {
  const proxies = await Promise.all(ports.map((port) => tcpProxy({ port })))
  const map = Object.fromEntries(
    ports.map((port, i) => [`127.0.0.1:${port}`, { host: '127.0.0.1', port: proxies[i]?.port ?? 0 }]),
  )
  return { proxies, ports: proxies.map(({ port }) => port), map }
}

/** Creates a conformance harness. Slots must not move while it is in use. */
export async function clusterHarness(cluster: RedisCluster, library: ClusterLibrary): Promise<Omit<Harness, 'test'>> {
  const given = library.open({ ports: cluster.ports.slice(0, 2) })
  after(() => library.close(given))
  const masters = new Map<number, Promise<RedisServer>>()
  const masterOf = (slot: number) => {
    const master = masters.get(slot) ?? cluster.masterOf(slot)
    masters.set(slot, master)
    return master
  }
  return {
    name: library.name,
    open: async () => redisStore(given, { trustRestart: true }),
    wait: (ms) => new Promise((resolve) => setTimeout(resolve, ms)),
    truth: async (key: Key) => {
      const master = await masterOf(slotOfName(key.name, key.namespace))
      return rawLease(master, key, `holdfast:{${TAGS[bucketOf(key)]}}`)
    },
    kill: (claim) => killedHolder(library.name, { ports: cluster.ports.slice(0, 1) }, claim),
    lostReply: async () => {
      const { proxies, ...options } = await startNodeProxies(cluster)
      const proxied = library.open(options)
      return lossyLink(proxied, proxies, () => library.close(proxied))
    },
  }
}
