/** Lease loss through connection failures and restarts, and the rejection of unsafe servers. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { createConnection, createPool } from 'mysql2/promise'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { StoreUnsafeError } from '../../../src/index.js'
import { lockOperations } from '../../../src/stores/mysql/session/queries.js'
import { type MysqlConnect, mysqlStore } from '../../../src/stores/mysql.js'
import type { Session } from '../../../src/stores/sql-session/session.js'
import { mysqlFixture } from '../../support/mysql/fixture.js'
import { cutOff, measureTakeovers } from '../../support/sql-session/takeover.js'

const now = () => performance.now()
const call = { signal: new AbortController().signal }
const TTL_MS = 3_000
const fixture = await mysqlFixture()

describe('a lease on MySQL', () => {
  test('B119 B133: KILL aborts the lease without crashing the process, and the store reconnects', async (t) => {
    const leases = fixture.leases(t)
    const lease = await leases.acquire('k')
    const aborted = once(lease.signal, 'abort')
    const id = await fixture.holderOf('k')
    await fixture.server.sql(`KILL ${id}`)
    await aborted
    assert.equal((lease.signal.reason as { reason: string }).reason, 'session')
    const next = await leases.acquire('k')
    assert.ok(next.fence > lease.fence)
    assert.deepEqual([await next.release(), await lease.release()], ['released', 'lost'])
  })

  test('B109: after a restart, the key is not granted until a partitioned holder has lost its lease', async (t) => {
    const proxy = await fixture.proxy(t)
    const settings = { maxTtlMs: 3_000, trustRestart: false }
    await (await fixture.leases(t, { ttlMs: 3_000 }, settings).acquire('young')).release()
    const leases = fixture.leases(t, { ttlMs: 3_000 }, settings, { port: proxy.port })
    const lease = await leases.acquire('k')
    proxy.hole()
    let lostAt = Number.NaN
    lease.signal.addEventListener('abort', () => {
      lostAt = now()
    })
    await fixture.server.kill()
    await fixture.server.start()
    const next = await fixture.leases(t, { ttlMs: 3_000 }, settings).acquire('k')
    const heldAt = now()
    t.diagnostic(`acquired ${(heldAt - lostAt).toFixed(0)} ms after the previous lease was lost`)
    assert.ok(heldAt > lostAt, `held at ${heldAt}, lost at ${lostAt}`)
    assert.ok(next.fence > lease.fence)
    await Promise.all([lease.release(), next.release()])
  })

  for (const kind of ['library', 'run'] as const) {
    test(`${kind}: a waiter takes over after the holder is killed`, async (t) => {
      const gaps = await measureTakeovers(fixture.server.database, kind, 1)
      t.diagnostic(`${gaps.map((gap) => gap.toFixed(0)).join(', ')} ms after the kill`)
      assert.ok(Math.min(...gaps) > 0, 'not before the kill')
    })
  }

  test('I20 B120: an unreachable holder loses its lease before the server frees the key', async (t) => {
    const { stoppedMs, nextMs } = await cutOff(fixture.server.database, 2 * TTL_MS)
    t.diagnostic(`lost after ${stoppedMs.toFixed(0)} ms, taken over after ${nextMs.toFixed(0)} ms`)
    assert.ok(stoppedMs < nextMs)
  })

  test("B140: 1 and NULL are distinguished regardless of the driver's result options", async (t) => {
    for (const config of [
      { supportBigNumbers: true, bigNumberStrings: true },
      { rowsAsArray: true },
      { nestTables: true },
      { typeCast: false },
    ]) {
      const leases = fixture.leases(t, {}, {}, config)
      const lease = await leases.acquire('forms')
      await lease.renew()
      assert.equal(await fixture.leases(t).tryAcquire('forms'), null)
      assert.equal(await lease.release(), 'released')
    }
    // GET_LOCK returns NULL when its statement is killed.
    const session = { location: 'mysql', run: async () => '0,' } as unknown as Session
    const [result] = await lockOperations(true).acquire(session, [{ id: 'hf:1', floor: 0n, hasReservation: false }])
    await assert.rejects(async () => result, /GET_LOCK returned NULL/)
  })

  test("B135 B138: the server's default timeouts do not affect leases or waits", async (t) => {
    await fixture.server.sql('SET GLOBAL wait_timeout = 2', 'SET GLOBAL max_statement_time = 0.5')
    t.after(() => fixture.server.sql('SET GLOBAL wait_timeout = 28800', 'SET GLOBAL max_statement_time = 0'))
    const [holder, waiter] = [fixture.leases(t), fixture.leases(t)]
    const lease = await holder.acquire('k')
    const waiting = waiter.acquire('k')
    await new Promise((resolve) => setTimeout(resolve, 3_000))
    assert.equal(lease.held, true)
    await lease.release()
    await (await waiting).release()
  })
})

interface Core {
  threadId: number
  query(request: object, done: (error: unknown, rows: unknown) => void): void
}

describe('unsafe or unreachable servers', () => {
  const refused = async (connect: MysqlConnect, message: RegExp) => {
    const store = mysqlStore(connect, { trustRestart: true })
    const claim = {
      key: { namespace: 'a', name: 'b' },
      owner: 'o',
      ttlMs: 1_000,
      lockDelayMs: 0,
      minHoldMs: 0,
      fenceFloor: 0n,
      queue: false,
      life: 'outlives-process',
    } as const
    await assert.rejects(
      store.acquire(claim, call),
      (error) => error instanceof StoreUnsafeError && message.test(error.message),
    )
    await store.close()
  }
  const connect = () => createConnection(fixture.server.config)

  test('a read-only server is refused', async (t) => {
    await fixture.server.sql('SET GLOBAL read_only = 1')
    t.after(() => fixture.server.sql('SET GLOBAL read_only = 0'))
    await refused(connect, /is read-only \(read_only\).*connect to the primary/)
  })

  test('a replica is refused', async (t) => {
    await fixture.server.sql("CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = 1, MASTER_USER = 'nobody'")
    t.after(() => fixture.server.sql('RESET SLAVE ALL'))
    await refused(connect, /is a replica.*connect to the primary.*promoted.*loses data.*#promoting-a-mysql-replica/)
  })

  // These servers are simulated by changing one variable in the real server's response.
  for (const [what, name, value, message] of [
    ['a Galera node is refused', 'wsrep_on', 'ON', /Galera cluster \(wsrep_on\)/],
    [
      'B141: a version that allows only one lock per session is refused',
      'version',
      '5.6.51',
      /unsupported version "5\.6\.51"/,
    ],
  ] as const)
    test(what, () =>
      refused(async () => {
        const connection = await connect()
        const { connection: core } = connection as unknown as { connection: Core }
        const query = core.query.bind(core)
        core.query = (request, done) =>
          query(request, (error, rows) =>
            done(error, Array.isArray(rows) ? rows.map((row) => (row[0] === name ? [name, value] : row)) : rows),
          )
        return connection
      }, message),
    )

  test('B144: a proxy that may switch server connections is refused', () =>
    refused(async () => {
      const connection = await connect()
      const { connection: core } = connection as unknown as { connection: Core }
      core.threadId += 1
      return connection
    }, /a proxy was detected \(connection \d+ was announced, but \d+ responded\).*mysqlTableStore/))

  test('pools, pooled connections and reused connections are refused', async (t) => {
    const pool = createPool(fixture.server.config)
    t.after(() => pool.end())
    assert.throws(() => mysqlStore(pool as never), /but got a pool/)
    await refused(() => pool, /returned a pool,/)
    await refused(() => pool.getConnection(), /returned a pooled connection/)
    const one = await connect()
    const shared = [
      mysqlStore(() => one, { trustRestart: true }),
      mysqlStore(() => one, { trustRestart: true }),
    ] as const
    await shared[0].probe(call)
    await assert.rejects(shared[1].probe(call), /returned the same connection twice/)
    await Promise.all(shared.map((store) => store.close()))
    assert.throws(() => mysqlStore(undefined as never), TypeError)
  })

  test('connection and login failures are explained in one line', async (t) => {
    const port = fixture.server.port
    await fixture.server.sql("CREATE USER IF NOT EXISTS secret@'%' IDENTIFIED BY 'secret'")
    await fixture.server.sql(
      "CREATE USER old@'%' IDENTIFIED BY 'old' PASSWORD EXPIRE",
      "CREATE USER locked@'%' ACCOUNT LOCK",
      "CREATE USER one@'%' WITH MAX_USER_CONNECTIONS 1",
      "GRANT ALL ON *.* TO old@'%', one@'%'",
    )
    await (await fixture.leases(t, {}, {}, { user: 'one' }).acquire('one')).release()
    const { createServer } = await import('node:net')
    const other = createServer((socket) => socket.end('HTTP/1.1 400 Bad Request\r\n\r\n')).listen(0, '127.0.0.1')
    await once(other, 'listening')
    t.after(() => other.close())
    const otherPort = (other.address() as { port: number }).port
    for (const [config, message] of [
      [{ port: await freePort() }, /ECONNREFUSED/],
      [{ port, user: 'secret', password: 'wrong' }, /authentication failed/],
      [{ port, database: 'nowhere' }, /the database does not exist/],
      [{ port: otherPort }, /mysql/],
      [{ port, user: 'old', password: 'old' }, /password has expired.*ALTER USER/],
      [{ port, user: 'locked' }, /account is locked.*ACCOUNT UNLOCK/],
      [{ port, user: 'one' }, /above its current value .*one per contended key.*max_user_connections/],
    ] as const) {
      const error = await fixture
        .leases(t, {}, {}, config)
        .tryAcquire('k')
        .then(
          () => null,
          (reason) => reason,
        )
      assert.match(`${error?.message}`, message)
      assert.doesNotMatch(`${error?.message}`, /\n|wrong'/)
    }
  })
})
