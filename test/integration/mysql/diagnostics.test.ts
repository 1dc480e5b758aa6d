/** On MySQL 8.4, errors name the real cause and a remedy that works. */
import assert from 'node:assert/strict'
import { readFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { ConnectionOptions } from 'mysql2/promise'
import { connect, registerDrivers } from '../../../src/connect/index.js'
import { mysqlStore } from '../../../src/stores/mysql.js'
import { MysqlFixture } from '../../support/mysql/fixture.js'
import { relay } from '../../support/network/relay.js'
import { mysqlServer } from '../../support/servers/mariadb.js'
import { until } from '../../support/waiting/until.js'

const server = await mysqlServer('mysql8', ['log-bin=binlog'])
after(() => server.end())
const fixture = new MysqlFixture(server)

test('each remedy for caching_sha2_password and an untrusted certificate logs in', async (t) => {
  await server.sql("CREATE USER shop@'%' IDENTIFIED BY 'secret'", "GRANT ALL ON test.* TO shop@'%'")
  const [directory = ''] = await server.sql('SELECT @@datadir')
  const read = (name: string) => readFileSync(join(directory, name), 'utf8')
  const run = async (config: ConnectionOptions) => {
    await server.sql('FLUSH PRIVILEGES')
    const lease = await fixture.leases(t, {}, {}, { user: 'shop', password: 'secret', ...config }).tryAcquire('k')
    assert.ok(lease)
    await lease.release()
  }
  await assert.rejects(run({}), /password is wrong, or .*caching_sha2_password.*ssl: \{ ca \}.*serverPublicKey/)
  await assert.rejects(run({ ssl: {} }), /certificate is not trusted.*ssl\.ca.*rejectUnauthorized/)
  await run({ ssl: { ca: read('ca.pem') } })
  await run({ ssl: { rejectUnauthorized: false } })
  await run({ serverPublicKey: read('public_key.pem') })
})

test('a login that needs an empty server-public-key names that parameter', async () => {
  await server.sql("CREATE USER pinned IDENTIFIED BY 'secret'", 'GRANT ALL ON test.* TO pinned')
  for (const locks of ['session', 'table']) {
    const url = `mysql://pinned:secret@127.0.0.1:${server.port}/test?locks=${locks}&server-public-key=/dev/null`
    await using leases = await connect(url, { ttlMs: 30_000, onWarning() {} })
    await assert.rejects(leases.tryAcquire('k'), /key is empty or not PEM.*server-public-key/)
  }
})

test('a bundled application whose login needs the manifest of mysql2 is told to register it', async () => {
  await server.sql("CREATE USER bundled IDENTIFIED BY 'secret'", 'GRANT ALL ON test.* TO bundled')
  const logIn = async (locks: string) => {
    await server.sql('FLUSH PRIVILEGES')
    const url = `mysql://bundled:secret@127.0.0.1:${server.port}/test?locks=${locks}`
    await using leases = await connect(url, { ttlMs: 30_000, onWarning() {} })
    return await leases.inspect('bundled')
  }
  const load = createRequire(import.meta.url)
  registerDrivers({ mysql2: load('mysql2') })
  for (const locks of ['session', 'table'])
    await assert.rejects(logIn(locks), /'mysql2\/package\.json' to registerDrivers\(\)/)
  registerDrivers({ 'mysql2/package.json': load('mysql2/package.json') })
  for (const locks of ['session', 'table']) assert.equal(await logIn(locks), null)
})

test('losing a race to a slow commit is not mistaken for a locked fence table', async (t) => {
  const [winner, loser] = [fixture.leases(t), fixture.leases(t)]
  for (const leases of [winner, loser]) await leases.run('warm', async () => {})
  await server.sql('SET GLOBAL binlog_group_commit_sync_delay = 500000')
  t.after(() => server.sql('SET GLOBAL binlog_group_commit_sync_delay = 0'))
  let isCommitted = false
  const winning = winner.acquire('race').finally(() => {
    isCommitted = true
  })
  await until('the winner has the lock', async () => (await fixture.holderOf('race')) !== null)
  for (; !isCommitted; await sleep(20)) assert.equal(await loser.tryAcquire('race'), null)
  await (await winning).release()
  await (await loser.acquire('free', { waitMs: 0 })).release()
})

test('a pool, TiDB and Vitess are referred to the table store', async (t) => {
  const pool = server.pool()
  t.after(() => pool.end())
  assert.throws(() => mysqlStore(pool as never), /a pool.*mysqlTableStore/)
  const [actual = ''] = await server.sql('SELECT @@version')
  const rowOf = (text: string, sequence: string) => `${String.fromCharCode(text.length, 0, 0)}${sequence}${text}`
  const field = (text: string) => String.fromCharCode(text.length) + text
  for (const version of ['8.0.11-TiDB-v8.5.0', '8.0.40-Vitess']) {
    const { port, close } = await relay(server.port, (chunk, client) => {
      const text = chunk.toString('latin1')
      // SHOW VARIABLES puts the name before the value.
      const name = text.includes(field('version') + field(actual)) ? field('version') : ''
      const sequence = text.charAt(text.indexOf(name + field(actual)) - 1)
      client.write(
        text.replace(rowOf(name + field(actual), sequence), rowOf(name + field(version), sequence)),
        'latin1',
      )
    })
    t.after(close)
    await assert.rejects(fixture.leases(t, {}, {}, { port }).tryAcquire('k'), {
      code: 'ERR_LEASE_UNSAFE',
      message: /is (TiDB|Vitess), .*mysqlTableStore/,
    })
  }
})
