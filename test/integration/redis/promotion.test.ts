/** The wait after a promotion. `grant-routes.test.ts` checks it on every route to a grant. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { DURABLE_ARGS } from '../../../lab/torture/servers/redis.js'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { MASTER, sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { BUCKET_SLOTS, bucketOf, TAGS } from '../../../src/stores/redis/cluster/slots.js'
import { redisStore } from '../../../src/stores/redis.js'
import { HISTORY_SUFFIX } from '../../../src/util/reserved-names.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { newKey } from '../../support/checks/grant-routes.js'
import { assertLearnsInTime, movable } from '../../support/checks/long-lease.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { RedisContext } from '../../support/redis/context.js'
import { now } from '../../support/redis/fixture.js'
import {
  ask,
  assertWaits,
  backdate,
  CHECKED,
  call,
  follow,
  LONGEST,
  pair,
  promotionTests,
  RECORD,
  untilRecheck,
  untilSynced,
} from '../../support/redis/promotion.js'
import { establishedRedis } from '../../support/servers/redis.js'
import { MINIMUM_ACL } from '../../support/servers/redis-acl.js'
import { CLUSTER_CLIENTS } from '../../support/servers/redis-cluster-clients.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()

describe('a promotion', { concurrency: 4 }, () => {
  test('Sentinel: a call that does not wait for held keys outlasts a lost lease, and then runs', async (t) => {
    const set = await sentinelSet({ args: DURABLE_ARGS, downAfterMs: 30_000 })
    t.after(() => set.end())
    const old = await set.master()
    await old.send('MSET', 'holdfast:fence', 1, 'holdfast:born', '0'.repeat(40))
    for (const server of set.servers) if (server !== old) await untilSynced(server, old)
    const url = `redis+sentinel://${set.addresses.map(({ host, port }) => `${host}:${port}`)}/${MASTER}`
    const [holder, nightly] = [await connect(url, { onWarning() {} }), await connect(url, { onWarning() {} })]
    t.after(() => Promise.allSettled([holder.close(), nightly.close()]))
    await set.stallReplication()
    const lost = await holder.acquire('k')
    // After a stall, the sentinel can find its information about the replicas too old, and give up.
    const [sentinel] = set.sentinels
    let failovers = 0
    await until('a replica is promoted', async () => {
      if (failovers < sentinel.log.split('-failover-abort').length)
        failovers += await sentinel.send('SENTINEL', 'FAILOVER', MASTER).then(
          () => 1,
          () => 0,
        )
      return sentinel.log.includes('+promoted-slave')
    })
    await set.replaced(old)
    await old.kill()
    const from = now()
    const next = await nightly.tryAcquire('k')
    assert.ok(next && now() - from > 10_000, 'the key was granted early, or not at all')
    assert.equal(lost.held, false)
  })

  test("Cluster: all of the promoted master's buckets wait together, and no others do", async (t) => {
    const cluster = await redisCluster({ nodeTimeoutMs: 30_000 })
    t.after(() => cluster.end())
    const library = CLUSTER_CLIENTS[1]
    const client = library.open({ ports: cluster.servers.map(({ port }) => port) })
    const store = redisStore(client, { maxTtlMs: 1_000, connectTimeoutMs: 10_000 })
    t.after(() => store.close().then(() => library.close(client)))
    const keyIn = (bucket: number) => {
      for (let key = newKey(); ; key = newKey()) if (bucketOf(key) === bucket) return key
    }
    const askIn = (bucket: number) => ask(store, { key: keyIn(bucket), ttlMs: 1_000 })
    const untilGranted = (bucket: number) => until('it grants', async () => (await askIn(bucket)).kind === 'granted')
    const recordOf = (bucket: number) => `holdfast:{${TAGS[bucket]}}:promotion`
    for (const bucket of [0, 63]) await untilGranted(bucket)

    // The second promotion is that of a server to which the store is already connected.
    for (let round = 0; round < 2; round++) {
      const { next } = await cluster.manualFailover(BUCKET_SLOTS[0] as number)
      await cluster.waitUntilSettled()
      await until('the restart grace period is over', async () => {
        const outcome = await askIn(0)
        assert.notEqual(outcome.kind, 'granted')
        return outcome.kind === 'not-ready' && /promoted/.test(outcome.why)
      })
      const [, id] = /master_replid:(\w+)/.exec(`${await next.send('INFO')}`) ?? []
      await until('an idle bucket has begun its wait', async () =>
        `${await next.send('GET', recordOf(1))}`.endsWith(`${id}`),
      )
      assert.equal((await askIn(63)).kind, 'granted')
      await backdate(next, 31_000, recordOf(0))
      assert.equal((await askIn(0)).kind, 'granted')
      // A bucket that moves to this master later has no record of the promotion.
      await next.send('DEL', recordOf(2))
      await untilRecheck()
      assert.equal((await askIn(2)).kind, 'granted')
    }
  })

  test('with a raised max-ttl, the holder of the first long lease learns of its loss within the wait', async (t) => {
    const { old, next, promote } = await pair(t)
    const options = { store: { trustRestart: false, maxTtlMs: 180_000 } }
    const { store, moveTo } = movable(await old.store(options))
    const [promoted, other] = [await next.store(options), await next.store(options)]
    // The first request that the server gets starts the wait.
    await promote()
    await assertLearnsInTime(store, other, async () => moveTo(promoted))
  })

  promotionTests('a plain replica')

  test('every route records the longest TTL, and a lease with the default TTL runs no command for that', async (t) => {
    const redis = new RedisContext(await establishedRedis())
    t.after(() => redis.end())
    const store = await redis.store(CHECKED)
    const recorded = () => redis.server.send('GET', LONGEST)
    const key = newKey()
    await ask(store, { key, ttlMs: 10_000 })
    await redis.server.send('CONFIG', 'RESETSTAT')
    for (let i = 0; i < 10; i++) await ask(store, { key: { ...key, name: `${i}` }, ttlMs: 10_000, minHoldMs: 30_000 })
    const stats = `${await redis.server.send('INFO', 'commandstats')}`
    // Each grant reads the counter, and each check of the role reads the promotion's record.
    const count = (name: string) => Number(new RegExp(`cmdstat_${name}:calls=(\\d+)`).exec(stats)?.[1] ?? 0)
    assert.ok(count('get') <= 10 + count('info'), stats)
    for (const command of [['doctor'], ['tune', '--duration', '1s'], ['run', 'k', '--', 'true']])
      assert.equal((await cli.run(command, { env: { HOLDFAST_STORE: redis.server.url() } })).code, 0)
    assert.equal(await recorded(), null)

    await ask(store, { ttlMs: 12_000 })
    assert.equal(await recorded(), 'hf1 13000')
    await Promise.all([1_000, 15_000, 14_000].map((ttlMs) => ask(store, { ttlMs })))
    assert.equal(await recorded(), 'hf1 16000')
    await ask(store, { key, ttlMs: 10_000, lockDelayMs: 10_000, queue: true })
    assert.equal(await recorded(), 'hf1 21000')
    await ask(await redis.store({ store: { trustRestart: false, plainKey: () => 'k' } }))
    assert.equal(await recorded(), 'hf1 31000')
  })

  test('foreign data in place of the longest TTL is left unchanged, and stands for the longest wait', async (t) => {
    const { old, next, promote } = await pair(t)
    await promote()
    await old.server.send('SET', LONGEST, '5')
    await next.server.send('LPUSH', LONGEST, 'theirs')
    assert.equal((await ask(await old.store(CHECKED))).kind, 'granted')
    assert.equal(await old.server.send('GET', LONGEST), '5')
    const store = await next.store(CHECKED)
    assertWaits(await ask(store, { ttlMs: 1_000 }))
    await backdate(next.server, 11_000)
    assertWaits(await ask(store, { ttlMs: 1_000 }), 20_000)
  })

  test("the wait follows the caller's TTL and lock delay, also with a plain key and the minimum ACL", async (t) => {
    const { next, promote } = await pair(t)
    await next.server.send('ACL', 'SETUSER', 'app', 'on', '>secret', '~k', '+config|get', ...MINIMUM_ACL)
    await promote()
    const client = { username: 'app', password: 'secret' }
    const store = await next.store({ client, store: { trustRestart: false, plainKey: () => 'k' } })
    assertWaits(await ask(store, { ttlMs: 1_000 }), 11_000)
    assertWaits(await ask(store, { ttlMs: 15_000, lockDelayMs: 1_000 }), 17_000)
    assert.equal(await next.server.send('EXISTS', 'k'), 0)
    await backdate(next.server, 11_000)
    assertWaits(await ask(store, { ttlMs: 30_000 }), 20_000)
    assertWaits(await ask(store, { ttlMs: 1_000, lockDelayMs: 29_000, queue: true }), 20_000)
    assert.equal((await ask(store, { ttlMs: 10_000, minHoldMs: 30_000 })).kind, 'granted')
    // That grant does not end the wait of other callers.
    assertWaits(await ask(store, { ttlMs: 30_000 }))
  })

  test('a client that knew the server as a replica waits, also at a 60 ms round trip', async (t) => {
    const { next, promote } = await pair(t)
    const proxy = await tcpProxy({ port: next.server.port, latencyMs: 60 })
    t.after(() => proxy.close())
    const store = await next.store({ ...CHECKED, client: { port: proxy.port } })
    await assert.rejects(ask(store), /is a replica/)
    await promote()
    await store.probe(call)
    assertWaits(await ask(store))
  })

  test('a restart does not end the wait, and trustRestart and the trial of check() skip it', async (t) => {
    const { next, promote } = await pair(t)
    await until('the replica has its data on disk', async () =>
      /aof_rewrite_in_progress:0\s+aof_rewrite_scheduled:0/.test(`${await next.server.send('INFO')}`),
    )
    await promote()
    assert.equal((await ask(await next.store())).kind, 'granted')
    assertWaits(await ask(await next.store(CHECKED)))
    await next.server.kill()
    await next.server.start()
    const store = await next.store(CHECKED)
    assertWaits(await ask(store))
    const trial = { owner: 'trial.1', purpose: 'grace-trial' }
    assert.equal((await ask(store, trial)).kind, 'granted')
  })

  test('a running job records its end during the wait', async (t) => {
    const { next, old, promote } = await pair(t)
    const store = await old.store(CHECKED)
    const leases = createLeases(store, { onWarning() {} })
    t.after(() => leases.close())
    await leases.once('report', { slot: 'today' }, async () => {
      await untilSynced(next.server, old.server)
      await promote()
      await follow(old.server, next.server)
      await old.server.send('REPLICAOF', 'NO', 'ONE')
      await untilRecheck()
      assertWaits(await ask(store))
    })
    const history = { key: { ...newKey(), name: `other${HISTORY_SUFFIX}` }, label: HISTORY_SUFFIX }
    assert.equal((await ask(store, history)).kind, 'granted')
    assertWaits(await ask(store, { ttlMs: 1_000 }))
  })

  test('FLUSHALL does not start the wait again, even for a new store', async (t) => {
    const { next, promote } = await pair(t)
    await promote()
    assertWaits(await ask(await next.store(CHECKED)))
    await backdate(next.server, 11_000)
    for (let tests = 0; tests < 3; tests++) {
      const store = await next.store(CHECKED)
      assert.equal((await ask(store, { ttlMs: 1_000 })).kind, 'granted')
      assertWaits(await ask(store), 20_000)
      await next.server.send('FLUSHALL')
      // The server is new, so a store would otherwise observe a restart grace period.
      await next.server.send('MSET', 'holdfast:fence', 1, 'holdfast:born', '0'.repeat(40))
    }
  })

  test('doctor names the promotion as the reason for the wait', async (t) => {
    const { next, promote } = await pair(t)
    await promote()
    const { code, stdout } = await cli.run(['doctor'], { env: { HOLDFAST_STORE: next.server.url() } })
    assert.equal(code, 0)
    assert.match(stdout, /not ready until.*warning: [^\n]*was promoted/s)
  })

  test('foreign data in the record is named and left unchanged', async (t) => {
    const { old, next, promote } = await pair(t)
    await promote()
    for (const { server } of [old, next]) await server.send('LPUSH', RECORD, 'theirs')
    assert.equal((await ask(await old.store(CHECKED))).kind, 'granted')
    await assert.rejects(
      ask(await next.store(CHECKED)),
      /"holdfast:promotion" does not contain a valid promotion record/,
    )
    assert.deepEqual(await next.server.send('LRANGE', RECORD, 0, -1), ['theirs'])
  })

  test('a quorum waits only if it needs the promoted member', async (t) => {
    const { old, next, promote } = await pair(t)
    const third = new RedisContext(await establishedRedis())
    t.after(() => third.end())
    await promote()
    const members = await Promise.all([old, next, third].map((each) => each.store(CHECKED)))
    const store = quorumStore(members, { memberTimeoutMs: 5_000 })
    t.after(() => store.close())
    assert.equal((await ask(store)).kind, 'granted')
    await third.server.kill()
    assertWaits(await ask(store))
  })

  test('a server that was never promoted gets no record, and is rarely asked about its role', async (t) => {
    const redis = new RedisContext(await establishedRedis())
    t.after(() => redis.end())
    await redis.server.send('REPLICAOF', 'NO', 'ONE')
    const store = await redis.store(CHECKED)
    await ask(store)
    await redis.server.send('CONFIG', 'RESETSTAT')
    const from = now()
    for (let i = 0; i < 100; i++) assert.equal((await ask(store)).kind, 'granted')
    const stats = `${await redis.server.send('INFO', 'commandstats')}`
    const count = (name: string) => Number(new RegExp(`cmdstat_${name}:calls=(\\d+)`).exec(stats)?.[1] ?? 0)
    assert.equal(count('evalsha'), 100)
    assert.ok(count('info') <= (now() - from) / 50 + 2, `${count('info')} calls of INFO`)
    assert.equal(await redis.server.send('EXISTS', RECORD), 0)
  })
})
