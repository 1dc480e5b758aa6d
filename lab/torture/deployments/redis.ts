/** Redis as a single server, a quorum, a Sentinel group, a Cluster and a quorum of Clusters. */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { Key } from '../../../src/store.js'
import { BUCKET_SLOTS, bucketOf } from '../../../src/stores/redis/cluster/slots.js'
import type { SeededRandom } from '../../../src/verification/simulation/random.js'
import { faketimeClock } from '../servers/clock.js'
import { remove } from '../servers/process.js'
import { DURABLE_ARGS, findRedis, type RedisServer, redisServer, type StartOptions } from '../servers/redis.js'
import { type RedisCluster, redisCluster } from '../servers/redis-cluster.js'
import { MASTER, type Sentinel, sentinelSet } from '../servers/redis-sentinel.js'
import { delay, until } from '../time.js'
import {
  clockStep,
  type Deployment,
  gracePeriodMs,
  hostList,
  maxTtl,
  NO_ADDRESS,
  NO_FAKETIME,
  NO_TABLE,
  ONE_SERVER,
  promotionGraceMs,
  readOnlyPeriod,
  type ServerFault,
} from './deployment.js'
import type { Relayed, Replication } from './replication.js'

/** Long enough that a restart or a busy machine rarely causes a failover. */
const DOWN_AFTER_MS = 2_500
const APPEND_ONLY = ['--appendonly', 'yes']
/** Replication is asynchronous, so a failover can lose leases and records. */
const FAILOVER_WAIVES = ['exclusion', 'once'] as const

/** With these, a master grants nothing that no replica has. It needs two replicas, so that its successor has one. */
const SYNCHRONOUS = { args: ['--min-replicas-to-write', '1'], parameters: '&wait-replicas=1' }
/** How long a store goes on using a master after the sentinels, or the other masters, have last confirmed it. */
const TRUST_MS = { sentinel: 2_000, cluster: 1_000 }

const settingsFor = (relayed: Relayed | undefined) =>
  relayed?.isSynchronous ? SYNCHRONOUS : { args: [], parameters: '' }

function promisesOf({ network, isSynchronous }: Relayed, ttlMs: number, trustMs: number) {
  const limits = isSynchronous ? { waives: [] } : { waives: FAILOVER_WAIVES, overlapMs: trustMs + ttlMs }
  return { ...limits, network, acknowledgements: isSynchronous ? 1 : 0, graceMs: promotionGraceMs(ttlMs) }
}

interface Topology {
  readonly servers: readonly RedisServer[]
  /** Selects the servers whose loss would lose the key. */
  choose(key: Key, random: SeededRandom): Promise<readonly RedisServer[]>
  /** Whether a server with its data grants leases immediately after a restart. */
  readonly isDurable?: boolean
  readonly start?: StartOptions
  readonly settle?: () => Promise<void>
  /** Runs when the chosen servers have restarted without their data. */
  readonly afterLoss?: (chosen: readonly RedisServer[], key: Key, random: SeededRandom) => Promise<unknown>
}

function commonFaults(
  ttlMs: number,
  { servers, choose, isDurable, start, settle, afterLoss }: Topology,
): Deployment['faults'] {
  const restart = (empty: boolean): ServerFault => ({
    waives: empty ? ['once'] : [],
    graceMs: isDurable && !empty ? 0 : gracePeriodMs(ttlMs),
    async inject(key, random, downMs = 0) {
      const chosen = await choose(key, random)
      await Promise.all(chosen.map((server) => server.kill()))
      await delay(downMs)
      if (empty) chosen.forEach(deleteData)
      await Promise.all(chosen.map((server) => server.start(start)))
      if (empty) await afterLoss?.(chosen, key, random)
      return settle
    },
  })
  const step = clockStep(ttlMs, async (key, random) => {
    const chosen = await choose(key, random)
    return (ms) => {
      for (const server of chosen) server.stepClock(ms)
    }
  })
  const canStep = servers.every((server) => server.canStepClock)
  return {
    restart: restart(false),
    'restart-empty': restart(true),
    'clock-step': canStep ? step : NO_FAKETIME,
    'open-transaction': NO_TABLE,
    'read-only': NO_ADDRESS,
  }
}

const some = <T>(all: readonly T[], size: number, random: SeededRandom): T[] =>
  [...all, ...all].slice(random.below(all.length)).slice(0, size)

const slotOf = (key: Key): number => BUCKET_SLOTS[bucketOf(key)] ?? 0

/** Kills servers that nothing replaces. */
const outage = (choose: Topology['choose'], settle?: Topology['settle']): ServerFault => ({
  async inject(key, random) {
    const chosen = await choose(key, random)
    await Promise.all(chosen.map((server) => server.kill()))
    return () => Promise.all(chosen.map((server) => server.start())).then(settle)
  },
})

/** A Cluster node keeps its identity. */
function deleteData({ directory }: RedisServer): void {
  for (const name of readdirSync(directory)) if (name !== 'nodes.conf') remove(join(directory, name))
}

async function startReplica({ port }: RedisServer, args: readonly string[]): Promise<RedisServer> {
  const replica = await redisServer({ args: [...args, '--replicaof', '127.0.0.1', `${port}`] })
  const isInSync = async () => /master_link_status:up/.test(`${await replica.send('INFO', 'replication')}`)
  await until('the replica has caught up', isInSync)
  return replica
}

/** Launches one server, or a quorum. Restarts and clock steps hit a majority; a failover kills a minority. */
export async function launchRedis(
  ttlMs: number,
  count: number,
  args: readonly string[] = DURABLE_ARGS,
  clockFor = faketimeClock,
): Promise<Deployment & { readonly servers: readonly RedisServer[] }> {
  const servers = await Promise.all(
    Array.from({ length: count }, () => redisServer({ args, clock: () => clockFor(findRedis()) })),
  )
  const minority = Math.floor((count - 1) / 2)
  const failover = outage(async (_key, random) => some(servers, minority, random))
  const choose: Topology['choose'] = async (_key, random) => some(servers, count - minority, random)
  const readOnly = readOnlyPeriod(() => startReplica(servers[0] as RedisServer, args))
  return {
    servers,
    urls: servers.map((server) => `${server.url()}?${maxTtl(ttlMs)}`),
    ttlMs,
    faults: {
      ...commonFaults(ttlMs, { servers, choose, isDurable: args === DURABLE_ARGS }),
      failover: minority > 0 ? failover : ONE_SERVER,
      'minority-down': minority > 0 ? failover : ONE_SERVER,
      'read-only': count === 1 ? readOnly.fault : NO_ADDRESS,
    },
    route: (destination) => readOnly.destination() ?? destination,
    end: () => Promise.all([readOnly, ...servers].map((each) => each.end())),
  }
}

export async function launchSentinel(ttlMs: number, clockFor = faketimeClock, relayed?: Relayed): Promise<Deployment> {
  const { args, parameters } = settingsFor(relayed)
  const group = await sentinelSet({
    downAfterMs: DOWN_AFTER_MS,
    args: [...APPEND_ONLY, ...args],
    clock: () => clockFor(findRedis()),
    network: relayed?.network,
  })
  const { servers, sentinels } = group
  // The launcher polls faster, which would waste CPU time in a long run.
  for (const sentinel of sentinels) await sentinel.send('SENTINEL', 'DEBUG', 'info-period', 1_000)
  const settle = () => group.waitUntilSettled()
  const choose = async () => [await group.master()]
  const urls = (listed: readonly Sentinel[]) => [
    `redis+sentinel://${hostList(listed)}/${MASTER}?${maxTtl(ttlMs)}${parameters}`,
  ]
  const replication: Replication | undefined = relayed && {
    ...promisesOf(relayed, ttlMs, TRUST_MS.sentinel),
    prepare: settle,
    async groups() {
      const primary = await group.master()
      return [{ primary, replicas: servers.filter((server) => server !== primary) }]
    },
    async isolate(_key, worker) {
      const master = await group.master()
      return { minority: [master, sentinels[worker] as Sentinel], replace: () => group.replaced(master) }
    },
  }
  return {
    urls: urls(sentinels),
    // Each worker has a nearest sentinel, and the first lists no other.
    urlsOf: (worker) => urls(relayed && worker === 0 ? sentinels.slice(0, 1) : sentinels),
    replication,
    ttlMs,
    faults: {
      ...commonFaults(ttlMs, { servers, choose, start: { args: group.masterArgs }, settle }),
      failover: {
        waives: FAILOVER_WAIVES,
        graceMs: promotionGraceMs(ttlMs),
        prepare: settle,
        async inject() {
          await group.replaced(await group.killMaster())
          return settle
        },
      },
      'minority-down': {
        prepare: settle,
        async inject() {
          const master = await group.master()
          // A worker may depend on the first sentinel alone.
          const sentinel = sentinels[relayed ? 1 : 0]
          await Promise.all([sentinel?.kill(), servers.find((server) => server !== master)?.kill()])
          return async () => sentinel?.start().then(settle)
        },
      },
    },
    epoch: async () => `${(await group.master()).port}`,
    end: () => group.end(),
  }
}

export async function launchCluster(ttlMs: number, clockFor = faketimeClock, relayed?: Relayed): Promise<Deployment> {
  const { args, parameters } = settingsFor(relayed)
  const cluster = await redisCluster({
    nodeTimeoutMs: DOWN_AFTER_MS,
    replicas: relayed?.isSynchronous ? 2 : 1,
    args: [...APPEND_ONLY, ...args],
    clock: () => clockFor(findRedis()),
    network: relayed?.network,
  })
  const { servers } = cluster
  const settle = () => cluster.waitUntilSettled()
  const failover: ServerFault = {
    waives: FAILOVER_WAIVES,
    graceMs: promotionGraceMs(ttlMs),
    prepare: settle,
    async inject(key) {
      const { old } = await cluster.failover(slotOf(key))
      return () => old.start().then(settle)
    },
  }
  const replication: Replication | undefined = relayed && {
    ...promisesOf(relayed, ttlMs, TRUST_MS.cluster),
    prepare: settle,
    async groups() {
      const all = servers.map(async (primary) => ({ primary, replicas: await cluster.replicasOf(primary) }))
      return (await Promise.all(all)).filter(({ replicas }) => replicas.length > 0)
    },
    async isolate(key) {
      const master = await cluster.masterOf(slotOf(key))
      return { minority: [master], replace: () => cluster.replaced(slotOf(key), master) }
    },
  }
  return {
    urls: [`redis+cluster://${hostList(servers)}?${maxTtl(ttlMs)}${parameters}`],
    replication,
    ttlMs,
    faults: {
      ...commonFaults(ttlMs, { servers, choose: async (key) => [await cluster.masterOf(slotOf(key))], settle }),
      failover,
      'minority-down': failover,
    },
    epoch: async () => `${/cluster_current_epoch:\d+/.exec(`${await servers[0]?.send('CLUSTER', 'INFO')}`)}`,
    end: () => cluster.end(),
  }
}

/** Launches a quorum of three Clusters without replicas. Faults hit the key's masters, as in `launchRedis`. */
export async function launchClusterQuorum(ttlMs: number, clockFor = faketimeClock): Promise<Deployment> {
  const clock = () => clockFor(findRedis())
  const options = { nodeTimeoutMs: DOWN_AFTER_MS, replicas: false, args: DURABLE_ARGS, clock }
  const clusters = await Promise.all(Array.from({ length: 3 }, () => redisCluster(options)))
  const servers = clusters.flatMap((cluster) => cluster.servers)
  const masters = (count: number) => (key: Key, random: SeededRandom) =>
    Promise.all(some(clusters, count, random).map((cluster) => cluster.masterOf(slotOf(key))))
  const settle = async () => {
    for (const cluster of clusters) await cluster.waitUntilSettled()
  }
  const failover = outage(masters(1), settle)
  const afterLoss: Topology['afterLoss'] = async (chosen, key, random) => {
    const affected = clusters.filter((cluster) => cluster.servers.some((server) => chosen.includes(server)))
    if (random.chance(0.5)) await Promise.all(affected.map((cluster) => moveSlot(cluster, slotOf(key), random)))
  }
  return {
    urls: clusters.map((cluster) => `redis+cluster://${hostList(cluster.servers)}?${maxTtl(ttlMs)}`),
    ttlMs,
    faults: {
      ...commonFaults(ttlMs, { servers, choose: masters(2), settle, afterLoss }),
      failover,
      'minority-down': failover,
      reshard: {
        graceMs: gracePeriodMs(ttlMs),
        async inject(key, random) {
          await Promise.all(clusters.map((cluster) => moveSlot(cluster, slotOf(key), random)))
          return settle
        },
      },
    },
    end: () => Promise.all(clusters.map((cluster) => cluster.end())),
  }
}

/** Moves one key first, so that clients find the slot divided between two masters. */
async function moveSlot(cluster: RedisCluster, slot: number, random: SeededRandom): Promise<void> {
  const from = await cluster.masterOf(slot)
  const others = cluster.servers.filter((server) => server !== from)
  const migration = await cluster.migration(slot, others[random.below(others.length)] as RedisServer)
  await migration.move(1)
  await delay(random.below(200))
  await until('the slot is empty', async () => (await migration.move()).length === 0)
  await migration.finish()
}
