/** Finds leaks that follow time instead of calls. It counts objects, because compiled code also adds bytes. */
import assert from 'node:assert/strict'
import { mkdtemp, rm } from 'node:fs/promises'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { describe, type TestContext, test } from 'node:test'
import { hostList } from '../../../lab/torture/deployments/deployment.js'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { MASTER, sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import type { Counts, UptimeEvent } from '../../support/children/stays-up.js'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { JsonChild } from '../../support/processes/json-child.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { SERVERS } from './network-stores.js'

const CHILD = new URL('../../support/children/stays-up.js', import.meta.url)
/** A leak adds at least this much in every interval. */
const LEAK: Counts = { promises: 50, objects: 150 }
/** Requests in flight and new connections can add as much, so further intervals have to confirm the growth. */
const INTERVALS = { min: 2, max: 6 }
const SAMPLE = { servers: ['sentinel', 'postgres'], stores: ['sentinel', 'postgres table'] }

const ALL_SERVERS = {
  async sentinel() {
    const set = await sentinelSet({ downAfterMs: 60_000 })
    const url = `redis+sentinel://${hostList(set.sentinels)}/${MASTER}?trust-restart=yes`
    return { servers: [set], stores: { sentinel: [url] } }
  },
  async cluster() {
    const cluster = await redisCluster({ replicas: false, nodeTimeoutMs: 60_000 })
    return {
      servers: [cluster],
      stores: { cluster: [`redis+cluster://${hostList(cluster.servers)}?trust-restart=yes`] },
    }
  },
  async sqlite() {
    const directory = await mkdtemp(join(tmpdir(), 'holdfast-uptime-'))
    const end = () => rm(directory, { recursive: true })
    return { servers: [{ end }], stores: { sqlite: [`sqlite:${join(directory, 'leases.db')}`] } }
  },
  ...SERVERS,
  /** The usual server's sessions are too short for the TTL. */
  async zookeeper() {
    const server = await zookeeperServer({ tickMs: 2_000 })
    return { servers: [server], stores: { zookeeper: [`zookeeper://127.0.0.1:${server.port}?max-ttl=30s`] } }
  },
}

async function checkUptime(t: TestContext, name: string, urls: readonly string[]): Promise<void> {
  const child = new JsonChild<UptimeEvent>(CHILD, [name, ...urls])
  t.after(() => child.kill())
  const counts: Counts[] = []
  const changesOf = (kind: string): number[] => counts.slice(1).map((each, i) => each[kind] - counts[i][kind])
  const grows = (): boolean => Object.entries(LEAK).some(([kind, limit]) => Math.min(...changesOf(kind)) >= limit)
  while (counts.length <= (grows() ? INTERVALS.max : INTERVALS.min))
    counts.push((await child.waitFor('counts', counts.length)) as Counts)
  child.process.stdin.end()
  const log = ['the leader leads', 'counted', 'the writer writes', 'the standby leads']
  assert.deepEqual(await child.waitFor('end'), { event: 'end', log })
  const summary = `${name}: promises changed by ${changesOf('promises')}, and objects by ${changesOf('objects')}`
  t.diagnostic(summary)
  assert.ok(!grows(), summary)
}

describe('a leader, a standby, a waiting writer and an idle schedule', { concurrency: 3 }, () => {
  for (const [kind, start] of Object.entries(ALL_SERVERS)) {
    if (IS_SAMPLE && !SAMPLE.servers.includes(kind)) continue
    test(kind, { concurrency: true }, async (t) => {
      const { servers, stores } = await start()
      t.after(() => Promise.all(servers.map((server) => server.end())))
      await Promise.all(
        Object.entries<string[]>(stores)
          .filter(([name]) => !IS_SAMPLE || SAMPLE.stores.includes(name))
          .map(([name, urls]) =>
            t.test(`${name}: the heap stays level, and no lease is lost`, (t) => checkUptime(t, name, urls)),
          ),
      )
    })
  }
})
