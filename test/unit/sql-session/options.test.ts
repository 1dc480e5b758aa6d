import assert from 'node:assert/strict'
import { test } from 'node:test'
import { formatMysqlUrl, parseMysqlUrl } from '../../../src/connect/mysql-url.js'
import { formatPostgresUrl, parsePostgresUrl } from '../../../src/connect/postgres-url.js'
import { mysqlStore } from '../../../src/stores/mysql.js'

test('maxConnections and connectTimeoutMs are validated', () => {
  for (const name of ['maxConnections', 'connectTimeoutMs'])
    for (const value of [0, -1, 1.5, Number.NaN, 1e9, '3', null])
      assert.throws(() => mysqlStore(() => assert.fail(), { [name]: value }), new RegExp(`${name} must be`))
})

test('max-connections and connect-timeout are read from URLs and passed on to nested commands', () => {
  const mysql = parseMysqlUrl(formatMysqlUrl(parseMysqlUrl('mysql://h/d?max-connections=3&connect-timeout=8s')))
  assert.deepEqual(mysql.parameters, { maxConnections: 3, connectTimeoutMs: 8_000 })
  const postgres = parsePostgresUrl(formatPostgresUrl(parsePostgresUrl('postgres://h/d?connect-timeout=8s')))
  assert.deepEqual(postgres.parameters, { connectTimeoutMs: 8_000 })
  for (const text of ['0', '-1', '1e2', 'many'])
    assert.throws(() => parseMysqlUrl(`mysql://h/d?max-connections=${text}`), /max-connections must be a positive/)
})

test('ssl-ca checks the certificate chain, and with ssl=verify the host name too', () => {
  for (const [query, ssl] of [
    ['ssl=verify-ca', 'verify-ca'],
    ['ssl-ca=ca.pem', 'verify-ca'],
    ['ssl=encrypt&ssl-ca=ca.pem', 'verify-ca'],
    ['ssl-ca=ca.pem&ssl=encrypt', 'verify-ca'],
    ['ssl=verify&ssl-ca=ca.pem', 'verify'],
    ['ssl-ca=ca.pem&ssl=verify', 'verify'],
  ]) {
    const description = parseMysqlUrl(`mysql://h/d?${query}`)
    assert.equal(description.transport.ssl, ssl, query)
    assert.deepEqual(parseMysqlUrl(formatMysqlUrl(description)), description, query)
  }
})
