/** Work gets done despite a wrong clock, a frozen process, distance, and a replica behind the master's address. */
import assert from 'node:assert/strict'
import { after, describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { createLeases, systemEnvironment } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { type TcpProxy, tcpProxy } from '../../../src/verification/faults/index.js'
import { routingProxy } from '../../../src/verification/faults/tcp-proxy.js'
import {
  checkDistantLoad,
  checkThaw,
  checkUnsentAcquire,
  type OpenStore,
} from '../../support/checks/liveness-checks.js'
import { startNodeProxies } from '../../support/redis/cluster-fixture.js'
import { redisContext } from '../../support/redis/context.js'
import { loadDrivers, NEWEST_CLIENTS } from '../../support/servers/redis-clients.js'
import { CLUSTER_CLIENTS } from '../../support/servers/redis-cluster-clients.js'
import { SENTINEL_CLIENTS } from '../../support/servers/redis-sentinel-clients.js'
import { until } from '../../support/waiting/until.js'

await loadDrivers()
const system = systemEnvironment()

const proxies: TcpProxy[] = []
after(() => Promise.all(proxies.map((proxy) => proxy.close())))

async function proxyTo(port: number): Promise<TcpProxy> {
  const proxy = await tcpProxy({ port })
  proxies.push(proxy)
  return proxy
}

describe('a client whose clock is wrong', () => {
  /** A new process whose clock is `offByMs` from that of a server that reports `uptimeMs`. */
  async function tryOnce(t: TestContext, uptimeMs: number, offByMs: number) {
    const redis = await redisContext(t, { clock: true })
    redis.server.stepClock(uptimeMs)
    await until('the uptime has grown', async () => {
      const seconds = /uptime_in_seconds:(\d+)/.exec(`${await redis.server.send('INFO')}`)?.[1]
      return Number(seconds) * 1000 >= uptimeMs
    })
    const clock = {
      now: () => system.clock.now(),
      wall: () => system.clock.wall() + uptimeMs + offByMs,
      timer: system.clock.timer.bind(system.clock),
    }
    const leases = await redis.leases(
      { store: { trustRestart: false, environment: { ...system, clock } } },
      { onWarning() {} },
    )
    return leases.once('nightly', { slot: 'today' }, () => {})
  }

  for (const offByMs of [-6_000, 6_000]) {
    test(`${offByMs} ms: runs at once on a server that has been up for ten minutes`, async (t) => {
      assert.equal((await tryOnce(t, 600_000, offByMs)).ran, true)
    })
  }

  for (const [description, uptimeMs, offByMs] of [
    ['a small skew', 35_000, -6_000],
    ['a step of the server that the client shows only in part', 3_600_000, -2_000_000],
  ] as const) {
    test(`waits, and is told to fix the clock, if ${description} can explain the uptime`, (t) =>
      assert.rejects(tryOnce(t, uptimeMs, offByMs), ({ code, message }: Error & { code: string }) => {
        assert.equal(code, 'ERR_LEASE_NOT_READY')
        assert.match(message, /its clock is \d+ s ahead of this host's.*NTP/)
        assert.doesNotMatch(message, /AOF|appendonly/)
        return true
      }))
  }
})

for (const library of NEWEST_CLIENTS) {
  describe(`a single server, ${library.name}`, () => {
    async function setUp(t: TestContext) {
      const redis = await redisContext(t)
      const proxy = await proxyTo(redis.server.port)
      const open: OpenStore = (environment) =>
        redis.store({ library, client: { port: proxy.port }, store: { environment } })
      return { proxy, open }
    }

    test('the first call after a freeze succeeds', async (t) => {
      const { proxy, open } = await setUp(t)
      await checkThaw(t, [proxy], open)
    })

    test('a request whose caller has given up is not sent', async (t) => {
      const { proxy, open } = await setUp(t)
      await checkUnsentAcquire(t, proxy, open)
    })

    test('keeps up with steady load from a distance', async (t) => {
      const { proxy, open } = await setUp(t)
      await checkDistantLoad(t, proxy, open)
    })
  })
}

test('a distant connection is not replaced for a short TTL', async (t) => {
  const redis = await redisContext(t)
  const proxy = await proxyTo(redis.server.port)
  proxy.delay(150)
  const leases = await redis.leases({ client: { port: proxy.port } }, { ttlMs: 2_000, callTimeoutMs: 1_200 })
  await leases.inspect('k').catch(() => leases.inspect('k'))
  const { connections } = proxy.counts
  const calls = []
  for (let i = 0; i < 30; i++, await sleep(20)) calls.push(leases.tryRun(`k${i}`, () => {}))
  assert.ok((await Promise.all(calls)).every(({ ran }) => ran))
  // The holders' watches open one connection for notifications.
  assert.ok(proxy.counts.connections <= connections + 1, `${proxy.counts.connections - connections} new connections`)
})

test('leaves a replica once new connections reach the master again', async (t) => {
  const [master, replica] = [await redisContext(t), await redisContext(t)]
  // The replica never receives the master's data, so a client that stays on it sees no leader.
  const dead = await proxyTo(master.server.port)
  dead.refuse()
  await replica.server.send('REPLICAOF', '127.0.0.1', dead.port)
  let { port } = master.server
  const proxy = await routingProxy(system.clock, (link) => link.route({ host: '127.0.0.1', port }), 0)
  t.after(() => proxy.close())
  const [candidate, observer] = [
    await master.leases({ client: { port: proxy.port } }, { ttlMs: 3_000, onWarning() {} }),
    await master.leases({ client: { port: proxy.port } }),
  ]
  await candidate.run('warm', () => {})
  port = replica.server.port
  proxy.cut()
  await until('the observer reads the replica', async () => (await observer.inspect('leader')) === null)
  await until('the candidate is refused', () =>
    candidate
      .tryRun('free', () => {})
      .then(
        () => false,
        ({ code }) => code === 'ERR_LEASE_UNSAFE',
      ),
  )
  const election = candidate.elect('leader', { onError() {} }, ({ signal }) => sleep(60_000, null, { signal }))
  port = master.server.port
  await until('there is a leader', async () => election.isLeader)
  await until('the observer sees it', async () => (await observer.inspect('leader')) !== null)
  await election.stop()
})

describe('Sentinel', async () => {
  const set = await sentinelSet({ downAfterMs: 30_000 })
  after(() => set.end())
  const library = SENTINEL_CLIENTS[0] ?? assert.fail('no client library')

  async function setUp(t: TestContext) {
    const master = await proxyTo((await set.master()).port)
    const sentinels = await Promise.all(set.addresses.map(({ port }) => proxyTo(port)))
    const address = ({ port }: { port: number }) => ({ host: '127.0.0.1', port })
    const client = library.open({ sentinels: sentinels.map(address), map: () => address(master) })
    t.after(() => library.close(client))
    const open: OpenStore = (environment) => redisStore(client, { trustRestart: true, environment })
    return { master, sentinels, open }
  }

  test('the first call after a freeze succeeds', async (t) => {
    const { master, sentinels, open } = await setUp(t)
    await checkThaw(t, [master, ...sentinels], open)
  })

  test('finds the master through distant sentinels while the first one is down', async (t) => {
    const { sentinels, open } = await setUp(t)
    for (const [i, proxy] of sentinels.entries()) i === 0 ? proxy.refuse() : proxy.delay(150)
    const leases = createLeases(await open(system), { callTimeoutMs: 5_000 })
    t.after(() => leases.close())
    assert.equal((await leases.tryRun('distant', () => {})).ran, true)
  })
})

test('Cluster: the first call after a freeze succeeds', async (t) => {
  const cluster = await redisCluster()
  const { proxies: links, ports, map } = await startNodeProxies(cluster)
  const library = CLUSTER_CLIENTS[0] ?? assert.fail('no client library')
  const client = library.open({ ports, map })
  try {
    await checkThaw(t, links, (environment) => redisStore(client, { trustRestart: true, environment }))
  } finally {
    library.close(client)
    await Promise.all([cluster.end(), ...links.map((proxy) => proxy.close())])
  }
})
