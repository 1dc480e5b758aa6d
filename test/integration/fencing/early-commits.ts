/** On PostgreSQL, a callback of `once()` that ends its transaction, by every route that each client offers. */
import assert from 'node:assert/strict'
import { after, before, describe, test } from 'node:test'
import { inspect } from 'node:util'
import { prismaTransactions } from '../../../src/fencing/index.js'
import { guardOn, never, newAccount } from '../../support/orms/accounts.js'
import type { Database } from '../../support/orms/contract.js'
import { CLIENTS, type Client, clientsOf, plainTransaction } from '../../support/orms/guarded.js'

type Route = (tx, client: Client) => unknown

const EXTENDED = 'Prisma 7 with an extension'
const ignore = () => {}
const attempt = (work) => Promise.try(work).catch(ignore)

const send =
  (...statements: string[]): Route =>
  async (tx, client) => {
    for (const sql of statements) await client.raw(tx, sql)
  }

const failInSavepoint = (tx, client: Client, work: Route = ignore) =>
  assert.rejects(
    async () => client.nested(tx, async (inner) => assert.fail(`undone ${await work(inner, client)}`)),
    /undone/,
  )

const COMMITS: Record<string, Route> = {
  "a helper's BEGIN and COMMIT": send('BEGIN', 'COMMIT'),
  END: send('\n\tend transaction;'),
  'COMMIT AND CHAIN': send('COMMIT AND CHAIN'),
  'COMMIT after comments': send('-- a; b\r/* c; */COMMIT'),
  'COMMIT after a nested comment': send('/* a /* b */ SELECT */ COMMIT'),
  'COMMIT after an empty statement': send(';COMMIT'),
  'COMMIT among other statements': send("SELECT '; --'; COMMIT; BEGIN"),
  'COMMIT in a savepoint': send('SAVEPOINT a', 'COMMIT'),
  'COMMIT after the rollback of a savepoint': send('SAVEPOINT a', 'SAVEPOINT b', 'ROLLBACK TO a', 'COMMIT'),
  'COMMIT after a savepoint that follows another statement': send('SELECT 1; SAVEPOINT a', 'ROLLBACK TO a', 'COMMIT'),
  'COMMIT in a DO block': send('DO $$ BEGIN COMMIT; END $$'),
  'ROLLBACK AND CHAIN': send('ROLLBACK AND CHAIN'),
  'ABORT and BEGIN': send('ABORT', 'BEGIN'),
  'a statement that fails': send('SELECT 1 / 0'),
  'the end of its connection': send('SELECT pg_terminate_backend(pg_backend_pid())'),
}

const NESTED_COMMITS: Record<string, Route> = {
  'COMMIT in a nested transaction': (tx, client) => client.nested(tx, async (inner) => client.raw(inner, 'COMMIT')),
  async 'COMMIT after a nested transaction has failed'(tx, client) {
    await failInSavepoint(tx, client, send('SAVEPOINT a'))
    await client.raw(tx, 'COMMIT')
  },
}

const throughPg = (clientOf): Record<string, Route> => ({
  'COMMIT through the client of pg': async (tx) => (await clientOf(tx)).query({ text: 'COMMIT' }),
  'a failure through the client of pg': async (tx) => (await clientOf(tx)).query('SELECT 1 / 0'),
  'a failure through the client of pg that is not awaited': async (tx) =>
    void (await clientOf(tx)).query('SELECT 1 / (count(*) - 1) FROM pg_sleep(0.05)').catch(ignore),
})

/** Each call is made with and without `await`. */
const methods = (calls: Record<string, Route>): Record<string, Route> =>
  Object.fromEntries(
    Object.entries(calls).flatMap(([name, call]) => [
      [name, call],
      [`${name} without await`, (tx, client) => void attempt(() => call(tx, client))],
    ]),
  )

const PRISMA = methods({
  $executeRaw: (tx) => tx.$executeRaw`COMMIT`,
  $queryRaw: (tx) => tx.$queryRaw`COMMIT`,
  $queryRawUnsafe: (tx) => tx.$queryRawUnsafe('COMMIT'),
})

const OWN_ROUTES: Record<string, Record<string, Route>> = {
  Kysely: {
    "the executor's connection": (trx) =>
      trx.getExecutor().provideConnection((each) => each.executeQuery({ sql: 'COMMIT', parameters: [] })),
  },
  Drizzle: throughPg((tx) => tx.session.client),
  Knex: {
    ...methods({ 'trx.commit()': (trx) => trx.commit(), 'trx.rollback()': (trx) => trx.rollback() }),
    ...throughPg((trx) => trx.client.acquireConnection()),
  },
  'Prisma 7': PRISMA,
  [EXTENDED]: { ...PRISMA, $parent: (tx) => tx.$parent.$executeRaw`COMMIT` },
  TypeORM: {
    ...methods({
      'commitTransaction()': (manager) => manager.queryRunner.commitTransaction(),
      'rollbackTransaction()': (manager) => manager.queryRunner.rollbackTransaction(),
    }),
    ...throughPg((manager) => manager.queryRunner.connect()),
  },
  Sequelize: {
    ...methods({
      'transaction.commit()': (each) => each.commit(),
      'transaction.rollback()': (each) => each.rollback(),
    }),
    ...throughPg((transaction) => transaction.connection),
  },
  // MikroORM loses its connection if a commit that is not awaited fails.
  MikroORM: { 'em.commit()': (em) => em.commit(), ...methods({ 'em.rollback()': (em) => em.rollback() }) },
}

async function open(name: string, url: string): Promise<Client> {
  if (name !== EXTENDED) return CLIENTS[name](url)
  const client = await CLIENTS['Prisma 7'](url)
  const root = client.root.$extends({ query: { $allOperations: ({ args, query }) => query(args) } })
  return { ...client, root, source: prismaTransactions(root) as never }
}

export function earlyCommitTests(database: Database): void {
  for (const name of [...clientsOf('postgres'), EXTENDED])
    describe(`${name} on ${database.title}`, () => defineTests(database, name))
}

function defineTests(database: Database, name: string): void {
  const canNest = name !== 'the driver' && name !== 'Kysely'
  let client: Client
  before(async () => {
    client = await open(name, database.url)
  })
  after(() => client.close())

  async function setUp(t) {
    t.mock.method(console, 'warn', ignore)
    const account = await newAccount(database)
    return { ...account, guard: guardOn(database, client.source), add: (tx) => client.add(tx, account.id) }
  }

  for (const [title, route] of Object.entries({ ...COMMITS, ...(canNest && NESTED_COMMITS), ...OWN_ROUTES[name] }))
    test(`once() commits all or nothing after ${title}`, async (t) => {
      const { guard, lease, add, balance } = await setUp(t)
      const call = guard.once(lease, 'fee', async (tx) => {
        await add(tx)
        await attempt(() => route(tx, client))
      })
      const [{ status }] = await Promise.allSettled([call])
      // The guard may refuse a late statement, or commit before it.
      if (!title.endsWith('without await')) assert.equal(status, 'rejected')
      const hasCommitted = status === 'fulfilled'
      assert.equal(await balance(), Number(hasCommitted))
      assert.equal((await guard.once(lease, 'fee', add)).ran, !hasCommitted)
      assert.equal(await balance(), 1)
    })

  test('once() commits a callback that has savepoints, a cursor, DDL, and a keyword in its data', async (t) => {
    const { guard, lease, add, balance } = await setUp(t)
    const result = await guard.once(lease, 'fee', async (tx) => {
      await add(tx)
      if (canNest) await failInSavepoint(tx, client, add)
      await send('SAVEPOINT a', "SELECT '; COMMIT'", 'ROLLBACK TO a', 'RELEASE a')(tx, client)
      await send('DECLARE own CURSOR FOR SELECT 1', 'CLOSE own', 'SET CONSTRAINTS ALL IMMEDIATE')(tx, client)
      await send('CREATE TABLE scratch (id INTEGER)', 'TRUNCATE scratch', 'DROP TABLE scratch')(tx, client)
      if (canNest) await client.nested(tx, async (inner) => add(inner))
    })
    assert.deepEqual([result.ran, await balance()], [true, canNest ? 2 : 1])
    assert.deepEqual(await guard.once(lease, 'fee', never), { ran: false })
  })

  for (const statements of [['CLOSE ALL'], ['SAVEPOINT a', 'CLOSE ALL']])
    test(`once() commits after ${statements.join(' and ')}, or names the cause`, async (t) => {
      const { guard, lease, add, balance } = await setUp(t)
      const call = guard.once(lease, 'fee', async (tx) => void [await add(tx), await send(...statements)(tx, client)])
      if (/postgres\.js|Prisma 8|extension/.test(name)) {
        await assert.rejects(call, /CLOSE ALL/)
        assert.equal((await guard.once(lease, 'fee', add)).ran, true)
      } else assert.equal((await call).ran, true)
      assert.equal(await balance(), 1)
    })

  if (name !== EXTENDED)
    test('a COMMIT fails while a joined call is running', async (t) => {
      const { guard, lease, add, balance } = await setUp(t)
      const [started, finished] = [Promise.withResolvers<void>(), Promise.withResolvers<void>()]
      let forgotten: Promise<unknown>
      const committing = plainTransaction(name, client, (tx) => {
        const work = async () => void [await add(tx), started.resolve(), await finished.promise, assert.fail()]
        forgotten = guard.join(tx).once(lease, 'fee', work)
        return Promise.race([started.promise, forgotten])
      })
      await assert.rejects(committing, (error) => /cannot commit/.test(inspect(error)))
      finished.resolve()
      await assert.rejects(forgotten)
      assert.deepEqual([(await guard.once(lease, 'fee', add)).ran, await balance()], [true, 1])
    })
}
