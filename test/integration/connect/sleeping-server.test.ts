/** A proxy holds all traffic for a while after the first connection, as a paused serverless database does. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout } from 'node:timers/promises'
import pg from 'pg'
import { redisCluster } from '../../../lab/torture/servers/redis-cluster.js'
import { MASTER, sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { until } from '../../support/waiting/until.js'
import { SERVERS } from '../all-stores/network-stores.js'

const cli = cliFixture()
/** Longer than the time that a first attempt has anyway. */
const SLEEP_MS = 8_000
const OPTIONS = { ttlMs: 30_000, callTimeoutMs: 7_000, onWarning() {} }

async function asleep(t, url: string): Promise<string> {
  const proxy = await tcpProxy({ port: portOf(url), latencyMs: 60 })
  t.after(() => proxy.close())
  proxy.hang()
  void until('a client connects', async () => proxy.counts.connections > 0, 60_000)
    .then(() => setTimeout(SLEEP_MS))
    .then(() => proxy.heal())
  return withPort(url, proxy.port)
}

const patient = (url: string) =>
  `${url}${url.startsWith('mongodb') ? '?connectTimeoutMS=60000' : '&connect-timeout=1m'}`

async function runsOnce(key: string, opening): Promise<void> {
  await using leases = await opening
  assert.deepEqual(await leases.once(key, { slot: 'a' }, (lease) => lease.held), { ran: true, value: true })
}

async function silentMaster({ servers, ports }): Promise<void> {
  const url = patient(`redis+cluster://127.0.0.1:${ports[0]}?trust-restart=yes`)
  await using leases = await connect(url, OPTIONS)
  const keys = [...'abcdefghijkl']
  const granted: string[] = []
  process.kill(servers[2].pid, 'SIGSTOP')
  const runs = Promise.allSettled(keys.map((key) => leases.tryRun(key, () => granted.push(key))))
  try {
    await until('the other masters grant their keys', async () => granted.length >= 4)
    assert.ok(granted.length < keys.length)
  } finally {
    process.kill(servers[2].pid, 'SIGCONT')
  }
  await runs
  assert.deepEqual(granted.sort(), keys)
}

const DEPLOYMENTS = {
  redis: SERVERS.redis,
  postgres: SERVERS.postgres,
  mysql: SERVERS.mysql,
  mongodb: SERVERS.mongodb,
  async sentinel() {
    const set = await sentinelSet({})
    const url = `redis+sentinel://127.0.0.1:${set.sentinels[0].port}/${MASTER}?trust-restart=yes`
    return { servers: [set], stores: { sentinel: [url] } }
  },
  async cluster() {
    const cluster = await redisCluster({ replicas: false, nodeTimeoutMs: 600_000 })
    const url = `redis+cluster://127.0.0.1:${cluster.ports[0]}?trust-restart=yes`
    return { servers: [cluster], stores: { cluster: [url] } }
  },
}

describe('an explicit connection timeout covers the first call', { concurrency: true }, () => {
  for (const [name, start] of Object.entries(DEPLOYMENTS))
    test(name, { concurrency: true }, async (t) => {
      const { servers, stores } = await start()
      t.after(() => Promise.all(servers.map((server) => server.end())))
      const checks = Object.entries(stores).map(([store, urls]) =>
        t.test(store, async (t) => {
          await runsOnce(store, connect((await Promise.all(urls.map((url) => asleep(t, url)))).map(patient), OPTIONS))
        }),
      )
      const [url] = stores['postgres table'] ?? []
      for (const [caller, check] of Object.entries(url ? CALLERS : {}))
        checks.push(t.test(caller, async (t) => check(await asleep(t, url))))
      await Promise.all(checks)
      if (name === 'cluster') await t.test('a silent master delays only its own keys', () => silentMaster(servers[0]))
    })
})

const CALLERS = {
  'the heartbeat thread': (url) => runsOnce('thread', connect(patient(url), { ...OPTIONS, heartbeat: 'thread' })),
  async "the application's pool"(connectionString) {
    const pool = new pg.Pool({ connectionString, connectionTimeoutMillis: 60_000 }).on('error', () => {})
    await runsOnce('pool', createLeases(postgresTableStore(pool), OPTIONS)).finally(() => pool.end())
  },
  async 'run -n'(url) {
    const args = ['run', '-n', '--ttl', '30s', '--store', `${url}&connect_timeout=60`, 'cli', '--', 'echo', 'ran']
    const { code, stdout, stderr } = await cli.run(args)
    assert.deepEqual([code, stdout], [0, 'ran\n'], stderr)
  },
  async 'without the timeout, the error names it'(url) {
    const { code, stderr } = await cli.run(['run', '--wait', '10m', '--store', url, 'k', '--', 'true'])
    assert.equal(code, 69, stderr)
    assert.match(stderr, /set the store's connect-timeout/)
  },
}
