/** In a quorum, a Cluster's grace period follows each slot. One Cluster has the deciding vote. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { createLeases, systemEnvironment } from '../../../src/index.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { nameWhere, slotOfName, startNodeProxies } from '../../support/redis/cluster-fixture.js'
import { clusterMember } from '../../support/redis/cluster-quorum.js'
import { steppedClock } from '../../support/servers/stepped-clock.js'
import { until } from '../../support/waiting/until.js'

const TTL_MS = 120_000
const BUCKETS = 64
const CALL = { signal: new AbortController().signal }
const cluster = await redisCluster({ replicas: false, nodeTimeoutMs: 100 * TTL_MS, clock: steppedClock })
const link = await startNodeProxies(cluster)
after(() => Promise.all([cluster.end(), ...link.proxies.map((proxy) => proxy.close())]))
const [source, target] = cluster.servers

const system = systemEnvironment()
let skippedMs = 0
const clock = {
  now: () => system.clock.now() + skippedMs,
  wall: () => system.clock.wall() + skippedMs,
  timer: (...args) => system.clock.timer(...args),
}
function skipGracePeriod() {
  skippedMs += TTL_MS + 3_000
  for (const server of cluster.servers) server.stepClock(TTL_MS + 3_000)
}
skipGracePeriod()

const inQuorum = (member) => quorumStore([member], { allowFewer: true, memberTimeoutMs: 10_000 })
function open(t, prefix: string, wrap = inQuorum) {
  const options = { prefix, trustRestart: false, maxTtlMs: TTL_MS, environment: { ...system, clock } }
  const store = wrap(clusterMember(link, options))
  const leases = createLeases(store, { ttlMs: TTL_MS, callTimeoutMs: 40_000, onWarning() {} })
  t.after(() => leases.close())
  const acquire = async (key: string) => {
    const lease = await leases.acquire(key, { waitMs: 0, heartbeat: false })
    lease.signal.addEventListener('abort', () => lease.release())
    return lease
  }
  return { store, leases, acquire }
}

const countRecords = async (prefix: string) =>
  (await Promise.all(cluster.servers.map((server) => server.send('KEYS', `${prefix}:*:incarnation`)))).flat().length

/** The first request starts the grace periods of all buckets. */
async function passFirstUse(t, prefix: string) {
  const client = open(t, prefix)
  await assert.rejects(client.acquire('first'), { code: 'ERR_LEASE_NOT_READY' })
  await until('every bucket has its record', async () => (await countRecords(prefix)) === BUCKETS)
  skipGracePeriod()
  return client
}

test('a Cluster outside a quorum, and a quorum that only reads, keep no record', async (t) => {
  await open(t, 'alone', (member) => member).acquire('k')
  const { store, leases } = open(t, 'alone')
  await store.probe(CALL)
  await leases.inspect('k')
  assert.equal(await countRecords('alone'), 0)
})

test('a client that closes after its refusal, 60 ms away, has started every grace period', async (t) => {
  for (const server of cluster.servers) await server.send('SCRIPT', 'FLUSH')
  for (const proxy of link.proxies) proxy.delay({ requests: 30, replies: 30 })
  t.after(() => link.proxies.map((proxy) => proxy.heal()))
  const { leases, acquire } = open(t, 'brief')
  await assert.rejects(acquire('k'), { code: 'ERR_LEASE_NOT_READY' })
  await leases.close()
  await until('every bucket has its record', async () => (await countRecords('brief')) === BUCKETS)
})

test('after the first use, a new client does all its work at 60 ms, even after SCRIPT FLUSH', async (t) => {
  await passFirstUse(t, 'steady')
  for (const server of cluster.servers) await server.send('SCRIPT', 'FLUSH')
  for (const proxy of link.proxies) proxy.delay({ requests: 30, replies: 30 })
  t.after(() => link.proxies.map((proxy) => proxy.heal()))
  const { leases } = open(t, 'steady')
  const jobs = Array.from({ length: 40 }, (_, i) =>
    sleep(i * 20).then(() => leases.once(`${i}`, { slot: 'a' }, () => {})),
  )
  assert.ok((await Promise.all(jobs)).every(({ ran }) => ran))
})

test('a slot that leaves a restarted master gets no vote until its leases have expired', async (t) => {
  const holder = await passFirstUse(t, 'moved')
  const key = nameWhere('lost', (slot) => slot < 5_000)
  const lease = await holder.acquire(key)
  await source.kill()
  await source.start()
  await (await cluster.migration(slotOfName(key), target)).finish()
  await cluster.waitUntilSettled()

  const rival = open(t, 'moved')
  await assert.rejects(rival.acquire(key), { code: 'ERR_LEASE_NOT_READY', message: /hash slot since it moved/ })
  await rival.acquire(nameWhere('unmoved', (slot) => slot > 6_000 && slot < 10_000))
  await until('the idle buckets have started their grace periods', async () => {
    await holder.store.probe(CALL)
    return (await countRecords('moved')) === BUCKETS
  })
  skipGracePeriod()
  assert.ok((await rival.acquire(key)).fence > lease.fence)
})
