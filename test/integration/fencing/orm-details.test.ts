/** What only one ORM has, and what the adapters refuse. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { describe, type TestContext, test } from 'node:test'
import pg from 'pg'
import * as fencing from '../../../src/fencing/index.js'
import { createLeases } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { watchWarnings } from '../../support/fencing/warnings.js'
import { mysqlWithAccounts, postgresWithAccounts } from '../../support/orms/databases.js'
import { CLIENTS, clientsOf, openMikroOrm } from '../../support/orms/guarded.js'
import { until } from '../../support/waiting/until.js'

const { checkFence, mysqlGuard, postgresGuard } = fencing
const load = createRequire(import.meta.url)
const [postgres, mariadb] = await Promise.all([postgresWithAccounts('PostgreSQL'), mysqlWithAccounts('mariadb')])
const run = { plannedAt: new Date() }

let accounts = 0
async function setUp(t: TestContext, name: string, { dialect, url, sql } = postgres as typeof mariadb) {
  const id = ++accounts
  await sql(`INSERT INTO accounts VALUES (${id}, 0)`)
  const client = await CLIENTS[name](url)
  t.after(() => client.close())
  return {
    client,
    id,
    guard: (dialect === 'postgres' ? postgresGuard : mysqlGuard)(client.source),
    lease: { key: `account:${id}`, fence: 1n },
    add: (tx) => client.add(tx, id),
    balance: async () => Number(await sql(`SELECT balance FROM accounts WHERE id = ${id}`)),
  }
}

describe('an adapter refuses at its creation', () => {
  const ADAPTERS = {
    Kysely: (db) => fencing.kyselyTransactions(db, new pg.Pool()),
    Drizzle: fencing.drizzleTransactions,
    Knex: fencing.knexTransactions,
    'Prisma 7': fencing.prismaTransactions,
    'Prisma 8': fencing.prismaTransactions,
    TypeORM: fencing.typeormTransactions,
    Sequelize: fencing.sequelizeTransactions,
    MikroORM: fencing.mikroOrmTransactions,
    'postgres.js': fencing.postgresJsTransactions,
  }
  /** The member of the root client that each adapter relies on. */
  const INTERNALS = {
    Kysely: 'getExecutor',
    Drizzle: 'session',
    Knex: 'client',
    'Prisma 7': '$extends',
    'Prisma 8': 'raw',
    TypeORM: 'createQueryRunner',
    Sequelize: 'beforeQuery',
  }
  const without = (object, name: string) =>
    new Proxy(typeof object === 'function' ? () => {} : {}, {
      get: (_, key) => (key === name ? undefined : object[key]),
      has: (_, key) => key !== name && key in object,
    })

  for (const [name, adapt] of Object.entries<(root) => unknown>(ADAPTERS))
    test(`${name}: a transaction, another object, a missing internal or the wrong guard`, async (t) => {
      const { client, guard, lease } = await setUp(t, name)
      const refusal = { name: 'TypeError', message: /Transactions: pass .*, and not a transaction/ }
      await guard.write(lease, (tx) => assert.throws(() => adapt(tx), refusal))
      for (const other of [undefined, {}, new pg.Pool()]) assert.throws(() => adapt(other), refusal)
      assert.throws(() => mysqlGuard(client.source), /mysqlGuard: the ORM uses (?:pg|postgres)/i)
      assert.throws(() => postgresGuard(client.root), /pool must be a pg Pool, or an adapter/)
      if (INTERNALS[name])
        assert.throws(() => adapt(without(client.root, INTERNALS[name])), /which the adapter relies on/)
      if (name === 'postgres.js') assert.throws(() => adapt(without(client.root, 'stats')), /must be version 4/)
      if (name === 'MikroORM') assert.throws(() => adapt({ em: without(client.root.em, 'getKysely') }), /relies on/)
    })

  test('Kysely without its pool, and Drizzle on a single connection', async (t) => {
    const { client } = await setUp(t, 'Kysely')
    assert.throws(() => fencing.kyselyTransactions(client.root, undefined), /also pass the dialect's pool/)
    const db = load('drizzle-orm/node-postgres').drizzle(new pg.Client())
    assert.throws(() => fencing.drizzleTransactions(db), /give drizzle\(\) a pool/)
  })

  test('MikroORM without transactions, where a marker would commit by itself', async (t) => {
    const orm = await openMikroOrm(postgres.url, { disableTransactions: true })
    t.after(() => orm.close())
    assert.throws(() => fencing.mikroOrmTransactions(orm), /disableTransactions/)
    const { client, guard, lease, add } = await setUp(t, 'MikroORM')
    const outside = postgresGuard(fencing.mikroOrmTransactions(client.root, { propagation: 'not_supported' }))
    await assert.rejects(outside.once(lease, run, add), /propagation/)
    assert.equal((await guard.once(lease, run, add)).ran, true)
  })
})

test('the options of a transaction reach the ORM', async (t) => {
  const ADAPT = {
    Kysely: (db) => fencing.kyselyTransactions(db, new pg.Pool(), { isolationLevel: 'repeatable read' }),
    Drizzle: (db) => fencing.drizzleTransactions(db, { isolationLevel: 'repeatable read' }),
    Knex: (knex) => fencing.knexTransactions(knex, { isolationLevel: 'repeatable read' }),
    'Prisma 7': (prisma) => fencing.prismaTransactions(prisma, { isolationLevel: 'RepeatableRead' }),
    TypeORM: (source) => fencing.typeormTransactions(source, { isolationLevel: 'REPEATABLE READ' }),
    Sequelize: (sequelize) => fencing.sequelizeTransactions(sequelize, { isolationLevel: 'REPEATABLE READ' }),
    MikroORM: (orm) => fencing.mikroOrmTransactions(orm, { isolationLevel: 'repeatable read' }),
    'postgres.js': (sql) => fencing.postgresJsTransactions(sql, 'isolation level repeatable read'),
  }
  const levels = {}
  for (const [name, adapt] of Object.entries(ADAPT)) {
    const { client, lease, id, balance } = await setUp(t, name)
    const isRepeatable = "current_setting('transaction_isolation') = 'repeatable read'"
    const update = `UPDATE accounts SET balance = 1 WHERE id = ${id} AND ${isRepeatable}`
    await postgresGuard(adapt(client.root)).write(lease, (tx) => client.raw(tx, update))
    levels[name] = await balance()
  }
  assert.deepEqual(
    Object.keys(levels).filter((name) => levels[name] !== 1),
    [],
  )
})

test("a constraint that fails at the commit gives the ORM's own error, not an unknown outcome", async (t) => {
  t.mock.method(console, 'warn', () => {})
  await postgres.sql('CREATE TABLE late (id INTEGER UNIQUE DEFERRABLE INITIALLY DEFERRED)')
  for (const name of clientsOf('postgres')) {
    const { client, guard, lease } = await setUp(t, name)
    const failing = guard.once(lease, run, (tx) => client.raw(tx, 'INSERT INTO late VALUES (1), (1)'))
    await assert.rejects(failing, (error) => error.effect === undefined, name)
  }
})

test("the table is closed to Supabase's API, and one that is open causes a warning", async (t) => {
  await postgres.sql(`CREATE ROLE anon; ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO anon;
    CREATE TABLE open_fences (resource TEXT PRIMARY KEY, scope TEXT, fence BIGINT)`)
  t.after(() => postgres.sql('ALTER DEFAULT PRIVILEGES IN SCHEMA public REVOKE ALL ON TABLES FROM anon'))
  const warnings = watchWarnings(t)
  const { client, lease } = await setUp(t, 'Knex')
  await postgresGuard(client.source, { table: 'closed_fences' }).advance(lease)
  assert.deepEqual(await postgres.sql("SELECT has_table_privilege('anon', 'closed_fences', 'DELETE')"), ['false'])
  await postgresGuard(client.source, { table: 'open_fences' }).advance(lease)
  await until('the warning has come', async () => warnings.length > 0)
  assert.deepEqual(warnings, ['HOLDFAST_TABLE_ACCESS'])
})

test('Drizzle: a statement that was prepared in the callback is refused afterwards', async (t) => {
  const { client, guard, lease, id, balance } = await setUp(t, 'Drizzle')
  const { prepared } = await guard.write(lease, async (tx) => {
    const prepared = client.builder(tx, id).prepare('add')
    await prepared.execute()
    return { prepared }
  })
  await assert.rejects(prepared.execute(), (error) => /the write has ended/.test(error.cause.message))
  assert.equal(await balance(), 1)
})

test("Prisma 8: the ORM's calls are guarded, and a plan that was not executed is refused", async (t) => {
  const { client, guard, lease, id, balance } = await setUp(t, 'Prisma 8')
  await assert.rejects(
    guard.once(lease, run, (tx) => client.builder(tx, id).build()),
    /Pass the plan to execute/,
  )
  const set = (value: number) => (tx) => tx.orm.public.Account.where({ id }).updateFirst({ balance: value })
  await guard.once(lease, run, set(5))
  await guard.once(lease, run, set(6))
  assert.equal(await balance(), 5)
})

test('Prisma 8: checkFence() refuses the root client, although only declared columns arrive', async (t) => {
  const { client, guard, lease } = await setUp(t, 'Prisma 8')
  await guard.advance(lease)
  const leases = createLeases(memoryStore())
  t.after(() => leases.close())
  async function expectChecked(holder, names: string[]) {
    const columns = Object.fromEntries(names.map((name) => [name, 'pg/text@1']))
    const check = (on) =>
      checkFence(holder, {
        dialect: 'postgres',
        run: ({ strings, params }) =>
          on.query(
            on.raw
              .sql(strings, ...params)
              .returnsRow(columns)
              .build(),
          ),
      })
    await client.root.transaction(check)
    await assert.rejects(check(client.root), /checkFence ran outside a transaction/)
  }
  await expectChecked(lease, ['scope', 'fence'])
  await leases.runAll(['from', 'to'], (group) => expectChecked(group, ['scope', 'fence', 'resource']))
})

test("Sequelize: the instance's defaults for queries do not break the guard's statements", async (t) => {
  for (const database of [postgres, mariadb]) {
    const { client, guard, lease, add, balance } = await setUp(t, 'Sequelize', database)
    client.root.options.query = { raw: true, nest: true }
    assert.equal((await guard.once(lease, run, add)).ran, true)
    assert.equal(await balance(), 1)
  }
})

test('Sequelize: an error of afterCommit() is reported, and the work is not repeated', async (t) => {
  const warnings = watchWarnings(t)
  const { guard, lease, add, balance } = await setUp(t, 'Sequelize')
  const work = (transaction) => {
    transaction.afterCommit(() => assert.fail('the hook failed'))
    return add(transaction)
  }
  assert.equal((await guard.once(lease, run, work)).ran, true)
  assert.deepEqual([await balance(), warnings], [1, ['HOLDFAST_COMMIT_ERROR']])
})

for (const database of [postgres, mariadb])
  describe(`on ${database.title}`, () => {
    test('MikroORM: changed entities are flushed with the marker', async (t) => {
      const { guard, lease, id, balance } = await setUp(t, 'MikroORM', database)
      const duplicate = (em) => void em.create('Account', { id, balance: 7 })
      await assert.rejects(guard.once(lease, run, duplicate), { name: 'UniqueConstraintViolationException' })
      await guard.once(lease, run, async (em) => void (await em.findOne('Account', id)).balance++)
      assert.equal(await balance(), 1)
    })

    test('Prisma 7: a batch inside the transaction runs, and a timeout commits nothing', async (t) => {
      const { client, guard, lease, add, balance } = await setUp(t, 'Prisma 7', database)
      await guard.write(lease, (tx) => tx.$transaction([add(tx), add(tx)]))
      const hasty = fencing.prismaTransactions(client.root, { timeout: 200 })
      const slow = (database === postgres ? postgresGuard : mysqlGuard)(hasty).once(lease, run, async (tx) => {
        for (;;) await add(tx)
      })
      await assert.rejects(slow, { code: 'P2028' })
      await guard.once(lease, run, add)
      assert.equal(await balance(), 3)
    })

    const SUBSCRIBE = {
      TypeORM: (source, hook) => source.subscribers.push({ beforeTransactionCommit: ({ manager }) => hook(manager) }),
      MikroORM: (orm, hook) =>
        orm.em.getEventManager().registerSubscriber({ beforeTransactionCommit: ({ em }) => hook(em) }),
    }
    for (const [name, subscribe] of Object.entries(SUBSCRIBE))
      test(`${name}: a hook before the commit is a part of the transaction`, async (t) => {
        const { client, guard, lease, add, balance } = await setUp(t, name, database)
        await guard.advance(lease)
        let mustFail = true
        subscribe(client.root, async (manager) => {
          await add(manager)
          if (mustFail) throw new Error('the hook failed')
        })
        await assert.rejects(guard.once(lease, run, add), /the hook failed/)
        assert.equal(await balance(), 0)
        mustFail = false
        await guard.once(lease, run, add)
        assert.ok((await balance()) >= 2)
      })
  })
