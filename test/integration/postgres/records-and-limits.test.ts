/** Records, and a server that runs out of locks or connections, for both PostgreSQL stores. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { lockOf } from '../../../src/stores/postgres/keys.js'
import { sessionRecords } from '../../../src/stores/postgres/session/records.js'
import { postgresStore, postgresTableStore } from '../../../src/stores/postgres.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { openPool, patientStore } from '../../support/postgres/table.js'
import {
  assertServerChecksOwnership,
  assertSurvivesLockedRecords,
  call,
  claimOf,
  hold,
  recordOf,
  recordTests,
  times,
} from '../../support/sql-session/scenarios.js'
import { until } from '../../support/waiting/until.js'

const fixture = await postgresFixture([
  'synchronous_commit=off',
  'wal_writer_delay=10s',
  'max_locks_per_transaction=10',
  'max_connections=60',
])
const { server } = fixture
const sql = (text: string) => server.sql(text)
const tableStore = (user = 'postgres') => postgresTableStore(openPool(server, { user }), { schema: 'In Table' })
await sql('create role plain login')

async function connect(t: TestContext) {
  const client = server.client()
  await client.connect()
  t.after(() => client.end())
  return client
}

describe('session locks', () => {
  recordTests({
    table: 'holdfast.lease_records',
    sql,
    open: (t) => fixture.store(t),
    async openLimited(t) {
      await sql('grant usage on schema holdfast to plain; grant select, insert, update on holdfast.fences to plain')
      return fixture.store(t, {}, { user: 'plain' })
    },
  })

  test('a locked record table does not affect other leases', (t) =>
    assertSurvivesLockedRecords(fixture.store(t), async () => {
      const locker = await connect(t)
      await locker.query('begin; lock holdfast.lease_records')
      return () => locker.query('rollback')
    }))

  test('a session that has lost its lock writes no record', async (t) => {
    const client = server.client()
    const unused = [client]
    const options = { trustRestart: true, fencing: 'none', schema: `Odd "$1'` } as const
    const store = postgresStore(() => unused.pop() ?? server.client(), options)
    t.after(() => store.close())
    await assertServerChecksOwnership(store, () => client.query('select pg_advisory_unlock_all()'))
  })

  test("a record write that reaches another backend does not use that backend's lock", async (t) => {
    const [backend, { key }] = [await connect(t), claimOf('another backend')]
    const { rows } = await backend.query(`select pg_backend_pid() as pid, pg_advisory_lock(${lockOf(key).id})`)
    const records = sessionRecords(
      { query: (statement) => backend.query({ ...statement, rowMode: 'array' }) },
      'routed',
    )
    const writeAs = (sessionId: number) => records.write([{ key, sessionId, ...recordOf('value') }])
    assert.deepEqual([await writeAs(rows[0].pid + 1), await writeAs(rows[0].pid)], [[false], [true]])
  })

  test('a full lock table ends an unlimited wait, and leases can still be renewed and released', async (t) => {
    const [store, filler] = [fixture.store(t), await connect(t)]
    const held = await hold(store, 'before')
    const leases = fixture.leases(t)
    const bystander = await leases.acquire('survivor')
    await assert.rejects(filler.query('select count(pg_advisory_lock(i)) from generate_series(1, 1000000) i'))
    const attempts = await Promise.all(times(100, (i) => store.acquire(claimOf(`full ${i}`), call).catch(String)))
    assert.match(String(attempts.at(-1)), /raise max_locks_per_transaction/)
    const message = /raise max_locks_per_transaction/
    await assert.rejects(leases.acquire('unlimited'), { code: 'ERR_LEASE_UNAVAILABLE', message })
    await bystander.renew()
    assert.equal((await store.renew(held, call)).kind, 'renewed')
    assert.equal((await store.release(held, call)).kind, 'released')
    await filler.query('select pg_advisory_unlock_all()')
    const other = fixture.store(t)
    for (const name of ['before', 'full 1']) await hold(other, name)
  })
})

describe('table leases', () => {
  recordTests({
    table: '"In Table".lease_records',
    sql,
    open: () => tableStore(),
    async openLimited() {
      await sql('grant usage on schema "In Table" to plain; grant all on all tables in schema "In Table" to plain')
      return tableStore('plain')
    },
  })

  test('a key does not change hands during a stalled record write', async (t) => {
    const [store, locker] = [patientStore(openPool(server), { schema: 'In Table' }), await connect(t)]
    const blocked = (n: number) =>
      until('blocked', async () => (await fixture.number('select count(*) from pg_locks where not granted')) === n)
    const held = await hold(store, 'stalled')
    await store.writeRecord?.(held, recordOf('first'), call)
    await locker.query(`begin; select from "In Table".lease_records where value = 'first' for update`)
    const write = store.writeRecord?.(held, recordOf('second'), call)
    await blocked(1)
    const revocation = store.revoke?.(held.key, { force: true }, call)
    await blocked(2)
    await Promise.all([locker.query('rollback'), write, revocation])
    assert.deepEqual(await store.readRecord?.(await hold(store, 'stalled'), call), { kind: 'read', values: ['second'] })
  })
})

test('a lack of connections gives an error that names the setting', async (t) => {
  await sql('create role crowded login connection limit 0')
  const leases = fixture.leases(t, {}, {}, { user: 'crowded' })
  await assert.rejects(leases.acquire('k'), { code: 'ERR_LEASE_UNAVAILABLE', message: /raise max_connections/ })
})

test('records survive a crash, even if synchronous_commit is off', async (t) => {
  for (const open of [() => fixture.store(t), tableStore]) {
    const before = open()
    const held = await hold(before, 'crash')
    await before.writeRecord?.(held, recordOf('durable'), call)
    await server.stopNow()
    await server.start()
    const after = open()
    await after.release(held, call)
    assert.deepEqual(await after.readRecord?.(await hold(after, 'crash'), call), { kind: 'read', values: ['durable'] })
  }
})
