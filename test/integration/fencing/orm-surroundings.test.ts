/** The guards beside other branches, changed internals, and pools that the application has set up. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { describe, test } from 'node:test'
import pg from 'pg'
import * as fencing from '../../../src/fencing/index.js'
import { consumerTool } from '../../support/host/packaging.js'
import { prismaClient } from '../../support/host/sql-clients.js'
import { guardOn, never, newAccount, openClient } from '../../support/orms/accounts.js'
import { load as loadOrm } from '../../support/orms/ambient.js'
import { mysqlWithAccounts, postgresWithAccounts } from '../../support/orms/databases.js'
import { openMikroOrm, plainTransaction } from '../../support/orms/guarded.js'
import { until } from '../../support/waiting/until.js'

const load = createRequire(import.meta.url)
const [postgres, mariadb] = await Promise.all([postgresWithAccounts('PostgreSQL'), mysqlWithAccounts('mariadb')])
const step = (item) => item

for (const database of [postgres, mariadb])
  describe(`a joined call on ${database.title}`, () => {
    test('leaves no marker if another branch rolls back before one of its statements', async (t) => {
      const client = await openClient(t, 'the driver', database.url)
      const guard = guardOn(database, client.source)
      for (let before = 1, hasRolledBack = true; hasRolledBack; before++) {
        const { lease, next, addSql } = await newAccount(database)
        await guard.advance(lease)
        let sent = 0
        const joined = plainTransaction('the driver', client, (connection) => {
          async function query(...args) {
            if (++sent === before) await connection.query('ROLLBACK')
            return connection.query(...args)
          }
          return guard.join({ query }).once(lease, 'event', () => connection.query(addSql))
        })
        await joined.catch(() => {})
        hasRolledBack = sent >= before
        const retry = await guard.once(next, 'event', (_client) => {})
        assert.equal(retry.ran, hasRolledBack, `with a rollback before statement ${before}`)
      }
    })

    /** Runs an item that joins a transaction, catches its failure, and then calls a bare `commit()`. */
    async function closeAfterFailure(t, isLate: boolean) {
      const client = await openClient(t, 'the driver', database.url)
      const guard = guardOn(database, client.source)
      const { lease, next, id } = await newAccount(database)
      const charge = (tx) => (isLate ? client.add(tx, id) : assert.fail('declined'))
      const method = (tx) => guard.join(tx).once(lease, 'billing:1', charge).then(never)
      const outcome = await guard
        .each(lease, 'billing', [1], { step }, async (_item, commit) => {
          await plainTransaction('the driver', client, method).catch(() => {})
          await commit()
        })
        .catch(({ steps }) => steps[0].error.message)
      return { outcome, hasMarker: !(await guard.once(next, 'billing:1', (_client) => {})).ran }
    }

    test('that has succeeded and is rolled back fails a bare commit()', async (t) => {
      const { outcome, hasMarker } = await closeAfterFailure(t, true)
      assert.equal(hasMarker, false)
      assert.match(outcome, /transaction that this item has joined was rolled back/)
    })

    test('that has a marker of the same name in another table allows a bare commit()', async (t) => {
      const client = await openClient(t, 'the driver', database.url)
      const [guard, tenant] = [{}, { table: 'tenant_fences' }].map((table) => guardOn(database, client.source, table))
      const { lease, id } = await newAccount(database)
      await tenant.advance(lease)
      const method = (tx) => tenant.join(tx).once(lease, 'billing:1', () => client.add(tx, id))
      const result = await guard.each(lease, 'billing', [1], { step }, async (_item, commit) => {
        await plainTransaction('the driver', client, method)
        await commit()
      })
      assert.deepEqual(result, { done: 1, skipped: 0 })
    })

    test('whose failure the function has handled allows a bare commit()', async (t) => {
      assert.deepEqual(await closeAfterFailure(t, false), { outcome: { done: 1, skipped: 0 }, hasMarker: true })
    })
  })

test('a joined call on MySQL leaves no marker, whenever another branch makes the ORM roll back', async (t) => {
  for (const name of ['TypeORM', 'Knex']) {
    const { root, source } = await openClient(t, name, mariadb.url)
    const guard = guardOn(mariadb, source)
    for (let before = 0; before < 7; before++) {
      const { lease, next } = await newAccount(mariadb)
      await guard.advance(lease)
      let joined: Promise<unknown>
      async function fail(tx) {
        for (let sent = 0; sent < before; sent++) await (tx.raw ?? tx.query).call(tx, 'SELECT 1')
        throw new Error('another branch')
      }
      function both(tx) {
        joined = guard.join(tx).once(lease, 'event', (_tx) => {})
        return Promise.all([joined, fail(tx)])
      }
      await assert.rejects(root.transaction(both), /another branch/)
      await Promise.allSettled([joined])
      assert.equal((await guard.once(next, 'event', (_tx) => {})).ran, true, `${name}, after ${before} statements`)
    }
  }
})

test('the first join() on MySQL names the fence table if that is newer than its snapshot', async (t) => {
  const client = await openClient(t, 'the driver', mariadb.url)
  const guard = guardOn(mariadb, client.source, { table: 'new_fences' })
  const { lease } = await newAccount(mariadb)
  const attempt = () =>
    plainTransaction('the driver', client, async (connection) => {
      await connection.query('SELECT * FROM accounts')
      return guard.join(connection).once(lease, 'event', (_connection) => {})
    })
  await assert.rejects(attempt(), /the fence table new_fences was created after.*try again/)
  assert.equal((await attempt()).ran, true)
})

describe('an ORM whose statements bypass the gate is refused before the callback', () => {
  /** Keeps the adapter from replacing a member, as if the ORM no longer used that one. */
  function pin(object, name: string): void {
    const value = object[name]
    Object.defineProperty(object, name, { get: () => value, set() {} })
  }
  function beforeEachCallback(root, change): void {
    const { transaction } = root
    const value = (work, ...rest) => transaction.call(root, (tx) => work(change(tx) ?? tx), ...rest)
    Object.defineProperty(root, 'transaction', { value })
  }
  const CHANGES = {
    TypeORM: (root) => beforeEachCallback(root, (manager) => pin(manager.queryRunner, 'query')),
    Knex: (root) => beforeEachCallback(root, (trx) => pin(trx.client, 'query')),
    Drizzle: (root) => beforeEachCallback(root, (tx) => pin(tx.session, 'client')),
    Sequelize: (root) => void delete root.options.hooks.beforeQuery,
  }
  for (const [name, change] of Object.entries(CHANGES))
    test(name, async (t) => {
      const { root, source } = await openClient(t, name, postgres.url)
      const { lease } = await newAccount(postgres)
      change(root)
      const guard = guardOn(postgres, source)
      const refusal = { name: 'TypeError', message: /in a way that the adapter cannot watch/ }
      await assert.rejects(guard.write(lease, never), refusal)
      await assert.rejects(guard.once(lease, 'event', never), refusal)
      await assert.rejects(guard.each(lease, 'billing', [1], { step }, never), refusal)
    })
})

function knexOnPool(t, max: number) {
  const pool = new pg.Pool({ connectionString: postgres.url, max })
  t.after(() => pool.end())
  return fencing.knexTransactions(load('knex')({ client: 'pg', connectionPool: pool, log: { warn() {} } }))
}

describe('each() leaves one connection of a small pool free', () => {
  const max = 3
  const POOLS = {
    "Knex's connectionPool": (t) => knexOnPool(t, max),
    'Sequelize 7'(t) {
      const dialect = loadOrm('@sequelize/postgres').PostgresDialect
      const sequelize = new (loadOrm('@sequelize/core').Sequelize)({ dialect, url: postgres.url, pool: { max } })
      t.after(() => sequelize.close())
      return fencing.sequelizeTransactions(sequelize)
    },
    async "MikroORM's driverOptions"(t) {
      const orm = await openMikroOrm(postgres.url, { driverOptions: { max } })
      t.after(() => orm.close())
      return fencing.mikroOrmTransactions(orm)
    },
    'Prisma 7'(t) {
      const { PrismaPg } = createRequire(consumerTool('@prisma'))('@prisma/adapter-pg')
      const adapter = new PrismaPg({ connectionString: postgres.url, max })
      const prisma = new (prismaClient(postgres.url).constructor)({ adapter })
      t.after(() => prisma.$disconnect())
      return fencing.prismaTransactions(prisma, { maxWait: 60_000, timeout: 60_000 })
    },
  }
  for (const [name, open] of Object.entries(POOLS))
    test(name, async (t) => {
      const guard = guardOn(postgres, await open(t))
      const { lease } = await newAccount(postgres)
      let [running, most] = [0, 0]
      await guard.each(lease, 'billing', [1, 2, 3, 4, 5, 6], { step, concurrency: 6 }, (_item, commit) =>
        commit(async (_tx) => {
          most = Math.max(most, ++running)
          await until('two transactions are open', async () => most >= max - 1)
          // This gives a further transaction the time to start.
          await postgres.sql('SELECT pg_sleep(0.1)')
          running--
        }),
      )
      assert.equal(most, max - 1)
    })
})

test("idleMs does not end the process if Knex has the application's pool", async (t) => {
  const guard = guardOn(postgres, knexOnPool(t, 2), { idleMs: 300 })
  const { lease } = await newAccount(postgres)
  const isIdle = async () =>
    (await postgres.sql("SELECT 1 FROM pg_stat_activity WHERE state LIKE 'idle in%'")).length > 0
  await assert.rejects(guard.write(lease, (_trx) => until('the server has ended it', async () => !(await isIdle()))))
})
