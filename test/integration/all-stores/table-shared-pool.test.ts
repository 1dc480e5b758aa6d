/** The table stores on a pool that the application has filled. */
import assert from 'node:assert/strict'
import { createServer, Socket } from 'node:net'
import { after, describe, type TestContext, test } from 'node:test'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { observedStore, type StoreCall } from '../../../src/stores/observed.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { routingProxy } from '../../../src/verification/faults/tcp-proxy.js'
import { postgresJs } from '../../support/host/sql-clients.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

const silent = createServer((socket) => socket.on('error', () => {}).resume()).listen(0, '127.0.0.1')
after(() => silent.close())
const [postgres, mariadb] = await Promise.all([postgresServer(), mariadbServer()])
after(() => Promise.all([postgres.end(), mariadb.end()]))
await postgres.sql('create role leaser superuser')

const DEFAULTS = {
  size: 2,
  serverLimit: 50,
  latencyMs: 0,
  queues: true,
  isTraced: false,
  connectTimeoutMs: 0,
  unanswered: 0,
}
type Settings = typeof DEFAULTS & { user: string; port: number }

/** Wraps inherited methods on a copy of the driver's exported prototype, as dd-trace does on the original. */
function trace(pool: object, methods: string[]): void {
  const exported = Object.getPrototypeOf(pool)
  const traced = Object.create(Object.getPrototypeOf(exported), Object.getOwnPropertyDescriptors(exported))
  for (const method of methods)
    traced[method] = function (...args: unknown[]) {
      return exported[method].apply(this, args)
    }
  Object.setPrototypeOf(pool, traced)
}

/** A client of pg 8.6. */
class OldClient extends pg.Client {}
Object.assign(OldClient.prototype, { ref: undefined, unref: undefined })

// Each user reaches the tables only through the pool's connect hook.
const DATABASES = {
  pg: {
    server: postgres,
    sleep: 'select pg_sleep(0.05)',
    sessions: 'pg_stat_activity where usename',
    async open({ user, port, size, serverLimit, queues, isTraced, connectTimeoutMs }: Settings) {
      await postgres.sql(`create role ${user} login noinherit connection limit ${serverLimit} in role leaser`)
      const pool = new pg.Pool({ ...postgres.database.config, user, password: 'secret', port, max: size })
      pool.options.connectionTimeoutMillis = connectTimeoutMs
      if (isTraced) trace(Object.assign(pool, { Client: OldClient }), ['connect', 'query'])
      pool.on('error', () => {})
      const hooks: Promise<unknown>[] = []
      pool.on('connect', (client) => {
        if (Reflect.get(client, 'password') === 'secret') hooks.push(client.query('set role leaser'))
      })
      // Ending the pool would interrupt the hook of a connection that was borrowed but never used.
      const end = () => Promise.all(hooks).finally(() => pool.end())
      async function borrow() {
        const client = await pool.connect()
        if (!queues && pool.totalCount === size) pool.options.connectionTimeoutMillis = 20
        return client
      }
      return { pool, store: postgresTableStore(pool), borrow, end, query: (text: string) => pool.query(text) }
    },
  },
  mysql2: {
    server: mariadb,
    sleep: 'select sleep(0.05)',
    sessions: 'information_schema.processlist where user',
    async open({ user, port, size, serverLimit, queues, isTraced, connectTimeoutMs }: Settings) {
      const create = `CREATE USER ${user} IDENTIFIED BY 'secret' WITH MAX_USER_CONNECTIONS ${serverLimit}`
      await mariadb.sql(create, `GRANT ALL ON test.* TO ${user}`)
      const pool = mariadb.pool({ user, password: 'secret', port, database: '', connectionLimit: size })
      pool.on('connection', (connection) => void connection.query('USE test'))
      const borrow = () =>
        pool.getConnection().finally(() => Object.assign(pool.pool.config, { waitForConnections: queues }))
      if (isTraced) trace(pool.pool, ['getConnection', 'query'])
      const store = mysqlTableStore(pool, { connectTimeoutMs: connectTimeoutMs || undefined })
      return { pool, store, borrow, end: () => pool.end(), query: (text: string) => pool.query(text) }
    },
  },
}

const LEASE = { ttlMs: 30_000, waitMs: 30_000 }
const CLIENT = { renewEveryMs: 700, waitForStore: true, onWarning() {} }
let users = 0

describe('a shared pool', { concurrency: true }, () => {
  for (const [name, database] of Object.entries(DATABASES)) {
    async function start(t: TestContext, overrides: Partial<typeof DEFAULTS> = {}) {
      const settings = { ...DEFAULTS, ...overrides, user: `user_${++users}` }
      const openAtConnect: number[] = []
      const route = (link) => {
        const { port } = openAtConnect.push(proxy.open) === settings.unanswered ? silent.address() : database.server
        link.route({ host: '127.0.0.1', port })
      }
      const proxy = await routingProxy(systemEnvironment().clock, route, settings.latencyMs)
      const { pool, store, borrow, end, query } = await database.open({ ...settings, port: proxy.port })
      let renewals = 0
      const leases = createLeases(store, { namespace: settings.user, ...CLIENT })
      leases.observe(({ type }) => {
        if (type === 'renewed') renewals++
      })
      const borrowed: { release(): void }[] = []
      const drain = () => {
        for (const connection of borrowed.splice(0)) connection.release()
      }
      let ended: Promise<unknown> | undefined
      const endPool = () => (ended ??= end())
      t.after(async () => {
        drain()
        await leases.close()
        await endPool()
        await proxy.close()
      })
      return {
        leases,
        openAtConnect,
        query,
        observer: () => connect(`${database.server.database.url}?locks=table`, { namespace: settings.user }),
        /** Opens a second replica, with a pool of its own. */
        async peer(observe: (call: StoreCall) => void) {
          const own = await database.open({ ...DEFAULTS, user: `${settings.user}_peer`, port: database.server.port })
          const peer = createLeases(observedStore(own.store, observe), { namespace: settings.user, ...CLIENT })
          t.after(() => peer.close().finally(own.end))
          return peer
        },
        pooled: () => pool.totalCount ?? pool.pool._allConnections.length,
        drain,
        endPool,
        fill: async () => borrowed.push(...(await Promise.all(Array.from({ length: settings.size }, () => borrow())))),
        async renewals(count: number) {
          renewals = 0
          await until('the lease has been renewed', async () => renewals >= count, 60_000)
        },
        connections: async () =>
          Number(await database.server.sql(`select count(*) from ${database.sessions} = '${settings.user}'`)),
      }
    }

    for (const [title, settings] of [
      ['a pool of one, with a tracer and an old client', { size: 1, isTraced: true }],
      ['a pool of ten, 60 ms away', { size: 10, latencyMs: 60 }],
      ['a pool that refuses to queue', { size: 1, queues: false }],
    ] as const) {
      test(`${name}, ${title}: one extra connection keeps the leases, and closes with the last`, async (t) => {
        const { leases, fill, renewals, connections } = await start(t, settings)
        const [first, second] = [await leases.acquire('a', LEASE), await leases.acquire('b', LEASE)]
        await fill()
        const refusals = [...'cdefgh'].map((key) =>
          assert.rejects(leases.acquire(key, { ...LEASE, waitMs: 500 }), /connection pool is exhausted.* transactions/),
        )
        await Promise.all([renewals(4), ...refusals])
        assert.equal(await first.release(), 'released')
        await renewals(2)
        assert.equal(await connections(), settings.size + 1)
        assert.equal(await second.release(), 'released')
        await until('the extra connection is closed', async () => (await connections()) === settings.size)
      })
    }

    test(`${name}: a lease is kept if the first attempt to connect gets no reply, 60 ms away`, async (t) => {
      const { leases, openAtConnect, fill, renewals } = await start(t, { size: 1, latencyMs: 60, unanswered: 2 })
      const lease = await leases.acquire('k', LEASE)
      await fill()
      await renewals(3)
      assert.ok(openAtConnect[2] > openAtConnect[1], 'the second attempt waited for the first to time out')
      assert.equal(await lease.release(), 'released')
    })

    for (const serverLimit of [3, 2])
      test(`${name}: a full pool is not taken for a sleeping server with ${serverLimit} connections`, async (t) => {
        const { leases, fill, drain } = await start(t, { connectTimeoutMs: 600_000, latencyMs: 60, serverLimit })
        await fill()
        const signal = AbortSignal.timeout(60_000)
        await assert.rejects(leases.acquire('k', { waitMs: 200, signal }), /connection pool is exhausted/)
        drain()
        assert.equal(await leases.run('k', LEASE, (lease) => lease.held), true)
      })

    test(`${name}: a job keeps its lease behind 600 of its own queries, 60 ms away`, async (t) => {
      const { leases, query, renewals, fill, drain } = await start(t, { size: 10, latencyMs: 60 })
      await leases.run('k', LEASE, async (lease) => {
        await fill()
        // The queries start only after two renewals have overtaken them.
        const queries = Array.from({ length: 600 }, () => query(database.sleep))
        await Promise.all([renewals(2).finally(drain), ...queries])
        assert.equal(lease.held, true)
      })
    })

    test(`${name}: a job that leaves the pool full is recorded`, async (t) => {
      const { leases, fill, observer } = await start(t)
      // The first call also creates the tables, and once() does not wait.
      await leases.run('first', LEASE, () => {})
      const options = { slot: 'today', ttlMs: 30_000 }
      assert.equal((await leases.once('job', options, fill)).ran, true)
      await using other = await observer()
      assert.deepEqual([(await other.history('job')).runs[0].outcome, await other.inspect('job')], ['succeeded', null])
    })

    test(`${name}: a job that fails and leaves the pool full causes one alert`, async (t) => {
      const { leases, fill, peer } = await start(t)
      const alerts: string[] = []
      const options = (replica: string) => ({ cron: '0 0 29 2 *', ttlMs: 30_000, onAlert: () => alerts.push(replica) })
      schedule(leases, 'job', options('runner'), async () => {
        await fill()
        throw new Error('the job failed')
      })
      await until('the job is registered', async () => Boolean((await leases.history('job'))?.schedule), 60_000)
      await leases.triggerJob('job')
      await until('the runner has reported the failure', async () => alerts.length > 0, 60_000)

      // A replica releases the record of alerts after it has reported whatever that record lacks.
      let hasLooked = false
      const other = await peer(({ operation, key, outcome }) => {
        hasLooked ||= operation === 'release' && key?.name === 'job#holdfast-alerts' && outcome === 'released'
      })
      schedule(other, 'job', options('peer'), () => {})
      await until('the peer has found the failure', async () => hasLooked, 60_000)
      assert.deepEqual(alerts, ['runner'])
    })

    test(`${name}: renewals wait for the pool if the server refuses another connection`, async (t) => {
      const { leases, query, renewals, fill, drain } = await start(t, { serverLimit: 2 })
      // If the pool's second login were slow, the extra connection would take its place on the server.
      await fill()
      drain()
      const lease = await leases.acquire('k', { ...LEASE, ttlMs: 20_000 })
      let isBusy = true
      const load = Array.from({ length: 14 }, async () => {
        while (isBusy) await query(database.sleep)
      })
      await renewals(3).finally(() => {
        isBusy = false
      })
      await Promise.all(load)
      assert.equal(await lease.release(), 'released')
    })

    test(`${name}: the extra connection closes with the pool, even if a lease is held`, async (t) => {
      const { leases, fill, drain, endPool, renewals, connections } = await start(t)
      const lease = await leases.acquire('k', { ...LEASE, ttlMs: 600_000 })
      await fill()
      await renewals(2)
      drain()
      await endPool()
      await until('all connections are closed', async () => (await connections()) === 0).finally(() => lease.release())
    })

    test(`${name}: a pool with room gets no extra connection`, async (t) => {
      const { leases, renewals, connections, pooled } = await start(t, { size: 10 })
      await using _lease = await leases.acquire('k', LEASE)
      await renewals(2)
      assert.ok((await connections()) <= pooled())
    })
  }

  for (const [hook, ignored] of [
    ['listener', /set role|SELECT 1/],
    ['onConnect', /set role/],
  ] as const) {
    test(`pg, ${hook}: an extra connection that goes silent after the login is replaced`, async (t) => {
      const sockets: Socket[] = []
      function stream() {
        const socket = new Socket()
        const write = socket.write.bind(socket)
        const filter = (data: Buffer) => ignored.test(String(data)) || write(data)
        if (sockets.push(socket) === 2) socket.once('connect', () => Object.assign(socket, { write: filter }))
        return socket
      }
      const onConnect = async (client: pg.ClientBase) => void (await client.query('set role leaser'))
      const pool = new pg.Pool({
        ...postgres.database.config,
        max: 1,
        stream,
        ...(hook === 'onConnect' && { onConnect }),
      })
      // Unless the application catches it, a listener's rejection ends the process.
      const rejections: unknown[] = []
      if (hook === 'listener')
        pool.on('connect', (client) => onConnect(client).catch((error) => rejections.push(error)))
      const leases = createLeases(postgresTableStore(pool), CLIENT)
      const lease = await leases.acquire(hook, { ...LEASE, ttlMs: 25_000 })
      const borrowed = await pool.connect()
      t.after(async () => {
        borrowed.release()
        await lease.release()
        await leases.close().finally(() => pool.end())
      })
      await new Promise((resolve) => {
        leases.observe(({ type }) => type === 'renewed' && sockets.length > 2 && resolve(type))
        lease.signal.addEventListener('abort', resolve)
      })
      assert.equal(lease.held, true)
      await until('the silent connection is closed', async () => sockets[1].destroyed)
      assert.deepEqual(rejections, [])
    })
  }

  test('a store that cannot open an extra connection warns when it is created', () => {
    class Tenant extends pg.Pool {
      connect() {
        return super.connect().then((client) => client.query('set role tenant').then(() => client))
      }
    }
    const replaced = async () => []
    const changed = (changes: object) => postgresTableStore(Object.assign(new pg.Pool(), changes))
    const traced = new pg.Pool()
    trace(traced, ['query'])
    for (const [store, expected] of [
      [changed({}), /^$/],
      [postgresTableStore(traced), /^$/],
      [postgresTableStore(new Tenant()), /connect method/],
      [postgresTableStore({ query: replaced }), /not a pg pool/],
      [
        postgresTableStore(postgresJs(`postgres://postgres@127.0.0.1:${postgres.port}/postgres`)),
        /^(?!.*connection timeout).*not a pg pool/,
      ],
      [postgresTableStore({ query: replaced }, { connectTimeoutMs: 20_000 }), /full pool .*timeout \(20000 ms/],
      [mysqlTableStore({ query: replaced }, { connectTimeoutMs: 20_000 }), /full pool .*timeout \(20000 ms/],
      [changed({ connect: replaced }), /connect method/],
      [changed({ query: replaced }), /query method/],
      [changed({ Client: undefined }), /hides/],
      [changed({ options: { stream: new Socket() } }), /stream/],
      [mysqlTableStore(mariadb.pool()), /^$/],
      [mysqlTableStore(mariadb.pool().pool), /^$/],
      [mysqlTableStore({ $queryRawUnsafe: replaced }), /not a mysql2 pool/],
      [mysqlTableStore(Object.assign(mariadb.pool(), { getConnection: replaced })), /getConnection method/],
      [mysqlTableStore(Object.create(mariadb.pool().pool, { _allConnections: { value: undefined } })), /hides/],
    ]) {
      const messages: string[] = []
      store.onWarning(({ code, message }) => code === 'HOLDFAST_NO_EXTRA_CONNECTION' && messages.push(message))
      assert.match(messages.join(), expected)
    }
  })

  test('a quorum names the full pools of its members', async (t) => {
    const settings = { ...DEFAULTS, size: 1, user: 'voter' }
    const members = await Promise.all(
      Object.values(DATABASES).map(({ open, server }) => open({ ...settings, port: server.port })),
    )
    const quorum = (options = {}) =>
      quorumStore([...members.map(({ store }) => store), memoryStore()], { allowLocalMembers: true, ...options })
    const leases = createLeases(quorum(), CLIENT)
    // Its calls time out before its members do.
    const unused = createLeases(quorum({ memberTimeoutMs: 3_000 }), { ...CLIENT, callTimeoutMs: 500 })
    await leases.run('vote', LEASE, () => {})
    const borrowed = await Promise.all(members.map(({ borrow }) => borrow()))
    t.after(async () => {
      for (const connection of borrowed) connection.release()
      await Promise.all([leases.close(), unused.close()])
      await Promise.all(members.map(({ end }) => end()))
    })
    for (const each of [leases, unused])
      await assert.rejects(each.acquire('other', { waitMs: 500 }), /connection pool is exhausted/)
  })

  test('a timeout names the pool of a client that hides it', async (t) => {
    const sql = postgresJs(`postgres://postgres@127.0.0.1:${postgres.port}/postgres`, { max: 1 })
    const leases = createLeases(postgresTableStore(sql), { onWarning() {} })
    t.after(() => leases.close().finally(() => sql.end()))
    await sql.begin(() => assert.rejects(leases.acquire('k', { waitMs: 500 }), /connection pool may be exhausted/))
  })
})
