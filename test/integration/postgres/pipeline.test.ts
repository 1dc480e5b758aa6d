/** Session locks on a client that sends statements without waiting for earlier replies. */
import assert from 'node:assert/strict'
import { type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { open } from '../../../src/stores/postgres/session/driver.js'
import { postgresStore } from '../../../src/stores/postgres.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { oldPg } from '../../support/postgres/old-pg.js'
import { setStandbyNames, WAITING_COMMITS } from '../../support/postgres/synchronous.js'
import { call, claimOf, hold, recordOf } from '../../support/sql-session/scenarios.js'
import { until } from '../../support/waiting/until.js'

const fixture = await postgresFixture()
const { server } = fixture
const PATIENT = { ttlMs: 30_000, callTimeoutMs: 15_000 }

/** Opens a proxy with a round trip of 60 ms, and notes the most statements that were in flight through it. */
async function distantServer(t: TestContext, { Client } = pg) {
  const proxy = await fixture.proxy(t)
  proxy.delay(30)
  const wire = { port: proxy.port, inFlight: 0, deepest: 0 }
  const { query } = Client.prototype
  t.mock.method(Client.prototype, 'query', function (config, callback) {
    if (this.port !== wire.port) return query.call(this, config, callback)
    wire.deepest = Math.max(wire.deepest, ++wire.inFlight)
    if (!callback) return query.call(this, config).finally(() => wire.inFlight--)
    return query.call(this, config, (error, result) => {
      wire.inFlight--
      callback(error, result)
    })
  })
  return wire
}

const storeAt = (port: number, { Client } = pg) =>
  postgresStore(() => new Client({ ...server.config, port, pipeline: true } as object), { trustRestart: true })
const urlOf = (port: number) => `postgres://postgres@127.0.0.1:${port}/postgres?locks=session&trust-restart=yes`

async function lockTable(t: TestContext, statement: string) {
  const client = server.client()
  t.after(() => client.end())
  await client.connect()
  await client.query(`begin; ${statement}`)
  return () => client.query('rollback')
}

for (const [name, depth, driver, openLeases] of [
  ['a URL', 3, pg, (port) => connect(urlOf(port), PATIENT)],
  ['a URL with a pooler', 1, pg, (port) => connect(`${urlOf(port)}&pooler=session`, PATIENT)],
  ['pg 8.7', 1, oldPg, (port) => createLeases(storeAt(port, oldPg), PATIENT)],
] as const)
  test(`${name}: steady load gets done with up to ${depth} in flight`, async (t) => {
    const wire = await distantServer(t, driver)
    const leases = await openLeases(wire.port)
    t.after(() => leases.close())
    await leases.once(`${name} warm`, { slot: 'a' }, () => {})
    const pending: Promise<unknown>[] = []
    const fences: bigint[] = []
    let done = 0
    for (let i = 0; i < 80; i++, await sleep(20)) {
      pending.push(leases.run(`${name} ${i}`, () => done++))
      if (i % 8 === 0) pending.push(leases.once(`${name} job ${i}`, { slot: 'a' }, () => done++))
      if (i % 8 === 4) pending.push(leases.run(`${name} busy`, ({ fence }) => fences.push(fence)))
    }
    await Promise.all(pending)
    assert.deepEqual([done, fences.length, wire.deepest], [90, 10, depth])
    assert.ok(fences.every((fence, i) => i === 0 || fence > fences[i - 1]))
  })

for (const [ttlMs, depth] of [
  [1_400, 1],
  [2_250, 3],
])
  test(`a lease of ${ttlMs} ms outlasts a locked record table, with up to ${depth} in flight`, async (t) => {
    const wire = await distantServer(t)
    const store = storeAt(wire.port)
    const leases = createLeases(store, { ttlMs })
    t.after(() => leases.close())
    const writer = await hold(store, `writer ${ttlMs}`)
    await store.writeRecord(writer, recordOf('before'), call)
    // The creation of the table begins with a failure, after which statements travel alone.
    for (let i = 0; i < 16; i++) await store.renew(writer, call)
    const leader = await leases.acquire(`leader ${ttlMs}`)
    const unlock = await lockTable(t, 'lock table holdfast.lease_records')
    wire.deepest = 0
    const pending: Promise<unknown>[] = []
    for (let i = 0; i < 8; i++, await sleep(ttlMs / 5)) {
      const reads = [store.readRecord(writer, call), store.peekRecord(writer.key, call)]
      pending.push(Promise.allSettled([...reads, store.writeRecord(writer, recordOf('during'), call)]))
    }
    assert.deepEqual([leader.held, wire.deepest], [true, depth])
    await unlock()
    await Promise.all(pending)
    assert.equal((await store.writeRecord(writer, recordOf('after'), call)).kind, 'written')
    await leader.release()
  })

test('a failed acquisition gives up its lock, and the statements behind it succeed', async (t) => {
  const wire = await distantServer(t)
  const [store, other] = [storeAt(wire.port), fixture.store(t)]
  t.after(() => store.close())
  await other.writeRecord(await hold(other, 'creates the tables'), recordOf('any'), call)
  const [kept, freed] = [await hold(store, 'kept'), await hold(store, 'freed')]
  const unlock = await lockTable(t, 'select from holdfast.fences for update')
  await store.release(freed, call)
  const failing = store.acquire(claimOf('freed'), call)
  await new Promise(setImmediate).then(() => new Promise(setImmediate))
  const outcomes = await Promise.all([failing, store.renew(kept, call), store.writeRecord(kept, recordOf('a'), call)])
  assert.deepEqual(
    outcomes.map(({ kind }) => kind),
    ['not-ready', 'renewed', 'written'],
  )
  assert.ok(wire.deepest > 1)
  await unlock()
  await hold(other, 'freed')
  assert.equal((await other.acquire(claimOf('kept'), call)).kind, 'held')
})

test('a cancelled wait for the standby fails only its own statement, among replies in one packet', async (t) => {
  const client = server.client({ pipeline: true } as object)
  const connection = await open(() => client, { ended() {}, notified() {} })
  t.after(() => connection.destroy())
  await connection.connect()
  await setStandbyNames(server, 'absent')
  t.after(() => setStandbyNames(server, ''))
  client.connection.stream.pause()
  const texts = ['select 1', "select pg_logical_emit_message(true, 'test', '')", 'select 3']
  const outcomes = Promise.allSettled(texts.map((text) => connection.query({ text })))
  const finds = (text: string) => async () => (await server.sql(text)).length > 0
  await until('it is cancelled', finds(`select pg_cancel_backend(pid) from (${WAITING_COMMITS}) waiting`))
  await until('all have run', finds("select 1 from pg_stat_activity where query = 'select 3' and state = 'idle'"))
  client.connection.stream.read()
  client.connection.stream.resume()
  assert.deepEqual(
    (await outcomes).map(({ status }) => status),
    ['fulfilled', 'rejected', 'fulfilled'],
  )
})

test('a locked table does not cost its leases to a client with a query_timeout', async (t) => {
  const { port } = await distantServer(t)
  const store = fixture.store(t, {}, { port, pipeline: true, query_timeout: 740 } as object)
  await fixture.leases(t).once('has tables', { slot: 'a' }, () => {})
  const held = await hold(store, 'impatient')
  const unlock = await lockTable(t, 'lock table holdfast.lease_records')
  const reads = [store.readRecord(held, call), store.peekRecord(held.key, call)]
  const outcomes = Promise.allSettled([...reads, store.writeRecord(held, recordOf('a'), call)])
  await sleep(1_000).then(unlock)
  await outcomes
  assert.equal((await store.renew(held, call)).kind, 'renewed')
})
