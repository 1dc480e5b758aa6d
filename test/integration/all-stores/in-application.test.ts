/** How each store behaves inside an application: request contexts, event loop stalls, adoption and failovers. */

import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { once } from 'node:events'
import { mkdtempSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, before, describe, type TestContext, test } from 'node:test'
import { DynamoDBClient } from '@aws-sdk/client-dynamodb'
import { Redis } from 'ioredis'
import { MongoClient } from 'mongodb'
import { createConnection } from 'mysql2'
import { createLeases, type Leases, type LeasesOptions, type Store, StoreUnsafeError } from '../../../src/index.js'
import { dynamodbStore } from '../../../src/stores/dynamodb.js'
import { etcdStore } from '../../../src/stores/etcd.js'
import { kubernetesStore } from '../../../src/stores/kubernetes.js'
import { mongodbStore } from '../../../src/stores/mongodb.js'
import { mysqlStore } from '../../../src/stores/mysql.js'
import { postgresStore } from '../../../src/stores/postgres.js'
import { redisStore } from '../../../src/stores/redis.js'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { zookeeperStore } from '../../../src/stores/zookeeper.js'
import { exposeGc } from '../../support/checks/expose-gc.js'
import { settling } from '../../support/core/fixture.js'
import { isSampledStore, sampledStores } from '../../support/host/sample.js'
import { volatileServers } from '../../support/redis/quorum.js'
import { CAS_SERVERS } from '../../support/servers/cas.js'
import { etcdCluster } from '../../support/servers/etcd.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { zookeeperServer } from '../../support/servers/zookeeper.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'
import { until } from '../../support/waiting/until.js'
import { adoptionChecks } from './adoption-checks.js'

interface Backend {
  open(): Store
  end(): unknown
  /** The URL of a store on this server that supports `detach()`. */
  readonly detachableUrl?: string
  /** Makes the server read-only and disconnects its clients. Returns a function that promotes it again. */
  demote?(): Promise<() => Promise<unknown>>
}

const FRESH = { trustRestart: true }
/** The tests beside a connection attempt force garbage collections, which block the event loop. */
const PATIENT = { ...FRESH, connectTimeoutMs: 30_000 }
const BACKENDS: Record<string, () => Promise<Backend>> = {
  async sqlite() {
    const directory = mkdtempSync(join(tmpdir(), 'holdfast-context-'))
    return {
      detachableUrl: `sqlite:${join(directory, 'leases.db')}`,
      open: () => sqliteStore({ path: join(directory, 'leases.db') }),
      end: () => rmSync(directory, { recursive: true }),
    }
  },
  async redis() {
    const server = await redisServer()
    return {
      detachableUrl: `${server.url()}?trust-restart=yes`,
      open: () => redisStore(new Redis(server.url(), { lazyConnect: true }), FRESH),
      end: () => server.end(),
      async demote() {
        const primary = await redisServer()
        await server.send('REPLICAOF', '127.0.0.1', primary.port)
        await server.send('CLIENT', 'KILL', 'TYPE', 'normal')
        return () => server.send('REPLICAOF', 'NO', 'ONE').finally(() => primary.end())
      },
    }
  },
  async postgres() {
    const server = await postgresServer()
    await allowBothKinds(server)
    return {
      detachableUrl: `${server.url()}?locks=table`,
      open: () => postgresStore(() => server.client(), PATIENT),
      end: () => server.end(),
      async demote() {
        const [directory] = await server.sql('SHOW data_directory')
        await server.stopNow()
        writeFileSync(`${directory}/standby.signal`, '')
        await server.start()
        return () => server.promote()
      },
    }
  },
  async mysql() {
    const server = await mariadbServer()
    await allowBothKinds(server)
    await server.sql("CREATE USER app@'127.0.0.1'", "GRANT ALL ON test.* TO app@'127.0.0.1'")
    return {
      detachableUrl: `mysql://app@127.0.0.1:${server.port}/test?locks=table`,
      open: () => mysqlStore(() => createConnection(`mysql://app@127.0.0.1:${server.port}/test`), PATIENT),
      end: () => server.end(),
      async demote() {
        await server.sql('SET GLOBAL read_only = ON', 'KILL USER app')
        return () => server.sql('SET GLOBAL read_only = OFF')
      },
    }
  },
  async etcd() {
    const server = await etcdCluster()
    return {
      detachableUrl: `etcd://127.0.0.1:${server.port}`,
      open: () => etcdStore({ endpoints: [`http://127.0.0.1:${server.port}`] }),
      end: () => server.end(),
    }
  },
  async zookeeper() {
    const server = await zookeeperServer()
    return { open: () => zookeeperStore({ servers: `127.0.0.1:${server.port}` }), end: () => server.end() }
  },
  async kubernetes() {
    const server = await CAS_SERVERS.kubernetes()
    return { detachableUrl: server.url(), open: () => kubernetesStore(server.options), end: () => server.end() }
  },
  async mongodb() {
    const server = await CAS_SERVERS.mongodb()
    const client = await MongoClient.connect(server.url())
    return {
      detachableUrl: server.url(),
      open: () => mongodbStore(client.db()),
      end: () => client.close().finally(() => server.end()),
    }
  },
  async dynamodb() {
    const server = await CAS_SERVERS.dynamodb()
    const client = new DynamoDBClient({ region: 'us-east-1', endpoint: `http://127.0.0.1:${server.port}` })
    return {
      detachableUrl: server.url(),
      open: () => dynamodbStore(client, { table: 'holdfast' }),
      end: () => server.end().finally(() => client.destroy()),
    }
  },
}

const NAMES = Object.keys(BACKENDS).filter(isSampledStore)
const members = await volatileServers(3)
const gc = exposeGc()
const backends = new Map<string, Backend>()
const request = new AsyncLocalStorage<{ readonly id: string }>()

function open(t: TestContext, name: string, options: LeasesOptions = {}): Leases {
  const backend = backends.get(name) ?? assert.fail(name)
  const leases = createLeases(backend.open(), { callTimeoutMs: 5000, waitForStore: true, ...options })
  t.after(() => leases.close())
  return leases
}

/** Acquires, waits and releases in one request, so that the store opens all its connections and timers there. */
async function serveFirstRequest(leases: Leases): Promise<WeakRef<object>> {
  const context = { id: 'first' }
  await request.run(context, async () => {
    const lease = await leases.acquire('first')
    await assert.rejects(leases.acquire('first', { waitMs: 100 }), { code: 'ERR_LEASE_HELD' })
    await leases.inspect('first')
    await lease.release()
  })
  return new WeakRef(context)
}

before(() => Promise.all(sampledStores(BACKENDS).map(async ([name, start]) => backends.set(name, await start()))))
after(() => Promise.all([...backends.values(), ...members].map((backend) => backend.end())))

describe('async context', { concurrency: true }, () => {
  for (const name of NAMES) {
    test(`${name}: the first request's context is neither retained nor seen by a later request`, async (t) => {
      const leases = open(t, name)
      const first = await serveFirstRequest(leases)
      const seen = new Set<string | undefined>()
      const record = () => void seen.add(request.getStore()?.id)
      leases.observe(record)
      const lease = await request.run({ id: 'second' }, () => leases.acquire('second'))
      const { signal } = lease
      signal.addEventListener('abort', record)
      await until("the first request's context is collected", async () => {
        gc()
        return first.deref() === undefined
      })
      const operator = open(t, name)
      await request.run({ id: 'operator' }, () => operator.revoke('second', { force: true }))
      await until('the lease is lost', async () => signal.aborted)
      await lease.release()
      assert.deepEqual([...seen], ['second'])
    })
  }
})

test('an event loop stall longer than the call timeout does not fail a concurrent tryAcquire', async (t) => {
  const names = NAMES
  const clients = names.map((name) => open(t, name, { callTimeoutMs: 4000 }))
  await Promise.all(clients.map((leases) => leases.run('warm-up', () => {})))
  const results = clients.map((leases) => leases.tryAcquire('stalled').then((lease) => lease?.release(), String))
  Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 4200)
  assert.deepEqual(
    await Promise.all(results),
    names.map(() => 'released'),
  )
})

describe('detach and adopt', () => {
  for (const name of ['sqlite', 'redis', 'postgres', 'mysql', 'etcd', ...Object.keys(CAS_SERVERS)].filter(
    isSampledStore,
  ))
    adoptionChecks(name, () => [backends.get(name)?.detachableUrl ?? assert.fail(name)])
  adoptionChecks('quorum', () => members.map((member) => `${member.url()}?trust-restart=yes`))

  for (const name of ['postgres', 'mysql', 'zookeeper']) {
    test(`${name}: a session store refuses both, and the lease stays held`, async (t) => {
      const token = await open(t, 'sqlite').run(name, (lease) => lease.detach())
      const leases = open(t, name)
      await assert.rejects(leases.adopt(token), { code: 'ERR_LEASE_UNSUPPORTED' })
      await leases.run('attached', async (lease) => {
        await assert.rejects(lease.detach(), { code: 'ERR_LEASE_UNSUPPORTED' })
        await lease.renew()
      })
    })
  }
})

describe('failover', { concurrency: true }, () => {
  for (const name of ['redis', 'postgres', 'mysql']) {
    test(`${name}: a wait continues while the server is a replica, and succeeds after its promotion`, async (t) => {
      const leases = open(t, name)
      await leases.run('failover', () => {})
      const promote = await backends.get(name)?.demote?.()
      let refusals = 0
      leases.observe((event) => {
        if (event.type === 'attempt' && event.error instanceof StoreUnsafeError) refusals++
      })
      const run = leases.run('failover', () => 'done')
      const waiter = settling(run)
      await until('three attempts are refused', async () => refusals >= 3 || waiter.state !== 'pending')
      const { state } = waiter
      await promote?.()
      assert.deepEqual([state, await run], ['pending', 'done'])
    })
  }
})

describe('patterns', { concurrency: true }, () => {
  for (const name of NAMES) {
    test(`${name}: replicas share slots, permits, groups and leadership`, async (t) => {
      const replicas = [open(t, name), open(t, name), open(t, name)]
      const ticks: number[] = []
      for (let tick = 0; tick < 5; tick++)
        for (const leases of replicas) await leases.once('cron', { slot: new Date(tick) }, () => ticks.push(tick))
      assert.deepEqual(ticks, [0, 1, 2, 3, 4])

      let holders = 0
      let peak = 0
      const work = async () => {
        peak = Math.max(peak, ++holders)
        await until('both permits are used', async () => peak >= 2)
        holders--
      }
      await Promise.all([...replicas, ...replicas].map((leases) => leases.semaphore('pool', { limit: 2 }).run(work)))
      assert.equal(peak, 2)

      await Promise.all(replicas.map((leases, i) => leases.runAll(i % 2 ? ['a', 'b'] : ['b', 'a'], () => {})))

      const elections = replicas.map((leases) => leases.elect('leader', ({ signal }) => once(signal, 'abort')))
      for (const _ of elections) {
        await until('a candidate leads', async () => elections.some(({ isLeader }) => isLeader))
        const [leader, another] = elections.filter(({ isLeader }) => isLeader)
        assert.equal(another, undefined)
        await leader?.stop()
      }
    })
  }
})
