/** A Cluster master that is cut off from the others. To the remaining nodes, paused ones look like a partition. */
import assert from 'node:assert/strict'
import { after, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import type { Lease } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { checkDistantLoad } from '../../support/checks/liveness-checks.js'
import { clusterFixture, nameWhere, startNodeProxies } from '../../support/redis/cluster-fixture.js'
import { acquireSoon } from '../../support/redis/context.js'
import { redisServer } from '../../support/servers/redis.js'
import { CLUSTER_CLIENTS, type ClusterLibrary } from '../../support/servers/redis-cluster-clients.js'
import { until } from '../../support/waiting/until.js'

// No node declares another one down during these tests.
const cluster = await redisCluster({ replicas: false, nodeTimeoutMs: 120_000 })
after(() => cluster.end())
const [first = assert.fail('no node'), ...others] = cluster.servers
const NEWEST = CLUSTER_CLIENTS.filter(({ name }) => name.includes(' 6 '))
const [IOREDIS = assert.fail('no client')] = NEWEST
const onFirst = (start: string) => nameWhere(start, (slot) => slot < 5_000)

function open(t: TestContext, library: ClusterLibrary, ports = cluster.ports, client = {}) {
  const fixture = clusterFixture({ ports }, library, { ttlMs: 30_000, callTimeoutMs: 3_000, client })
  t.after(() => fixture.end())
  return fixture
}

test('a master that is cut off from the other masters stops granting and renewing within a second', async (t) => {
  const held: Lease[] = []
  t.after(() => Promise.allSettled(held.map((lease) => lease.release())))
  const clients = NEWEST.map((library) => open(t, library))
  held.push(...(await Promise.all(clients.map(({ leases }, i) => leases.acquire(onFirst(`held ${i}`))))))
  const resume = () => {
    for (const each of others) each.resume()
  }
  t.after(resume)
  for (const each of others) each.pause()
  await sleep(1_000)
  const started = NEWEST.map((library) => open(t, library))
  await Promise.all([
    ...held.map((lease) => assert.rejects(lease.renew())),
    ...[...clients, ...started].map(({ leases }, i) =>
      assert.rejects(leases.tryAcquire(onFirst(`new ${i}`)), { code: 'ERR_LEASE_UNAVAILABLE' }),
    ),
  ])
  assert.match(`${await first.send('CLUSTER', 'INFO')}`, /cluster_state:ok/, 'the master itself has not noticed')
  resume()
  for (const [i, { leases }] of [...clients, ...started].entries())
    await (await acquireSoon(leases, onFirst(`new ${i}`))).release()
})

test('the error names the masters that could not confirm', async (t) => {
  const { proxies, ports, map } = await startNodeProxies(cluster)
  t.after(() => Promise.all(proxies.map((each) => each.close())))
  for (const proxy of proxies.slice(1)) proxy.refuse()
  await assert.rejects(open(t, IOREDIS, ports, { map }).leases.tryAcquire(onFirst('named')), {
    message: new RegExp(`could not confirm the master 127.0.0.1:${ports[0]}: fewer than half of the 3 .*:${ports[1]}`),
  })
})

test('either of the other masters can be unresponsive', async (t) => {
  const running = NEWEST.map((library) => open(t, library))
  for (const other of others) {
    other.pause()
    try {
      await sleep(1_000)
      for (const { leases, warnings } of [...running, ...NEWEST.map((library) => open(t, library))]) {
        await (await leases.acquire(onFirst('one down'), { waitMs: 0 })).release()
        assert.deepEqual(warnings, [])
      }
    } finally {
      other.resume()
    }
  }
})

test('an idle client asks for the confirmation together with its request', async (t) => {
  const { proxies, ports, map } = await startNodeProxies(cluster)
  t.after(() => Promise.all(proxies.map((each) => each.close())))
  const { leases } = open(t, IOREDIS, ports, { map })
  await (await leases.acquire(onFirst('idle'))).release()
  await sleep(1_000)
  const [owner = assert.fail('no proxy'), ...witnesses] = proxies
  const replyBytes = () => witnesses.reduce((sum, { counts }) => sum + counts.replyBytes, 0)
  const before = replyBytes()
  owner.hang()
  const acquiring = leases.acquire(onFirst('idle'))
  await until('another master has replied before the owner', async () => replyBytes() > before)
  owner.heal()
  await (await acquiring).release()
})

test('a reply that is read late needs a new confirmation for a grant, but not for a renewal', async (t) => {
  const { proxies, ports, map } = await startNodeProxies(cluster)
  t.after(() => Promise.all(proxies.map((each) => each.close())))
  const { store, leases } = open(t, IOREDIS, ports, { map })
  const [owner = assert.fail('no proxy'), ...witnesses] = proxies
  const call = { signal: AbortSignal.timeout(20_000) }
  const terms = { ttlMs: 30_000, lockDelayMs: 0, minHoldMs: 0, fenceFloor: 0n, queue: false, life: { pids: [] } }
  const claim = (name: string) => ({ ...terms, key: { namespace: 'default', name: onFirst(name) }, owner: name })
  await (await leases.acquire(onFirst('warm'))).release()
  const { fence } = await store.acquire(claim('late renewal'), call)
  await store.renew({ ...claim('late renewal'), fence }, call)
  await sleep(1_000)
  const replyBytes = () => witnesses.reduce((sum, { counts }) => sum + counts.replyBytes, 0)
  const before = replyBytes()
  owner.hang()
  const renewal = store.renew({ ...claim('late renewal'), fence }, call)
  const grant = assert.rejects(store.acquire(claim('late grant'), call), /could not confirm the master/)
  await until('another master has replied', async () => replyBytes() > before)
  await sleep(1_000)
  for (const witness of witnesses) {
    witness.refuse()
    witness.cut()
  }
  // The second witness may have been asked later than the first.
  await sleep(1_000)
  owner.heal()
  assert.equal((await renewal).kind, 'renewed')
  await grant
})

test('a distant client keeps up with steady load', async (t) => {
  const { proxies, ...options } = await startNodeProxies(cluster)
  t.after(() => Promise.all(proxies.map((each) => each.close())))
  const client = IOREDIS.open(options)
  t.after(() => IOREDIS.close(client))
  for (const proxy of proxies) proxy.delay(30)
  await checkDistantLoad(t, proxies[0] ?? assert.fail(), () => redisStore(client, { trustRestart: true }))
})

test('a cluster of one master needs no confirmation', async (t) => {
  const node = await redisServer({ args: ['--cluster-enabled', 'yes', '--cluster-port', `${await freePort()}`] })
  t.after(() => node.end())
  await node.send('CLUSTER', 'ADDSLOTSRANGE', 0, 16_383)
  await until('the cluster is up', async () => /cluster_state:ok/.test(`${await node.send('CLUSTER', 'INFO')}`))
  for (const library of NEWEST) {
    const { leases, warnings } = open(t, library, [node.port])
    const lease = await leases.acquire('alone')
    await lease.renew()
    assert.equal(await lease.release(), 'released')
    assert.deepEqual(warnings, [])
  }
})
