/** The PostgreSQL guard with its clients' options, with strict isolation levels, and with tenants. */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { describe, test } from 'node:test'
import pg from 'pg'
import {
  isStaleFence,
  knexTransactions,
  prismaTransactions,
  sequelizeTransactions,
} from '../../../src/fencing/index.js'
import { watchWarnings } from '../../support/fencing/warnings.js'
import { ROOT } from '../../support/host/packaging.js'
import { prismaClient } from '../../support/host/sql-clients.js'
import { TESTS_A_DEADLINE } from '../../support/host/stalls.js'
import { guardOn, never, newAccount, openClient } from '../../support/orms/accounts.js'
import { postgresWithAccounts } from '../../support/orms/databases.js'
import { clientsOf, plainTransaction } from '../../support/orms/guarded.js'
import { until } from '../../support/waiting/until.js'

const loadOrm = createRequire(join(ROOT, 'tools/orms/package.json'))
const database = await postgresWithAccounts('PostgreSQL')
const { sql, url } = database
const plannedAt = new Date()

await database.server.sql(`
  CREATE ROLE tenant;
  CREATE SCHEMA shop;
  CREATE TABLE shop.credits (owner TEXT);
  ALTER TABLE shop.credits ENABLE ROW LEVEL SECURITY;
  CREATE POLICY own ON shop.credits USING (owner = current_setting('app.tenant'));
  GRANT USAGE ON SCHEMA shop TO tenant;
  GRANT INSERT ON shop.credits TO tenant`)

function openPool(t, settings = {}) {
  const pool = new pg.Pool({ connectionString: url, ...settings }).on('error', () => {})
  t.after(() => pool.end())
  return pool
}

describe('Sequelize', () => {
  function open(t, settings) {
    t.mock.method(console, 'warn', () => {})
    const sequelize = new (loadOrm('sequelize').Sequelize)(url, { logging: false, ...settings })
    t.after(() => sequelize.close())
    return { sequelize, guard: guardOn(database, sequelizeTransactions(sequelize)) }
  }

  for (const method of ['write', 'once'])
    test(`${method}() rejects after a refused COMMIT, although the option retry is set`, async (t) => {
      const { lease } = await newAccount(database)
      const { sequelize, guard } = open(t, { retry: { max: 3 } })
      await sql(`CREATE TABLE fees_${method} (id INTEGER UNIQUE DEFERRABLE INITIALLY DEFERRED)`)
      const work = (transaction) => sequelize.query(`INSERT INTO fees_${method} VALUES (1), (1)`, { transaction })
      const call = method === 'once' ? guard.once(lease, 'fee', work) : guard.write(lease, work)
      await assert.rejects(call, { name: 'SequelizeUniqueConstraintError' })
      assert.equal((await guard.once(lease, 'fee', (_) => {})).ran, true)
    })

  test("once() knows of its callback's rollback, although the connection is in another transaction", async (t) => {
    const { lease } = await newAccount(database)
    const { sequelize, guard } = open(t, { pool: { max: 1, acquire: 10_000 } })
    let other: { rollback(): Promise<void> }
    const call = guard.once(lease, 'fee', async (transaction: typeof other) => {
      await transaction.rollback()
      other = await sequelize.transaction()
    })
    await assert.rejects(call, /the write was not committed/).finally(() => other.rollback())
  })

  test('works with prependSearchPath, which allows no parameters', async (t) => {
    const { lease, addSql, balance } = await newAccount(database)
    const { sequelize, guard } = open(t, { dialectOptions: { prependSearchPath: true } })
    const add = (transaction) => sequelize.query(addSql, { transaction, searchPath: 'public' })
    await guard.advance(lease)
    await guard.write(lease, add)
    await guard.once(lease, 'fee', add)
    assert.equal(await balance(), 2)
  })
})

describe('Prisma', () => {
  test('with prepared statements, further calls prepare no more', async (t) => {
    const { key } = await newAccount(database)
    const prepared = new Set()
    function statementNameGenerator(query): string {
      prepared.add(query.sql)
      return createHash('sha1').update(query.sql).digest('hex')
    }
    const prisma = prismaClient(url, {}, { statementNameGenerator })
    t.after(() => prisma.$disconnect())
    const guard = guardOn(database, prismaTransactions(prisma as never))
    const work = (tx) => tx.$queryRawUnsafe('SELECT 1')
    async function hold(fence: bigint): Promise<number> {
      await guard.advance({ key, fence })
      await guard.write({ key, fence }, work)
      await guard.once({ key, fence }, { plannedAt, step: fence }, work)
      return prepared.size
    }
    const first = await hold(1n)
    assert.ok(first > 0)
    assert.deepEqual([await hold(2n), await hold(3n)], [first, first])
  })

  test("on one connection of Prisma 8, another transaction's rollback does not undo advance()", async (t) => {
    const { lease, next } = await newAccount(database)
    const { defineContract, postgres15, postgresDriver } = loadOrm('@prisma/orm-postgres/contract-builder')
    const contract = defineContract({ requiredCapabilities: [...postgres15, ...postgresDriver] }, () => ({
      models: {},
    }))
    const serverless = loadOrm('@prisma/orm-postgres/serverless').default({ contract, verifyContractSignature: false })
    const db = await serverless.connect({ url })
    t.after(() => db.close())
    const [guard, elsewhere] = [guardOn(database, prismaTransactions(db)), guardOn(database, openPool(t))]
    await elsewhere.advance(lease)
    const [started, called] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
    const unrelated = db.transaction(async (tx) => {
      const select = () => tx.execute(tx.raw.sql`SELECT 1`.affectedCount().build())
      await select()
      started.resolve()
      await called.promise
      // These give a statement of advance() the chance to get in between.
      for (let count = 0; count < 5; count++) await select()
      throw new Error('unrelated work fails')
    })
    await started.promise
    const advancing = guard.advance(next)
    called.resolve()
    await Promise.all([advancing, assert.rejects(unrelated, /unrelated work fails/)])
    await assert.rejects(elsewhere.write(lease, never), isStaleFence)
  })
})

test('once() notices a rollback through a reference to query() that is older than the call', async (t) => {
  const { id, lease, balance } = await newAccount(database)
  const { root, source, add } = await openClient(t, 'Drizzle', url)
  let query: (sql: string) => Promise<unknown>
  root.$client.on('connect', (client) => {
    query = client.query.bind(client)
  })
  const guard = guardOn(database, source)
  const call = guard.once(lease, 'fee', async (tx) => void [await add(tx, id), await query('ROLLBACK; BEGIN')])
  await assert.rejects(call, /ended early/)
  assert.deepEqual([(await guard.once(lease, 'fee', (tx) => add(tx, id))).ran, await balance()], [true, 1])
})

for (const name of ['Kysely', 'MikroORM'])
  test(`${name}: once() knows that nothing has committed after the idle timeout`, TESTS_A_DEADLINE, async (t) => {
    const { lease } = await newAccount(database)
    const { source } = await openClient(t, name, url)
    const open = "SELECT 1 FROM pg_stat_activity WHERE state = 'idle in transaction'"
    const pause = (_) => until('the server has ended the transaction', async () => (await sql(open)).length === 0)
    await assert.rejects(guardOn(database, source, { idleMs: 500 }).once(lease, 'fee', pause), /not committed.*idleMs/)
  })

describe('isolation levels', () => {
  test("a pool's SERIALIZABLE default refuses a write skew, and the refused work can run again", async (t) => {
    const doctors = [await newAccount(database), await newAccount(database)]
    const guard = guardOn(database, openPool(t, { options: '-c default_transaction_isolation=serializable' }))
    await guard.advance(doctors[0].lease)
    const total = `SELECT sum(balance) AS away FROM accounts WHERE id IN (${doctors.map(({ id }) => id)})`
    const bothHaveRead = Promise.withResolvers<void>()
    let reads = 0
    const signOff = ({ lease, addSql }) =>
      guard.once(lease, 'sign-off', async (client: pg.PoolClient) => {
        const [{ away }] = (await client.query(total)).rows
        if (++reads === 2) bothHaveRead.resolve()
        await bothHaveRead.promise
        if (away === '0') await client.query(addSql)
      })
    const codes = (await Promise.allSettled(doctors.map(signOff))).map((each) => Object(each).reason?.code)
    assert.deepEqual(codes.toSorted(), ['40001', undefined])
    assert.equal((await signOff(doctors[codes.indexOf('40001')])).ran, true)
    assert.deepEqual(await sql(total), ['1'])
  })

  const LEVELS = ['read committed', 'repeatable read', 'serializable']
  for (const levels of LEVELS.flatMap((first) => LEVELS.map((second) => [first, second])))
    test(`the next holder sees the former holder's last step, at ${levels.join(' and then ')}`, async (t) => {
      const { id, lease, next } = await newAccount(database)
      const { root, add } = await openClient(t, 'Knex', url)
      const [former, later] = levels.map((isolationLevel) =>
        guardOn(database, knexTransactions(root, { isolationLevel })),
      )
      for (const step of [1, 2]) await former.once(lease, { plannedAt, step }, (trx) => add(trx, id))
      const isInside = Promise.withResolvers<void>()
      const last = former.once(lease, { plannedAt, step: 3 }, async (trx) => {
        await add(trx, id)
        isInside.resolve()
        await until(
          'the next holder waits',
          async () => (await sql('SELECT 1 FROM pg_locks WHERE NOT granted')).length > 0,
        )
      })
      await Promise.race([isInside.promise, last])
      const [seen] = await Promise.all([
        later.write(next, (trx: typeof root) => trx('accounts').where({ id }).first()),
        last,
      ])
      assert.equal(seen.balance, 3)
    })
})

describe('steps', () => {
  test('only the first step of a run rewrites the row that all its markers share', async (t) => {
    const { key, lease } = await newAccount(database)
    const guard = guardOn(database, openPool(t))
    const versions = new Set()
    for (const step of [1, 2, 3]) {
      await guard.once(lease, { plannedAt, step }, (_) => {})
      const [version] = await sql(`SELECT xmin FROM holdfast_fences WHERE resource LIKE '%"${key}"]:pruned'`)
      versions.add(version ?? assert.fail('the row is missing'))
    }
    assert.equal(versions.size, 1)
  })

  test('two loops with equal steps get a warning, in every attempt, and a retry of one loop gets none', async (t) => {
    const warnings = watchWarnings(t)
    const { lease } = await newAccount(database)
    const guard = guardOn(database, openPool(t))
    async function attempt(...steps: number[]): Promise<string[]> {
      const holder = { ...lease }
      for (const step of steps) await guard.once(holder, { plannedAt, step }, (_) => {})
      return warnings.splice(0)
    }
    assert.deepEqual(await attempt(1, 2, 3, 2, 3, 4), ['HOLDFAST_ONCE_STEP'])
    assert.deepEqual(await attempt(1, 2, 3, 2, 3, 4), ['HOLDFAST_ONCE_STEP'])
    assert.deepEqual(await attempt(1, 2, 3, 4, 5), [])
  })
})

for (const name of clientsOf('postgres'))
  test(`${name}: work that takes a tenant's role commits once, also in a joined transaction`, async (t) => {
    const { key } = await newAccount(database)
    const client = await openClient(t, name, url)
    const guard = guardOn(database, client.source)
    const lease = { key: `${key} '?' $1 :a \\`, fence: 1n }
    async function credit(tx) {
      const settings = ['ROLE tenant', 'search_path = shop', `app.tenant = '${key}'`].map((each) => `SET LOCAL ${each}`)
      for (const each of [...settings, 'SAVEPOINT a', `INSERT INTO credits VALUES ('${key}')`])
        await client.raw(tx, each)
    }
    for (const id of ['2031-01-01T00:00:00.000Z', { plannedAt }, { plannedAt }]) await guard.once(lease, id, credit)
    for (const id of ['joined', 'joined'])
      await plainTransaction(name, client, (tx) => guard.join(tx).once(lease, id, credit))
    assert.deepEqual(await sql(`SELECT count(*) FROM shop.credits WHERE owner = '${key}'`), ['3'])
  })
