/** The connection limit, and the checks that each connection must pass. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { type Connection, createConnection } from 'mysql2/promise'
import { createLeases } from '../../../src/index.js'
import { type MysqlOptions, mysqlStore } from '../../../src/stores/mysql.js'
import { plainClaim } from '../../support/core/claims.js'
import { mysqlFixture } from '../../support/mysql/fixture.js'
import { connectionTests } from '../../support/sql-session/connections.js'
import { unansweredTests } from '../../support/sql-session/unanswered.js'
import { until } from '../../support/waiting/until.js'

const fixture = await mysqlFixture()
const call = { signal: new AbortController().signal }

interface Driver {
  query(request: object, done: (error: unknown, rows: unknown) => void): void
}

/** A client that records its connections and sees `overrides` in place of the server's variables. `null` hides one. */
function client(t: TestContext, options: MysqlOptions = {}) {
  const connections: Connection[] = []
  const overrides = new Map<string, string | null>([['Uptime', '1000']])
  const rewrite = (row: [string, string]) => {
    const value = overrides.get(row[0])
    if (value === undefined) return [row]
    return value === null ? [] : [[row[0], value]]
  }
  const store = mysqlStore(async () => {
    const connection = await createConnection(fixture.server.config)
    const driver = (connection as unknown as { connection: Driver }).connection
    const query = driver.query.bind(driver)
    driver.query = (request, done) =>
      query(request, (error, rows) => done(error, Array.isArray(rows) ? rows.flatMap(rewrite) : rows))
    connections.push(connection)
    return connection
  }, options)
  const leases = createLeases(store, { ttlMs: 30_000 })
  t.after(() => leases.close())
  const refused = new Set<string>()
  leases.observe((event) => void (event.type === 'attempt' && event.outcome === 'held' && refused.add(event.key)))
  const openConnections = async () => {
    const ids = connections.map(({ threadId }) => threadId)
    return (await fixture.server.sql(`SELECT id FROM information_schema.processlist WHERE id IN (${ids})`)).length
  }
  return { store, leases, connections, overrides, refused, openConnections }
}

connectionTests(fixture.server.database)
unansweredTests(fixture.server.database)

describe('maxConnections', () => {
  test('waiting for 200 keys takes 10 connections, and the idle ones are closed afterwards', async (t) => {
    const holder = fixture.leases(t)
    const held = await Promise.all(Array.from({ length: 200 }, (_, index) => holder.acquire(`key ${index}`)))
    const { leases, refused, openConnections } = client(t)
    const waits = held.map((before) =>
      leases.run(before.key, async ({ fence }) => assert.ok(!before.held && fence > before.fence)),
    )
    await until('all are waiting', async () => refused.size === held.length)
    // A waiter can be refused before its connection has opened.
    await until('nine connections are blocked', async () => (await fixture.waiting()) >= 9)
    const whileWaiting = await openConnections()
    await Promise.all([...held.map((lease) => lease.release()), ...waits])
    assert.equal(whileWaiting, 10)
    await until('only the shared connection is left', async () => (await openConnections()) === 1)
  })

  test('with one connection, waiters are served in order', async (t) => {
    const { leases, connections } = client(t, { maxConnections: 1 })
    const held = await leases.acquire('one')
    const served: number[] = []
    const waits = [0, 1, 2, 3].map((index) => leases.run('one', async () => served.push(index)))
    await Promise.all([held.release(), ...waits])
    assert.deepEqual(served, [0, 1, 2, 3])
    assert.equal(connections.length, 1)
  })

  test("a polled key joins the server's queue when a connection becomes free", async (t) => {
    const holder = fixture.leases(t)
    const [a, b] = [await holder.acquire('a'), await holder.acquire('b')]
    const { leases, refused } = client(t, { maxConnections: 2 })
    const first = leases.acquire('a')
    await until('a is queued', async () => (await fixture.waiting()) === 1)
    const second = leases.acquire('b')
    await until('b is polled', async () => refused.has('b'))
    await a.release()
    const lease = await first
    assert.equal(await fixture.waiting(), 0)
    await lease.release()
    await until('b is queued', async () => (await fixture.waiting()) === 1)
    await b.release()
    await (await second).release()
  })

  test('polling, queued and cancelled waiters never overlap, and leave no lock behind', async (t) => {
    const keys = ['w', 'x', 'y', 'z']
    const inside = new Set<string>()
    const fences = new Map<string, bigint>()
    const runs = [1, 2, 3].flatMap((maxConnections) => {
      const { leases } = client(t, { maxConnections })
      return Array.from({ length: 60 }, async (_, index) => {
        const key = keys[index % keys.length] as string
        const waitMs = index % 3 === 0 ? 10 * index : Number.POSITIVE_INFINITY
        const lease = await leases.acquire(key, { waitMs }).catch((error) => assert.equal(error.code, 'ERR_LEASE_HELD'))
        if (!lease) return
        assert.ok(!inside.has(key) && lease.fence > (fences.get(key) ?? 0n))
        inside.add(key)
        fences.set(key, lease.fence)
        await sleep(2)
        inside.delete(key)
        assert.equal(await lease.release(), 'released')
      })
    })
    await Promise.all(runs)
    for (const key of keys) await until(`${key} is free`, async () => (await fixture.holderOf(key)) === null)
  })

  test('when the server refuses connections, waiters poll and back off together', async (t) => {
    await fixture.server.sql("CREATE USER single@'%' WITH MAX_USER_CONNECTIONS 1", "GRANT ALL ON test.* TO single@'%'")
    const proxy = await fixture.proxy(t)
    const leases = fixture.leases(t, {}, {}, { user: 'single', port: proxy.port })
    const held = await Promise.all(Array.from({ length: 100 }, (_, index) => leases.acquire(`refused ${index}`)))
    const waits = held.map(({ key }) => leases.run(key, async () => {}))
    await until('connecting is retried', async () => proxy.counts.connections > 10)
    await Promise.all([...held.map((lease) => lease.release()), ...waits])
    assert.ok(proxy.counts.connections < held.length, `${proxy.counts.connections} connection attempts`)
  })
})

describe('server checks', () => {
  test('a server that hides its uptime is refused unless trustRestart is set', async (t) => {
    const [strict, trusting] = [client(t), client(t, { trustRestart: true })]
    for (const { overrides } of [strict, trusting]) overrides.set('Uptime', null)
    await assert.rejects(strict.store.acquire(plainClaim('a'), call), { code: 'ERR_LEASE_UNSAFE', message: /Uptime/ })
    assert.equal(await trusting.leases.run('uptime', async () => 'ran'), 'ran')
  })

  test('a connection that survives a restart does not skip the grace period', async (t) => {
    const { store, leases, connections, overrides } = client(t)
    await leases.run('survivor', async () => {})
    // Imitates a zero-downtime restart: the connection stays, but locks and uptime are reset.
    const driver = (connections[0] as unknown as { connection: Driver }).connection
    await new Promise((done) => driver.query({ sql: 'DO RELEASE_ALL_LOCKS()' }, done))
    overrides.set('Uptime', '0')
    assert.equal((await store.acquire(plainClaim('a'), call)).kind, 'not-ready')
    assert.equal(connections.length, 2)
  })

  for (const [name, value] of [
    ['Uptime', '0'],
    ['read_only', 'ON'],
  ] as const)
    test(`a connection opened for waiting is not used if it reports ${name} = ${value}`, async (t) => {
      const { leases, connections, overrides, refused } = client(t)
      const held = await leases.acquire(name)
      overrides.set(name, value)
      const holder = leases.run(name, () => fixture.holderOf(name))
      await until('it is waiting', async () => refused.has(name))
      await held.release()
      assert.equal(await holder, connections[0]?.threadId)
    })

  test('two databases share their keys: probe() points to namespace, which separates them', async (t) => {
    await fixture.server.sql('CREATE DATABASE other')
    await fixture.leases(t).run('job', async () => {
      assert.equal(await fixture.leases(t, {}, {}, { database: 'other' }).tryAcquire('job'), null)
      await fixture
        .leases(t, { namespace: 'other' }, {}, { database: 'other' })
        .run('job', { waitMs: 0 }, async () => {})
    })
    const { findings } = await fixture.store(t).probe(call)
    assert.ok(findings.some(({ level, message }) => level === 'info' && /all databases.*namespace/.test(message)))
  })
})
