/** Whoever passes a client that holdfast cannot use is told what works instead. Nothing here connects. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import knex from 'knex'
import mysql from 'mysql2'
import { mysqlGuard } from '../../../src/fencing/index.js'
import { createLeases } from '../../../src/index.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { redisStore } from '../../../src/stores/redis.js'

const TABLE_URL = /pass a URL to connect\(\) from 'holdfast\/connect'/

test('a table store advises a URL that selects the same locks', async () => {
  for (const create of [postgresTableStore, mysqlTableStore])
    assert.throws(() => create(knex({ client: 'pg' }) as never), TABLE_URL)
  // Sequelize has query(), which resolves to the rows and the driver's result.
  await using leases = createLeases(postgresTableStore({ query: async () => [[{}], {}] } as never), { onWarning() {} })
  await assert.rejects(leases.tryAcquire('k'), TABLE_URL)
})

test("redisStore advises a URL for another library's client", () => {
  for (const client of [{ eval() {} }, { duplicate() {} }])
    assert.throws(() => redisStore(client as never), /pass a URL to connect\(\)/)
})

test('mysqlGuard says how to convert a pool that takes callbacks', (t) => {
  const pool = mysql.createPool({})
  t.after(() => pool.promise().end())
  assert.throws(() => mysqlGuard(pool as never), /pool\.promise\(\)/)
  assert.doesNotThrow(() => mysqlGuard(pool.promise()))
})
