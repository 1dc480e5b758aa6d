import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { Cluster, Redis } from 'ioredis'
import { redisCluster } from '../../lab/torture/servers/redis-cluster.js'
import { MASTER, sentinelSet } from '../../lab/torture/servers/redis-sentinel.js'
import { volatileServers, waitForAllVotes } from '../support/redis/quorum.js'
import { redisServer } from '../support/servers/redis.js'
import { until } from '../support/waiting/until.js'
import { guardChecks } from './guard-checks.js'
import { assertExclusion, assertTurns, openPair, pairTest, WAIT } from './pair.js'
import { plainKeyChecks } from './plain-key-checks.js'
import { assertPreserved } from './snapshot.js'
import { storeChecks } from './store-checks.js'
import { BOTH_ORDERS, current, previous, releasesSince, type Version } from './versions.js'

const [server, sentinels, cluster, members] = await Promise.all([
  redisServer(),
  sentinelSet(),
  redisCluster({ replicas: false }),
  volatileServers(3),
])
const host = '127.0.0.1'
const clientOf = ({ port }: { port: number }) => new Redis({ host, port, lazyConnect: true })
const urlOf = ({ port }: { port: number }) => `redis://${host}:${port}?trust-restart=yes`
const client = clientOf(server)
after(async () => {
  client.disconnect()
  await Promise.all([server, sentinels, cluster, ...members].map((each) => each.end()))
})

async function open(version: Version, template: Redis | Cluster, options: { prefix?: string } = {}) {
  return (await version.load('./redis')).redisStore(template, { trustRestart: true, ...options })
}

describe('one Redis server', () => {
  storeChecks((version) => open(version, client), { url: () => urlOf(server) })
  plainKeyChecks(client, urlOf(server))

  guardChecks('redisGuard', ({ redisGuard }, name) => ({
    write: (lease, value) => redisGuard(client).write(lease, ['SET', name, value]),
    read: () => client.get(name),
  }))

  const prefixed = (version: Version) => open(version, client, { prefix: version.name })

  test('all versions use the same keys and channels', async (t) => {
    await assertPreserved(/:turns:/, async (version) => {
      const { first, second } = await openPair(t, prefixed, [version, version])
      const lease = await first.acquire('k')
      const waiter = second.run('k', () => {})
      const pattern = `${version.name}:*`
      const names = async () => [...(await client.keys(pattern)), ...(await client.pubsub('CHANNELS', pattern))]
      const kinds = async () => (await names()).map((name) => `:${String(name).split(':')[1]}:`)
      await until('the waiter is queued and both clients are subscribed', async () => {
        const seen = await kinds()
        return [':line:', ':turns:', ':revoked:'].every((kind) => seen.includes(kind))
      })
      const facts = await kinds()
      await lease.release()
      await waiter
      return facts
    })
  })

  const control = 'control: FIRST and SECOND fail the exclusion check if they use different key names'
  pairTest(prefixed, BOTH_ORDERS.slice(-1), control, ({ first, second }) =>
    assert.rejects(assertExclusion(first, second), /both versions hold/),
  )
})

for (const release of releasesSince()) {
  test(`after a restart, current trusts the persistence marker of ${release.name}`, async (t) => {
    const durable = await redisServer({ args: ['--appendonly', 'yes', '--appendfsync', 'always'] })
    t.after(() => durable.end())
    const takeFence = async (version: Version, trustRestart: boolean) => {
      const store = (await version.load('./redis')).redisStore(clientOf(durable), { trustRestart })
      const leases = (await version.load('.')).createLeases(store, { ttlMs: 30_000 })
      return leases.run('k', { waitMs: 0 }, ({ fence }) => fence).finally(() => store.close())
    }
    const before = await takeFence(release, true)
    await durable.kill()
    await durable.start()
    assert.ok((await takeFence(current, false)) > before)
  })
}

describe('Redis Sentinel', () => {
  const template = new Redis({ name: MASTER, sentinels: [...sentinels.addresses], lazyConnect: true })
  storeChecks((version) => open(version, template))
})

describe('Redis Cluster', () => {
  const template = new Cluster(
    cluster.ports.map((port) => ({ host, port })),
    { lazyConnect: true },
  )
  const url = () => `redis+cluster://${host}:${cluster.ports[0]}?trust-restart=yes`
  storeChecks((version) => open(version, template), { url })
})

describe('a quorum of Redis servers', () => {
  const quorumOf = (servers: typeof members) => async (version: Version) => {
    const stores = await Promise.all(servers.map((member) => open(version, clientOf(member))))
    return waitForAllVotes((await version.load('./quorum')).quorumStore(stores))
  }
  const openQuorum = quorumOf(members)
  storeChecks(openQuorum, { url: () => members.map(urlOf) })

  pairTest(openQuorum, BOTH_ORDERS, 'a race between FIRST and SECOND has one winner', async ({ first, second }) => {
    for (let round = 0; round < 10; round++) {
      const results = await Promise.all([first, second].map((leases) => leases.tryAcquire(`race ${round}`)))
      const winners = results.filter((lease) => lease !== null)
      await Promise.all(winners.map((lease) => lease.release()))
      assert.equal(winners.length, 1, `round ${round}`)
    }
  })

  test(`${previous.name} and current take turns while a member is down`, async (t) => {
    const [failing] = await volatileServers(1)
    t.after(() => failing.end())
    const { first, second } = await openPair(t, quorumOf([failing, ...members.slice(1)]), [previous, current])
    await failing.kill()
    for (const leases of [first, second]) await leases.run('warm-up', WAIT, () => {})
    // The arbiter depends on the key.
    await Promise.all([...'abcdef'].map((key) => assertTurns([first, second], key)))
  })
})
