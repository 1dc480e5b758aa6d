/** The `plainKey` option on each kind of deployment. Raw commands stand for the other library. */
import assert from 'node:assert/strict'
import { after, describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { type ConnectOptions, connect } from '../../../src/connect/index.js'
import type { Lease } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { slotOf } from '../../../src/stores/redis/cluster/slots.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { volatileServers } from '../../support/redis/quorum.js'
import { until } from '../../support/waiting/until.js'

const [[server, ...members], cluster, sentinels] = await Promise.all([
  volatileServers(4),
  redisCluster({ replicas: false, nodeTimeoutMs: 15_000 }),
  sentinelSet({ downAfterMs: 30_000 }),
])
after(() => Promise.all([server, cluster, sentinels, ...members].map((each) => each.end())))

const QUERY = '?trust-restart=yes&plain-key={namespace}:{key}'
const urlOf = ({ port }) => `redis://127.0.0.1:${port}${QUERY}`
const sentinelHosts = sentinels.addresses.map(({ host, port }) => `${host}:${port}`)
const SITES = {
  server: { urls: [urlOf(server)], servers: async () => [server] },
  thread: { urls: [urlOf(server)], servers: async () => [server] },
  quorum: { urls: members.map(urlOf), servers: async () => members },
  Sentinel: {
    urls: [`redis+sentinel://${sentinelHosts}/mymaster${QUERY}&wait-replicas=1`],
    servers: async () => [await sentinels.master()],
  },
  Cluster: {
    urls: [`redis+cluster://127.0.0.1:${cluster.ports[0]}${QUERY}`],
    servers: async (key: string) => [await cluster.masterOf(slotOf(key))],
  },
}
let namespaces = 0

async function open(t: TestContext, site: string, options: ConnectOptions = {}, urls = SITES[site].urls) {
  const namespace = `n${namespaces++}`
  const heartbeat = site === 'thread' ? 'thread' : 'event-loop'
  const leases = await connect(urls, { namespace, heartbeat, ttlMs: 20_000, label: 'new', onWarning() {}, ...options })
  t.after(() => leases.close())
  /** Sends a command for a lease's plain key, and returns the median reply. */
  async function raw(command: string, key: string, ...args: (string | number)[]) {
    const servers = await SITES[site].servers(`${namespace}:${key}`)
    const replies = await Promise.all(servers.map((each) => each.send(command, `${namespace}:${key}`, ...args)))
    return replies.sort()[replies.length >> 1]
  }
  return { leases, raw, namespace }
}

describe('plainKey', { concurrency: 3 }, () => {
  for (const site of Object.keys(SITES)) {
    test(`${site}: waits for a foreign holder, reports it, and frees it only by force`, async (t) => {
      const { leases, raw, namespace } = await open(t, site)
      const label = `another client (plain key ${namespace}:k)`
      await raw('SET', 'k', 'secret', 'PX', 60_000)
      assert.equal(await leases.tryAcquire('k'), null)
      await until('the refused caller has left', async () => !(await leases.inspect('k'))?.waiters?.length)
      const waiting = leases.run('k', { waitMs: 60_000 }, () => raw('GET', 'k'))
      await until('the waiter is shown', async () => `${(await leases.inspect('k'))?.waiters}` === 'new')
      const holding = await leases.inspect('k')
      assert.deepEqual([holding?.label, holding?.fence, Number(holding?.remainingMs) > 20_000], [label, 0n, true])
      for await (const listed of leases.list()) assert.equal(listed.label, label)
      await assert.rejects(leases.acquire('k', { waitMs: 0 }), { holder: label })
      await assert.rejects(leases.revoke('k'), /cannot be notified/)
      assert.equal(await raw('GET', 'k'), 'secret')
      await raw('DEL', 'k')
      assert.match(await waiting, /^holdfast /)
      assert.equal(await raw('EXISTS', 'k'), 0)

      await raw('SET', 'stuck', 'no expiry')
      assert.equal((await leases.revoke('stuck', { force: true })).kind, 'freed')
      assert.equal(await raw('EXISTS', 'stuck'), 0)
    })

    test(`${site}: the plain key follows renewal, adoption, revocation and loss`, async (t) => {
      const { leases, raw } = await open(t, site)
      const long = await leases.acquire('long', { ttlMs: 600_000, minHoldMs: 900_000 })
      assert.ok((await raw('PTTL', 'long')) > 800_000)
      await raw('PEXPIRE', 'long', 100_000)
      await long.renew()
      assert.ok((await raw('PTTL', 'long')) > 500_000)
      await long.release()
      assert.ok((await raw('PTTL', 'long')) > 800_000)

      const token = await (await leases.acquire('moved')).detach()
      const before = await raw('GET', 'moved')
      const adopted = await leases.adopt(token)
      assert.notEqual(await raw('GET', 'moved'), before)
      await assert.rejects(leases.adopt(token))
      await adopted.renew()
      await adopted.release()
      assert.equal(await raw('EXISTS', 'moved'), 0)

      await (await leases.acquire('revoked')).detach()
      assert.equal((await leases.revoke('revoked')).kind, 'refusing')
      assert.equal(await raw('EXISTS', 'revoked'), 1)
      await leases.revoke('revoked', { force: true })
      assert.equal(await raw('EXISTS', 'revoked'), 0)

      const lost = await leases.acquire('lost')
      await raw('SET', 'lost', 'foreign')
      await assert.rejects(lost.renew(), { code: 'ERR_LEASE_LOST' })
      await lost.release()
      assert.equal(await raw('GET', 'lost'), 'foreign')
    })

    test(`${site}: exclusive patterns hold the plain key, and shared ones refuse it`, async (t) => {
      const { leases, raw } = await open(t, site)
      const keys = ['a', 'b', 'once', 'leader', 'cron']
      const blocked = [...keys.slice(1), 'once#holdfast-history', 'cron#holdfast-history']
      for (const key of blocked) await raw('SET', key, 'foreign')
      const seen = new Map<string, string>()
      const work = async ({ key }: Lease) => void seen.set(key, await raw('GET', key))
      const group = leases.runAll(['a', 'b'], { waitMs: 60_000 }, (all) =>
        work(all.get('a')).then(() => work(all.get('b'))),
      )
      leases.elect('leader', (lease) => work(lease).then(() => sleep(60_000, null, lease).catch(() => {})))
      schedule(leases, 'cron', { cron: '* * * * * *' }, work)
      const once = () => leases.once('once', { slot: 'first' }, work)
      assert.equal((await once()).ran, false)
      await sleep(1_200)
      assert.equal(seen.size, 0)
      for (const key of keys.slice(1)) await raw('DEL', key)
      assert.deepEqual([(await once()).ran, (await once()).ran], [true, false])
      await group
      await until('each has run', async () => seen.size === keys.length)
      for (const value of seen.values()) assert.match(value, /^holdfast /)
      await until('the run is recorded', async () => !!(await leases.history('cron'))?.runs.length)
      assert.throws(() => leases.semaphore('a', { limit: 2 }), { code: 'ERR_LEASE_UNSUPPORTED' })
      assert.throws(() => leases.readWrite('a'), { code: 'ERR_LEASE_UNSUPPORTED' })
    })
  }

  for (const site of ['server', 'quorum'])
    test(`${site}: serves a steady load at a 60 ms round trip, beside foreign holders`, async (t) => {
      const servers = await SITES[site].servers()
      const proxies = await Promise.all(servers.map(({ port }) => tcpProxy({ port, latencyMs: 60 })))
      const { leases, raw } = await open(t, site, { ttlMs: 10_000, renewEveryMs: 500 }, proxies.map(urlOf))
      t.after(() => Promise.all(proxies.map((proxy) => proxy.close())))
      await leases.run('renewed', async () => {
        const calls: Promise<string>[] = []
        for (let i = 0; i < 100; i++) {
          const key = `k${i % 25}`
          await raw('SET', key, 'foreign', 'NX', 'PX', 300)
          calls.push(leases.run(key, { waitMs: 30_000, ttlMs: i % 2 ? 10_000 : 600_000 }, () => raw('GET', key)))
          await sleep(25)
        }
        for (const value of await Promise.all(calls)) assert.match(value, /^holdfast /)
      })
    })
})

test('the heartbeat thread renews the plain key while the event loop is blocked', async (t) => {
  const { leases, raw } = await open(t, 'thread', { ttlMs: 2_500 })
  await leases.run('k', async () => {
    Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 3_000)
    assert.equal(await raw('EXISTS', 'k'), 1)
  })
})

test('a quorum does not wait for a foreign key that is left on one member', async (t) => {
  const { leases, raw, namespace } = await open(t, 'quorum')
  const name = `${namespace}:k`
  for (const member of members) {
    await raw('SET', 'k', 'foreign')
    const waiting = leases.run('k', { waitMs: 15_000 }, (lease) => lease.renew())
    await sleep(200)
    for (const other of members) if (other !== member) await other.send('DEL', name)
    await waiting
    assert.equal(await member.send('GET', name), 'foreign')
  }
})

test('a Cluster finds the slot of any plain key, and follows its migration', async (t) => {
  for (const key of ['a', '{a}b', 'a{}{b}', 'a{{b}}', '}a{b', 'é\n{ü\n}{c}'])
    assert.equal(slotOf(key), await cluster.servers[0].send('CLUSTER', 'KEYSLOT', key))
  const { leases, namespace } = await open(t, 'Cluster')
  const name = `${namespace}:k`
  const lease = await leases.acquire('k')
  const from = await cluster.masterOf(slotOf(name))
  const migration = await cluster.migration(slotOf(name), cluster.servers.filter((each) => each !== from)[0])
  assert.deepEqual(await migration.move(), [name])
  await lease.renew()
  await migration.finish()
  await lease.renew()
  await lease.release()
  assert.equal(await migration.to.send('EXISTS', name), 0)
})

test('a Sentinel failover keeps the plain key', async (t) => {
  const { leases, raw } = await open(t, 'Sentinel', { ttlMs: 30_000 }, [SITES.Sentinel.urls[0].replace(/&wait.*/, '')])
  const lease = await leases.acquire('k')
  await (await sentinels.master()).send('WAIT', 2, 1_000)
  await sentinels.failover()
  await raw('PEXPIRE', 'k', 20_000)
  await until('the new master is renewed', () => lease.renew().then(async () => (await raw('PTTL', 'k')) > 20_000))
  await lease.release()
  assert.equal(await raw('EXISTS', 'k'), 0)
})
