/** A holder's connection is killed, cut or silent, and the server is restarted while somebody believes; and which servers are refused. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { describe, test } from 'node:test'
import { createConnection, createPool } from 'mysql2/promise'
import { StoreUnsafeError } from '../../../src/index.js'
import { lockOperations } from '../../../src/stores/mysql/queries.js'
import { type MysqlConnect, mysqlStore } from '../../../src/stores/mysql.js'
import type { Session } from '../../../src/stores/sql-session/session.js'
import { mysqlFixture } from '../../support/mysql/fixture.js'
import { freePort } from '../../support/servers/launched.js'
import { cutOff, takeOvers } from '../../support/sql-session/take-over.js'

const now = () => performance.now()
const call = { signal: new AbortController().signal }
const TTL_MS = 3_000
const fixture = await mysqlFixture()

describe('a lease on MySQL', () => {
  test('B119 B133: KILL of its connection: told at once, the process lives, and the next acquisition works', async (t) => {
    const leases = fixture.leases(t)
    const lease = await leases.acquire('k')
    const told = once(lease.signal, 'abort')
    const id = await fixture.holderOf('k')
    await fixture.server.sql(`KILL ${id}`)
    await told
    assert.equal((lease.signal.reason as { reason: string }).reason, 'session')
    const next = await leases.acquire('k')
    assert.ok(next.fence > lease.fence)
    assert.deepEqual([await next.release(), await lease.release()], ['released', 'lost'])
  })

  test('B109: the server is restarted while a holder is cut off: nobody else holds before it has stopped believing', async (t) => {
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
    t.diagnostic(`the next one holds ${(heldAt - lostAt).toFixed(0)} ms after the first had stopped`)
    assert.ok(heldAt > lostAt, `held at ${heldAt}, lost at ${lostAt}`)
    assert.ok(next.fence > lease.fence)
    await Promise.all([lease.release(), next.release()])
  })

  // Twenty and five are `npm run soak -- session-take-over`.
  for (const kind of ['library', 'run'] as const) {
    test(`${kind}: after a kill -9 the next one holds`, async (t) => {
      const gaps = await takeOvers(fixture.server.database, kind, 1)
      t.diagnostic(`${gaps.map((gap) => gap.toFixed(0)).join(', ')} ms after the kill`)
      assert.ok(Math.min(...gaps) > 0, 'not before the kill')
    })
  }

  test('B120: the host of the holder vanishes: it stops believing first, and the server frees the key', async (t) => {
    const { by, stoppedMs, nextMs } = await cutOff(fixture.server.database, TTL_MS)
    t.diagnostic(`${by}: stopped after ${stoppedMs.toFixed(0)} ms, the next holds after ${nextMs.toFixed(0)} ms`)
    assert.ok(stoppedMs < nextMs)
  })

  test('B140: one and null are told apart, in whatever form the connection gives numbers and rows', async (t) => {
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
    // A statement that was killed answers NULL.
    const session = { location: 'mysql', run: async () => '' } as unknown as Session
    const [result] = await lockOperations(true).acquire(session, [{ id: 'hf:1', floor: 0n, hasReservation: false }])
    await assert.rejects(async () => result, /GET_LOCK returned NULL/)
  })

  test("B135 B138: the server's own time-outs are none of its business", async (t) => {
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
  query(asked: object, done: (error: unknown, rows: unknown) => void): void
}

describe('servers that cannot hold leases', () => {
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

  test('read-only', async (t) => {
    await fixture.server.sql('SET GLOBAL read_only = 1')
    t.after(() => fixture.server.sql('SET GLOBAL read_only = 0'))
    await refused(connect, /is read-only \(read_only\).*give the primary's address/)
  })

  test('a replica', async (t) => {
    await fixture.server.sql("CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = 1, MASTER_USER = 'nobody'")
    t.after(() => fixture.server.sql('RESET SLAVE ALL'))
    await refused(connect, /is a replica.*give the primary's address/)
  })

  // No such server can run here: what this one says of itself, with one word changed.
  for (const [what, name, value, message] of [
    ['a node of Galera', 'wsrep_on', 'ON', /Galera cluster \(wsrep_on\)/],
    [
      'B141: a MySQL on which a second lock frees the first',
      'version',
      '5.6.51',
      /is no MySQL 5\.7, MariaDB 10\.2 or newer: it is "5\.6\.51"/,
    ],
  ] as const)
    test(what, () =>
      refused(async () => {
        const connection = await connect()
        const { connection: core } = connection as unknown as { connection: Core }
        const query = core.query.bind(core)
        core.query = (asked, done) =>
          query(asked, (error, rows) =>
            done(error, Array.isArray(rows) ? rows.map((row) => (row[0] === name ? [name, value] : row)) : rows),
          )
        return connection
      }, message),
    )

  test('B144: a proxy that may move the session to another connection', () =>
    refused(async () => {
      const connection = await connect()
      const { connection: core } = connection as unknown as { connection: Core }
      core.threadId += 1
      return connection
    }, /a proxy stands between \(it named connection \d+, and connection \d+ answers\)/))

  test('a pool, and a connection of one', async (t) => {
    const pool = createPool(fixture.server.config)
    t.after(() => pool.end())
    assert.throws(() => mysqlStore(pool as never), /but got a pool/)
    await refused(() => pool, /made a pool/)
    await refused(() => pool.getConnection(), /gave one of a pool/)
    const one = await connect()
    const shared = [
      mysqlStore(() => one, { trustRestart: true }),
      mysqlStore(() => one, { trustRestart: true }),
    ] as const
    await shared[0].probe(call)
    await assert.rejects(shared[1].probe(call), /gave the same one again/)
    await Promise.all(shared.map((store) => store.close()))
    assert.throws(() => mysqlStore(undefined as never), TypeError)
  })

  test('what is down, wants another password, has no such database, or is no MySQL: one line', async (t) => {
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
      [{ port, user: 'secret', password: 'wrong' }, /the user name or the password is wrong/],
      [{ port, database: 'nowhere' }, /there is no such database/],
      [{ port: otherPort }, /mysql/],
      [{ port, user: 'old', password: 'old' }, /password has expired: .*ALTER USER/],
      [{ port, user: 'locked' }, /this user is locked: ALTER USER … ACCOUNT UNLOCK/],
      [{ port, user: 'one' }, /MAX_USER_CONNECTIONS .*one more for each key that it waits for/],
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
