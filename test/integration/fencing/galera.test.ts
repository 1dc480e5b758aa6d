/** The MySQL guard on a Galera cluster, where row locks are local and a node can be behind. */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { inspect } from 'node:util'
import { isStaleFence } from '../../../src/fencing/index.js'
import { guardOn, never, newAccount, openClient } from '../../support/orms/accounts.js'
import { createAccounts } from '../../support/orms/contract.js'
import { clientsOf, plainTransaction } from '../../support/orms/guarded.js'
import { galeraCluster, galeraStatus } from '../../support/servers/galera.js'

const { near, far, settle, withLag, end } = await galeraCluster()
const farPool = far.pool()
after(() => farPool.end().finally(end))
const database = { dialect: 'mysql', sql: (statement: string) => far.sql(statement) } as const
const farGuard = guardOn(database, farPool)
await createAccounts(database)

async function setUp(t, name: string) {
  const account = await newAccount(database)
  await farGuard.advance(account.lease)
  await settle()
  const client = await openClient(t, name, near.database.url)
  const guard = guardOn(database, client.source)
  const joined = (call) => plainTransaction(name, client, (tx) => call(guard.join(tx)))
  const calls = {
    'write()': (work) => guard.write(account.lease, work),
    'once()': (work) => guard.once(account.lease, 'fee', work),
    'a joined write()': (work) => joined((each) => each.write(account.lease, work)),
    'a joined once()': (work) => joined((each) => each.once(account.lease, 'fee', work)),
  }
  return { ...account, client, guard, calls, add: (tx) => client.add(tx, account.id) }
}

const isConflict = (error): boolean => /deadlock/i.test(inspect(error, { depth: 6 })) && error.effect !== 'unknown'

for (const name of clientsOf('mysql'))
  describe(name, () => {
    const isSample = name !== 'the driver' && name !== 'Knex'
    for (const method of isSample ? ['once()'] : ['write()', 'once()', 'a joined write()', 'a joined once()']) {
      test(`${method} of a former holder fails on a node that has not seen the next token`, async (t) => {
        const { next, calls, add, balance } = await setUp(t, name)
        const stale = withLag(
          () => farGuard.advance(next),
          () => calls[method](add),
        )
        await assert.rejects(stale, isConflict)
        assert.equal(await balance(), 0)
        await assert.rejects(calls[method](never), isStaleFence)
        assert.equal((await farGuard.once(next, 'fee', (_) => {})).ran, true)
      })

      test(`${method} resolves if Galera replays its commit`, async (t) => {
        const { lease, client, calls, add, balance } = await setUp(t, name)
        const other = await newAccount(database)
        const replays = await galeraStatus(near, 'wsrep_local_replays')
        async function work(tx) {
          await client.raw(tx, `SELECT id FROM accounts WHERE id = ${other.id} FOR UPDATE`)
          await add(tx)
        }
        await withLag(
          () => far.sql(other.addSql),
          () => calls[method](work),
        )
        assert.equal(await galeraStatus(near, 'wsrep_local_replays'), replays + 1)
        assert.equal(await balance(), 1)
        assert.deepEqual(await far.sql(`SELECT fence FROM holdfast_fences WHERE resource = '${lease.key}'`), ['1'])
        if (method.endsWith('once()')) assert.deepEqual(await farGuard.once(lease, 'fee', never), { ran: false })
      })
    }

    if (!isSample)
      test('once() does not repeat work whose marker has not reached its node', async (t) => {
        const { lease, calls } = await setUp(t, name)
        const repeat = withLag(
          () => farGuard.once(lease, 'fee', (_) => {}),
          () => calls['once()']((_) => {}),
        )
        await assert.rejects(repeat, isConflict)
        assert.deepEqual(await calls['once()'](never), { ran: false })
      })
  })

// With such a hook, the guard restores the session inside the transaction, and leaves the commit to the ORM.
for (const method of ['write()', 'once()'])
  test(`${method} fails if Galera aborts its transaction just before an ORM's commit hook`, async (t) => {
    const { next, client, calls, add, balance } = await setUp(t, 'TypeORM')
    const timeout = await client.root.query('SELECT @@SESSION.wait_timeout')
    client.root.subscribers.push({
      beforeTransactionCommit() {},
      beforeQuery: ({ query }) => query.startsWith('SET SESSION wait_timeout') && farGuard.advance(next).then(settle),
    })
    await assert.rejects(calls[method](add), isConflict)
    assert.equal(await balance(), 0)
    assert.deepEqual(await client.root.query('SELECT @@SESSION.wait_timeout'), timeout)
  })
