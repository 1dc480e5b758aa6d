/** What a guard does if its option `openWith` is wrong. `ambient.test.ts` has the real libraries. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import pg from 'pg'
import { watchWarnings } from '../../support/fencing/warnings.js'
import { guardOn, never, newAccount, openClient } from '../../support/orms/accounts.js'
import { typeormTransactional } from '../../support/orms/ambient.js'
import { mysqlWithAccounts, postgresWithAccounts } from '../../support/orms/databases.js'

const databases = await Promise.all([postgresWithAccounts('PostgreSQL'), mysqlWithAccounts('mariadb')])
const [postgres] = databases

async function setUp(t: TestContext, database) {
  const client = await openClient(t, 'Drizzle', database.url)
  const account = await newAccount(database)
  const plain = guardOn(database, client.source)
  await plain.advance(account.lease)
  return {
    ...account,
    db: client.root,
    plain,
    add: (tx) => client.add(tx, account.id),
    guardWith: (openWith) => guardOn(database, client.source, { openWith }),
  }
}

const REFUSED_BEFORE_THE_CALLBACK = {
  'has not called its work': () => async () => {},
  'has passed no transaction': () => (work) => work(undefined),
  'has passed a client that is in no transaction': (db) => (work) => work(db),
  'has not waited for its work': (db) => (work) => db.transaction(async (tx) => void work(tx)),
}

for (const database of databases)
  describe(database.title, () => {
    for (const [fault, openerOn] of Object.entries(REFUSED_BEFORE_THE_CALLBACK))
      test(`an opener that ${fault} is refused, and leaves no marker`, async (t) => {
        const { db, guardWith, plain, lease, add } = await setUp(t, database)
        const refusal = { name: 'TypeError', message: new RegExp(`^openWith .*${fault}`) }
        await assert.rejects(guardWith(openerOn(db)).once(lease, 'event', never), refusal)
        assert.equal((await plain.once(lease, 'event', add)).ran, true)
      })

    test('a wrong opener stops each() after its first item', async (t) => {
      const { db, guardWith, lease } = await setUp(t, database)
      const started = []
      const work = (item, commit) => started.push(item) && commit(never)
      const call = guardWith((work) => work(db)).each(lease, 'import', [1, 2, 3], { step: (item) => item }, work)
      await assert.rejects(call, /^TypeError: openWith has passed a client/)
      assert.deepEqual(started, [1])
    })

    test('an opener that repeats its work does not repeat the callback', async (t) => {
      const { db, guardWith, plain, lease, add, balance } = await setUp(t, database)
      const guard = guardWith((work) => db.transaction(work).catch(() => db.transaction(work)))
      const failing = t.mock.fn(async (tx) => void [await add(tx), assert.fail('declined')])
      await assert.rejects(guard.once(lease, 'event', failing), /declined/)
      assert.deepEqual([failing.mock.callCount(), await balance()], [1, 0])
      assert.equal((await plain.once(lease, 'event', add)).ran, true)
    })

    test("an opener that swallows the callback's error commits nothing", async (t) => {
      const { db, guardWith, plain, lease, add, balance } = await setUp(t, database)
      const guard = guardWith((work) => db.transaction((tx) => work(tx).catch(() => {})))
      const failing = async (tx) => void [await add(tx), assert.fail('declined')]
      await assert.rejects(guard.once(lease, 'event', failing), /declined/)
      assert.equal(await balance(), 0)
      assert.equal((await plain.once(lease, 'event', add)).ran, true)
    })

    test('an opener that rolls back after the work, and hides it, reports no success', async (t) => {
      const { db, guardWith, lease, add, balance } = await setUp(t, database)
      const guard = guardWith((work) => db.transaction((tx) => work(tx).then(() => tx.rollback())).catch(() => {}))
      const expected = database === postgres ? /nothing was written/ : { effect: 'unknown' }
      await assert.rejects(guard.once(lease, 'event', add), expected)
      assert.equal(await balance(), 0)
    })

    test('warns once if the services of a callback without a parameter use another transaction', async (t) => {
      const warnings = watchWarnings(t)
      const { db, guardWith, lease, add } = await setUp(t, database)
      const guard = guardWith((work) => db.transaction(work))
      // The guard warns once for each text of a callback.
      const callback = new Function('work', `return () => work('${database.title}')`)(() => db.transaction(add))
      for (const name of ['first', 'second']) await guard.once(lease, name, callback)
      await guard.once(lease, 'only a marker', (_tx) => {})
      assert.deepEqual(warnings, ['HOLDFAST_OTHER_TRANSACTION'])
      assert.match(process.emitWarning.mock.calls[0].arguments[0], /option openWith/)
    })
  })

test('an opener that reuses an enclosing transaction is reported on PostgreSQL', async (t) => {
  const { db, guardWith, lease, add, balance } = await setUp(t, postgres)
  const enclosed = db.transaction((tx) => guardWith((work) => work(tx)).once(lease, 'event', add))
  await assert.rejects(enclosed, { message: /^openWith has left its transaction open/, effect: 'unknown' })
  assert.equal(await balance(), 0)
})

test('the option is refused on postgres.js and on a pool, and must be a function', async (t) => {
  for (const name of ['postgres.js', 'Drizzle on postgres.js']) {
    const { source } = await openClient(t, name, postgres.url)
    assert.throws(() => guardOn(postgres, source, { openWith: never }), /openWith cannot be used with postgres\.js/)
  }
  assert.throws(() => guardOn(postgres, new pg.Pool(), { openWith: never }), /openWith/)
  const { guardWith } = await setUp(t, postgres)
  assert.throws(() => guardWith(true), { name: 'TypeError', message: /openWith/ })
})

test("a repository of the callback's argument warns only inside a method of typeorm-transactional", async (t) => {
  const app = await typeormTransactional(postgres.url)
  t.after(() => app.close())
  const { id, lease, balance } = await newAccount(postgres)
  const guard = guardOn(postgres, app.source, { openWith: app.openWith })
  const warnings = watchWarnings(t)
  const work = (tx) => tx.getRepository('Account').increment({ id }, 'balance', 1)
  await guard.write(lease, work)
  await app.method(() => guard.write(lease, (tx) => app.addThrough(tx, id)))
  assert.deepEqual([await balance(), warnings], [2, []])
  await app.method(() => guard.write(lease, work))
  assert.deepEqual([await balance(), warnings], [3, ['HOLDFAST_OTHER_TRANSACTION']])
})
