/** What the guard leaves behind in a MySQL session, with either default for autocommit. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { describe, test } from 'node:test'
import { inspect } from 'node:util'
import { createPool } from 'mysql2'
import { createConnection } from 'mysql2/promise'
import { isStaleFence, kyselyTransactions, mysqlGuard } from '../../../src/fencing/index.js'
import { relay } from '../../support/network/relay.js'
import type { Database } from '../../support/orms/contract.js'
import { CLIENTS as ALL_CLIENTS, clientsOf } from '../../support/orms/guarded.js'
import { until } from '../../support/waiting/until.js'

const { Kysely, MysqlDialect, sql: raw } = createRequire(import.meta.url)('kysely')

const CLIENTS = {
  mysql2: (pool) => ({ source: pool.promise(), send: (connection, text) => connection.query(text) }),
  Kysely: (pool) => ({
    source: kyselyTransactions(new Kysely({ dialect: new MysqlDialect({ pool }) }), pool),
    send: (trx, text) => raw.raw(text).execute(trx),
  }),
}

export function mysqlSessionTests({ url, sql, title }: Database): void {
  for (const [name, open] of Object.entries(CLIENTS))
    for (const autocommit of [0, 1])
      describe(`${name} on ${title}, with autocommit = ${autocommit}`, () => {
        const table = `session_${name}_${autocommit}`
        const lease = (fence: bigint) => ({ key: table, fence })

        function poolOfOne(t, address = url) {
          const pool = createPool({ uri: address, connectionLimit: 1 })
          pool.on('connection', (connection) => connection.query(`SET autocommit = ${autocommit}, wait_timeout = 777`))
          // A connection that has been cut off fails to end.
          t.after(() => Promise.allSettled([pool.promise().end()]))
          return pool
        }

        test('each call commits, and leaves neither a lock nor a changed setting', async (t) => {
          await sql(`CREATE TABLE ${table} (id INTEGER)`)
          const pool = poolOfOne(t)
          const { source, send } = open(pool)
          const guard = mysqlGuard(source)
          const insert = async (client) => void (await send(client, `INSERT INTO ${table} VALUES (1)`))
          const fail = (client) => insert(client).then(() => assert.fail('the work failed'))
          const state = 'SELECT connection_id() AS id, @@autocommit + 0 AS autocommit, @@wait_timeout AS wait'
          const [before] = await pool.promise().query(state)
          for (const [call, fence, count] of [
            [() => guard.advance(lease(2n)), '2', '0'],
            [() => assert.rejects(guard.advance(lease(1n)), isStaleFence), '2', '0'],
            [() => guard.write(lease(3n), insert), '3', '1'],
            [() => guard.once(lease(4n), 'name', insert), '4', '2'],
            [() => assert.rejects(guard.write(lease(5n), fail), /the work failed/), '4', '2'],
          ] as const) {
            await call()
            // These fail if the connection still has a metadata lock.
            for (const each of [table, 'holdfast_fences'])
              await sql(`ALTER TABLE ${each} /*M! NOWAIT */ COMMENT 'is not locked'`)
            assert.deepEqual(await sql(`SELECT fence FROM holdfast_fences WHERE resource = '${table}'`), [fence])
            assert.deepEqual(await sql(`SELECT count(*) FROM ${table}`), [count])
            assert.deepEqual((await pool.promise().query(state))[0], before)
          }
          assert.deepEqual([before[0].autocommit, before[0].wait], [autocommit, 777])
        })

        test('a holder that is cut off during advance() does not block the next one', async (t) => {
          let isCutOff = false
          const proxy = await relay(
            Number(new URL(url).port),
            (chunk, socket) => socket.write(chunk),
            (chunk, upstream) => {
              if (!isCutOff) upstream.write(chunk)
              // The token is the only parameter in this form.
              isCutOff ||= chunk.includes('987654321')
            },
          )
          const address = Object.assign(new URL(url), { port: proxy.port }).href
          const [former, next] = [address, url].map((each) => open(poolOfOne(t, each)).source)
          const advancing = Promise.allSettled([mysqlGuard(former, { idleMs: 1_000 }).advance(lease(987_654_321n))])
          t.after(() => proxy.close())
          await until('the token has been sent', async () => isCutOff)
          await mysqlGuard(next).advance(lease(987_654_322n))
          assert.deepEqual(await sql(`SELECT fence FROM holdfast_fences WHERE resource = '${table}'`), ['987654322'])
          proxy.close()
          await advancing
        })
      })

  describe(`a failure on ${title}`, () => {
    async function connectAsRoot(t) {
      const root = await createConnection(url.replace('app@', 'root@'))
      t.after(() => root.query('SET GLOBAL read_only = 0').finally(() => root.end()))
      return root
    }

    for (const name of clientsOf('mysql').filter((each) => each !== 'the driver'))
      test(`${name}: a commit that the server refuses leaves no changed setting`, async (t) => {
        const root = await connectAsRoot(t)
        // The option read_only does not apply to an administrator.
        await root.query("CREATE USER IF NOT EXISTS ordinary@'%'")
        await root.query("GRANT ALL ON test.* TO ordinary@'%'")
        const client = await ALL_CLIENTS[name](url.replace('app@', 'ordinary@'))
        t.after(() => client.close())
        // Without a list of errors, Sequelize repeats every statement that fails.
        if (name === 'Sequelize') client.root.options.retry = { max: 2, backoffBase: 1 }
        const guard = mysqlGuard(client.source)
        const refused = guard.write({ key: name, fence: 1n }, () => root.query('SET GLOBAL read_only = 1'))
        await assert.rejects(refused, (error) => /read-only/.test(inspect(error)))
        await root.query('SET GLOBAL read_only = 0')
        assert.deepEqual(await sql(`SELECT fence FROM holdfast_fences WHERE resource = '${name}'`), [])
        const state = "CONCAT(@@autocommit + 0, ' ', @holdfast_orm_wait)"
        await guard.write({ key: name, fence: 1n }, (tx) =>
          client.raw(tx, `INSERT INTO holdfast_fences VALUES ('before ${name}', ${state}, 1)`),
        )
        const found = await sql(`SELECT scope FROM holdfast_fences WHERE resource = 'before ${name}'`)
        assert.deepEqual(found, ['1 28800'])
      })

    test('with completion_type = CHAIN, advance() commits after a deadlock, and leaves no transaction', async (t) => {
      const root = await connectAsRoot(t)
      const pool = createPool({ uri: url, connectionLimit: 1 }).promise()
      t.after(() => pool.end())
      const guard = mysqlGuard(pool, { table: 'chained' })
      await guard.advance({ key: 'key', fence: 1n })
      await pool.query("SET completion_type = 'CHAIN'")
      await root.query(`CREATE TRIGGER failing BEFORE INSERT ON chained FOR EACH ROW IF @errno IS NOT NULL THEN
        SET @raised = @errno, @errno = NULL; SIGNAL SQLSTATE '40001' SET MYSQL_ERRNO = @raised; END IF`)
      await pool.query('SET @errno = 1213')
      await guard.advance({ key: 'key', fence: 2n })
      assert.deepEqual(await sql('SELECT fence FROM chained'), ['2'])
      await pool.query('SET @errno = 1205')
      await assert.rejects(guard.advance({ key: 'key', fence: 3n }), { errno: 1205 })
      await pool.query('UPDATE chained SET fence = 4')
      assert.deepEqual(await sql('SELECT fence FROM chained'), ['4'])
    })
  })
}
