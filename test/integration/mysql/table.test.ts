/** The table store on MariaDB. */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { likeTidb } from '../../support/mysql/hosted.js'
import {
  call,
  claimOf,
  hold,
  rowsOnly,
  TableFixture,
  tableConformance,
  unsafe,
} from '../../support/mysql/table-fixture.js'
import { dedicatedPoolTests, serverTests, stallTests } from '../../support/mysql/table-scenarios.js'
import { until } from '../../support/waiting/until.js'

const fixture = await TableFixture.start('mariadb')
after(() => fixture.end())

describe('conformance', { concurrency: true }, () => {
  tableConformance('a callback pool of one', [fixture.pool({ connectionLimit: 1 }).pool])
  tableConformance('varied sessions with the restrictions of TiDB', fixture.variedPools().map(likeTidb))
})

test('rows of released keys are pruned', async () => {
  const store = mysqlTableStore(fixture.pool())
  for (let i = 0; i < 300; i++) await store.release(await hold(store, claimOf(`order:${i}`, 'a')), call)
  const count = "SELECT COUNT(*) FROM holdfast_leases WHERE name LIKE 'order:%'"
  await until('most rows are gone', async () => Number(await fixture.server.sql(count)) < 150)
})

test('a store that is used once prunes before it closes', async () => {
  for (const name of ['cron:1', 'cron:2', 'cron:3', 'cron:4']) {
    const pool = fixture.pool({ connectionLimit: 1 })
    const store = mysqlTableStore(pool)
    await store.release(await hold(store, claimOf(name, 'a')), call)
    await store.close()
    await pool.end()
  }
  assert.deepEqual(await fixture.server.sql("SELECT 1 FROM holdfast_leases WHERE name = 'cron:1'"), [])
})

test("the application's pool.end() settles although a statement is on a silent connection", async (t) => {
  const proxy = await tcpProxy({ port: fixture.server.port, latencyMs: 60 })
  t.after(() => proxy.close())
  const pool = fixture.server.pool({ port: proxy.port, connectionLimit: 1 })
  const store = mysqlTableStore(pool)
  const key = { namespace: 'default', name: 'silent' }
  await store.inspect(key, { signal: new AbortController().signal })
  proxy.silence()
  store.inspect(key, { signal: new AbortController().signal, timeoutMs: 2_000 }).catch(() => {})
  await until('a statement is lost', async () => proxy.counts.lostRequestBytes > 0)
  let isSettled = false
  void Promise.allSettled([pool.end()]).then(() => {
    isSettled = true
  })
  await until('pool.end() has settled', async () => isSettled)
  await store.close()
})

test('a server that reports Galera is refused', async () => {
  const galera = rowsOnly(fixture.pool(), (text) => (text.includes('wsrep_on') ? "SELECT 'wsrep_on', 'ON'" : text))
  await assert.rejects(mysqlTableStore(galera).acquire(claimOf('k', 'a'), call), unsafe(/Galera/))
})

test('an unusable client is explained without revealing it', async () => {
  for (const given of [undefined, null, {}, () => {}, 'secret'])
    assert.throws(() => mysqlTableStore(given as never), /^TypeError: (?!.*secret).* mysql2 pool.* of type \w+\. If/)
  assert.throws(() => mysqlTableStore('mysql://app:secret@db/shop' as never), /^TypeError: (?!.*secret).* connect\(\)/)
  assert.throws(() => mysqlTableStore(Promise.resolve() as never), /await it first/)
  await assert.rejects(mysqlTableStore({ query() {} }).acquire(claimOf('k', 'a'), call), unsafe(/did not return rows/))
})

dedicatedPoolTests(fixture)
stallTests(fixture)
serverTests(fixture)
