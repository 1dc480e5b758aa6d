/** Histories, `schedule()`, pauses, triggers and alerts on every network store, at a round trip of 60 ms. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { IS_SAMPLE, sampledStores } from '../../support/host/sample.js'
import { CAS_STORES } from '../../support/servers/cas.js'
import { etcdCluster } from '../../support/servers/etcd.js'
import { portOf, withPort } from '../../support/servers/loopback-url.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { MINIMUM_ACL } from '../../support/servers/redis-acl.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'
import { until } from '../../support/waiting/until.js'
import { checkJobControl } from './job-control-checks.js'

const TRUST = 'trust-restart=yes'
const sqlStores = (name: string, url: string) => ({
  [name]: [`${url}?locks=session&${TRUST}`],
  [`${name} table`]: [`${url}?locks=table`],
})

/** Starts servers, and returns them with the URLs of their stores. `addReader` creates a read-only account. */
const SERVERS = {
  async redis() {
    const servers = await Promise.all([0, 1, 2].map(() => redisServer()))
    // These are the permissions that earlier releases needed.
    for (const server of servers) await server.send('ACL', 'SETUSER', 'app', 'on', '>secret', ...MINIMUM_ACL)
    const urls = servers.map(({ port }) => `redis://app:secret@127.0.0.1:${port}?${TRUST}`)
    return { servers, stores: { redis: urls.slice(0, 1), quorum: urls.map((url) => `${url}&prefix=holdfast:quorum`) } }
  },
  async postgres() {
    const server = await postgresServer()
    await allowBothKinds(server)
    async function addReader(user: string) {
      const client = server.client()
      await client.connect()
      await client.query(`create role ${user} login; grant usage on schema holdfast to ${user};
        grant select on all tables in schema holdfast to ${user};
        alter role ${user} set default_transaction_read_only = on`)
      await client.end()
    }
    return { servers: [server], stores: sqlStores('postgres', server.url()), addReader }
  },
  async mysql() {
    const server = await mariadbServer()
    await allowBothKinds(server)
    const url = `mysql://root@127.0.0.1:${server.port}/test`
    async function addReader(user: string) {
      const connection = await (await import('mysql2/promise')).createConnection(url)
      for (const host of ['localhost', '127.0.0.1']) {
        await connection.query(`CREATE USER ${user}@'${host}'`)
        await connection.query(`GRANT SELECT ON *.* TO ${user}@'${host}'`)
      }
      await connection.end()
    }
    return { servers: [server], stores: sqlStores('mysql', url), addReader }
  },
  async etcd() {
    const server = await etcdCluster()
    return { servers: [server], stores: { etcd: [`etcd://127.0.0.1:${server.port}`] } }
  },
  async zookeeper() {
    const server = await zookeeperServer()
    return { servers: [server], stores: { zookeeper: [`zookeeper://127.0.0.1:${server.port}`] } }
  },
  ...CAS_STORES,
}

async function collect(items) {
  const list = []
  for await (const item of items) list.push(item)
  return list
}

/** Returns functions that connect to the store. `openReader` needs its tables to exist. */
async function connectors(t, name: string, urls: string[], addReader) {
  const proxies = await Promise.all(urls.map((url) => tcpProxy({ port: portOf(url) })))
  t.after(() => Promise.all(proxies.map((proxy) => proxy.close())))
  for (const proxy of proxies) proxy.delay(30)
  const farUrls = urls.map((url, n) => withPort(url, proxies[n].port))
  // The TTL and the call timeout allow for a busy machine.
  const options = { ttlMs: 10_000, callTimeoutMs: 5_000, waitForStore: true, onWarning() {} }
  const username = name.replace(' ', '_').concat('_reader')
  const readerUrls = addReader ? urls.map((url) => Object.assign(new URL(url), { username }).href) : urls
  let readerAdded: Promise<void> | undefined
  return (namespace: string) => {
    const open = (list: string[], more = {}) =>
      connect(list.length > 1 ? list : list[0], { ...options, namespace, ...more })
    return {
      open: (more = {}) => open(farUrls, more),
      async openReader() {
        readerAdded ??= addReader?.(username)
        await readerAdded
        return open(readerUrls)
      },
      // MySQL cannot list session locks.
      canList: name !== 'mysql',
    }
  }
}

async function checkHistory(t, { open, openReader, canList }): Promise<void> {
  await using first = await open()
  await using second = await open()

  const failing = first.once('once', { slot: 'a', waitMs: 30_000 }, () => Promise.reject(new RangeError()))
  await assert.rejects(failing, RangeError)
  const again = second.once('once', { slot: 'a', waitMs: 30_000 }, assert.fail)
  await assert.rejects(again, { code: 'ERR_LEASE_SLOT_FAILED' })
  const skipped = await second.once('once', { slot: 'a', retry: false, waitMs: 30_000 }, assert.fail)
  assert.deepEqual([skipped.reason, skipped.outcome], ['done', 'failed'])
  await using reader = await openReader()

  await first.once('once', { slot: 'b', waitMs: 30_000 }, async () => {
    await until('the start is recorded', async () => (await reader.history('once')).state === 'running')
    if (canList) assert.equal((await collect(second.list())).length, 1, 'the lease on the history is listed')
  })

  // The first attempt at each time fails. A busy machine may cost a time its window, but must not repeat an attempt.
  const starts: string[] = []
  const jobs = [first, second].flatMap((leases) => [
    schedule(leases, 'plain', { cron: '* * * * * *' }, (_, { plannedAt }) =>
      starts.push(`plain ${plannedAt.getTime()}`),
    ),
    schedule(leases, 'retried', { cron: '*/12 * * * * *', retries: 1 }, (_, { plannedAt, attempt }) => {
      starts.push(`retried ${plannedAt.getTime()} #${attempt}`)
      if (attempt === 1) throw new Error('the first attempt fails')
    }),
  ])
  const plainRuns = () => starts.filter((each) => each.startsWith('plain')).length
  await until('both jobs have run', async () => plainRuns() >= 3 && starts.some((each) => each.endsWith('#2')), 90_000)
  await Promise.all(jobs.map((job) => job.stop()))
  assert.equal(new Set(starts).size, starts.length, String(starts))
  const [once, plain, retried, ...more] = await collect(reader.jobs())
  const outcomes = ({ runs }) => runs.map(({ outcome }) => outcome)
  t.diagnostic(`every second: ${outcomes(plain)}`)
  assert.deepEqual([once.state, outcomes(once), more], ['ok', ['succeeded', 'failed'], []])
  assert.deepEqual([plain.schedule.cron, outcomes(plain).includes('unknown')], ['* * * * * *', false])
  assert.ok(plain.lastSuccessAt && retried.lastSuccessAt && outcomes(retried).includes('failed'))
  assert.deepEqual([await second.clearHistory('once'), await reader.history('once')], [true, null])
}

async function checkOlderNames({ open }): Promise<void> {
  await using leases = await open()
  const ran = async (n: number) =>
    (await leases.once('names', { slot: `name ${n}`, history: false, waitMs: 30_000 }, () => {})).ran
  for (let n = 0; n < 66; n++) assert.equal(await ran(n), true)
  assert.deepEqual([await ran(0), await ran(1)], [false, false])
}

const checksControl = (name: string) => !IS_SAMPLE || ['redis', 'postgres', 'mysql table', 'mongodb'].includes(name)

describe('at 60 ms, jobs run once, can be paused and triggered, and any account that can read sees their history', {
  concurrency: 2,
}, () => {
  for (const [kind, start] of sampledStores(SERVERS)) {
    test(kind, { concurrency: true }, async (t) => {
      const { servers, stores, addReader } = await start()
      t.after(() => Promise.all(servers.map((server) => server.end())))
      for (const [name, urls] of Object.entries(stores)) {
        const within = await connectors(t, name, urls, addReader)
        const control = (title: string, replicaOptions = {}) =>
          t.test(title, () => checkJobControl({ ...within(title), replicaOptions }))
        await Promise.all([
          t.test(name, (each) => checkHistory(each, within(name))),
          checksControl(name) && t.test(`${name} names`, () => checkOlderNames(within(`${name} names`))),
          checksControl(name) && control(`${name} control`),
          name === 'redis' && control('redis control with the heartbeat thread', { heartbeat: 'thread' }),
        ])
      }
    })
  }
})
