/** Redis as a single server, a quorum, a Sentinel group and a Cluster. */
import { readdirSync } from 'node:fs'
import { join } from 'node:path'
import type { SeededRandom } from '../../../simulation/random.js'
import type { Key } from '../../../store.js'
import { BUCKET_SLOTS, bucketOf } from '../../../stores/redis/cluster/slots.js'
import { faketimeClock } from '../servers/clock.js'
import { remove } from '../servers/process.js'
import { DURABLE_ARGS, findRedis, type RedisServer, redisServer, type StartOptions } from '../servers/redis.js'
import { redisCluster } from '../servers/redis-cluster.js'
import { MASTER, sentinelSet } from '../servers/redis-sentinel.js'
import { delay } from '../time.js'
import { clockStep, type Deployment, hostList, maxTtl, NO_FAKETIME, type ServerFault } from './deployment.js'

/** Long enough that a restart or a busy machine rarely causes a failover. */
const DOWN_AFTER_MS = 2_500
const APPEND_ONLY = ['--appendonly', 'yes']
/** Replication is asynchronous, so a failover can lose leases and records. */
const FAILOVER_WAIVES = ['exclusion', 'once'] as const

interface Topology {
  readonly servers: readonly RedisServer[]
  /** Selects the servers whose loss would lose the key. */
  choose(key: Key, random: SeededRandom): Promise<readonly RedisServer[]>
  readonly start?: StartOptions
  readonly settle?: () => Promise<void>
}

function commonFaults(ttlMs: number, { servers, choose, start, settle }: Topology): Deployment['faults'] {
  const restart = (empty: boolean): ServerFault => ({
    waives: empty ? ['once'] : [],
    async inject(key, random, downMs = 0) {
      const chosen = await choose(key, random)
      await Promise.all(chosen.map((server) => server.kill()))
      await delay(downMs)
      if (empty) chosen.forEach(deleteData)
      await Promise.all(chosen.map((server) => server.start(start)))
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
  return { restart: restart(false), 'restart-empty': restart(true), 'clock-step': canStep ? step : NO_FAKETIME }
}

/** A Cluster node keeps its identity. */
function deleteData({ directory }: RedisServer): void {
  for (const name of readdirSync(directory)) if (name !== 'nodes.conf') remove(join(directory, name))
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
  const some = (size: number, random: SeededRandom) =>
    [...servers, ...servers].slice(random.below(count)).slice(0, size)
  const failover: ServerFault = {
    async inject(_key, random) {
      const chosen = some(minority, random)
      await Promise.all(chosen.map((server) => server.kill()))
      return () => Promise.all(chosen.map((server) => server.start()))
    },
  }
  return {
    servers,
    urls: servers.map((server) => `${server.url()}?${maxTtl(ttlMs)}`),
    ttlMs,
    faults: {
      ...commonFaults(ttlMs, { servers, choose: async (_key, random) => some(count - minority, random) }),
      failover: minority > 0 ? failover : 'there is only one server',
    },
    end: () => Promise.all(servers.map((server) => server.end())),
  }
}

export async function launchSentinel(ttlMs: number, clockFor = faketimeClock): Promise<Deployment> {
  const group = await sentinelSet({ downAfterMs: DOWN_AFTER_MS, args: APPEND_ONLY, clock: () => clockFor(findRedis()) })
  const { servers, sentinels } = group
  // The launcher polls faster, which would waste CPU time in a long run.
  for (const sentinel of sentinels) await sentinel.send('SENTINEL', 'DEBUG', 'info-period', 1_000)
  const settle = () => group.waitUntilSettled()
  const choose = async () => [await group.master()]
  return {
    urls: [`redis+sentinel://${hostList(sentinels)}/${MASTER}?${maxTtl(ttlMs)}`],
    ttlMs,
    faults: {
      ...commonFaults(ttlMs, { servers, choose, start: { args: group.masterArgs }, settle }),
      failover: {
        waives: FAILOVER_WAIVES,
        prepare: settle,
        async inject() {
          await group.replaced(await group.killMaster())
          return settle
        },
      },
    },
    epoch: async () => `${(await group.master()).port}`,
    end: () => group.end(),
  }
}

export async function launchCluster(ttlMs: number, clockFor = faketimeClock): Promise<Deployment> {
  const cluster = await redisCluster({
    nodeTimeoutMs: DOWN_AFTER_MS,
    args: APPEND_ONLY,
    clock: () => clockFor(findRedis()),
  })
  const { servers } = cluster
  const slotOf = (key: Key) => BUCKET_SLOTS[bucketOf(key)] ?? 0
  const settle = () => cluster.waitUntilSettled()
  return {
    urls: [`redis+cluster://${hostList(servers)}?${maxTtl(ttlMs)}`],
    ttlMs,
    faults: {
      ...commonFaults(ttlMs, { servers, choose: async (key) => [await cluster.masterOf(slotOf(key))], settle }),
      failover: {
        waives: FAILOVER_WAIVES,
        prepare: settle,
        async inject(key) {
          const { old } = await cluster.failover(slotOf(key))
          return () => old.start().then(settle)
        },
      },
    },
    epoch: async () => `${/cluster_current_epoch:\d+/.exec(`${await servers[0]?.send('CLUSTER', 'INFO')}`)}`,
    end: () => cluster.end(),
  }
}
