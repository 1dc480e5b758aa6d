/** The guard commits by turning autocommit on. These tests show what that leaves behind, with either default. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { describe, test } from 'node:test'
import { createPool } from 'mysql2'
import { isStaleFence, kyselyTransactions, mysqlGuard } from '../../../src/fencing/index.js'
import { relay } from '../../support/network/relay.js'
import type { Database } from '../../support/orms/contract.js'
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
}
