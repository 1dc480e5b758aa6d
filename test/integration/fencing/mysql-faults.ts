/** The MySQL guard with DDL in a callback, with `USE`, and with a snapshot that is older than its check. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import { createPool } from 'mysql2/promise'
import {
  drizzleTransactions,
  mikroOrmTransactions,
  mysqlGuard,
  sequelizeTransactions,
} from '../../../src/fencing/index.js'
import { ROOT } from '../../support/host/packaging.js'
import { guardOn, never, newAccount, openClient } from '../../support/orms/accounts.js'
import type { Database } from '../../support/orms/contract.js'
import { clientsOf, openMikroOrm, plainTransaction } from '../../support/orms/guarded.js'
import { until } from '../../support/waiting/until.js'

const load = createRequire(import.meta.url)
const loadOrm = createRequire(join(ROOT, 'tools/orms/package.json'))
let names = 0

/** Returns the statement that the error of an unfinished marker prints for a remedy. */
export async function remedyOf(call: () => unknown, remedy: string): Promise<string> {
  const { code, message } = await Promise.try(call).then(
    () => assert.fail('unfinished work counts as done'),
    (error) => error,
  )
  assert.equal(code, 'ERR_ONCE_UNFINISHED', message)
  return new RegExp(`${remedy}: ([^;]+;)`).exec(message)[1]
}

export const RERUN = 'To let the work run again'
export const ACCEPT = 'To accept it as done'
/** A name that would break a statement which quoted it carelessly. */
export const ODD_NAME = `it's "é" \\ 🙂; --`

export function mysqlFaultTests(database: Database): void {
  describe(`unfinished work on ${database.title}`, () => unfinishedWorkTests(database))
  describe(`USE on ${database.title}`, () => useTests(database))
  describe(`snapshots on ${database.title}`, () => snapshotTests(database))
}

function openPool(t, uri: string, setUp?: string) {
  const pool = createPool({ uri, connectionLimit: 1 })
  if (setUp) pool.pool.on('connection', (connection) => connection.query(setUp))
  t.after(() => pool.end())
  return pool
}

function unfinishedWorkTests(database: Database): void {
  const { sql, url } = database
  async function newTable(): Promise<string> {
    const table = `report_${++names}`
    await sql(`CREATE TABLE ${table} (id INTEGER PRIMARY KEY)`)
    return table
  }

  for (const remedy of [RERUN, ACCEPT])
    test(`a connection ends after ALTER TABLE, and the operator follows "${remedy}"`, async (t) => {
      const { lease, next, addSql, balance } = await newAccount(database)
      const table = await newTable()
      const guard = guardOn(database, openPool(t, url))
      const add = (connection) => connection.query(addSql)
      async function migrate(connection) {
        await connection.query(`ALTER TABLE ${table} ADD total INTEGER`)
        await sql(`KILL ${connection.threadId}`)
        await add(connection)
      }
      for (const id of [ODD_NAME, 'another']) {
        await assert.rejects(guard.once(lease, id, migrate))
        await sql(`ALTER TABLE ${table} DROP total`)
      }
      const statement = await remedyOf(() => guard.once(next, ODD_NAME, never), remedy)
      await sql(statement)
      assert.equal((await guard.once(next, ODD_NAME, add)).ran, remedy === RERUN)
      // A second operator does the same, too late.
      await sql(statement)
      assert.deepEqual(await guard.once(next, ODD_NAME, never), { ran: false })
      assert.equal(await balance(), Number(remedy === RERUN))
      await assert.rejects(guard.once(next, 'another', never), { code: 'ERR_ONCE_UNFINISHED' })
    })

  const EMPTYING = {
    'the driver': (connection, table) => connection.query(`TRUNCATE ${table}`),
    Knex: (trx, table) => trx(table).truncate(),
    TypeORM: (manager) => manager.clear('Account'),
  }
  for (const [name, empty] of Object.entries(EMPTYING))
    for (const isJoined of [false, true])
      test(`${name}: a ${isJoined ? 'joined ' : ''}call that empties a table and fails is not done`, async (t) => {
        const { lease, next } = await newAccount(database)
        const client = await openClient(t, name, url)
        const guard = guardOn(database, client.source)
        const run = { plannedAt: new Date() }
        const once = (holder, work) =>
          isJoined
            ? plainTransaction(name, client, (tx) => guard.join(tx).once(holder, run, work))
            : guard.once(holder, run, work)
        const rebuild = async (tx) => void [await empty(tx, 'accounts'), assert.fail('the source did not answer')]
        await assert.rejects(once(lease, rebuild), /the source did not answer/)
        assert.deepEqual(await sql('SELECT id FROM accounts'), [])
        await sql(await remedyOf(() => once(next, never), RERUN))
        assert.equal((await once(next, (tx) => client.raw(tx, 'DO 0'))).ran, true)
      })

  test("MikroORM's last flush fails, and nothing commits", async (t) => {
    const { id, lease, balance } = await newAccount(database)
    const taken = await newAccount(database)
    const subscribers = [{ afterUpdate: ({ em }) => void em.create('Account', { id: taken.id, balance: 0 }) }]
    const orm = await openMikroOrm(url, { subscribers })
    t.after(() => orm.close())
    const guard = guardOn(database, mikroOrmTransactions(orm))
    const charge = async (em) => void (await em.findOneOrFail('Account', id)).balance++
    t.mock.method(process, 'emitWarning', () => {})
    await assert.rejects(guard.once(lease, 'fee', charge), /Duplicate entry/)
    assert.equal(await balance(), 0)
    await sql(`DELETE FROM accounts WHERE id = ${taken.id}`)
    assert.equal((await guard.once(lease, 'fee', charge)).ran, true)
    assert.deepEqual([await balance(), await sql(`SELECT balance FROM accounts WHERE id = ${taken.id}`)], [1, ['0']])
  })
}

function useTests(database: Database): void {
  const { sql, url } = database
  async function newTenant(): Promise<string> {
    const tenant = `tenant_${++names}`
    await sql(`CREATE DATABASE ${tenant}`)
    await sql(`CREATE TABLE ${tenant}.credits (id INTEGER)`)
    return tenant
  }

  for (const name of clientsOf('mysql'))
    test(`${name}: work that selects its tenant commits once`, async (t) => {
      const { lease } = await newAccount(database)
      const tenants = [await newTenant(), await newTenant()]
      const client = await openClient(t, name, url)
      // Prisma does not reveal its database.
      const guard = guardOn(database, client.source, name === 'Prisma 7' ? { schema: 'test' } : {})
      for (const tenant of [...tenants, ...tenants.toReversed()])
        await guard.once(lease, tenant, async (tx) => {
          await client.raw(tx, `USE ${tenant}`)
          await client.raw(tx, 'INSERT INTO credits VALUES (1)')
        })
      for (const tenant of tenants) assert.deepEqual(await sql(`SELECT id FROM ${tenant}.credits`), ['1'])
    })

  test("an application's own pool may choose a database for each call", async (t) => {
    const tenants = [await newTenant(), await newTenant()]
    const pools = tenants.map((tenant) => openPool(t, url.replace(/test$/, tenant)))
    const lease = { key: 'routed', fence: 1n }
    const guard = mysqlGuard({ getConnection: () => pools[0].getConnection() })
    const results = []
    for (let count = 0; count < 4; count++, pools.reverse())
      results.push((await guard.once(lease, 'fee', (_) => {})).ran)
    assert.deepEqual(results, [true, true, false, false])
  })

  test('replicas whose connections have moved to different databases share their markers', async (t) => {
    const { lease } = await newAccount(database)
    const once = async () =>
      guardOn(database, openPool(t, url, `USE ${await newTenant()}`)).once(lease, 'fee', (_) => {})
    assert.deepEqual([(await once()).ran, (await once()).ran], [true, false])
  })

  test("Sequelize with replication keeps the table in the primary's database", async (t) => {
    const { lease } = await newAccount(database)
    const { hostname: host, port, username } = new URL(url)
    const write = { host, port, username, database: 'test' }
    const settings = { dialect: 'mysql', logging: false, replication: { write, read: [write] } }
    const sequelize = new (loadOrm('sequelize').Sequelize)('overridden', null, null, settings)
    t.after(() => sequelize.close())
    await guardOn(database, sequelizeTransactions(sequelize)).once(lease, 'fee', (_) => {})
    assert.deepEqual(await guardOn(database, openPool(t, url)).once(lease, 'fee', never), { ran: false })
  })

  test('a pool that moves to a database with a fence table needs schema', async (t) => {
    const { lease } = await newAccount(database)
    const schema = await newTenant()
    const moved = openPool(t, url, `USE ${schema}`)
    await guardOn(database, moved, { schema }).once(lease, 'fee', (_) => {})
    await assert.rejects(guardOn(database, moved).once(lease, 'fee', never), /option schema/)
    assert.deepEqual(await guardOn(database, moved, { schema }).once(lease, 'fee', never), { ran: false })
    const unnamed = openPool(t, url.replace(/test$/, ''), `USE ${schema}`)
    assert.deepEqual(await guardOn(database, unnamed).once(lease, 'fee', never), { ran: false })
  })
}

function snapshotTests(database: Database): void {
  const { sql, url } = database
  /** Adds 1 to the balance that it has read. */
  const increment = (id: number, method: string) => async (tx) => {
    const [[{ balance }]] = await tx[method](`SELECT balance FROM accounts WHERE id = ${id}`)
    await tx[method](`UPDATE accounts SET balance = ${balance + 1} WHERE id = ${id}`)
  }
  const untilWaiting = (count: number) =>
    until('the checks are waiting for the token', async () => {
      const checks = "SELECT id FROM information_schema.processlist WHERE info LIKE 'INSERT INTO %holdfast_fences%'"
      return (await sql(checks)).length >= count
    })

  test("Drizzle's withConsistentSnapshot does not hide the former holder's write", async (t) => {
    const { id, lease, next, balance } = await newAccount(database)
    const db = load('drizzle-orm/mysql2').drizzle(openPool(t, url))
    const guard = guardOn(database, drizzleTransactions(db, { withConsistentSnapshot: true }))
    const { waiting } = await guardOn(database, openPool(t, url)).write(lease, async (connection) => {
      await increment(id, 'query')(connection)
      const waiting = guard.write(next, increment(id, 'execute'))
      await untilWaiting(1)
      return { waiting }
    })
    await waiting
    assert.equal(await balance(), 2)
  })

  test("a snapshot that the connection's last user has left does not hide the former holder's write", async (t) => {
    const { id, lease, next, balance } = await newAccount(database)
    const [former, manual] = [guardOn(database, openPool(t, url)), openPool(t, url, 'SET autocommit = 0')]
    await former.advance(lease)
    await manual.query('SELECT balance FROM accounts')
    await former.write(lease, increment(id, 'query'))
    await guardOn(database, manual).write(next, increment(id, 'query'))
    assert.equal(await balance(), 2)
  })

  for (const name of ['the driver', 'Knex'])
    test(`${name}: join() creates a missing table after a read, and commits once if it is retried`, async (t) => {
      const { lease, addSql, balance } = await newAccount(database)
      const client = await openClient(t, name, url)
      const guard = guardOn(database, client.source, { table: `fences_${++names}` })
      const handle = () =>
        plainTransaction(name, client, async (tx) => {
          await client.raw(tx, 'SELECT balance FROM accounts')
          return guard.join(tx).once(lease, 'fee', () => client.raw(tx, addSql))
        })
      await handle().catch((error) => assert.equal(error.code, 'ER_TABLE_DEF_CHANGED', error))
      await handle()
      assert.equal(await balance(), 1)
    })

  if (database.title !== 'mariadb') return
  test("the next holder's wait does not make its snapshot old under innodb_snapshot_isolation", async (t) => {
    const { id, lease, next, balance } = await newAccount(database)
    const [former, later] = [1, 2].map(() => guardOn(database, openPool(t, url, 'SET innodb_snapshot_isolation = ON')))
    await former.advance(lease)
    const { waiting } = await former.write(lease, async (connection) => {
      await increment(id, 'query')(connection)
      const waiting = later.write(next, increment(id, 'query'))
      await untilWaiting(1)
      return { waiting }
    })
    await waiting
    assert.equal(await balance(), 2)
  })

  for (const name of clientsOf('mysql'))
    test(`${name}: concurrent writes take turns under innodb_snapshot_isolation`, async (t) => {
      const accounts = [await newAccount(database), await newAccount(database)]
      const [{ lease, next }] = accounts
      const former = guardOn(database, openPool(t, url))
      await former.advance(lease)
      await sql("SET GLOBAL innodb_snapshot_isolation = ON, GLOBAL tx_isolation = 'SERIALIZABLE'")
      t.after(() => sql('SET GLOBAL innodb_snapshot_isolation = DEFAULT, GLOBAL tx_isolation = DEFAULT'))
      const client = await openClient(t, name, url)
      const guard = guardOn(database, client.source)
      const { writes } = await former.write(next, async (_) => {
        const writes = Promise.allSettled(
          accounts.map(({ addSql }) => guard.write(next, (tx) => client.raw(tx, addSql))),
        )
        await untilWaiting(2)
        return { writes }
      })
      assert.deepEqual(
        (await writes).flatMap((each) => Object(each).reason ?? []),
        [],
      )
      for (const { balance } of accounts) assert.equal(await balance(), 1)
    })
}
