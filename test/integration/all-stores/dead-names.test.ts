/** Redis, Redlock and etcd while an imitated resolver does not answer for a server's name. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import dns from 'node:dns'
import { connect, isIP, Socket } from 'node:net'
import { after, describe, mock, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases, type Store } from '../../../src/index.js'
import { etcdStore } from '../../../src/stores/etcd.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { redisStore } from '../../../src/stores/redis.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { etcdCluster } from '../../support/servers/etcd.js'
import { redisServer } from '../../support/servers/redis.js'
import { CLIENTS, IOREDIS, loadDrivers, NODE_REDIS } from '../../support/servers/redis-clients.js'
import { until } from '../../support/waiting/until.js'

delete process.env.UV_THREADPOOL_SIZE
const [etcd, secureEtcd, redis, ...others] = await Promise.all([
  etcdCluster(),
  etcdCluster({ tls: true }),
  redisServer({ tls: true }),
  redisServer(),
  redisServer(),
])
after(() => Promise.all([etcd, secureEtcd, redis, ...others].map((server) => server.end())))
await loadDrivers(CLIENTS)

const { lookup } = dns
const toLoopback = (_host, options, done) => lookup('127.0.0.1', options, done)
/** The callbacks of each dead name's pending lookups. */
const deadNames = new Map<string, ((error: Error) => void)[]>()
mock.method(dns, 'lookup', (host, options, done) => {
  if (isIP(host)) return lookup(host, options, done)
  return deadNames.get(host)?.push(done) ?? toLoopback(host, options, done)
})
mock.method(process, 'getActiveResourcesInfo', () => [...deadNames.values()].flat().map(() => 'GetAddrInfoReqWrap'))
const connects = mock.method(Socket.prototype, 'connect').mock
/** Returns the options of every socket that was opened to `host`. */
const socketsTo = (host: string) =>
  connects.calls.map((call) => call.arguments.flat()[0]).filter((options) => options.host === host)

function deadName() {
  const host = `${randomUUID()}.invalid`
  const pending: ((error: Error) => void)[] = []
  deadNames.set(host, pending)
  const revive = () => {
    deadNames.delete(host)
    for (const done of pending) done(Object.assign(new Error(`getaddrinfo EAI_AGAIN ${host}`), { code: 'EAI_AGAIN' }))
  }
  return { host, pending, revive }
}

const openRedis = async (library, host: string, port: number, also = {}) =>
  redisStore(await library.open({ host, port, connect: false, also: { lazyConnect: true, ...also } }), {
    trustRestart: true,
  })

/** Returns a function that tries to take a new key. */
function lockerOf(t: TestContext, store: Store): () => Promise<boolean> {
  const leases = createLeases(store, { onWarning() {} })
  t.after(() => leases.close())
  return () => leases.run(randomUUID(), () => true).catch(() => false)
}

/** Tries locks until the store has opened eight more sockets, and checks that those began only two lookups. */
async function assertBounded({ host, pending }, lock: () => Promise<boolean>): Promise<void> {
  void lock()
  await until('a lookup has begun', async () => pending.length > 0)
  await sleep(300)
  const [sockets, lookups] = [socketsTo(host).length, pending.length]
  await until('the store has kept trying', () => {
    void lock()
    return sleep(100, socketsTo(host).length >= sockets + 8)
  })
  assert.ok(pending.length <= lookups + 2, `${pending.length} lookups are pending`)
}

const tls = { ca: redis.ca, servername: 'localhost' }
const openSecureEtcd = (host: string, port: number, also = {}) =>
  etcdStore({ endpoints: `https://${host}:${port}`, tls: { ...tls, ...secureEtcd.options.tls, ...also } })
const STORES = [
  ...CLIENTS.map((library) => [library.name, redis.port, (host, port) => openRedis(library, host, port)]),
  ['ioredis with TLS', redis.tlsPort, (host, port) => openRedis(IOREDIS, host, port, { tls })],
  [
    'node-redis with TLS',
    redis.tlsPort,
    (host, port) => openRedis(NODE_REDIS, host, port, { socket: { tls: true, ...tls } }),
  ],
  ['etcd', etcd.port, (host, port) => etcdStore({ endpoints: `http://${host}:${port}` })],
  ['etcd with TLS', secureEtcd.port, openSecureEtcd],
]

class Connector {
  check = () => true
  connect = async () => connect(redis.port, '127.0.0.1')
  disconnect() {}
}
const own = { lookup: toLoopback }
const OWN_RESOLVERS = {
  "ioredis's Connector": (host) => openRedis(IOREDIS, host, redis.port, { Connector }),
  "ioredis's tls.lookup": (host) => openRedis(IOREDIS, host, redis.tlsPort, { tls: { ...tls, ...own } }),
  "node-redis's socket.lookup": (host) => openRedis(NODE_REDIS, host, redis.port, { socket: own }),
  "etcd's tls.lookup": (host) => openSecureEtcd(host, secureEtcd.port, own),
}

describe('a dead name', { concurrency: true }, () => {
  for (const [title, serverPort, open] of STORES)
    test(`${title}: lookups do not pile up, and locks resume at a 60 ms round trip`, async (t) => {
      const name = deadName()
      const proxy = await tcpProxy({ port: serverPort })
      proxy.delay(30)
      const lock = lockerOf(t, await open(name.host, proxy.port))
      t.after(() => proxy.close())
      await assertBounded(name, lock)
      name.revive()
      await until('a lock is granted', lock)
    })

  for (const [title, port, open] of STORES)
    test(`${title}: connections to a healthy name get no lookup option`, async (t) => {
      const host = `${randomUUID()}.invalid`
      await until('a lock is granted', lockerOf(t, await open(host, port)))
      await sleep(300)
      const second = socketsTo(host).length
      await until('another store is granted a lock', lockerOf(t, await open(host, port)))
      for (const index of [0, second]) assert.equal(socketsTo(host)[index].lookup, undefined)
    })

  test('a quorum grants locks while the lookups of one member do not pile up', async (t) => {
    const name = deadName()
    const healthy = others.map(({ port }) => openRedis(IOREDIS, `${port}.invalid`, port))
    const lock = lockerOf(t, quorumStore(await Promise.all([openRedis(IOREDIS, name.host, redis.port), ...healthy])))
    await assertBounded(name, lock)
    await until('a lock is granted', lock)
  })

  for (const [title, open] of Object.entries(OWN_RESOLVERS))
    test(`${title} is used even while the name is limited`, async (t) => {
      const name = deadName()
      await assertBounded(name, lockerOf(t, await openRedis(IOREDIS, name.host, redis.port)))
      await until('a lock is granted', lockerOf(t, await open(name.host)))
    })
})
