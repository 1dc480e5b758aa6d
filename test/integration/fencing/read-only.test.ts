/** A guard's pool recovers after its database was read-only. Each pool has one connection. */
import assert from 'node:assert/strict'
import { after, describe, type TestContext, test } from 'node:test'
import pg from 'pg'
import { checkFence, mysqlGuard, postgresGuard } from '../../../src/fencing/index.js'
import { mysqlServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'

const LEASE = { key: 'job', fence: 5n }
const INSERT = 'INSERT INTO entries VALUES (1)'
const fail = (error: unknown): Promise<never> => Promise.reject(error)

const [postgres, mysql] = await Promise.all([postgresServer(), mysqlServer('mariadb')])
after(() => Promise.all([postgres.end(), mysql.end()]))
await postgres.sql('CREATE TABLE entries (id INTEGER)')
await postgres.sql('CREATE ROLE app LOGIN SUPERUSER')
await mysql.sql('CREATE TABLE entries (id INTEGER)', "CREATE USER app@'127.0.0.1'")
await mysql.sql("GRANT ALL ON test.* TO app@'127.0.0.1'")

describe('postgresGuard', () => {
  /** The connection keeps the default that applied at its login. */
  async function readOnlyPool(t: TestContext): Promise<pg.Pool> {
    const pool = new pg.Pool({ ...postgres.config, user: 'app', max: 1, idleTimeoutMillis: 0 })
    t.after(() => pool.end())
    await postgres.sql('ALTER ROLE app SET default_transaction_read_only = on')
    await pool.query('SELECT 1')
    await postgres.sql('ALTER ROLE app RESET default_transaction_read_only')
    return pool
  }

  test('a read-only connection fails one write, with or without a fence table', async (t) => {
    for (const expected of [/could not be created.*read-only/, { code: '25006' }]) {
      const guard = postgresGuard(await readOnlyPool(t))
      const work = t.mock.fn((client: pg.PoolClient) => client.query(INSERT))
      await assert.rejects(guard.write(LEASE, work), expected)
      await guard.write(LEASE, work)
      assert.equal(work.mock.callCount(), 1)
    }
  })

  test("other failures keep the connection, and checkFence never closes the caller's", async (t) => {
    const pool = new pg.Pool({ ...postgres.config, max: 1, idleTimeoutMillis: 0 })
    t.after(() => pool.end())
    const guard = postgresGuard(pool)
    await guard.advance(LEASE)
    const circular = new Error('circular')
    circular.cause = circular
    for (const error of [circular, null]) {
      await assert.rejects(
        guard.write(LEASE, () => fail(error)),
        (thrown) => thrown === error,
      )
      assert.equal(pool.idleCount, 1)
    }
    const client = await (await readOnlyPool(t)).connect()
    try {
      const checking = checkFence(LEASE, { dialect: 'postgres', run: ({ sql, params }) => client.query(sql, params) })
      await assert.rejects(checking, { code: '25006' })
      await client.query('SELECT 1')
    } finally {
      client.release()
    }
  })
})

describe('mysqlGuard', () => {
  async function setUp(t: TestContext) {
    const pool = mysql.pool({ user: 'app', connectionLimit: 1 })
    t.after(() => Promise.all([pool.end(), mysql.sql('SET GLOBAL read_only = 0')]))
    const guard = mysqlGuard(pool)
    const connectionId = () => guard.write(LEASE, ({ threadId }) => threadId)
    return { pool, guard, connectionId, first: await connectionId() }
  }

  test('a connection with read-only transactions fails one write', async (t) => {
    const { pool, guard } = await setUp(t)
    await pool.query('SET SESSION TRANSACTION READ ONLY')
    await assert.rejects(guard.advance(LEASE), { errno: 1792 })
    await guard.write(LEASE, (connection) => connection.query(INSERT))
  })

  test('a connection to a read-only server is discarded', async (t) => {
    const { guard, connectionId, first } = await setUp(t)
    await mysql.sql('SET GLOBAL read_only = 1')
    await assert.rejects(guard.advance(LEASE), { errno: 1290 })
    await mysql.sql('SET GLOBAL read_only = 0')
    assert.notEqual(await connectionId(), first)
  })

  for (const [verb, onError, expected] of [
    ['throws', fail, { errno: 1290 }],
    ['wraps', (cause: unknown) => fail(new Error('not saved', { cause })), { message: 'not saved' }],
    ['replaces', () => fail(new Error('not saved')), { message: 'not saved' }],
    ['swallows', () => {}, { errno: 1290 }],
  ] as const)
    test(`the connection is discarded if the server becomes read-only and the work ${verb} the error`, async (t) => {
      const { guard, connectionId, first } = await setUp(t)
      let calls = 0
      const write = guard.write(LEASE, async (connection) => {
        calls++
        await mysql.sql('SET GLOBAL read_only = 1')
        await connection.query(INSERT).catch(onError)
      })
      await assert.rejects(write, expected)
      await mysql.sql('SET GLOBAL read_only = 0')
      assert.notEqual(await connectionId(), first)
      assert.equal(calls, 1)
    })

  test('other failures keep the connection', async (t) => {
    const { guard, connectionId, first } = await setUp(t)
    await assert.rejects(guard.advance({ ...LEASE, fence: 1n }), { code: 'ERR_LEASE_STALE_FENCE' })
    await assert.rejects(guard.write(LEASE, (connection) => connection.query('SELECT FROM nowhere')))
    assert.equal(await connectionId(), first)
  })
})
