/** Restart detection, eviction and identity on servers with the restrictions of hosted services. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { createLeases, type Store } from '../../../src/index.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { redisStore } from '../../../src/stores/redis.js'
import { hold, plainClaim } from '../../support/core/claims.js'
import { type RedisContext, redisContext } from '../../support/redis/context.js'
import { now } from '../../support/redis/fixture.js'
import { hostedProxy, type Restrictions } from '../../support/redis/hosted.js'
import { loadDrivers, NEWEST_CLIENTS } from '../../support/servers/redis-clients.js'
import { CLUSTER_CLIENTS } from '../../support/servers/redis-cluster-clients.js'
import { until } from '../../support/waiting/until.js'

const CHECKED = { trustRestart: false, maxTtlMs: 1_000 }
const GRACE_MS = 2_000
const CLOUD = { forbidsInfoInScripts: true, describesDatabase: true }
const call = () => ({ signal: new AbortController().signal })
const attempt = (store: Store) => store.acquire(plainClaim('owner', { ttlMs: 30_000 }), call())

async function behindProxy(redis: RedisContext, restrictions: Restrictions) {
  const { port, close } = await hostedProxy(redis.server.port, restrictions)
  redis.atEnd(close)
  return { port }
}

async function assertGracePeriodAfter(event: () => unknown, store: Store): Promise<void> {
  const startedAt = now()
  await event()
  await until('the lease is granted', async () => (await attempt(store).catch(() => null))?.kind === 'granted')
  // The record has a resolution of one millisecond.
  assert.ok(now() - startedAt >= GRACE_MS - 1, 'granted during the grace period')
}

await loadDrivers()

describe('restricted servers', { concurrency: true }, () => {
  for (const [name, restrictions, hashTag] of [
    ['INFO is forbidden in scripts', CLOUD, false],
    ['INFO describes another shard', { describesDatabase: true, sharded: true }, true],
  ] as const) {
    test(`${name}: data loss and a restart from a snapshot start a grace period`, async (t) => {
      const redis = await redisContext(t)
      const options = { client: await behindProxy(redis, restrictions), store: { ...CHECKED, hashTag } }
      const store = await redis.store(options)
      await assertGracePeriodAfter(() => {}, store)
      assert.equal((await attempt(await redis.store(options))).kind, 'granted', 'a new process does not wait')
      await assertGracePeriodAfter(() => redis.server.send('FLUSHALL'), store)
      await redis.server.send('SAVE')
      await redis.server.kill()
      await assertGracePeriodAfter(() => redis.server.start(), await redis.store(options))
    })
  }

  test('a lease from a snapshot cannot be adopted a second time during the grace period', async (t) => {
    const redis = await redisContext(t)
    const client = await behindProxy(redis, CLOUD)
    const trusting = await redis.store({ client })
    const held = await hold(trusting, plainClaim('detached', { ttlMs: 600_000 }))
    const adopt = async (store: Store, newOwner: string) =>
      store.adopt?.({ ...held, newOwner, life: 'outlives-process', state: '' }, call())
    await redis.server.send('SAVE')
    assert.equal((await adopt(trusting, 'first'))?.kind, 'renewed')
    await redis.server.kill()
    await redis.server.start()
    const store = await redis.store({ client, store: { ...CHECKED, maxTtlMs: 600_000 } })
    await assert.rejects(adopt(store, 'second'), { effect: 'none', message: /grace period/ })
  })

  test("a step back of the server's clock does not prolong the grace period", async (t) => {
    const redis = await redisContext(t, { clock: true })
    const store = await redis.store({ client: await behindProxy(redis, CLOUD), store: CHECKED })
    await attempt(store)
    redis.server.stepClock(-3_600_000)
    const { kind, retryAfterMs } = await attempt(store)
    assert.deepEqual([kind, retryAfterMs], ['not-ready', GRACE_MS])
  })

  test('foreign data in the incarnation record is left unchanged', async (t) => {
    const redis = await redisContext(t)
    await redis.server.send('SET', 'holdfast:incarnation', 'foreign')
    const store = await redis.store({ client: await behindProxy(redis, CLOUD), store: CHECKED })
    await assert.rejects(attempt(store), /valid incarnation record/)
    assert.equal(await redis.server.send('GET', 'holdfast:incarnation'), 'foreign')
  })

  test('shards are reported with and without a grace period', async (t) => {
    const redis = await redisContext(t)
    const client = await behindProxy(redis, { sharded: true })
    for (const trustRestart of [false, true])
      await assert.rejects(attempt(await redis.store({ client, store: { trustRestart } })), /hashTag: true/)
  })

  test('an endpoint in cluster mode works with hashTag or a cluster client', async (t) => {
    const args = ['--cluster-enabled', 'yes', '--cluster-port', `${await freePort()}`]
    const redis = await redisContext(t, { args: [...args, '--cluster-announce-ip', '127.0.0.1'] })
    const { server } = redis
    await server.send('CLUSTER', 'ADDSLOTSRANGE', 0, 16383)
    await until('the cluster is up', async () => `${await server.send('CLUSTER', 'INFO')}`.includes('state:ok'))
    await assert.rejects(attempt(await redis.store()), /cluster client.*hashTag: true/)
    assert.equal((await attempt(await redis.store({ store: { hashTag: true } }))).kind, 'granted')

    const [library = assert.fail('no cluster client')] = CLUSTER_CLIENTS
    const { port } = await behindProxy(redis, CLOUD)
    const client = library.open({ ports: [port], map: { [`127.0.0.1:${server.port}`]: { host: '127.0.0.1', port } } })
    const store = redisStore(client, CHECKED)
    const unchecked = redisStore(client, { serverChecks: false })
    redis.atEnd(() => Promise.all([store.close(), unchecked.close(), library.close(client)]))
    await assertGracePeriodAfter(() => {}, store)
    assert.equal(((await server.send('KEYS', '*:incarnation')) as string[]).length, 64, 'all buckets wait together')
    await server.send('ACL', 'SETUSER', 'default', '-info')
    assert.equal((await attempt(unchecked)).kind, 'granted')
  })

  test('an eviction policy is accepted until the server gets a memory limit', async (t) => {
    const redis = await redisContext(t, { args: ['--maxmemory-policy', 'volatile-lru'] })
    const store = await redis.store()
    assert.equal((await attempt(store)).kind, 'granted')
    await redis.server.send('CONFIG', 'SET', 'maxmemory', '100mb')
    await until('the store refuses', async () => /may evict leases/.test(await attempt(store).then(String, String)))
  })

  test('allowEviction warns once the server evicts', async (t) => {
    const redis = await redisContext(t, { args: ['--maxmemory', '100mb', '--maxmemory-policy', 'volatile-lru'] })
    const codes: string[] = []
    const leases = await redis.leases({ store: { allowEviction: true } }, { onWarning: ({ code }) => codes.push(code) })
    const lease = await leases.acquire('k')
    assert.equal(codes.length, 0)
    await redis.server.send('CONFIG', 'SET', 'maxmemory', 1)
    await until('the lease is evicted', async () => (await leases.inspect('k')) === null)
    await assert.rejects(lease.renew(), { reason: 'missing' })
    await lease.release()
    await until('the store warns', async () => codes.length > 0)
    assert.deepEqual(codes, ['HOLDFAST_REDIS_EVICTING'])
  })

  test('a quorum accepts serverChecks: false only if run_id shows that the members are distinct', async (t) => {
    const [a, b] = await Promise.all([redisContext(t), redisContext(t)])
    const store = { serverChecks: false, trustRestart: false }
    const acquireWith = async (other: Store) => {
      const quorum = quorumStore([await a.store({ store }), other], { allowFewer: true, memberTimeoutMs: 10_000 })
      const leases = createLeases(quorum, { ttlMs: 30_000 })
      await leases.run('k', () => {}).finally(() => leases.close())
    }
    await acquireWith(await b.store({ store }))
    await assert.rejects(acquireWith(await a.store({ store: { ...store, database: 1 } })), /are the same server/)
    const hidden = await b.store({ store, client: await behindProxy(b, { hides: ['run_id'] }) })
    const { findings } = await hidden.probe(call())
    assert.match(findings[0]?.message ?? '', /restart and eviction detection are off/)
    await assert.rejects(acquireWith(hidden), { code: 'ERR_LEASE_UNSAFE', message: /serverChecks: false.*distinct/ })
  })

  test('both drivers connect through a Unix socket', async (t) => {
    const redis = await redisContext(t, { args: ['--unixsocket', 'redis.sock'] })
    const path = `${redis.server.directory}/redis.sock`
    for (const library of NEWEST_CLIENTS) {
      const store = await redis.store({ library, client: { port: 0, also: { path, socket: { path } } } })
      assert.equal(store.location, `redis at ${path}`)
      assert.equal((await attempt(store)).kind, 'granted')
    }
  })
})
