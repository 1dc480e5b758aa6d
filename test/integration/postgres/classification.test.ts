/** Both stores judge a server alike. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { plainClaim } from '../../support/core/claims.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { openPool } from '../../support/postgres/table.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'
import { verdictOf } from '../../support/sql-session/verdict.js'
import { until } from '../../support/waiting/until.js'

const fixture = await postgresFixture()
const { server } = fixture
await allowBothKinds(server)

for (const [fsync, fullPageWrites, expected] of [
  ['off', 'on', 'volatile, warning'],
  ['on', 'off', 'volatile, warning'],
  ['on', 'on', 'durable'],
])
  test(`fsync ${fsync}, full_page_writes ${fullPageWrites}: ${expected}`, async (t) => {
    await server.sql(`alter system set fsync = ${fsync}`)
    await server.sql(`alter system set full_page_writes = ${fullPageWrites}`)
    await server.sql('select pg_reload_conf()')
    const read = "select current_setting('fsync') || current_setting('full_page_writes')"
    await until('reloaded', async () => String(await server.sql(read)) === fsync + fullPageWrites)
    const pool = openPool(server)
    assert.equal(await verdictOf(fixture.store(t)), expected)
    assert.equal(await verdictOf(postgresTableStore(pool)), expected)
    if (fsync === 'off') return
    const claim = plainClaim('a', { key: { namespace: 'default', name: fullPageWrites }, ttlMs: 3_600_000 })
    const store = postgresTableStore(pool)
    const call = { signal: new AbortController().signal }
    assert.equal((await store.acquire(claim, call)).kind, 'granted', 'a long TTL needs no grace period')
    await store.release(claim, call)
  })

for (const [database, version, expectedOfTable] of [
  ['cockroach', 'CockroachDB CCL v24.3.0', 'refused'],
  ['yugabyte', 'PostgreSQL 15.12-YB-2025.1.0.0-b0', 'durable, warning'],
])
  test(`an imitation of ${version}`, async (t) => {
    await server.sql(`create database ${database}`)
    await server.sql(
      `set allow_system_table_mods = on;
      alter function pg_current_wal_lsn rename to hidden_lsn; alter function version rename to hidden_version;
      create function pg_catalog.version() returns text return '${version}'`,
      { database },
    )
    assert.equal(await verdictOf(fixture.store(t, {}, { database })), 'refused')
    assert.equal(await verdictOf(postgresTableStore(openPool(server, { database }))), expectedOfTable)
  })
