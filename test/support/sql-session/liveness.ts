/** Checks that PostgreSQL and MySQL session locks keep working at a distance and through lasting faults. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import mysql from 'mysql2'
import pg from 'pg'
import { createLeases, systemEnvironment } from '../../../src/index.js'
import type { Store } from '../../../src/store.js'
import * as mysqlKeys from '../../../src/stores/mysql/keys.js'
import { mysqlStore } from '../../../src/stores/mysql.js'
import * as postgresKeys from '../../../src/stores/postgres/keys.js'
import { postgresStore } from '../../../src/stores/postgres.js'
import type { SessionStoreOptions } from '../../../src/stores/sql-session/options.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { until } from '../waiting/until.js'
import { call, claimOf, hold, recordOf, times } from './scenarios.js'
import type { Database } from './takeover.js'

const PATIENT = { ttlMs: 30_000, callTimeoutMs: 15_000 }

const POSTGRES = {
  fences: 'holdfast.fences',
  records: 'holdfast.lease_records',
  setupStatements: 4,
  acquireStatements: 1,
  lockId: (name: string) => postgresKeys.lockOf(claimOf(name).key).id,
  bucketOf: (id: string) => Number((BigInt(id) >> 1n) & 63n),
  blocked: 'select count(*) from pg_locks where not granted',
}
const MYSQL = {
  fences: 'holdfast_lease_fences',
  records: 'holdfast_lease_records',
  setupStatements: 5,
  acquireStatements: 2,
  lockId: (name: string) => mysqlKeys.lockOf(claimOf(name).key).id,
  bucketOf: mysqlKeys.bucketOf,
  blocked: "SELECT COUNT(*) FROM information_schema.processlist WHERE info LIKE 'UPDATE holdfast%'",
}

interface Server {
  readonly database: Database
  sql(text: string): Promise<string[]>
}

export function livenessTests(server: Server): void {
  const { kind, config } = server.database
  const product = kind === 'mysql' ? MYSQL : POSTGRES

  /** Opens a store behind a proxy, and records its statements and counts their replies. */
  async function open(t: TestContext, roundTripMs = 0, given: SessionStoreOptions = {}) {
    const proxy = await tcpProxy({ port: config.port })
    proxy.delay(roundTripMs / 2)
    const wire = { sent: [] as string[], replies: 0 }
    const proxied = { ...config, port: proxy.port }
    const connectMysql = () => {
      const connection = mysql.createConnection(proxied)
      const send = connection.query.bind(connection)
      const query = (request: { sql: string }, done: (error: unknown, result: unknown) => void) => {
        wire.sent.push(request.sql)
        send(request, (error, result) => done(error, ++wire.replies && result))
      }
      return Object.assign(connection, { query })
    }
    const connectPostgres = () => {
      const client = new pg.Client(proxied)
      const send = client.query.bind(client)
      const query = (request: pg.QueryConfig) => {
        wire.sent.push(`${request.text} ${request.values}`)
        return send(request).finally(() => wire.replies++)
      }
      return Object.assign(client, { query })
    }
    const options = { trustRestart: true, connectTimeoutMs: 30_000, ...given }
    const store = kind === 'mysql' ? mysqlStore(connectMysql, options) : postgresStore(connectPostgres, options)
    t.after(() => store.close().finally(() => proxy.close()))
    return { store, proxy, wire }
  }

  /** Runs a statement in a transaction that stays open. Returns a function that rolls it back. */
  async function leaveUncommitted(t: TestContext, text: string) {
    const client = kind === 'mysql' ? mysql.createConnection(config).promise() : new pg.Client(config)
    t.after(() => client.end())
    await client.connect()
    const query = (sql: string) => (client as pg.Client).query(sql)
    await query('begin')
    await query(text)
    return () => query('rollback')
  }

  const warmUp = async (store: Store, name: string) => store.release(await hold(store, name), call)

  describe('a distant server', () => {
    test('the first lease needs few round trips', async (t) => {
      await warmUp((await open(t)).store, 'creates the table')
      const { store, wire } = await open(t, 200)
      assert.equal((await store.acquire({ ...claimOf('first'), label: 'mine' }, call)).kind, 'granted')
      assert.equal(wire.replies, product.setupStatements + product.acquireStatements, wire.sent.join('\n'))
    })

    for (const [what, optionsOf] of [
      ['label', (i: number) => ({ label: `job ${i}` })],
      ['longer TTL', (i: number) => ({ ttlMs: 30_001 + i })],
    ] as const)
      test(`a new ${what} with every call delays neither renewals nor grants`, async (t) => {
        const { store, wire } = await open(t, 60, { maxTtlMs: 60_000 })
        const leader = await hold(store, `${what} leader`)
        const pending: Promise<unknown>[] = []
        let granted = 0
        const load = setInterval(() => {
          const claim = { ...claimOf(`${what} ${pending.length}`), ...optionsOf(pending.length) }
          pending.push(store.acquire(claim, call).then(({ kind }) => kind === 'granted' && granted++))
        }, 10)
        t.after(() => clearInterval(load))
        for (let renewals = 0; renewals < 5; renewals++) {
          const before = wire.replies
          let kind: string | undefined
          pending.push(store.renew(leader, call).then((outcome) => (kind = outcome.kind)))
          await until('it is renewed or starves', async () => kind !== undefined || wire.replies > before + 12)
          assert.equal(kind, 'renewed')
        }
        await until('keys are granted under load', async () => granted > 0)
        clearInterval(load)
        await Promise.all(pending)
        assert.equal(granted, pending.length - 5)
      })

    test('a renewal that raises its floor and TTL does not wait for a backlog of single statements', async (t) => {
      const { store, wire } = await open(t, 60, { maxTtlMs: 60_000 })
      const held = await hold(store, 'behind a backlog')
      for (let i = 0; i < 100; i++) store.probe({ ...call, brief: true }).catch(() => {})
      await sleep(0)
      const before = wire.replies
      const outcome = await store.renew({ ...held, ttlMs: 60_000, fenceFloor: held.fence + 1n }, call)
      assert.equal(outcome.kind, 'renewed')
      assert.ok(wire.replies - before <= 12, `${wire.replies - before} round trips`)
    })

    test('a longer TTL is confirmed only after the server has raised its idle timeout', async (t) => {
      const { store, wire } = await open(t, 60, { maxTtlMs: 200_000 })
      const held = await hold(store, 'covered')
      const isConfirmed = (ttlMs: number) => {
        const ms = ttlMs * 1.02 + 1_000
        const setting = kind === 'mysql' ? `wait_timeout = ${ms / 1_000}` : `'idle_session_timeout', '${ms}'`
        return wire.sent.slice(0, wire.replies).some((text) => text.includes(setting))
      }
      assert.equal((await store.renew({ ...held, ttlMs: 50_000 }, call)).kind, 'renewed')
      assert.ok(isConfirmed(50_000))
      assert.equal((await store.acquire({ ...claimOf('longer'), ttlMs: 100_000 }, call)).kind, 'granted')
      assert.ok(isConfirmed(100_000))
    })

    test('under steady load with renewals and records, the median lease takes at most five round trips', async (t) => {
      const { store, wire } = await open(t, 60)
      const leases = createLeases(store, PATIENT)
      const leader = await leases.acquire('steady leader')
      await leases.once('steady job', { slot: 'warm', history: false }, () => {})
      const roundTrips: number[] = []
      const pending: Promise<unknown>[] = []
      for (let i = 0; i < 150; i++, await sleep(20)) {
        const before = wire.replies
        const lease = leases.tryRun(`steady ${i}`, () => {})
        pending.push(lease.then(({ ran }) => ran && roundTrips.push(wire.replies - before)))
        if (i % 10 === 0) pending.push(leader.renew())
        if (i % 75 === 0) pending.push(leases.once(`steady job ${i}`, { slot: 'a', history: false }, () => {}))
      }
      await Promise.all(pending)
      await leader.release()
      assert.equal(roundTrips.length, 150)
      const median = Number(roundTrips.sort((a, b) => a - b)[75])
      assert.ok(median <= 5, `${median} round trips`)
    })

    test('a waiter 200 ms away gets its turn between two that are near', async (t) => {
      const [far, ...near] = [await open(t, 200), await open(t), await open(t)].map(({ store }) =>
        createLeases(store, PATIENT),
      )
      let isServed = false
      let turns = 0
      const competing = near.map(async (leases) => {
        while (!isServed) await leases.run('popular', () => sleep(600, turns++))
      })
      // Other leases keep the distant connection busy.
      const load = times(2, async (i) => {
        while (!isServed) await far?.run(`load ${i}`, () => sleep(50 * i))
      })
      await until('the key is in demand', async () => turns > 0)
      await far
        ?.run('popular', { waitMs: 20_000 }, () => {})
        .finally(() => {
          isServed = true
        })
      await Promise.all([...competing, ...load])
    })

    test('a request whose owner is released before it can be sent is dropped', async (t) => {
      const { store, proxy, wire } = await open(t)
      await warmUp(store, 'dropped warm')
      proxy.hang()
      const sent = wire.sent.length
      const ahead = hold(store, 'dropped ahead')
      await until('the connection is busy', async () => wire.sent.length > sent)
      const claim = claimOf('dropped')
      const rejected = assert.rejects(store.acquire(claim, call), { effect: 'none' })
      await sleep(10)
      const released = store.release(claim, call)
      proxy.heal()
      await Promise.all([ahead, rejected, released])
      assert.ok(!wire.sent.some((text) => text.includes(product.lockId('dropped'))))
    })
  })

  test('a request and its retry share one queue entry, whose end does not affect the lease', async (t) => {
    const [{ store: holder }, { store }] = [await open(t), await open(t)]
    const held = await hold(holder, 'twice')
    await warmUp(store, 'twice warm')
    const claim = { ...claimOf('twice'), queue: true }
    await Promise.all(times(2, () => store.acquire(claim, call)))
    await holder.release(held, call)
    await until('it is granted', async () => (await store.acquire(claim, call)).kind === 'granted')
    assert.equal((await store.release(claim, call)).kind, 'released')
    await until('no entry is left', async () => (await holder.acquire(claimOf('twice'), call)).kind === 'granted')
  })

  describe('after the process was frozen', () => {
    async function openFreezable(t: TestContext) {
      const system = systemEnvironment()
      let frozenMs = 0
      const { wall, timer } = system.clock
      const clock = {
        now: () => system.clock.now() + frozenMs,
        wall: wall.bind(system.clock),
        timer: timer.bind(system.clock),
      }
      const freeze = () => {
        frozenMs += 12_000
      }
      return { ...(await open(t, 0, { environment: { ...system, clock } })), freeze }
    }

    for (const fault of ['silence', 'cut'] as const)
      test(`the first call succeeds although the connection was lost (${fault})`, { timeout: 20_000 }, async (t) => {
        const { store, proxy, freeze } = await openFreezable(t)
        await warmUp(store, `before ${fault}`)
        proxy[fault]()
        freeze()
        await hold(store, `after ${fault}`)
      })

    test('a lease that is still valid keeps its connection', async (t) => {
      const { store, freeze } = await openFreezable(t)
      const held = await hold(store, 'outlasts')
      freeze()
      await hold(store, 'after the freeze')
      assert.equal((await store.renew(held, call)).kind, 'renewed')
    })
  })

  describe('an uncommitted transaction', () => {
    const bucketOf = (name: string) => product.bucketOf(product.lockId(name))
    const others = times(20, (i) => `other ${i}`).filter((name) => bucketOf(name) !== bucketOf('blocked'))

    test('on a fence row affects only the keys of that row, which are not reported as held', async (t) => {
      const [{ store }, { store: rival }] = [await open(t), await open(t)]
      await Promise.all([warmUp(store, 'blocked'), warmUp(rival, 'rival')])
      const held = await hold(store, 'fence bystander')
      const rollBack = await leaveUncommitted(t, `delete from ${product.fences} where bucket = ${bucketOf('blocked')}`)
      const first = store.acquire(claimOf('blocked'), call)
      const sameBatch = Promise.all(others.map((name) => hold(store, name)))
      const local = store.acquire(claimOf('blocked'), call)
      await until('the write is waiting', async () => Number(await server.sql(product.blocked)) > 0, 2_000).catch(
        () => {},
      )
      for (const outcome of await Promise.all([first, local, rival.acquire(claimOf('blocked'), call)]))
        assert.match(outcome.kind === 'not-ready' ? outcome.why : outcome.kind, /fences is locked by another session/)
      await sameBatch
      assert.equal((await store.renew(held, call)).kind, 'renewed')
      assert.equal(Number(await server.sql(product.blocked)), 0)
      await rollBack()
      await hold(store, 'blocked')
    })

    test('on a fence row is not waited for while a lease has little time to spare', async (t) => {
      const { store, wire } = await open(t)
      await warmUp(store, 'short')
      const rollBack = await leaveUncommitted(t, `delete from ${product.fences} where bucket = ${bucketOf('short')}`)
      await hold(store, 'long bystander')
      await store.acquire({ ...claimOf('short bystander'), ttlMs: 500 }, call)
      const sent = wire.sent.length
      assert.equal((await store.acquire(claimOf('short'), call)).kind, 'not-ready')
      assert.ok(!wire.sent.slice(sent).some((text) => text.includes(product.lockId('short'))))
      await rollBack()
    })

    test('on a record row affects only that key', async (t) => {
      const { store } = await open(t)
      const [blocked, ...rest] = await Promise.all(times(10, (i) => hold(store, `record ${i}`)))
      await store.writeRecord?.(blocked, recordOf('stuck'), call)
      const literal = kind === 'mysql' ? "concat('0x', hex(id))" : 'quote_literal(id)'
      const [id] = await server.sql(`select ${literal} from ${product.records} where value = 'stuck'`)
      const rollBack = await leaveUncommitted(t, `delete from ${product.records} where id = ${id}`)
      const write = async (held: typeof blocked) => (await store.writeRecord?.(held, recordOf('new'), call))?.kind
      const before = rest.slice(0, 1).map(write)
      const rejected = assert.rejects(write(blocked), /record table is locked/)
      assert.deepEqual(new Set(await Promise.all([...before, ...rest.map(write)])), new Set(['written']))
      await rejected
      assert.equal((await store.renew(blocked, call)).kind, 'renewed')
      await rollBack()
    })
  })

  if (kind !== 'mysql') return

  test('a waiting connection that the network has dropped does not keep the key', async (t) => {
    const [{ store: holder }, { store, proxy }] = [await open(t), await open(t)]
    const held = await hold(holder, 'silent')
    const waiters = "SELECT id FROM information_schema.processlist WHERE state = 'User lock'"
    const claim = { ...claimOf('silent'), queue: true }
    await store.acquire(claim, call)
    await until('it is waiting', async () => (await server.sql(waiters)).length === 1)
    proxy.silence()
    await holder.release(held, call)
    await until('the waiter has the key', async () => {
      const outcome = await store.acquire(claim, { signal: AbortSignal.timeout(1_500) })
      return outcome.kind === 'granted'
    })
  })

  test('a server that becomes read-only loses its leases and connections', async (t) => {
    const [{ store: leader }, { store, proxy }] = [await open(t), await open(t)]
    const held = await hold(leader, 'demoted')
    await warmUp(store, 'demoted warm')
    await server.sql('SET GLOBAL read_only = 1')
    t.after(() => server.sql('SET GLOBAL read_only = 0'))
    await assert.rejects(store.acquire(claimOf('free'), call), { code: 'ERR_LEASE_UNSAFE', message: /read-only/ })
    await until('no connection is left', async () => proxy.open === 0)
    await assert.rejects(leader.renew(held, call), /read-only/)
    assert.deepEqual(await leader.renew(held, call), { kind: 'lost', reason: 'session' })
    await server.sql('SET GLOBAL read_only = 0')
    await hold(store, 'demoted')
  })
}
