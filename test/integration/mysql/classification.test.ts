/** Both stores judge a server alike. Each case replaces variables in a real server's response. */
import assert from 'node:assert/strict'
import { after, test } from 'node:test'
import { createConnection, createPool } from 'mysql2/promise'
import { createLeases } from '../../../src/index.js'
import { mysqlStore, mysqlTableStore } from '../../../src/stores/mysql.js'
import { mysqlFixture } from '../../support/mysql/fixture.js'
import { rowsOnly } from '../../support/mysql/table-fixture.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'
import { verdictOf } from '../../support/sql-session/verdict.js'

const { server } = await mysqlFixture()
await allowBothKinds(server)
const pool = createPool(server.config)
after(() => pool.end().catch(() => {}))

const USUAL = { innodb_flush_log_at_trx_commit: '1', log_bin: 'ON', sync_binlog: '1' }
const GALERA = '/usr/lib/galera4/libgalera_smm.so'

for (const [changes, expected] of [
  [{}, 'durable'],
  [{ sync_binlog: '0' }, 'volatile, warning'],
  [{ sync_binlog: '0', log_bin: 'OFF' }, 'durable'],
  [{ sync_binlog: '0', innodb_flush_log_at_trx_commit: '3' }, 'durable'],
  [{ innodb_flush_log_at_trx_commit: '2' }, 'volatile, warning'],
  [{ wsrep_on: 'ON', wsrep_provider: GALERA }, 'refused'],
  [{ wsrep_on: 'OFF', wsrep_provider: GALERA }, 'durable'],
  [{ wsrep_on: { GLOBAL: 'ON', SESSION: 'OFF' }, wsrep_provider: GALERA }, 'refused'],
  [{ wsrep_on: { GLOBAL: null, SESSION: 'ON' }, wsrep_provider: GALERA }, 'durable, warning'],
  [{ wsrep_on: { GLOBAL: null, SESSION: 'ON' }, wsrep_provider: 'none' }, 'durable'],
  [{ wsrep_on: null, wsrep_provider: GALERA }, 'durable, warning'],
  [{ wsrep_on: null, wsrep_provider: GALERA, read_only: 'ON' }, 'refused'],
  [{ wsrep_on: null, wsrep_provider: 'none' }, 'durable'],
  [{ read_only: 'ON' }, 'refused'],
] as const)
  test(`${JSON.stringify(changes)}: ${expected}`, async () => {
    const values = { ...USUAL, ...changes }
    const change = (text: string) => {
      const [, scope, filter] = /^SHOW (\w+) VARIABLES (.*)/.exec(text) ?? []
      if (!scope) return text
      const rows = Object.entries(values).map(([name, given]) => {
        const value = given && typeof given === 'object' ? given[scope] : given
        return `SELECT '${name}', ${value && `'${value}'`}`
      })
      return `SELECT * FROM (SELECT Variable_name, Variable_value FROM information_schema.${scope}_variables
        WHERE Variable_name NOT IN ('${Object.keys(values).join("', '")}') UNION ALL ${rows.join(' UNION ALL ')}) v
        ${filter} AND Variable_value IS NOT NULL`
    }
    const connect = async () => {
      const connection = await createConnection(server.config)
      const core = connection.connection
      const query = core.query.bind(core)
      core.query = (request, done) => query({ ...request, sql: change(request.sql) }, done)
      return connection
    }
    assert.equal(await verdictOf(mysqlStore(connect)), expected)
    assert.equal(await verdictOf(mysqlTableStore(rowsOnly(pool, change))), expected)
    if (expected !== 'durable, warning') return
    const codes: string[] = []
    const leases = createLeases(mysqlStore(connect, { trustRestart: true }), {
      onWarning: ({ code }) => codes.push(code),
    })
    for (const key of ['a', 'b']) assert.equal(await leases.run(key, () => key), key)
    await leases.close()
    assert.equal(codes.filter((code) => code === 'HOLDFAST_UNSUPPORTED_SERVER').length, 1)
  })
