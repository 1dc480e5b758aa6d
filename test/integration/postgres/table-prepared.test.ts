/** The `prepare` option of the table store. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { preparingSender } from '../../../src/stores/postgres/table/messages.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { oldPg } from '../../support/postgres/old-pg.js'
import { until } from '../../support/waiting/until.js'

const fixture = await postgresFixture()
const { server } = fixture
const PATIENT = { ttlMs: 30_000, callTimeoutMs: 15_000 }
const URL = `postgres://postgres@127.0.0.1:${server.port}/postgres?trust-restart=yes`

function onOneConnection(t: TestContext, options: object, { Pool } = pg, port = server.port) {
  const pool = new Pool({ ...server.config, port, max: 1 }).on('error', () => {})
  const leases = createLeases(postgresTableStore(pool, { trustRestart: true, ...options }), PATIENT)
  t.after(() => leases.close().finally(() => pool.end()))
  const value = async (text: string) => (await pool.query({ text, rowMode: 'array' })).rows[0][0]
  const executions = (pattern = '') =>
    value(`select coalesce(sum(generic_plans), 0)::int from pg_prepared_statements where statement ~ '${pattern}'`)
  const lease = async (count: number) => {
    for (let i = 0; i < count; i++) await leases.run(`key ${i}`, () => {})
  }
  return { pool, leases, value, executions, lease }
}

test('nothing is prepared by default', async (t) => {
  const { lease, value } = onOneConnection(t, {})
  await lease(5)
  assert.equal(await value('select count(*)::int from pg_prepared_statements'), 0)
})

for (const [name, driver] of Object.entries({ pg, 'pg 8.7': oldPg }))
  test(`${name}: steady load at a distance reuses its plans, and leaves the session's settings alone`, async (t) => {
    const proxy = await fixture.proxy(t)
    const options = { prepare: true, schema: `${name} "$1'; --` }
    const { leases, value, executions } = onOneConnection(t, options, driver, proxy.port)
    const settings = () => value("select string_agg(name || setting, ' ') from pg_settings")
    const before = await settings()
    await leases.once('warm', { slot: 'a' }, () => {})
    proxy.delay(30)
    const pending: Promise<unknown>[] = []
    let done = 0
    for (let i = 0; i < 50; i++, await sleep(20)) {
      pending.push(leases.run(`key ${i}`, () => done++))
      if (i % 5 === 0) pending.push(leases.once(`job ${i % 25}`, { slot: 'a' }, () => done++))
    }
    await Promise.all(pending)
    assert.equal(done, 55)
    assert.ok((await executions('transaction_isolation')) > 0, 'the reads that travel with a grant')
    assert.equal(await settings(), before)
    await leases.close()
  })

test('plans that were made for an empty table use its index', async (t) => {
  const { pool, lease } = onOneConnection(t, { prepare: true, schema: 'empty' })
  await lease(1)
  await pool.query('vacuum analyze empty.leases')
  await lease(3)
  const { rows } = await pool.query('select name, cardinality(parameter_types) as length from pg_prepared_statements')
  assert.ok(rows.length >= 2)
  await pool.query('set plan_cache_mode = force_generic_plan')
  for (const { name, length } of rows) {
    const plan = await pool.query(`explain execute ${name}(${Array(length).fill("''")})`)
    assert.doesNotMatch(JSON.stringify(plan.rows), /Seq Scan on leases/)
  }
})

test('leases continue after the schema is dropped, and after the session is reset', async (t) => {
  const { pool, lease, executions } = onOneConnection(t, { prepare: true, schema: 'dropped' })
  await lease(3)
  await pool.query('drop schema dropped cascade')
  await lease(2)
  const before = await executions()
  await lease(2)
  assert.equal(await executions(), before + 4)
  await pool.query('discard all')
  await lease(3)
  assert.equal(await executions(), 0)
})

for (const [step, lock] of Object.entries({ PREPARE: 'lock table item', EXECUTE: 'select from item for update' }))
  test(`a lock timeout in the first ${step} does not stop a connection from preparing`, async (t) => {
    const [client, locker] = [server.client(), server.client()]
    for (const each of [client, locker]) await each.connect().then(() => t.after(() => each.end()))
    await client.query("create table if not exists item as select decode('aa', 'hex') as id")
    const send = preparingSender()
    const run = () => send(client, "select 1 as one from item where id = decode($1::text, 'hex') for update", ['aa'])
    await run()
    await locker.query(`begin; ${lock}`)
    await assert.rejects(run(), { code: '55P03' })
    await locker.query('rollback')
    for (let i = 0; i < 4; i++) assert.deepEqual(await run(), [{ one: 1 }])
    assert.equal((await client.query('select from pg_prepared_statements where generic_plans >= 3')).rowCount, 1)
  })

test('holdfast-prepare reaches the heartbeat thread', async (t) => {
  const url = `${URL}&locks=table&holdfast-prepare=yes&application_name=thread`
  const leases = await connect(url, { ...PATIENT, heartbeat: 'thread' })
  t.after(() => leases.close())
  const prepared = "select 1 from pg_stat_activity where application_name = 'thread' and query ~ 'execute holdfast_'"
  await leases.run('thread', (lease) =>
    until('a renewal is prepared', () => lease.renew().then(async () => (await server.sql(prepared)).length > 0)),
  )
})

test('the option is refused where it would have no effect', async () => {
  assert.throws(() => postgresTableStore({ query: async () => [] }, { prepare: true }), /prepare needs a pg.Pool/)
  assert.throws(() => postgresTableStore(new pg.Pool(), { prepare: 'yes' as never }), TypeError)
  await assert.rejects(connect(`${URL}&holdfast-prepare=yes`), /holdfast-prepare applies only with locks=table/)
  await (await connect(`${URL}&prepare=true`)).close()
})
