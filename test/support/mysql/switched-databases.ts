/** The table store on a pool whose connections the application moves to other databases. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { createConnection, type Pool } from 'mysql2/promise'
import { createLeases, type LeaseWarning } from '../../../src/index.js'
import { quoteIdentifier } from '../../../src/stores/mysql/privileges.js'
import { type MysqlQueryable, mysqlTableStore } from '../../../src/stores/mysql.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { checkDistantLoad } from '../checks/liveness-checks.js'
import { until } from '../waiting/until.js'
import { likePlanetScale } from './hosted.js'
import { call, rowsOnly, type TableFixture } from './table-fixture.js'

const SWITCHES: Record<string, (pool: Pool, database: string) => Promise<unknown>> = {
  USE: (pool, database) => pool.query(`USE ${database}`),
  async 'changeUser()'(pool, database) {
    const connection = await pool.getConnection()
    await connection.changeUser({ database })
    connection.release()
  },
}
const SLOT = { slot: 'today' }

function open(t: TestContext, client: MysqlQueryable) {
  const warnings: LeaseWarning[] = []
  const store = mysqlTableStore(client)
  const onWarning = (warning: LeaseWarning): void => {
    // Every client other than a plain pool gets this one.
    if (warning.code !== 'HOLDFAST_NO_EXTRA_CONNECTION') warnings.push(warning)
  }
  const leases = createLeases(store, { namespace: 'app', ttlMs: 60_000, onWarning })
  t.after(() => leases.close())
  return { store, leases, warnings }
}

export function switchedDatabaseTests(fixture: TableFixture): void {
  const { server } = fixture
  const poolOn = (database: string, ...setup: string[]): Pool =>
    fixture.pool({ user: 'root', database, connectionLimit: 1 }, ...setup)
  const tablesIn = (database: string) => server.sql(`SHOW TABLES FROM ${database}`)
  let created = 0
  async function createDatabases(prefix = 'home'): Promise<string[]> {
    const names = [prefix, 'tenant'].map((name) => `${name}${created++}`)
    await server.sql(...names.map((name) => `CREATE DATABASE ${quoteIdentifier(name)}`))
    return names
  }

  for (const [name, switchTo] of Object.entries(SWITCHES))
    test(`after ${name}, a key has one holder and a job runs once`, async (t) => {
      const [home, tenant] = await createDatabases("h`o'm\\é ? :x $& holdfast_leases ")
      const pool = poolOn(home)
      const [{ leases, warnings }, other] = [open(t, pool), open(t, poolOn(home)).leases]
      await using own = await leases.acquire('own')
      await using _held = await other.acquire('held')
      await other.once('job', SLOT, () => {})
      await switchTo(pool, tenant)

      assert.equal((await leases.tryRun('held', () => {})).ran, false)
      assert.equal((await leases.once('job', SLOT, () => {})).ran, false)
      assert.equal((await leases.once('next', SLOT, () => {})).ran, true)
      assert.equal((await other.once('next', SLOT, () => {})).ran, false)
      await own.renew()
      await leases.check()
      assert.equal((await leases.list().next()).value.key, 'held')
      assert.equal((await leases.jobs().next()).value.key, 'job')
      assert.deepEqual((await pool.query('SELECT DATABASE() AS name'))[0], [{ name: tenant }])
      assert.deepEqual([await tablesIn(tenant), warnings], [[], []])
    })

  test("after USE, the store creates, prunes and checks its own database's tables", async (t) => {
    const [home, tenant] = await createDatabases()
    const pool = poolOn(home)
    const { store, leases, warnings } = open(t, pool)
    await store.probe(call)
    await pool.query(`USE ${tenant}`)
    await leases.once('job', SLOT, () => {})
    let keys = 0
    await until('the row of the job is pruned', async () => {
      await Promise.all(Array.from({ length: 50 }, () => leases.run(`order ${keys++}`, () => {})))
      return (await server.sql(`SELECT 1 FROM ${home}.holdfast_leases WHERE name = 'job'`)).length === 0
    })
    await server.sql(`DROP TABLE ${home}.holdfast_lease_records`)
    await leases.history('job')
    assert.deepEqual([await tablesIn(tenant), warnings.map(({ code }) => code)], [[], ['HOLDFAST_TABLE_DROPPED']])
    await server.sql(`ALTER TABLE ${home}.holdfast_pruned_fence ENGINE = MyISAM`)
    await assert.rejects(leases.check(), /MyISAM/)
  })

  const refusal = (one: string, other: string) => ({
    code: 'ERR_LEASE_UNSAFE',
    message: new RegExp(`"${one}".*"${other}".* two holders.* URL`),
  })

  test('a pool that has switched before its first lock is refused, until it is back in its database', async (t) => {
    const [home, tenant] = await createDatabases()
    await using _held = await open(t, poolOn(home)).leases.acquire('held')
    const pool = poolOn(home, `USE ${tenant}`)
    const { leases } = open(t, pool)
    await assert.rejects(leases.tryAcquire('held'), refusal(home, tenant))
    await assert.rejects(leases.once('job', SLOT, assert.fail), refusal(home, tenant))
    await assert.rejects(leases.check(), refusal(home, tenant))
    await pool.query(`USE ${home}`)
    assert.equal(await leases.tryAcquire('held'), null)
    assert.deepEqual(await tablesIn(tenant), [])
  })

  async function singleConnection(t: TestContext, database: string) {
    const connection = await createConnection({ host: '127.0.0.1', port: server.port, user: 'root', database })
    const opened = open(t, connection)
    t.after(() => connection.end())
    return { ...opened, client: connection }
  }

  test('a single connection can move for good before its first lock', async (t) => {
    const [first, final] = await createDatabases()
    await using _held = await open(t, poolOn(final)).leases.acquire('held')
    const { leases, client } = await singleConnection(t, first)
    await client.query(`USE ${final}`)
    assert.equal((await leases.tryRun('held', () => {})).ran, false)
  })

  const UNCONFIGURED = {
    'a single connection': singleConnection,
    async 'a client that hides its settings'(t: TestContext, database: string) {
      const client = poolOn(database)
      return { ...open(t, rowsOnly(client)), client }
    },
    async 'a pool without a database'(t: TestContext, database: string) {
      const client = fixture.pool({ user: 'root', database: undefined, connectionLimit: 1 }, `USE ${database}`)
      return { ...open(t, client), client }
    },
  }
  for (const [name, create] of Object.entries(UNCONFIGURED))
    for (const evidence of ['a grant', 'a handover', 'a server check'])
      test(`${name} keeps its leases but gets no more, if ${evidence} shows a second database`, async (t) => {
        const [first, other] = await createDatabases()
        const { store, leases, client, warnings } = await create(t, first)
        const own = await leases.acquire('own')
        const waiter = evidence === 'a handover' && assert.rejects(leases.acquire('own'), refusal(first, other))
        await client.query(`USE ${other}`)
        if (evidence === 'a grant') await assert.rejects(leases.tryAcquire('k'), refusal(first, other))
        if (evidence === 'a server check') assert.equal((await store.probe(call)).findings[0].level, 'unsafe')
        await own.renew()
        assert.equal(await own.release(), 'released')
        await waiter

        await client.query(`USE ${first}`)
        await assert.rejects(leases.tryAcquire('k'), refusal(first, other))
        assert.deepEqual([await tablesIn(other), warnings], [[], []])
      })

  test('on Vitess, statements name no database, and the name behind a keyspace causes no refusal', async (t) => {
    const [home] = await createDatabases()
    await using _held = await open(t, poolOn(home)).leases.acquire('held')
    const vitess = likePlanetScale(poolOn(home))
    const query = (text: string) => vitess.query(text.replace('database() AS', "'@primary' AS"))
    const { leases, warnings } = open(
      t,
      Object.assign({ query }, { config: { connectionConfig: { database: '@primary' } } }),
    )
    assert.equal((await leases.inspect('held'))?.state, 'held')
    assert.deepEqual([await leases.history('job'), warnings], [null, []])
  })

  test('a distant store keeps up with steady load while its connections are in another database', async (t) => {
    const [home, tenant] = await createDatabases()
    const proxy = await tcpProxy({ port: server.port })
    const pool = fixture.pool({ user: 'root', database: home, port: proxy.port, connectionLimit: 10 })
    const store = mysqlTableStore(pool)
    await store.probe(call)
    const connections = await Promise.all(Array.from({ length: 10 }, () => pool.getConnection()))
    for (const connection of connections) await connection.query(`USE ${tenant}`).then(() => connection.release())
    await checkDistantLoad(t, proxy, () => store).finally(() => t.after(() => proxy.close()))
    assert.deepEqual(await tablesIn(tenant), [])
  })
}
