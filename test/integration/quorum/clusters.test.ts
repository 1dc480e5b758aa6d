/** A quorum of three Redis Clusters. The tests share the servers, and each leaves them working. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { nameWhere, slotOfName, startNodeProxies } from '../../support/redis/cluster-fixture.js'
import { clusterMember, openClusterQuorum, startClusters } from '../../support/redis/cluster-quorum.js'
import { waitForAllVotes } from '../../support/redis/quorum.js'
import { steppedClock } from '../../support/servers/stepped-clock.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
const clusters = await startClusters({ clock: steppedClock })
const allProxies = []
after(() => Promise.all([...allProxies.map((proxy) => proxy.close()), ...clusters.map((cluster) => cluster.end())]))
const CALL = { signal: new AbortController().signal }
const MASTERS = [0, 1, 2]

const keyOn = (master: number, start: string) => nameWhere(start, (slot) => Math.floor((slot * 3) / 16_384) === master)
const urlOf = (port: number) => `redis+cluster://127.0.0.1:${port}?trust-restart=yes`
const findingsOf = async (store) => (await store.probe(CALL)).findings.map(({ message }) => message).join('\n')

function leasesOn(t, store, options = {}) {
  const leases = createLeases(store, { ttlMs: 30_000, callTimeoutMs: 10_000, ...options })
  t.after(() => leases.close())
  return leases
}

async function startProxies() {
  const links = await Promise.all(clusters.map(startNodeProxies))
  allProxies.push(...links.flatMap(({ proxies }) => proxies))
  return links
}

const RESTART = { prefix: 'restart', trustRestart: false, maxTtlMs: 6_000 }

// The grace period passes during the next tests, so the test of restarts need not wait for it.
test('the first use starts a grace period', async (t) => {
  const store = await waitForAllVotes(openClusterQuorum(clusters, RESTART))
  const leases = leasesOn(t, store, { ttlMs: RESTART.maxTtlMs, callTimeoutMs: 3_000 })
  await assert.rejects(leases.acquire('first', { waitMs: 0 }), { code: 'ERR_LEASE_NOT_READY' })
  const records = clusters.flatMap(({ servers }) =>
    servers.map((server) => () => server.send('KEYS', 'restart:*:incarnation')),
  )
  await until('every bucket has started it', async () => {
    await store.probe(CALL)
    return (await Promise.all(records.map((read) => read()))).flat().length === 3 * 64
  })
})

test('connect() and the CLI exclude each other through different seed nodes', async (t) => {
  const leases = await connect(clusters.map(({ ports }) => urlOf(ports[0])))
  t.after(() => leases.close())
  const stores = clusters.flatMap(({ ports }) => ['--store', urlOf(ports[1])])
  const run = (...flags) => cli.run(['run', ...flags, '-E', '9', ...stores, 'cli', '--', 'true'])
  assert.equal((await leases.run('cli', () => run('-n'))).code, 9)
  assert.equal((await run()).code, 0)
})

test('a Cluster does not get a second vote through another seed node, or through one of its masters', async (t) => {
  const [{ ports }] = clusters
  for (const second of [urlOf(ports[1]), `redis://127.0.0.1:${ports[2]}?hash-tag=yes&trust-restart=yes`]) {
    const leases = await connect([urlOf(ports[0]), second], { quorum: { allowFewer: true } })
    t.after(() => leases.close())
    await assert.rejects(
      leases.tryRun('twice', () => {}),
      /vote would count twice/,
    )
  }
})

test('seeds of separate Clusters in one URL cause a warning, and another name for a node does not', async (t) => {
  const [first, second] = clusters
  const withSeed = (seed) => `redis+cluster://127.0.0.1:${first.ports[0]},${seed}?trust-restart=yes`
  const mixed = withSeed(`127.0.0.1:${second.ports[0]}`)
  const warnings = []
  const leases = await connect(mixed, { onWarning: ({ message }) => warnings.push(message) })
  t.after(() => leases.close())
  await leases.run('mixed', () => {})
  await until('the store has warned', async () => warnings.some((message) => message.includes('another cluster')))
  assert.match((await cli.run(['doctor', '--store', mixed])).stdout, /warning: .* belongs to another cluster/)
  const { code, stdout } = await cli.run(['doctor', '--store', withSeed(`localhost:${first.ports[1]}`)])
  assert.deepEqual([code, stdout.includes('another cluster')], [0, false])
})

test('the late reply of a seed does not move the store to another Cluster', async (t) => {
  const links = (await startProxies()).slice(0, 2)
  for (const { proxies } of links) proxies[0].delay({ replies: 200 })
  const store = clusterMember({ ports: links.map(({ ports }) => ports[0]) })
  t.after(() => store.close())
  const { incarnation } = await store.probe(CALL)
  assert.equal((await store.probe(CALL)).incarnation, incarnation)
})

test('the clock of every master is checked', async (t) => {
  const store = await waitForAllVotes(openClusterQuorum(clusters))
  t.after(() => store.close())
  for (const [index, master] of clusters[0].servers.entries()) {
    const [ms, direction] = index === 1 ? [-3_000, 'behind'] : [3_000, 'ahead of']
    const expected = new RegExp(`clock of 127.0.0.1:${master.port} is \\S+ s ${direction} .* no vote`)
    master.stepClock(ms)
    await until('the Cluster has no vote', async () => expected.test(await findingsOf(store))).finally(() =>
      master.stepClock(-ms),
    )
    await waitForAllVotes(store)
  }
})

test('the clock of a master that is much slower than the others is checked too', async (t) => {
  const links = await startProxies()
  const store = await waitForAllVotes(openClusterQuorum(links))
  const master = clusters[0].servers[1]
  t.after(() => store.close().finally(() => master.stepClock(-5_000)))
  links[0].proxies[1].delay({ requests: 200, replies: 200 })
  master.stepClock(5_000)
  await until('the Cluster has no vote', async () => /ahead of .* no vote/.test(await findingsOf(store)))
})

test('outside a quorum, a full probe needs every master, and a brief one says that it is partial', async (t) => {
  const [link] = await startProxies()
  const store = clusterMember(link)
  t.after(() => store.close())
  const probe = () => store.probe(CALL)
  await probe()
  link.proxies[1].delay({ requests: 200, replies: 200 })
  assert.equal((await probe()).shards.length, 3)
  await link.proxies[1].close()
  await assert.rejects(probe(), { name: 'StoreError' })
  assert.equal((await store.probe({ ...CALL, brief: true })).partial, true)
})

for (const fault of ['close', 'hang']) {
  test(`at 60 ms, old and new clients do all their work without a master of each Cluster: ${fault}`, async (t) => {
    const links = await startProxies()
    for (const { proxies } of links) for (const proxy of proxies) proxy.delay({ requests: 30, replies: 30 })
    const open = () => openClusterQuorum(links, { prefix: fault })
    const old = leasesOn(t, await waitForAllVotes(open()))
    await Promise.all(links.map(({ proxies }, index) => proxies[index][fault]()))
    const clients = [old, leasesOn(t, open(), { waitForStore: true })]
    await clients[1].run('first', { waitMs: 20_000 }, () => {})

    const turns = MASTERS.map(async (master) => {
      const log = []
      const work = async ({ fence }) => log.push(fence) && sleep(20).then(() => log.push(fence))
      const takeTurns = async (leases) => {
        for (let turn = 0; turn < 3; turn++) await leases.run(keyOn(master, 'shared'), { waitMs: 40_000 }, work)
      }
      await Promise.all(clients.map(takeTurns))
      assert.deepEqual([new Set(log).size, log], [6, log.toSorted()])
    })
    const ticks = Array.from({ length: 30 }, async (_, tick) => {
      await sleep(tick * 100)
      const calls = await Promise.all(clients.map((leases, i) => leases.tryRun(`call ${tick} ${i}`, () => {})))
      const slots = await Promise.all(clients.map((leases) => leases.once(`job ${tick}`, { slot: 'a' }, () => {})))
      assert.deepEqual([calls.every(({ ran }) => ran), slots.filter(({ ran }) => ran).length], [true, 1])
    })
    await Promise.all([...turns, ...ticks])
    const observer = open()
    t.after(() => observer.close())
    const missing = new RegExp(`master 127.0.0.1:${links[1].ports[1]} .*no vote`)
    await until('the probe names the master', async () => missing.test(await findingsOf(observer).catch(String)))
  })
}

test('masters that restart empty withhold their keys until the lease has ended, and no other keys', async (t) => {
  const ttlMs = RESTART.maxTtlMs
  const open = () => openClusterQuorum(clusters, RESTART)
  const [holder, rival] = [0, 1].map(() => leasesOn(t, open(), { ttlMs, callTimeoutMs: 2_000, waitForStore: true }))
  const key = keyOn(2, 'lost')
  const lease = await holder.acquire(key, { heartbeat: false })
  await Promise.all(clusters.map(({ servers }) => servers[2].kill().then(() => servers[2].start())))
  const order = []
  await Promise.all([
    rival.run(key, { waitMs: 40_000 }, ({ fence }) => order.push({ overlaps: lease.held, rose: fence > lease.fence })),
    sleep(500).then(() => rival.run(keyOn(0, 'other'), { waitMs: 40_000 }, () => order.push('other'))),
  ])
  await lease.release()
  assert.deepEqual(order, ['other', { overlaps: false, rose: true }])
})

test('a lease and its waiter survive the move of their slot in every Cluster', async (t) => {
  const [holder, rival] = [0, 1].map(() => leasesOn(t, openClusterQuorum(clusters), { waitForStore: true }))
  const key = keyOn(0, 'moved')
  const lease = await holder.acquire(key)
  const next = rival.run(key, { waitMs: 25_000 }, ({ fence }) => [lease.held, fence > lease.fence])
  for (const cluster of clusters) {
    const migration = await cluster.migration(slotOfName(key), cluster.servers[1])
    await migration.move(1)
    await lease.renew()
    await until('the slot is empty', async () => (await migration.move()).length === 0)
    await migration.finish()
    assert.equal(await rival.tryAcquire(key), null)
  }
  await lease.renew()
  await lease.release()
  assert.deepEqual(await next, [false, true])
})

test('only a Cluster with replicas warns about failovers', async (t) => {
  const replicated = await redisCluster({ masters: 1 })
  const stores = [clusters, [replicated, ...clusters.slice(1)]].map((members) => openClusterQuorum(members))
  t.after(() => Promise.all(stores.map((store) => store.close())).then(() => replicated.end()))
  assert.doesNotMatch(await findingsOf(await waitForAllVotes(stores[0])), /failover can lose/)
  assert.match(await findingsOf(await waitForAllVotes(stores[1])), /failover can lose/)
})

test('old and new clients agree on the order of the members after a master has been removed', async (t) => {
  const cluster = await redisCluster({ masters: 2, replicas: false, nodeTimeoutMs: 15_000 })
  const ids = await Promise.all(cluster.servers.map((server) => cluster.idOf(server)))
  const [leaving, staying] = ids[0] < ids[1] ? cluster.servers : cluster.servers.toReversed()
  const stores = [0, 1].map(() => clusterMember({ ports: [staying.port] }))
  t.after(() => Promise.all(stores.map((store) => store.close())).then(() => cluster.end()))
  const idOf = async (store) => (await store.probe({ ...CALL, asMember: true })).id
  await idOf(stores[0])
  await leaving.kill()
  await staying.send('CLUSTER', 'FORGET', ids.toSorted()[0])
  assert.equal(await idOf(stores[0]), await idOf(stores[1]))
})
