/**
 * pg 8.23 announces that version 9 will not accept a statement while another is running. It does not say how that will
 * fail, so these clients refuse in each possible way.
 */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { inspect } from 'node:util'
import { drizzle } from 'drizzle-orm/node-postgres'
import pg from 'pg'
import { drizzleTransactions, postgresGuard } from '../../../src/fencing/index.js'
import { watchWarnings } from '../../support/fencing/warnings.js'
import { postgresWithAccounts } from '../../support/orms/databases.js'

const { url, sql } = await postgresWithAccounts('PostgreSQL')
const BUSY = 'the client is already executing a query'
const names = (pattern: RegExp | string) => (error: unknown) => Boolean(inspect(error, { depth: 6 }).match(pattern))

/** `hidesQueue` also removes the private field by which the guard recognises a client that has a queue. */
function poolWithoutQueue(how: string, hidesQueue: boolean): pg.Pool {
  class Client extends pg.Client {
    running = 0
    query(...args) {
      const callback = typeof args.at(-1) === 'function' ? args.pop() : undefined
      if (this.running > 0 && how === 'throws') throw new Error(BUSY)
      const reply = this.running > 0 ? Promise.reject(new Error(BUSY)) : this.send(args)
      return callback ? void reply.then((result) => callback(null, result), callback) : reply
    }
    send(args) {
      this.running++
      return super.query(...args).finally(() => this.running--)
    }
  }
  const pool = new pg.Pool({ connectionString: url, max: 1, Client })
  if (!hidesQueue) return pool
  const connect = pool.connect.bind(pool)
  const hide = (client) =>
    new Proxy(client, {
      get(_, name) {
        if (/queryQueue$/.test(String(name))) return undefined
        return typeof client[name] === 'function' ? client[name].bind(client) : client[name]
      },
    })
  return Object.assign(pool, { connect: (callback) => (callback ? connect(callback) : connect().then(hide)) })
}

let accounts = 0
async function setUp(t: TestContext, how: string, hidesQueue = false) {
  watchWarnings(t)
  const id = ++accounts
  await sql(`INSERT INTO accounts VALUES (${id}, 0)`)
  const pool = poolWithoutQueue(how, hidesQueue).on('error', () => {})
  t.after(() => pool.end())
  return {
    pool,
    lease: { key: `account:${id}`, fence: 1n },
    add: `UPDATE accounts SET balance = balance + 1 WHERE id = ${id}`,
    balance: async () => Number(await sql(`SELECT balance FROM accounts WHERE id = ${id}`)),
  }
}

for (const how of ['throws', 'rejects'])
  describe(`a client that ${how} while it is busy`, () => {
    for (const method of ['write', 'once'])
      test(`on a pool, ${method}() commits nothing if its ROLLBACK is refused`, async (t) => {
        const { pool, lease, add, balance } = await setUp(t, how)
        const guard = postgresGuard(pool)
        async function work(client) {
          await client.query(add)
          client.query('SELECT pg_sleep(0.05)').catch(() => {})
          await client.query(add)
        }
        await assert.rejects(method === 'once' ? guard.once(lease, 'fee', work) : guard.write(lease, work), names(BUSY))
        // The pool's next user would otherwise inherit the transaction, and commit it.
        assert.equal(pool.totalCount, 0)
        assert.equal((await guard.once(lease, 'fee', (client) => client.query(add))).ran, true)
        assert.equal(await balance(), 1)
      })

    test('through an ORM, a COMMIT in the callback fails, although the first cursor was refused', async (t) => {
      const { pool, lease, add, balance } = await setUp(t, how)
      const guard = postgresGuard(drizzleTransactions(drizzle(pool)))
      const call = guard.once(lease, 'fee', async (tx) => {
        const results = await Promise.allSettled([tx.execute(add), tx.execute('SAVEPOINT a')])
        assert.equal(results[1].status, 'rejected')
        await tx.execute('COMMIT')
      })
      await assert.rejects(call, names(BUSY))
      assert.deepEqual(await sql("SELECT query FROM pg_stat_activity WHERE state = 'idle in transaction'"), [])
      assert.equal(await balance(), 0)
      assert.equal((await guard.once(lease, 'fee', (tx) => tx.execute(add))).ran, true)
      assert.equal(await balance(), 1)
    })

    test('through an ORM, savepoints work and a COMMIT fails if the client shows that it has no queue', async (t) => {
      const { pool, lease, add, balance } = await setUp(t, how, true)
      const guard = postgresGuard(drizzleTransactions(drizzle(pool)))
      const early = guard.once(lease, 'fee', (tx) => tx.execute(add).then(() => tx.execute('COMMIT')))
      await assert.rejects(early, names('holdfast: cannot commit'))
      assert.equal((await guard.once(lease, 'fee', (tx) => tx.transaction((inner) => inner.execute(add)))).ran, true)
      assert.equal(await balance(), 1)
    })
  })
