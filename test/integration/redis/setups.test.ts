/** Application and hosting setups: selected databases, drivers, proxies, credentials, and process lifetime. */
import assert from 'node:assert/strict'
import { fork } from 'node:child_process'
import { once } from 'node:events'
import { type AddressInfo, connect, createServer, type Socket } from 'node:net'
import { after, describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { MASTER, sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { createLeases } from '../../../src/index.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import { plainClaim } from '../../support/core/claims.js'
import { redisContext } from '../../support/redis/context.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'
import {
  CLIENTS,
  type ClientLibrary,
  type ClientOptions,
  IOREDIS,
  NEWEST_CLIENTS,
  NODE_REDIS,
  type TestClient,
} from '../../support/servers/redis-clients.js'
import { CLUSTER_CLIENTS } from '../../support/servers/redis-cluster-clients.js'
import { SENTINEL_CLIENTS } from '../../support/servers/redis-sentinel-clients.js'
import { until } from '../../support/waiting/until.js'

const [server, cluster, set] = await Promise.all([
  redisServer(),
  redisCluster({ replicas: false, nodeTimeoutMs: 15_000 }),
  sentinelSet({ downAfterMs: 30_000 }),
])
after(() => Promise.all([server.end(), cluster.end(), set.end()]))
const call = () => ({ signal: new AbortController().signal })

interface Client extends TestClient {
  readonly options: { password: string; sentinelPassword: string; redisOptions: { password: string } }
  select(database: number): Promise<unknown>
  ping(): Promise<unknown>
}

async function openClient(t: TestContext, library: ClientLibrary, options: Partial<ClientOptions> = {}) {
  const client = await library.open({ port: server.port, ...options })
  t.after(() => library.close(client))
  return client as Client
}

function openLeases(t: TestContext, client: TestClient, options: RedisOptions = {}) {
  const warnings: string[] = []
  const store = redisStore(client, { trustRestart: true, ...options })
  const leases = createLeases(store, {
    ttlMs: 30_000,
    callTimeoutMs: 15_000,
    onWarning: ({ code, message }) => void warnings.push(`${code} ${message}`),
  })
  t.after(() => leases.close())
  return { leases, store, warnings }
}

async function isStoredIn(target: RedisServer, database: number, key: string): Promise<boolean> {
  const script = 'redis.call("SELECT", ARGV[1]) return redis.call("EXISTS", KEYS[1])'
  return (await target.send('EVAL', script, 1, `holdfast:lease:default:${key}`, database)) === 1
}

/** Listens on a free port, and hands each connection to `relay` together with a connection to the shared server. */
async function startProxy(t: TestContext, relay: (client: Socket, upstream: Socket) => void): Promise<number> {
  const proxy = createServer((client) => {
    const upstream = connect(server.port, '127.0.0.1').on('error', () => {})
    client.on('error', () => {}).on('close', () => upstream.destroy())
    relay(client, upstream)
  }).listen(0, '127.0.0.1')
  t.after(() => void proxy.close())
  await once(proxy, 'listening')
  return (proxy.address() as AddressInfo).port
}

const SELECTED = { code: 'ERR_LEASE_UNSAFE', message: /selected database 8, .* in database 0, .*pass database: 0 to/ }

describe('databases', () => {
  for (const library of CLIENTS) {
    test(`${library.name}: select() is refused before the first lease, and never afterwards`, async (t) => {
      const client = await openClient(t, library)
      const { leases, warnings } = openLeases(t, client)
      await client.select(8)
      for (const key of ['a', 'b']) await assert.rejects(leases.acquire(key), SELECTED)
      await client.select(0)
      await leases.run('a', () => client.select(8))
      await leases.run('b', async () => assert.ok(await isStoredIn(server, 0, 'b')))
      assert.deepEqual(warnings, [])
    })

    test(`${library.name}: the database option overrides select() and the URL`, async (t) => {
      await server.send('ACL', 'SETUSER', 'app', 'on', '>secret', '~*', '&*', '+@all')
      const login = { username: 'app', password: 'secret', database: 8 }
      const configured = await openClient(
        t,
        library,
        library.name.startsWith('ioredis') ? login : { also: { url: server.url(login) } },
      )
      const selecting = await openClient(t, library)
      await selecting.select(3)
      const [plain, eight, zero] = [
        openLeases(t, configured),
        openLeases(t, selecting, { database: 8 }),
        openLeases(t, configured, { database: 0 }),
      ]
      await plain.leases.run('k', async () => {
        assert.equal(await eight.leases.tryAcquire('k'), null)
        await zero.leases.run('k', { waitMs: 0 }, async () => assert.ok(await isStoredIn(server, 0, 'k')))
      })
      assert.match(`${await server.send('CLIENT', 'LIST')}`, / db=0 .*cmd=eval.* user=app/)
      assert.equal(eight.store.location, plain.store.location)
      assert.deepEqual([...plain.warnings, ...eight.warnings, ...zero.warnings], [])
    })
  }

  test('node-redis: a database of NaN, as from a variable that is not set, is database 0', async (t) => {
    const { leases, warnings } = openLeases(t, await openClient(t, NODE_REDIS, { also: { database: Number.NaN } }))
    await leases.run('k', async () => assert.ok(await isStoredIn(server, 0, 'k')))
    assert.deepEqual(warnings, [])
  })

  test('node-redis: leases work while the client is blocked', async (t) => {
    const client = (await openClient(t, NODE_REDIS)) as Client & { blPop(key: string, s: number): Promise<unknown> }
    const blocked = client.blPop('list', 0)
    await openLeases(t, client).leases.run('k', () => server.send('RPUSH', 'list', 'item'))
    await blocked
  })

  test('node-redis: leases work if CLIENT INFO is forbidden', async (t) => {
    await server.send('ACL', 'SETUSER', 'limited', 'on', '>secret', '~*', '&*', '+@all', '-client|info')
    const client = await openClient(t, NODE_REDIS, { username: 'limited', password: 'secret' })
    assert.equal(await openLeases(t, client).leases.run('k', () => client.ping()), 'PONG')
  })

  for (const library of SENTINEL_CLIENTS) {
    test(`${library.name}: Sentinel`, async (t) => {
      const client = library.open({ sentinels: set.addresses }) as Client
      t.after(() => library.close(client))
      const pinned = openLeases(t, client, { database: 5 })
      await pinned.leases.run('k', async () => assert.ok(await isStoredIn(await set.master(), 5, 'k')))
      // With node-redis the store is given options, so there is no client that could select a database.
      if (!library.name.startsWith('ioredis')) return
      await client.select(8)
      await assert.rejects(openLeases(t, client).leases.acquire('k'), SELECTED)
    })
  }

  test('invalid options are rejected', async (t) => {
    const client = await openClient(t, IOREDIS)
    for (const database of [-1, 1.5, Number.NaN])
      assert.throws(() => redisStore(client, { database }), /RangeError.*database must be/)
    assert.throws(() => redisStore(client, { database: '8' as never }), /TypeError.*database must be/)
    assert.throws(() => redisStore(client, { connectTimeoutMs: 0 }), /RangeError.*connectTimeoutMs must be/)
    for (const library of CLUSTER_CLIENTS) {
      const clustered = library.open({ ports: cluster.ports })
      assert.throws(() => redisStore(clustered, { database: 8 }), /RangeError.*database must be 0 on a Redis Cluster/)
      assert.equal(openLeases(t, clustered, { database: 0 }).store.name, 'redis')
    }
  })
})

for (const library of CLUSTER_CLIENTS) {
  test(`${library.name}: a lease passes from its holder to a waiter`, async (t) => {
    const client = library.open({ ports: cluster.ports })
    const [one, two] = [openLeases(t, client), openLeases(t, client)]
    const first = await one.leases.acquire('k')
    const waiting = two.leases.acquire('k')
    await until('the waiter is queued', async () => (await one.leases.inspect('k'))?.waiters?.length === 1)
    await two.store.watch?.(plainClaim('watcher'), () => {}, call())
    await first.release()
    const next = await waiting
    assert.ok(next.fence > first.fence)
    assert.equal(await next.release(), 'released')
  })
}

test('a hidden eviction policy causes one warning, unless allowEviction is set', async (t) => {
  const port = await startProxy(t, (client, upstream) => {
    client.pipe(upstream).on('data', (data) => client.write(`${data}`.replace('maxmemory_policy', 'x'.repeat(16))))
  })
  const client = await openClient(t, IOREDIS, { port })
  const [plain, allowed] = [openLeases(t, client), openLeases(t, client, { allowEviction: true })]
  for (const { leases, store } of [plain, allowed]) await leases.run('k', () => store.probe(call()))
  assert.match(plain.warnings.join('\n'), /^HOLDFAST_REDIS_EVICTION_UNKNOWN .*turn-off-eviction.*$/)
  assert.deepEqual(allowed.warnings, [])
})

test('a keyPrefix is refused on Sentinel and Cluster until prefix is set', async (t) => {
  const keyPrefix = 'app:'
  for (const [library, options] of [
    [SENTINEL_CLIENTS[1], { sentinels: set.addresses, keyPrefix }],
    [CLUSTER_CLIENTS[1], { ports: cluster.ports, keyPrefix }],
  ]) {
    const client = library.open(options)
    t.after(() => library.close(client))
    await assert.rejects(openLeases(t, client).leases.acquire('k'), { code: 'ERR_LEASE_UNSAFE', message: /keyPrefix/ })
    await openLeases(t, client, { prefix: 'holdfast' }).leases.run('prefixed', () => {})
  }
})

test('evictions under a hidden policy stop only the acquisitions of a new process', async (t) => {
  let hasEvicted = false
  const port = await startProxy(t, (client, upstream) => {
    client.pipe(upstream).on('data', (data) => {
      const text = `${data}`.replace('maxmemory_policy', 'x'.repeat(16))
      client.write(hasEvicted ? text.replace('evicted_keys:0', 'evicted_keys:7') : text)
    })
  })
  const client = await openClient(t, IOREDIS, { port })
  const running = openLeases(t, client)
  const token = await (await running.leases.acquire('detached')).detach()
  hasEvicted = true
  await running.store.probe(call())
  await running.leases.run('k', () => {})
  assert.match(running.warnings.join('\n'), /HOLDFAST_REDIS_EVICTING/)

  const fresh = openLeases(t, client)
  const message = /hides its eviction policy and has evicted keys \(INFO: evicted_keys:7\).*allowEviction/
  await assert.rejects(fresh.leases.acquire('k'), { code: 'ERR_LEASE_UNSAFE', message })
  assert.deepEqual(fresh.warnings, [])
  const adopted = await fresh.leases.adopt(token)
  await adopted.renew()
  assert.equal(await adopted.release(), 'released')
  await openLeases(t, client, { allowEviction: true }).leases.run('k', () => {})
})

test('new connections use a rotated password', async (t) => {
  const servers = [server, ...cluster.servers]
  const setPassword = (password: string) =>
    Promise.all(
      servers.map((each) => each.send('ACL', 'SETUSER', 'rotated', 'reset', 'on', `>${password}`, '~*', '&*', '+@all')),
    )
  await setPassword('old')
  const login = { username: 'rotated', password: 'old' }
  const singles = await Promise.all(CLIENTS.slice(0, 3).map((library) => openClient(t, library, login)))
  const clustered = CLUSTER_CLIENTS[1]?.open({ ports: cluster.ports, ...login }) as Client
  const all = [...singles, clustered].map((client) => openLeases(t, client).leases)
  await setPassword('new')
  for (const client of singles) client.options.password = 'new'
  clustered.options.redisOptions.password = 'new'
  for (const leases of all) assert.equal(await leases.run('k', async () => 'ran'), 'ran')
})

for (const library of SENTINEL_CLIENTS.slice(0, 2))
  test(`${library.name}: the store reconnects with a rotated sentinelPassword`, async (t) => {
    const setPassword = async (password: string) => {
      for (const sentinel of set.sentinels) {
        await sentinel.send('ACL', 'SETUSER', 'rotated', 'reset', 'on', `>${password}`, '&*', '+@all')
        await sentinel.send('CLIENT', 'KILL', 'USER', 'rotated')
      }
    }
    await setPassword('old')
    const client = library.open({ sentinels: set.addresses, sentinelPassword: 'old' }) as Client
    Object.assign(client.options, { sentinelUsername: 'rotated' })
    const { leases } = openLeases(t, client)
    const lock = (key: string) => leases.run(key, { waitMs: 15_000 }, async () => 'ran')
    assert.equal(await lock('before'), 'ran')
    await setPassword('new')
    client.options.sentinelPassword = 'new'
    await (await set.master()).send('CLIENT', 'KILL', 'TYPE', 'normal')
    assert.equal(await lock('after'), 'ran')
  })

test('connections that are being opened survive a blocked event loop', async (t) => {
  const clients = [
    ...(await Promise.all(NEWEST_CLIENTS.map((library) => openClient(t, library)))),
    SENTINEL_CLIENTS[1]?.open({ sentinels: set.addresses }) as Client,
    CLUSTER_CLIENTS[1]?.open({ ports: cluster.ports.slice(0, 1) }) as Client,
  ]
  const calls = clients.flatMap((client) => {
    // After the block, the connections get half of this time again.
    const { store } = openLeases(t, client, { connectTimeoutMs: 10_000 })
    return [store.probe(call()), store.watch?.(plainClaim('owner'), () => {}, call())]
  })
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 10_500)
  assert.deepEqual(
    (await Promise.allSettled(calls)).filter(({ status }) => status === 'rejected'),
    [],
  )
})

describe('slow and failed connections', { concurrency: true }, () => {
  test('connectTimeoutMs allows for a slow credentials provider', async (t) => {
    const credentials = () => sleep(2_500, { username: 'default', password: 'any' })
    const also = { credentialsProvider: { type: 'async-credentials-provider', credentials } }
    const client = await openClient(t, NODE_REDIS, { connect: false, also })
    const { leases } = openLeases(t, client, { connectTimeoutMs: 20_000 })
    assert.equal(await leases.run('slow', async () => 'ran'), 'ran')
  })

  for (const library of CLIENTS) {
    test(`${library.name}: a stalled TLS handshake is closed at the connect timeout`, async (t) => {
      let closed = false
      const port = await startProxy(t, (socket) => {
        socket.resume().on('close', () => {
          closed = true
        })
      })
      const client = await openClient(t, library, {
        port,
        tls: { ca: '' },
        connect: false,
        also: { lazyConnect: true },
      })
      await assert.rejects(openLeases(t, client, { connectTimeoutMs: 500 }).store.probe(call()), /within 500 ms/)
      await until('the socket is closed', async () => closed)
    })
  }

  test('an unsafe server is reported as unsafe even if connecting takes more than a second', async (t) => {
    const redis = await redisContext(t, { args: ['--maxmemory', '100mb', '--maxmemory-policy', 'allkeys-lru'] })
    const credentials = () => sleep(1_100, { username: 'default', password: 'any' })
    const also = { credentialsProvider: { type: 'async-credentials-provider', credentials } }
    const leases = await redis.leases({ library: NODE_REDIS, client: { also } })
    await assert.rejects(leases.tryAcquire('k'), { code: 'ERR_LEASE_UNSAFE' })
  })

  test('resubscribing backs off if every connection is dropped after login', async (t) => {
    const subscribedAt: number[] = []
    const port = await startProxy(t, (client, upstream) => {
      client.pipe(upstream).on('data', (data) => {
        if (!data.includes('subscribe')) return void client.write(data)
        subscribedAt.push(performance.now())
        client.end(data)
      })
    })
    const { store } = openLeases(t, await openClient(t, IOREDIS, { port }))
    await store.watch?.(plainClaim('owner'), () => {}, call())
    await until('the delay has grown', async () => subscribedAt.some((at, i) => at - (subscribedAt[i - 1] ?? at) > 800))
    assert.ok(subscribedAt.length < 20, `${subscribedAt.length} subscriptions`)
  })

  async function assertExits(
    scenario: 'probe' | 'watch' | 'renew',
    options: object,
    injectFault: () => unknown,
  ): Promise<void> {
    const script = new URL('../../support/children/redis-idle.js', import.meta.url)
    const child = fork(script, [scenario, JSON.stringify(options)], { execArgv: [], timeout: 25_000 })
    child.once('message', async () => {
      await injectFault()
      child.send('continue')
    })
    assert.deepEqual(await once(child, 'exit'), [0, null])
  }

  test('an idle process exits although the server never replies to an abandoned request', async (t) => {
    const { server } = await redisContext(t)
    await assertExits('probe', { port: server.port }, () => server.pause())
  })

  test('a process stays alive for an awaited renewal on a stalled connection, and exits afterwards', async (t) => {
    const { server } = await redisContext(t)
    await assertExits('renew', { port: server.port }, () => server.pause())
  })

  test('an idle process exits while it is resubscribing to a dead server', async (t) => {
    const { server } = await redisContext(t)
    await assertExits('watch', { port: server.port }, () => server.kill())
  })

  test('an idle process exits although one sentinel is unresponsive', () =>
    assertExits('probe', { sentinels: set.addresses, name: MASTER }, () => set.sentinels[0]?.pause()))
})
