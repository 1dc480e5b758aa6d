/** Leases during Cluster slot migrations, failovers and outages. */

import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { type Lease, StoreUnavailableError, StoreUnsafeError } from '../../../src/index.js'
import { deferred } from '../../../src/util/async.js'
import { findViolations, type ValidityPeriod } from '../../support/checks/validity-periods.js'
import { plainClaim } from '../../support/core/claims.js'
import { relay } from '../../support/network/relay.js'
import { clusterFixture, nameWhere, slotOfName } from '../../support/redis/cluster-fixture.js'
import { captureAcquireError, SECRET } from '../../support/redis/errors.js'
import { waitForLoss } from '../../support/redis/events.js'
import { now, SHORT_TTL, untilQueued } from '../../support/redis/fixture.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'
import { CLUSTER_ACL, MINIMUM_ACL } from '../../support/servers/redis-acl.js'
import { CLIENTS } from '../../support/servers/redis-clients.js'
import { CLUSTER_CLIENTS } from '../../support/servers/redis-cluster-clients.js'
import { until } from '../../support/waiting/until.js'

const call = { signal: new AbortController().signal }
const failOnGrant = () => assert.fail('granted')

const [, IOREDIS = assert.fail('no client'), , NODE_REDIS = assert.fail('no client')] = CLUSTER_CLIENTS

describe('a cluster with replicas', { concurrency: 1 }, async () => {
  const cluster = await redisCluster({ nodeTimeoutMs: 1_500 })
  after(() => cluster.end())

  async function untilReplicated(slot: number): Promise<void> {
    const master = await cluster.masterOf(slot)
    const offset = async (server: RedisServer) =>
      Number(/master_repl_offset:(\d+)/.exec(`${await server.send('INFO', 'replication')}`)?.[1])
    const written = await offset(master)
    await until('the replica has caught up', async () => (await offset(await cluster.replicaOf(master))) >= written)
  }

  const renewAll = (held: readonly Lease[]) =>
    Promise.all(held.map((lease) => until('the new primary renews the lease', () => lease.renew().then(() => true))))

  test('slot migrations under contention preserve leases, exclusion and token order', async () => {
    const fixtures = [IOREDIS, NODE_REDIS, IOREDIS, NODE_REDIS].map((library) => clusterFixture(cluster, library))
    const slot = slotOfName('held')
    const wanted = nameWhere('wanted', (each) => each === slot)
    const periods: ValidityPeriod[] = []
    let done = false
    try {
      const held = await fixtures[0]?.leases.acquire('held')
      assert.ok(held)
      const contenders = fixtures.map(async ({ leases }, i) => {
        while (!done) {
          const lease = await leases.acquire(wanted, { waitMs: 10_000 })
          const from = now()
          await sleep(5)
          assert.ok(lease.held)
          periods.push({ key: wanted, who: `${i}`, fence: lease.fence, from, until: now() })
          await lease.release()
        }
      })
      for (let i = 0; i < 5; i++) {
        const from = await cluster.masterOf(slot)
        const masters = cluster.servers.slice(0, 3)
        const to = masters[(masters.indexOf(from) + 1) % 3]
        assert.ok(to)
        const migration = await cluster.migration(slot, to)
        await sleep(20)
        await migration.move(1)
        await sleep(20)
        await migration.move()
        await migration.finish()
        const served = periods.length
        await until('the key changes hands on the new node', async () => periods.length > served + 4)
      }
      done = true
      await Promise.all(contenders)
      assert.ok(held.held)
      await held.release()
      assert.deepEqual(findViolations(periods), { overlaps: [], fencesOutOfOrder: [] })
      for (const { warnings } of fixtures) assert.deepEqual(warnings, [])
    } finally {
      done = true
      await Promise.all(fixtures.map((fixture) => fixture.end()))
    }
  })

  for (const library of [IOREDIS, NODE_REDIS]) {
    test(`${library.name}: a waiter resubscribes on the new node after a slot migration`, async () => {
      const fixtures = [clusterFixture(cluster, library), clusterFixture(cluster, library, SHORT_TTL)] as const
      const slot = slotOfName('followed')
      try {
        const held = await fixtures[0].leases.acquire('followed')
        const waiting = fixtures[1].leases.acquire('followed')
        await untilQueued(fixtures[0].leases, 'followed')
        const from = await cluster.masterOf(slot)
        const to = cluster.servers.slice(0, 3).find((each) => each !== from)
        assert.ok(to)
        const migration = await cluster.migration(slot, to)
        await migration.move()
        await migration.finish()
        // The waiter's next poll discovers the new node.
        await until('the waiter has subscribed on the new node', async () => {
          const channels = (await to.send('PUBSUB', 'SHARDCHANNELS', 'holdfast:*')) as string[]
          return channels.some((channel) => channel.includes(':turns:'))
        })
        await held.release()
        await (await waiting).release()
        for (const { warnings } of fixtures) assert.deepEqual(warnings, [])
      } finally {
        await Promise.all(fixtures.map((fixture) => fixture.end()))
      }
    })
  }

  test('a replicated lease survives the failure of its master', async () => {
    const fixtures = [IOREDIS, NODE_REDIS].map((library) => clusterFixture(cluster, library, { ttlMs: 30_000 }))
    try {
      const slot = slotOfName('a')
      const names = ['a', nameWhere('b', (each) => each === slot)]
      const held = await Promise.all(fixtures.map(({ leases }, i) => leases.acquire(names[i] ?? '')))
      await untilReplicated(slot)
      const [before] = await Promise.all(fixtures.map(({ store }) => store.probe(call)))
      const { old } = await cluster.failover(slot)
      // A probe can take the slot map from any node.
      for (const server of cluster.servers.filter((each) => each !== old)) {
        await until('the node has learned of the failover', async () =>
          (await cluster.nodes(server)).every(({ port, slots }) => port !== old.port || slots.length === 0),
        )
      }
      await renewAll(held)
      for (const lease of held) assert.ok(lease.held)
      const after = await fixtures[0]?.store.probe(call)
      assert.equal(after?.id, before?.id, 'the same cluster')
      assert.notEqual(after?.incarnation, before?.incarnation, 'the incarnation must change')
      const waiting = fixtures[1]?.leases.acquire('a', { waitMs: 20_000 })
      const [first] = held
      await first?.release()
      const next = await waiting
      assert.ok(next && first && next.fence > first.fence)
      await Promise.all([next.release(), held[1]?.release()])
      for (const { warnings } of fixtures) assert.deepEqual(warnings, [])
      await old.start()
      await cluster.waitUntilSettled()
    } finally {
      await Promise.all(fixtures.map((fixture) => fixture.end()))
    }
  })

  test('leases survive a manual failover and the replacement of a hung master', async () => {
    const fixtures = [IOREDIS, NODE_REDIS].map((library) =>
      clusterFixture(cluster, library, { ttlMs: 30_000, callTimeoutMs: 1_500 }),
    )
    const slot = slotOfName('c')
    const names = ['c', nameWhere('d', (each) => each === slot)]
    let hung: RedisServer | undefined
    try {
      const held = await Promise.all(fixtures.map(({ leases }, i) => leases.acquire(names[i] ?? '')))
      await cluster.manualFailover(slot)
      await cluster.waitUntilSettled()
      hung = await cluster.masterOf(slot)
      hung.pause()
      await cluster.replaced(slot, hung)
      await renewAll(held)
      for (const lease of held) assert.ok(lease.held)
      await held[0]?.release()
      const again = await fixtures[1]?.leases.acquire('c', { waitMs: 20_000 })
      assert.ok(again && held[0] && again.fence > held[0].fence)
      await Promise.all([again.release(), held[1]?.release()])
    } finally {
      hung?.resume()
      await Promise.all(fixtures.map((fixture) => fixture.end()))
      await cluster.waitUntilSettled()
    }
  })

  test('a grant fails if its master is replaced while the reply is under way', async (t) => {
    const claim = plainClaim('overtaken', { ttlMs: 30_000 })
    const slot = slotOfName(claim.key.name)
    const { port } = await cluster.masterOf(slot)
    const [granted, replaced] = [deferred(), deferred()]
    const heldBack = new WeakSet<object>()
    const proxy = await relay(port, (chunk, client) => {
      if (/\n[ga] \d+\r/.test(`${chunk}`)) heldBack.add(client)
      if (!heldBack.has(client)) return void client.write(chunk)
      granted.resolve()
      void replaced.promise.then(() => client.write(chunk))
    })
    const map = { [`127.0.0.1:${port}`]: { host: '127.0.0.1', port: proxy.port } }
    const { store, end } = clusterFixture(cluster, IOREDIS, { client: { map } })
    t.after(() => end().then(proxy.close))
    const grant = store.acquire(claim, call)
    await Promise.race([granted.promise, grant])
    await cluster.manualFailover(slot)
    await cluster.waitUntilSettled()
    // A confirmation from before the failover counts for one second.
    await sleep(1_000)
    replaced.resolve()
    await assert.rejects(grant, { effect: 'unknown', message: /does not list it as a master/ })
  })

  test('an unreplicated lease is lost in a failover, and the next fencing token is higher', async () => {
    const fixture = clusterFixture(cluster, IOREDIS, { ttlMs: 30_000, renewEveryMs: 500 })
    const other = clusterFixture(cluster, NODE_REDIS)
    const replicated = clusterFixture(cluster, IOREDIS, { store: { waitReplicas: 1 } })
    try {
      const slot = slotOfName('lost')
      const name = nameWhere('safe', (each) => each === slot)
      await (await replicated.leases.acquire(name)).release()
      await cluster.stallReplication(slot)
      const refused = await replicated.leases.acquire(name, { waitMs: 0 }).then(failOnGrant, (each) => each)
      assert.match(`${refused}`, /replica/)
      const lease = await fixture.leases.acquire('lost')
      await cluster.failover(slot)
      // A new client refuses a master until the others have heard of its promotion.
      await cluster.waitUntilSettled()
      const next = await other.leases.acquire('lost', { waitMs: 20_000 })
      assert.ok(next.fence > lease.fence)
      assert.match(`${(await waitForLoss(lease)).reason}`, /missing|taken/)
      assert.equal(await lease.release(), 'lost')
      await next.release()
    } finally {
      await Promise.all([fixture.end(), other.end(), replicated.end()])
    }
  })
})

describe('a cluster without replicas', { concurrency: 1 }, async () => {
  const cluster = await redisCluster({ replicas: false, nodeTimeoutMs: 15_000, password: SECRET })
  after(() => cluster.end())
  const client = { password: SECRET }

  test('a wrong password is reported without revealing it', async () => {
    for (const library of [IOREDIS, NODE_REDIS]) {
      const fixture = clusterFixture(cluster, library, { client: { password: `${SECRET}?` } })
      const error = await fixture.leases.acquire('k', { waitMs: 0 }).then(failOnGrant, (each) => each)
      assert.ok(error instanceof StoreUnavailableError, `${error}`)
      assert.match(error.message, /^redis cluster at .* could not acquire "k": .*authentication failed.*\(WRONGPASS /)
      assert.ok(!error.message.includes(SECRET))
      await fixture.end()
    }
  })

  test('the minimum permissions are sufficient, and a missing one is named', async () => {
    const user = { username: 'leases', password: SECRET }
    const permissions = [...MINIMUM_ACL, ...CLUSTER_ACL]
    const grant = (given: readonly string[]) =>
      Promise.all(
        cluster.servers.map((server) => server.send('ACL', 'SETUSER', 'leases', 'reset', 'on', `>${SECRET}`, ...given)),
      )
    await grant(permissions)
    const fixture = clusterFixture(cluster, IOREDIS, { client: user })
    const lease = await fixture.leases.acquire('restricted')
    const waiting = fixture.leases.acquire('restricted', { waitMs: 20_000 })
    const names = []
    for await (const { key } of fixture.leases.list()) names.push(key)
    assert.deepEqual(names, ['restricted'])
    await lease.release()
    await (await waiting).release()
    await fixture.end()
    for (const missing of ['+cluster|slots', '+cluster|info']) {
      await grant(permissions.filter((permission) => permission !== missing))
      const restricted = clusterFixture(cluster, NODE_REDIS, { client: user })
      const error = await restricted.leases.acquire('restricted', { waitMs: 0 }).then(failOnGrant, (each) => each)
      assert.match(`${error}`, /permission denied for CLUSTER\|(?:SLOTS|INFO) /)
      await restricted.end()
    }
  })

  test('a client of the wrong topology is rejected', async () => {
    const [DRIVER = assert.fail('no client')] = CLIENTS
    const error = await captureAcquireError(DRIVER, { port: cluster.ports[0] ?? 0, password: SECRET })
    assert.ok(error instanceof StoreUnsafeError, `${error}`)
    assert.match(error.message, /is a Redis Cluster node .* Use a cluster client/)
    const single = await redisServer()
    const fixture = clusterFixture({ ports: [single.port] }, IOREDIS)
    const mismatch = await fixture.leases.acquire('k', { waitMs: 0 }).then(failOnGrant, (each) => each)
    assert.ok(mismatch instanceof StoreUnsafeError, `${mismatch}`)
    assert.match(mismatch.message, /is not a Redis Cluster node .* Use a single-server client/)
    await fixture.end()
    await single.end()
  })

  test('only the keys of failed nodes become unavailable', async () => {
    const fixtures = [IOREDIS, NODE_REDIS].map((library) => clusterFixture(cluster, library, { client }))
    try {
      const master = await cluster.masterOf(slotOfName('x'))
      const [first, last] = (await cluster.nodes(master)).find(({ port }) => port === master.port)?.slots[0] ?? [0, 0]
      const elsewhere = nameWhere('y', (slot) => slot < first || slot > last)
      for (const { leases } of fixtures) await (await leases.acquire('x')).release()
      await master.kill()
      for (const { leases } of fixtures) {
        await (await leases.acquire(elsewhere, { waitMs: 1_000 })).release()
        const error = await leases.acquire('x', { waitMs: 0 }).then(failOnGrant, (each) => each)
        assert.ok(error instanceof StoreUnavailableError, `${error}`)
        assert.match(error.message, /could not acquire "x": /)
      }
      await Promise.all(cluster.servers.map((server) => server.kill()))
      for (const { leases } of fixtures) {
        const error = await leases.acquire(elsewhere, { waitMs: 0 }).then(failOnGrant, (each) => each)
        assert.ok(error instanceof StoreUnavailableError, `${error}`)
      }
    } finally {
      await Promise.all(fixtures.map((fixture) => fixture.end()))
    }
  })
})
