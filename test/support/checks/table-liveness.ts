/** The table stores under latency and lasting faults. The tests assert that the work gets done. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { createLeases, type LeaseWarning, type Store } from '../../../src/index.js'
import { idOf } from '../../../src/stores/mysql/table/statements.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { reservationKey } from '../../../src/stores/sql-table/dialect.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { relay } from '../network/relay.js'
import { openPool } from '../postgres/table.js'
import type { MariadbServer } from '../servers/mariadb.js'
import type { PostgresServer } from '../servers/postgres.js'
import { until } from '../waiting/until.js'
import { beginFailover } from './silent-failover.js'

export interface TableDatabase {
  readonly port: number
  url(port: number): string
  /** An application's pool of ten, and a store on it. */
  share(t: TestContext, port: number): { store: Store; query(text: string): Promise<unknown> }
  /** Starts a transaction, and returns the function that rolls it back. */
  begin(statement: string): Promise<() => unknown>
  deleteRow(id: string): string
  readonly lockTable: string
  /** Counts the statements that have been waiting for a lock for three seconds. */
  countWaiting(): Promise<number>
}

export const postgresDatabase = (server: PostgresServer): TableDatabase => ({
  port: server.port,
  url: (port) => `postgres://postgres@127.0.0.1:${port}/postgres?locks=table`,
  share(_t, port) {
    const pool = openPool(server, { port, max: 10 })
    return { store: postgresTableStore(pool), query: (text) => pool.query(text) }
  },
  async begin(statement) {
    const client = server.client()
    await client.connect()
    await client.query(`begin; ${statement}`)
    return () => client.end()
  },
  deleteRow: (id) => `delete from holdfast.leases where id = decode('${id}', 'hex')`,
  lockTable: 'lock table holdfast.leases',
  countWaiting: async () =>
    Number(await server.sql("select count(*) from pg_locks where not granted and waitstart < now() - interval '3 s'")),
})

export const mysqlDatabase = (
  server: MariadbServer,
  { locksGaps = false, trustRestart = false } = {},
): TableDatabase => ({
  port: server.port,
  url: (port) => `mysql://app@127.0.0.1:${port}/test?locks=table${trustRestart ? '&trust-restart=yes' : ''}`,
  share(t, port) {
    const pool = server.pool({ port, user: 'app', connectionLimit: 10 })
    t.after(() => pool.end().catch(() => {}))
    return { store: mysqlTableStore(pool, { trustRestart }), query: (text) => pool.query(text) }
  },
  async begin(statement) {
    const pool = server.pool({ connectionLimit: 1 })
    // Under REPEATABLE READ, InnoDB sometimes extends a row lock to the gap before the row, which blocks new keys.
    const isolate = `SET TRANSACTION ISOLATION LEVEL ${locksGaps ? 'REPEATABLE READ' : 'READ COMMITTED'}`
    for (const text of [isolate, 'BEGIN', statement]) await pool.query(text)
    return () => pool.end().catch(() => {})
  },
  deleteRow: (id) => `DELETE FROM holdfast_leases WHERE id = x'${id}'`,
  lockTable: 'LOCK TABLES holdfast_leases WRITE',
  countWaiting: async () =>
    Number(
      await server.sql(
        "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE '%holdfast_leases %' AND time >= 3",
      ),
    ),
})

const WAIT = { waitMs: 30_000 }
let namespaces = 0

/** Gives a test a namespace of its own, and clients that reach the database through proxies. */
export function tableClients(t: TestContext, database: TableDatabase) {
  const namespace = `liveness ${process.pid} ${namespaces++}`
  const warnings: LeaseWarning[] = []
  const settings = { namespace, waitForStore: true, onWarning: (warning: LeaseWarning) => void warnings.push(warning) }
  async function open({ roundTripMs = 0, isShared = false, ttlMs = 10_000, ...options } = {}) {
    const proxy = await tcpProxy({ port: database.port })
    if (roundTripMs > 0) proxy.delay(roundTripMs / 2)
    const shared = isShared ? database.share(t, proxy.port) : undefined
    const leases = shared
      ? createLeases(shared.store, { ...settings, ttlMs, ...options })
      : await connect(database.url(proxy.port), { ...settings, ttlMs, ...options })
    t.after(() => leases.close().finally(() => proxy.close()))
    await leases.run('warm-up', WAIT, () => {})
    return { leases, proxy, query: (text: string) => shared?.query(text) }
  }
  return { open, namespace, warnings }
}

/** Starts `call` at a steady rate, and returns the errors. */
async function steadily(perSecond: number, seconds: number, call: (i: number) => unknown): Promise<string[]> {
  const calls: Promise<string[]>[] = []
  for (const start = performance.now(); calls.length < perSecond * seconds; await sleep(20))
    while (calls.length < Math.min((performance.now() - start) / 1_000, seconds) * perSecond)
      calls.push(
        Promise.resolve(call(calls.length)).then(
          () => [],
          (error) => [String(error)],
        ),
      )
  return (await Promise.all(calls)).flat()
}

export function lockedRowTests(database: TableDatabase): void {
  test('an uncommitted change to one row affects only that key', async (t) => {
    // A hook that fails skips the later ones, and an open transaction would block the other tests.
    let rollBack: () => unknown = () => {}
    t.after(() => rollBack())
    const { open, namespace, warnings } = tableClients(t, database)
    const { leases, query } = await open({ isShared: true, ttlMs: 9_000, roundTripMs: 60 })
    const [locked, ...others] = await Promise.all(['k', 'a', 'b', 'c'].map((key) => leases.acquire(key, WAIT)))
    rollBack = await database.begin(database.deleteRow(idOf({ namespace, name: 'k' })))
    const follower = leases.acquire('k', WAIT)
    const errors = await steadily(10, 12, async (i) => {
      await Promise.all([leases.run(`free ${i}`, WAIT, () => {}), query('SELECT 1')])
    })
    assert.deepEqual(errors, [])
    assert.deepEqual(
      [locked, ...others].map((lease) => lease?.held),
      [false, true, true, true],
    )
    await assert.rejects(leases.tryAcquire('k'), /locked the row of key "k"/)
    const named = warnings.filter(({ code }) => ['HOLDFAST_ROW_LOCKED', 'HOLDFAST_POOL_EXHAUSTED'].includes(code))
    assert.match(named.map(({ message }) => message).join('\n'), /^[^\n]*locked the row of key "k"[^\n]*$/)
    assert.equal(await database.countWaiting(), 0)
    await rollBack()
    await Promise.all([await follower, ...others].map((lease) => lease.release()))
  })
}

/** Needs a database that locks gaps, and must run alone, because a gap spans all namespaces. */
export function lockedGapTest(database: TableDatabase): void {
  test('a locked gap delays a new key, names it, and spares the keys that have a row', async (t) => {
    let rollBack: () => unknown = () => {}
    t.after(() => rollBack())
    const { open, namespace, warnings } = tableClients(t, database)
    const { leases } = await open({ isShared: true, roundTripMs: 60 })
    const held = await Promise.all(['a', 'b', 'c'].map((key) => leases.acquire(key, WAIT)))
    rollBack = await database.begin(database.deleteRow(idOf({ namespace, name: 'new' })))
    const follower = leases.acquire('new', WAIT)
    assert.deepEqual(await steadily(10, 2, (i) => held[i % held.length]?.renew()), [])
    await until('the key is named', async () =>
      warnings.some(({ code, message }) => code === 'HOLDFAST_ROW_LOCKED' && message.includes('key "new"')),
    )
    await rollBack()
    await Promise.all([await follower, ...held].map((lease) => lease.release()))
  })
}

function connectionTests(database: TableDatabase): void {
  for (const isShared of [false, true]) {
    const pool = isShared ? "the application's pool" : 'a URL'

    test(`with ${pool}, the loss of a lease says that the server is not answering`, async (t) => {
      const { open, warnings } = tableClients(t, database)
      const { leases, proxy } = await open({ isShared, ttlMs: 6_000 })
      const { signal } = await leases.acquire('k', WAIT)
      const end = beginFailover(proxy)
      await until('the lease is lost', async () => signal.aborted, 30_000)
      end()
      assert.match(signal.reason.message, /the server is not answering/)
      assert.doesNotMatch(warnings.map(({ code }) => code).join(), /POOL_EXHAUSTED/)
      await leases.run('k', WAIT, () => {})
    })

    test(`${pool}: a lease survives when every connection goes silent for good`, async (t) => {
      const { leases, proxy } = await tableClients(t, database).open({ isShared, roundTripMs: 60 })
      const lease = await leases.acquire('leader', WAIT)
      await steadily(50, 1, (i) => leases.tryRun(`fills the pool ${i}`, () => {}))
      proxy.halfOpen()
      await sleep(11_000)
      lease.assertHeld()
      assert.deepEqual(await steadily(20, 1, (i) => leases.run(`k${i}`, { waitMs: 0 }, () => {})), [])
      await lease.release()
    })

    test(`${pool}: the first call succeeds after idle connections were dropped`, async (t) => {
      const { leases, proxy } = await tableClients(t, database).open({ isShared, ttlMs: 30_000 })
      // A connection counts as idle after 5 s, and housekeeping still uses it for a moment.
      await sleep(9_000)
      proxy.halfOpen()
      assert.deepEqual(await leases.tryRun('k', () => 1), { ran: true, value: 1 })
    })
  }
}

function turnTests(database: TableDatabase): void {
  for (const waitMs of [30_000, 0]) {
    test(`a distant waiter gets its turn against nearby callers with waitMs ${waitMs}`, async (t) => {
      const { open } = tableClients(t, database)
      const [near, far] = await Promise.all([open(), open({ roundTripMs: 160, ttlMs: 30_000 })])
      let [isRunning, jobs] = [true, 0]
      const job = () => sleep(100).then(() => jobs++)
      const loop = (async () => {
        while (isRunning) await near.leases.run('k', { waitMs }, job).catch(() => sleep(20))
      })()
      try {
        for (let turn = 0; turn < 2; turn++) {
          const before = jobs
          await until('the nearby caller has the key again', async () => jobs > before)
          await far.leases.run('k', { waitMs: 15_000 }, () => {})
        }
      } finally {
        isRunning = false
        await loop
      }
    })
  }

  test('a reservation holds back only waiters, and not for long if it goes unused', async (t) => {
    const { open, namespace } = tableClients(t, database)
    const [waiting, hurried] = await Promise.all([open(), open()])
    const { store } = database.share(t, database.port)
    const call = { signal: new AbortController().signal }
    const key = { namespace, name: 'k' }
    const isReserved = async () => (await store.inspect(reservationKey(key), call)) !== null
    // This waiter ignores its hints, so it reserves the free key and never takes it.
    const watch = await store.watch?.({ key, owner: 'idle' }, () => {}, call)
    t.after(() => watch?.close())
    await until('the key is reserved', isReserved)
    await assert.rejects(waiting.leases.acquire('k', { waitMs: 200 }), { code: 'ERR_LEASE_HELD' })
    assert.equal((await hurried.leases.tryRun('k', () => {})).ran, true)
    await waiting.leases.run('k', WAIT, () => {})
  })
}

export function livenessTests(database: TableDatabase): void {
  describe('side by side', { concurrency: true }, () => {
    connectionTests(database)
    turnTests(database)
    lockedRowTests(database)
  })

  test('at 60 ms, a key that a nearby process takes again and again makes no call time out', async (t) => {
    const { open } = tableClients(t, database)
    const [near, far] = [await open(), await open({ roundTripMs: 60, ttlMs: 30_000, callTimeoutMs: 5_000 })]
    let isBusy = true
    const rival = (async () => {
      for (; isBusy; await sleep(20)) await near.leases.tryRun('busy', () => {})
    })()
    try {
      const errors = await steadily(10, 3, (i) =>
        Promise.all([far.leases.tryRun('busy', () => {}), far.leases.run(`free ${i}`, { waitMs: 0 }, () => {})]),
      )
      assert.deepEqual(errors, [])
      assert.equal(await far.leases.run('busy', WAIT, () => 'ran'), 'ran')
    } finally {
      isBusy = false
      await rival
    }
  })

  test('at 200 ms, an overload costs no lease and leaves the pool to the application', async (t) => {
    const { leases, query } = await tableClients(t, database).open({ roundTripMs: 200, isShared: true })
    const lease = await leases.acquire('leader', WAIT)
    const [, queryErrors] = await Promise.all([
      steadily(150, 5, (i) => leases.tryRun(`overload ${i}`, () => {})),
      steadily(2, 5, () =>
        Promise.race([query('SELECT 1'), sleep(4_000, 0, { ref: false }).then(() => assert.fail('no answer'))]),
      ),
    ])
    assert.deepEqual(queryErrors, [])
    const normal = { waitMs: 0, ttlMs: 30_000 }
    assert.deepEqual(await steadily(20, 2, (i) => leases.run(`k${i}`, normal, () => {})), [])
    lease.assertHeld()
    await lease.release()
  })

  test('statements do not pile up behind a locked table', async (t) => {
    const { leases } = await tableClients(t, database).open({ ttlMs: 6_000 })
    const unlock = await database.begin(database.lockTable)
    t.after(unlock)
    assert.equal((await steadily(5, 4, (i) => leases.tryRun(`k${i}`, () => {}))).length, 20)
    assert.equal(await database.countWaiting(), 0)
    await unlock()
    await leases.run('k', WAIT, () => {})
  })
}

/** `startReadOnly` resolves with the port of a read-only server of the same kind. */
export function readOnlyPeriodTest(database: TableDatabase, startReadOnly: (t: TestContext) => Promise<number>): void {
  test('connections that reached a read-only server during a failover are replaced', async (t) => {
    const readOnlyPort = await startReadOnly(t)
    let port = database.port
    const address = await relay(
      () => port,
      (chunk, client) => client.write(chunk),
    )
    t.after(() => address.close())
    const { leases } = await tableClients(t, { ...database, port: address.port }).open()
    port = readOnlyPort
    address.cut()
    await until('the server is refused', () =>
      leases
        .tryRun('k', () => {})
        .then(
          () => false,
          ({ code }) => code === 'ERR_LEASE_UNSAFE',
        ),
    )
    const waiting = leases.run('k', WAIT, () => {})
    await steadily(20, 1, (i) => leases.tryRun(`k${i}`, () => {}))
    port = database.port
    await waiting
  })
}
