import assert from 'node:assert/strict'
import { test } from 'node:test'
import { recommend } from '../../../src/cli/tune/recommend.js'
import { summarize } from '../../../src/cli/tune/renewals.js'
import { createReport, formatReport } from '../../../src/cli/tune/report.js'
import { etcdStore } from '../../../src/stores/etcd.js'
import { observedStore } from '../../../src/stores/observed.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import { faultyStore } from '../../../src/verification/faults/index.js'

const REDIS = { name: 'redis', traits: { expiry: 'server-clock', ttlMaxMs: 30_000 } } as const
const LIMITED = { ...REDIS, traits: { ...REDIS.traits, ttlMaxMs: 4_000 } }
const POSTGRES = { name: 'postgres', traits: { expiry: 'session', ttlMaxMs: 30_000 } } as const
const ZOOKEEPER = zookeeperStore({ servers: '127.0.0.1' })
const etcd = () => etcdStore({ endpoints: 'http://127.0.0.1' })
const WRAPPED = observedStore(faultyStore(etcd()), () => {})
const QUORUM = quorumStore([etcd(), etcd(), etcd()])

for (const [store, p99Ms, pauseMs, targetMs, expected] of [
  [REDIS, 20, 0, undefined, [10_000, 'default', 10_000, null]],
  [REDIS, 510, 0, undefined, [11_000, 'latency', 11_000, null]],
  [REDIS, 2_000, 0, undefined, [30_000, 'latency', 30_000, null]],
  [REDIS, 1, 8_000, undefined, [25_000, 'pause', 25_000, null]],
  [REDIS, 1, 20_000, undefined, [61_000, 'pause', 61_000, 61_000]],
  [REDIS, 20, 0, 3_500, [3_000, 'failover', 3_000, null]],
  [REDIS, 510, 0, 3_000, [6_000, 'latency', 6_000, null]],
  [REDIS, 1, 0, 20, [1_000, 'rounding', 1_000, null]],
  [REDIS, 1, 1.7, 20, [1_000, 'rounding', 1_000, null]],
  [LIMITED, 2, 0, undefined, [4_000, 'store', 4_000, null]],
  [POSTGRES, 1, 0, 10_000, [8_000, 'failover', 10_000, null]],
  [ZOOKEEPER, 1, 0, undefined, [10_000, 'default', 17_000, null]],
  [ZOOKEEPER, 1, 0, 8_000, [4_000, 'failover', 8_000, 6_000]],
  [ZOOKEEPER, 1, 4_000, undefined, [13_000, 'pause', 22_000, 20_000]],
  [ZOOKEEPER, 1, 4_000, 17_000, [13_000, 'pause', 17_000, null]],
  [ZOOKEEPER, 1, 4_000, 15_000, [13_000, 'pause', 15_000, 13_000]],
  [ZOOKEEPER, 1, 4_000, 14_000, [13_000, 'pause', 22_000, 20_000]],
  [ZOOKEEPER, 1, 8_000, undefined, [25_000, 'pause', 40_000, 38_000]],
  [etcd(), 1, 0, 20, [2_000, 'failover', 3_000, null]],
  [WRAPPED, 1, 0, undefined, [10_000, 'default', 11_000, null]],
  [QUORUM, 1, 0, undefined, [10_000, 'default', 11_000, null]],
] as const) {
  test(`${store.name}: p99 ${p99Ms} ms, pause ${pauseMs} ms, failover target ${targetMs}`, () => {
    const { ttlMs, limitedBy, failoverMs, maxTtlMs } = recommend({ p99Ms, pauseMs }, store, targetMs)
    assert.deepEqual([ttlMs, limitedBy, failoverMs, maxTtlMs], expected)
  })
}

test('on ZooKeeper, the tolerated pause is that of the shortest grant in the advised session', () => {
  const print = (targetMs?: number) => {
    const pauses = { processes: 1, eventLoopMs: 7_000, gcMs: 0, unfinished: false }
    const renewals = { latencies: Array(100).fill(1), failures: 0 }
    return formatReport(createReport('zk', { store: ZOOKEEPER, durationMs: 1, renewals, pauses }, targetMs))
  }
  assert.match(print(), /TTL +22s.*tolerated pause +10s.*up to 35s.*to 33000; .*maxSessionTimeout/s)
  assert.match(print(24_000), /TTL +22s.*tolerated pause +7\.2s.*no room for the session timeout of 33s/s)
})

test('an outlier is the p99 until there are 100 samples, and is always in the histogram', () => {
  const withOutlier = (count: number) => summarize({ latencies: [4, ...Array(count - 1).fill(2)], failures: 0 })
  const [few, enough] = [withOutlier(99), withOutlier(100)]
  assert.deepEqual([few.p99Ms, few.enoughSamples, enough.p99Ms, enough.enoughSamples], [4, false, 2, true])
  assert.equal(enough.histogram.map(({ upToMs, count }) => `${upToMs}:${count}`).join(' '), '2:99 3:0 5:1')
})

test("the heartbeat of a long TTL follows the store's limit", () => {
  const store = { ...REDIS, tuning: { maxRenewEveryMs: 10_000 } }
  assert.equal(recommend({ p99Ms: 1, pauseMs: 20_000 }, store).renewEveryMs, 10_000)
})
