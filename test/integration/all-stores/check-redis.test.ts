/** `leases.check()` on Redis, Sentinel, a Cluster and a quorum. */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { DURABLE_ARGS } from '../../../lab/torture/servers/redis.js'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { redisStore } from '../../../src/stores/redis.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { establishedServers } from '../../support/redis/quorum.js'
import { type RedisServer, redisServer } from '../../support/servers/redis.js'
import { MINIMUM_ACL } from '../../support/servers/redis-acl.js'
import { CLUSTER_CLIENTS } from '../../support/servers/redis-cluster-clients.js'
import { SENTINEL_CLIENTS } from '../../support/servers/redis-sentinel-clients.js'
import { until } from '../../support/waiting/until.js'
import {
  check,
  checksOfEveryStore,
  checkUnderLoad,
  PATIENT,
  refused,
  SECRET,
  throughProxies,
} from './startup-checks.js'

const cli = cliFixture()
const [members, fresh, set, cluster] = await Promise.all([
  establishedServers(3),
  // The grace period must outlast this file.
  redisServer({ password: SECRET }),
  sentinelSet({ password: SECRET, downAfterMs: 30_000 }),
  redisCluster({ replicas: false, nodeTimeoutMs: 15_000, password: SECRET }),
])
after(() => Promise.all([...members, fresh, set, cluster].map((server) => server.end())))

const noKeysOn = (servers: readonly RedisServer[]) => ({
  assertClean: () =>
    until('the trials have left no keys', async () => {
      const keys = await Promise.all(servers.map((server) => server.send('KEYS', '*trial*')))
      return keys.flat().length === 0
    }),
})

async function withSetting(servers: readonly RedisServer[], name: string, value: string, work: () => Promise<unknown>) {
  const [, before] = await servers[0].send('CONFIG', 'GET', name)
  const set = (to) => Promise.all(servers.map((server) => server.send('CONFIG', 'SET', name, to)))
  await set(value)
  await work().finally(() => set(before))
}

const evicting = (servers: readonly RedisServer[], work: () => Promise<unknown>) =>
  withSetting(servers, 'maxmemory', '1gb', () => withSetting(servers, 'maxmemory-policy', 'allkeys-lru', work))

/** Calls `work` with the address of a slow proxy for each server's own. */
const atADistance = (servers: readonly { port: number }[], work: (map) => Promise<void>) => {
  const addresses = servers.map(({ port }) => `127.0.0.1:${port}`)
  return throughProxies(addresses, (_, proxies) => {
    for (const proxy of proxies) proxy.delay(30)
    return work(Object.fromEntries(addresses.map((each, n) => [each, { host: '127.0.0.1', port: proxies[n].port }])))
  })
}

async function checkClient(library, client): Promise<void> {
  const leases = createLeases(redisStore(client, { trustRestart: true }), { ...PATIENT, onWarning() {} })
  await checkUnderLoad(leases).finally(() => leases.close().finally(() => library.close(client)))
}

describe('one server', () => {
  checksOfEveryStore('redis', members[0].url(), noKeysOn(members))
  const inGrace = (login = {}) => `${fresh.url(login)}?max-ttl=10m`
  const user = async (username: string, ...rules: string[]) => {
    await fresh.send('ACL', 'SETUSER', username, 'on', `>${SECRET}`, ...rules)
    return inGrace({ username, password: SECRET })
  }

  test('a grace period is reported once, and still holds for other keys', async () => {
    const { readyInMs, warned } = await check(inGrace())
    assert.ok(readyInMs > 300_000 && readyInMs <= 601_000, String(readyInMs))
    assert.deepEqual(warned(/./), ['HOLDFAST_RESTART_GRACE'])
    await using leases = await connect(inGrace(), { ...PATIENT, onWarning() {} })
    await Promise.all([leases.check(), assert.rejects(leases.tryAcquire('k'), { code: 'ERR_LEASE_NOT_READY' })])
    await assert.rejects(leases.tryAcquire('k'), { code: 'ERR_LEASE_NOT_READY' })
  })

  test('a wrong or missing password', async () => {
    await refused(inGrace({ password: `wrong-${SECRET}` }), /check the username and password/)
    await refused(inGrace({ password: `wrong-${SECRET}` }), /check the username and password/, { heartbeat: 'thread' })
    await refused(`redis://127.0.0.1:${fresh.port}`, /requires a password/)
  })

  test('a grace period does not hide a command that acquiring, renewing or releasing needs', async () => {
    await check(await user('minimal', ...MINIMUM_ACL))
    for (const [command, step] of Object.entries({
      evalsha: 'acquire',
      set: 'acquire',
      pttl: 'renew',
      del: 'release',
    })) {
      const url = await user(`no-${command}`, ...MINIMUM_ACL, `-${command}`)
      await refused(url, new RegExp(`could not ${step} .*permission denied for ${command}`, 'i'))
      await fresh.send('ACL', 'SETUSER', `no-${command}`, `+${command}`)
      await check(url)
    }
    await refused(await user('no-keys', '+@all', '~other:*'), /needs the pattern ~holdfast:\*/)
  })

  test('a user who can lock but not wait gets a warning', async () => {
    const { warned } = await check(await user('no-queue', ...MINIMUM_ACL, '-hset'))
    assert.deepEqual(warned(/could not wait .*permission denied for HSET/), ['HOLDFAST_CHECK'])
  })

  test('a grace period does not hide full memory, eviction or a replica', async () => {
    await withSetting([fresh], 'maxmemory', '1kb', () => refused(inGrace(), /free memory or raise maxmemory/))
    await evicting([fresh], () => refused(inGrace(), /never evicts keys/))
    const master = await set.master()
    const replica = set.servers.find((server) => server !== master)
    await refused(replica.url(), /is a replica.*Connect to the master/)
  })

  test('a risk that the store warns of is reported once', () =>
    evicting([members[0]], async () => {
      const { warned } = await check(`${members[0].url()}?allow-eviction=yes`)
      assert.equal(warned(/evict/i).length, 1)
    }))

  test('a plain key is only read, and missing access to it is a warning', async () => {
    const mapped = (url: string) => `${url}&plain-key=lock:{key}`
    const { warned } = await check(mapped(await user('unmapped', ...MINIMUM_ACL)))
    assert.deepEqual(warned(/could not read the plain key "lock:/), ['HOLDFAST_CHECK'])
    const reader = await check(mapped(await user('mapped', ...MINIMUM_ACL, '~lock:*')))
    assert.deepEqual([reader.warned(/plain key/), await fresh.send('KEYS', 'lock:*')], [[], []])
  })
})

for (const [name, count] of Object.entries({ 'one server': 1, 'a quorum': 3 }))
  test(`${name} with durable data: a check does not let a restart end the grace period`, async (t) => {
    const servers = await Promise.all(Array.from({ length: count }, () => redisServer({ args: DURABLE_ARGS })))
    t.after(() => Promise.all(servers.map((server) => server.end())))
    const urls = servers.map((server) => `${server.url()}?max-ttl=10m`)
    // A renewal with a floor writes the fence counter too.
    for (const options of [{}, { fenceFloor: 2n ** 60n }, { heartbeat: 'thread' } as const])
      assert.deepEqual((await check(urls, options)).warned(/./), ['HOLDFAST_RESTART_GRACE'])
    await Promise.all(servers.map((server) => server.kill().then(() => server.start())))
    await using leases = await connect(urls, { ...PATIENT, onWarning() {} })
    await assert.rejects(leases.tryAcquire('k', { heartbeat: false }), { code: 'ERR_LEASE_NOT_READY' })
  })

describe('a quorum', () => {
  const urls = members.map((server) => server.url())
  checksOfEveryStore('quorum', urls, noKeysOn(members))
  const noVote = ({ port }) => new RegExp(`:${port}\\b.*no vote`)

  test('one member that cannot grant is a warning, and two are an error', () =>
    withSetting([members[0]], 'maxmemory', '1kb', async () => {
      for (const heartbeat of ['event-loop', 'thread'] as const)
        assert.deepEqual((await check(urls, { heartbeat })).warned(noVote(members[0])), ['HOLDFAST_CHECK'])
      await withSetting([members[1]], 'maxmemory', '1kb', () => refused(urls, /no majority.*raise maxmemory/))
    }))

  test('one member that is silent or refuses the login is a warning', async () => {
    const wrong = await check([urls[0], urls[1], fresh.url({ password: `wrong-${SECRET}` })])
    assert.deepEqual(wrong.warned(noVote(fresh)), ['HOLDFAST_CHECK'])
    await throughProxies(urls[2], async ([far], [proxy]) => {
      proxy.hole()
      assert.deepEqual((await check([urls[0], urls[1], far])).warned(noVote(proxy)), ['HOLDFAST_CHECK'])
    })
  })

  test('a member that is only distant has its vote', () =>
    throughProxies(urls[2], async ([far], [proxy]) => {
      proxy.delay(60)
      assert.deepEqual((await check([urls[0], urls[1], far])).warned(/no vote/), [])
    }))

  test('unsafe members, and one server under two addresses', async () => {
    await evicting([members[0]], async () => assert.equal((await check(urls)).warned(/never evicts keys/).length, 1))
    await evicting(members.slice(1), () => refused(urls, /never evicts keys/))
    await throughProxies([urls[0], urls[1]], async ([twin, other], [, proxy]) => {
      // The majority then consists of these two addresses.
      proxy.hole()
      await refused([urls[0], other, twin], /are the same server/)
    })
  })

  test('a second address of a server that answers long after the majority', async () => {
    await throughProxies(urls[0], async ([twin], [proxy]) => {
      proxy.delay({ requests: 75, replies: 75 })
      await refused([urls[0], urls[1], twin], /are the same server/)
      const { code, stdout, stderr } = await cli.run([
        'doctor',
        ...[urls[0], urls[1], twin].map((url) => `--store=${url}`),
      ])
      assert.match(stdout + stderr, /are the same server/)
      assert.equal(code, 78)
    })
  })
})

describe('Sentinel', () => {
  const hosts = set.addresses.map(({ host, port }) => `${host}:${port}`).join()
  const url = (password = SECRET, master = 'mymaster') =>
    `redis+sentinel://:${password}@${hosts}/${master}?trust-restart=yes`
  checksOfEveryStore('sentinel', url(), { ...noKeysOn(set.servers), isDiscovered: true })

  test('passes at 60 ms while the instance is busy', () =>
    atADistance([...set.servers, ...set.sentinels], async (map) => {
      const [library] = SENTINEL_CLIENTS
      const sentinels = set.addresses.map(({ host, port }) => map[`${host}:${port}`])
      await checkClient(library, library.open({ sentinels, password: SECRET, map: (address) => map[address] }))
    }))

  test('a wrong password or master name, and eviction', async () => {
    await refused(url(`wrong-${SECRET}`), /check the username and password/)
    await refused(url(SECRET, 'other'), /other/)
    await evicting(set.servers, () => refused(url(), /never evicts keys/))
  })
})

describe('a Cluster', () => {
  const url = (password = SECRET, scheme = 'redis+cluster') =>
    `${scheme}://:${password}@127.0.0.1:${cluster.ports[0]}?trust-restart=yes`
  checksOfEveryStore('cluster', url(), { ...noKeysOn(cluster.servers), isDiscovered: true })

  test('passes at 60 ms while the instance is busy', () =>
    atADistance(cluster.servers, async (map) => {
      const [library] = CLUSTER_CLIENTS
      await checkClient(library, library.open({ ports: cluster.ports, password: SECRET, map }))
    }))

  test('a wrong password or scheme, and eviction on one master', async () => {
    await refused(url(`wrong-${SECRET}`), /check the username and password/)
    await refused(url(SECRET, 'redis'), /redis\+cluster:\/\//)
    await evicting([cluster.servers[1]], () => refused(url(), /never evicts keys/))
  })

  test('full memory on one master is reported, whichever the trial uses', () =>
    withSetting([cluster.servers[1]], 'maxmemory', '1kb', async () => {
      const report = await check(url()).then(
        ({ findings }) => findings.map(({ message }) => message).join(),
        ({ message }) => message,
      )
      assert.match(report, /maxmemory/)
    }))
})
