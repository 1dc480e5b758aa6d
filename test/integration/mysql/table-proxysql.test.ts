/** The table store behind a model of ProxySQL 2, with the usual rules that send plain reads to the readers. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { rowsOnly } from '../../support/mysql/table-fixture.js'
import { mariadbServer } from '../../support/servers/mariadb.js'

const server = await mariadbServer()
after(() => server.end())

const WAIT = { waitMs: 20_000 }
const PARSED_SET = /^SET (?:autocommit|(?:SESSION )?TRANSACTION) /i

/**
 * The proxy matches a statement without its comments, apart from those that begin with `/*!`. A `SET` that it cannot
 * parse ties the connection to the writers, and each later statement for the readers fails.
 */
function proxiedPool() {
  const pool = server.pool({ connectionLimit: 1 })
  const ties: string[] = []
  pool.pool.on('connection', (connection) => {
    const send = connection.query.bind(connection)
    let isTied = false
    connection.query = (text, ...rest) => {
      const digest = (text.sql ?? text).replace(/\/\*!\d*|\/\*.*?\*\//g, '').trim()
      if (/^SET /i.test(digest) && !PARSED_SET.test(digest)) isTied = ties.push(digest) > 0
      if (!isTied || !/^SELECT /i.test(digest) || /FOR UPDATE$/i.test(digest)) return send(text, ...rest)
      const error = "SIGNAL SQLSTATE 'Y0000' SET MYSQL_ERRNO = 9006, MESSAGE_TEXT = 'connection is locked to hostgroup'"
      return text.sql ? send(Object.assign(text, { sql: error })) : send(error, ...rest)
    }
  })
  return { pool, ties }
}

test('the model refuses reads after SET STATEMENT', async (t) => {
  const { pool } = proxiedPool()
  t.after(() => pool.end())
  await pool.query('SET STATEMENT lock_wait_timeout = 1 FOR DO 0')
  await assert.rejects(pool.query('SELECT 1'), { errno: 9006 })
})

for (const [name, wrap] of Object.entries({ 'a shared pool': (pool) => pool, 'a wrapper': rowsOnly }))
  test(`${name}: the application's reads and the server check work after leases and jobs`, async (t) => {
    const { pool, ties } = proxiedPool()
    const store = mysqlTableStore(wrap(pool))
    const leases = createLeases(store, { namespace: name, ttlMs: 30_000, onWarning() {} })
    t.after(() => leases.close().finally(() => pool.end()))
    await Promise.all([1, 2].map(() => leases.run('k', WAIT, (lease) => lease.renew())))
    assert.deepEqual((await pool.query('SELECT 1 AS a'))[0], [{ a: 1 }])
    assert.equal((await leases.once('job', { slot: 'today' }, () => {})).ran, true)
    assert.equal((await leases.jobs().next()).value.key, 'job')
    await leases.list().next()
    assert.match((await store.probe({ signal: t.signal })).version, /MariaDB/)
    await store.close()
    assert.deepEqual(ties, [])
  })
