/** The statements that both PostgreSQL stores send for a lease, for `once()` and at start-up. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import pg from 'pg'
import { createLeases, type Store } from '../../../src/index.js'
import { historyRecord } from '../../../src/jobs/history/format.js'
import { lockOf } from '../../../src/stores/postgres/keys.js'
import { postgresStore, postgresTableStore } from '../../../src/stores/postgres.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { openPool } from '../../support/postgres/table.js'
import { call, claimOf, hold, recordOf } from '../../support/sql-session/scenarios.js'
import { until } from '../../support/waiting/until.js'

const fixture = await postgresFixture()
const { server } = fixture

/** Keepalives, pruning and the search for other clients depend on time, and no caller waits for them. */
const BACKGROUND = /^select 1$|query_to_xml\(|for update skip locked/i
const NAMES = Object.entries({
  acquire: /attempts as materialized/,
  release: /pg_advisory_unlock\(|deleted as \(/,
  write: /insert into \S+lease_records/,
  read: /from \S+lease_records/,
  confirm: /pg_xact_status/,
  facts: /pg_is_in_recovery/,
  version: /server_version_num/,
  settings: /idle_session_timeout/,
  'kind of locks': /relname in \('fences'\)/,
  'fence table': /has_table_privilege/,
})

/** Returns a client class that notes each statement in `sent`. */
function noting(sent: string[]) {
  const prepared = new Map<string, string>()
  return class extends pg.Client {
    override query(...args: unknown[]): never {
      const message = typeof args[0] === 'string' ? args[0] : (args[0] as pg.QueryConfig).text
      for (const [, name = '', body = ''] of message.matchAll(/prepare (\w+) as ([^;]*)/g)) prepared.set(name, body)
      const text = message.replace(/execute (holdfast_\w+)/g, (command, name) => prepared.get(name) ?? command)
      if (!BACKGROUND.test(text)) sent.push(NAMES.find(([, pattern]) => pattern.test(text))?.[0] ?? text)
      return Reflect.apply(super.query, this, args) as never
    }
  }
}

/** Earlier versions of pg 8 lack the method. */
const withoutStatus = (Client: typeof pg.Client) =>
  class extends Client {
    constructor(config?: pg.ClientConfig) {
      super(config)
      Object.assign(this, { getTransactionStatus: undefined })
    }
  }

const onSession = (Client: typeof pg.Client) => postgresStore(() => new Client(server.config), { trustRestart: true })
const onTable = (Client: typeof pg.Client) => postgresTableStore(openPool(server, { Client }), { schema: 'tables' })

function leasesOn(t: TestContext, store: Store, namespace: string) {
  const leases = createLeases(store, { namespace, ttlMs: 30_000, callTimeoutMs: 15_000, label: 'worker' })
  t.after(() => leases.close())
  return leases
}

const LEASE = ['acquire', 'release']

for (const [name, open, startUp] of [
  ['session locks', onSession, ['facts', 'settings', 'kind of locks', 'fence table']],
  ['table', onTable, ['version', 'facts']],
  ['table on an earlier pg', (Client: typeof pg.Client) => onTable(withoutStatus(Client)), ['version', 'facts']],
] as const)
  test(`${name}: the first lease, a later one, and once()`, async (t) => {
    const creator = leasesOn(t, open(pg.Client), name)
    await creator.once('create the tables', { slot: 'a', history: false }, () => {})
    await creator.close()

    // A table reads the records in the message of the grant, and a session in one statement after it.
    const grant = open === onSession ? ['acquire', 'read'] : ['acquire']
    const sent: string[] = []
    const leases = leasesOn(t, open(noting(sent)), name)
    await leases.run('key', () => {})
    assert.deepEqual(sent.splice(0), [...startUp, ...LEASE])
    await leases.run('key', () => {})
    assert.deepEqual(sent.splice(0), LEASE)
    assert.equal((await leases.once('job', { slot: 'a', history: false }, () => {})).ran, true)
    assert.deepEqual(sent.splice(0), [...grant, 'write', 'release'])
    assert.equal((await leases.once('job', { slot: 'a', history: false }, () => {})).ran, false)
    assert.deepEqual(sent.splice(0), [...grant, 'release'])
    assert.equal((await leases.once('job', { slot: 'b' }, () => {})).ran, true)
    await leases.close()
    // The releases of the job and of its history can share a statement.
    const others = sent.filter((statement) => statement !== 'release')
    assert.deepEqual(others, [...grant, 'write', ...grant, 'write', 'write'])
    assert.ok(sent.length <= others.length + 2, sent.join())
  })

describe('the checks that share a statement', () => {
  test('an earlier pg still refuses a grant inside a transaction', async (t) => {
    const pool = openPool(server, { Client: withoutStatus(pg.Client), max: 1 })
    const store = postgresTableStore(pool, { schema: 'transaction' })
    t.after(() => store.close())
    await hold(store, 'before')
    await pool.query('begin')
    t.after(() => pool.query('rollback'))
    await assert.rejects(store.acquire(claimOf('inside'), call), { effect: 'unknown', message: /inside a transaction/ })
  })

  test('a record is neither read nor written on another backend that has the lock', async (t) => {
    const [own, other] = [server.client(), server.client()]
    await other.connect()
    t.after(() => other.end())
    const store = postgresStore(() => own, { trustRestart: true })
    t.after(() => store.close())
    const held = await hold(store, 'rerouted')
    await store.writeRecord?.(held, recordOf('first'), call)
    const { id } = lockOf(held.key)
    const query = own.query.bind(own) as (config: pg.QueryConfig) => Promise<unknown>
    await query({ text: `select pg_advisory_unlock(${id})` })
    await other.query(`select pg_advisory_lock(${id})`)
    const reroute = (config: pg.QueryConfig) =>
      /lease_records/.test(config.text) ? other.query(config) : query(config)
    Object.assign(own, { query: reroute })
    assert.equal((await store.writeRecord?.(held, recordOf('stale'), call))?.kind, 'lost')
    assert.equal((await store.readRecord?.(held, call))?.kind, 'lost')
    assert.deepEqual(await store.peekRecord?.(held.key, call), ['first'])
  })

  test('a read reports a lost lease if the lease table has been dropped', async (t) => {
    const store = postgresTableStore(openPool(server), { schema: 'dropped' })
    t.after(() => store.close())
    const held = await hold(store, 'key')
    await server.sql('drop table dropped.leases')
    assert.deepEqual(await store.readRecord?.(held, call), { kind: 'lost', reason: 'missing' })
  })
})

test("a job's holder keeps its label while the history is written", async (t) => {
  const [leases, other] = [leasesOn(t, onSession(pg.Client), 'label'), fixture.store(t)]
  const { ran } = await leases.once('job', { slot: 'a' }, async () => {
    const history = { namespace: 'label', name: historyRecord('job').name }
    await until('the start is recorded', async () => (await other.peekRecord?.(history, call))?.length === 1)
    const outcome = await other.acquire({ ...claimOf('job'), key: { namespace: 'label', name: 'job' } }, call)
    assert.deepEqual(outcome, { kind: 'held', queued: false, holder: 'worker' })
  })
  assert.equal(ran, true)
})

test('each acquisition names the session without a statement of its own', async (t) => {
  const sent: string[] = []
  const [store, other] = [onSession(noting(sent)), fixture.store(t)]
  t.after(() => store.close())
  await hold(store, 'unnamed')
  sent.length = 0
  const labels = ['first', `it's "{a,b}" \\ $1`, 'null', '', 'last']
  for (const label of labels) {
    await store.acquire({ ...claimOf(`named ${label}`), label }, call)
    const outcome = await other.acquire(claimOf(`named ${label}`), call)
    assert.deepEqual(outcome, { kind: 'held', queued: false, ...(label && { holder: label }) })
  }
  assert.deepEqual(sent, Array(labels.length).fill('acquire'))
  assert.equal((await other.inspect?.(claimOf('named first').key, call))?.label, 'first')
})
