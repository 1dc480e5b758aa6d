/** A promoted server may lack the newest leases, so the tables grant no free key until those have ended. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { rmSync } from 'node:fs'
import { join } from 'node:path'
import { type TestContext, test } from 'node:test'
import { type Claim, createLeases, type HeldRef, type Store } from '../../../src/index.js'
import { idOf, PRIMARY_ID } from '../../../src/stores/mysql/table/statements.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { dedicatedPools } from '../../../src/stores/sql-table/client.js'
import { HISTORY_SUFFIX } from '../../../src/util/reserved-names.js'
import { rowsOnly } from '../mysql/table-fixture.js'
import { openPool } from '../postgres/table.js'
import { type MysqlFlavor, mysqlServer } from '../servers/mariadb.js'
import { type PostgresLaunchOptions, postgresServer, promoteInPlace } from '../servers/postgres.js'
import { type Pair, postgresPair } from '../servers/table-pairs.js'
import { until } from '../waiting/until.js'
import { assertLearnsInTime, movable } from './long-lease.js'
import { call, claimOf, hold, nextFence } from './table-failover.js'

const QUIET = { onWarning() {} }

export const claimFor = (ttlMs: number, name?: string): Claim => ({ ...claimOf(name), ttlMs })

/** Returns what remains of the wait. With the TTL of `claimOf`, the wait is 31 s. */
export async function assertWaits(store: Store, claim: Claim = claimOf(), atMostMs = 31_000): Promise<number> {
  const outcome = await store.acquire(claim, call)
  assert.ok(outcome.kind === 'not-ready', `the outcome is ${outcome.kind}`)
  assert.match(outcome.why, /promoted/)
  assert.ok(outcome.waitOut && outcome.retryAfterMs <= atMostMs, `${outcome.retryAfterMs} ms are left`)
  return outcome.retryAfterMs
}

/**
 * Asserts the length of the wait of a caller with the default TTL. This must be the first call after the promotion.
 * PostgreSQL can count the wait from the promotion itself, so there `from` must be a time just before it.
 */
export async function assertDefaultWait(store: Store, waitMs: number, from = performance.now()): Promise<void> {
  const leftMs = await assertWaits(store, claimFor(10_000), waitMs)
  assert.ok(leftMs + performance.now() - from > waitMs - 2_000, `only ${leftMs} ms are left`)
}

async function handOver(store: Store, held: HeldRef, ttlMs: number) {
  const released = store.release(held, { ...call, hasSuccessor: true })
  const outcome = await store.acquire({ ...claimFor(ttlMs, held.key.name), queue: true }, call)
  assert.equal((await released).kind, 'released')
  return outcome
}

async function assertRoutesWait(store: Store, survivor: HeldRef): Promise<void> {
  await assertWaits(store)
  await assertWaits(store, { ...claimOf(), readAhead: [] })
  const history = { ...claimOf(randomUUID() + HISTORY_SUFFIX), label: HISTORY_SUFFIX }
  await Promise.all([assertWaits(store), hold(store, history), assertWaits(store)])

  assert.equal((await store.acquire(claimOf(survivor.key.name), call)).kind, 'held')
  assert.equal((await store.renew(survivor, call)).kind, 'renewed')
  assert.equal((await hold(store, { ...claimOf(), ...survivor })).fence, survivor.fence)

  const released = store.release(survivor, { ...call, hasSuccessor: true })
  await assertWaits(store, { ...claimOf(survivor.key.name), queue: true })
  assert.equal((await released).kind, 'released')
  assert.equal(await store.inspect(survivor.key, call), null)
}

export function failoverWaitTests(name: string, startPair: (t: TestContext) => Promise<Pair>): void {
  test(`${name} grants a free key only when a lease that it lacks has ended, even a longer one`, async (t) => {
    const { primary, clients, trusting, cutOff, failOver } = await startPair(t)
    const stores = Object.values(clients)
    const survivors = await Promise.all(stores.map(() => hold(primary)))
    const kept = await hold(primary)
    await cutOff()
    const lost = await createLeases(primary, QUIET).acquire('report', { ttlMs: 30_000 })
    await failOver()

    const [rival, nightly, waiter] = stores.map((store) => createLeases(store, QUIET))
    const calls = Promise.all([
      rival.tryRun('report', () => lost.held),
      nightly.once('nightly', { slot: 'today' }, () => lost.held),
      ...[1, 2, 3].map(async () => ({ value: await waiter.run('shared', () => lost.held) })),
    ])
    for (const [i, client] of Object.keys(clients).entries())
      await t.test(`on every route of ${client}`, () => assertRoutesWait(stores[i], survivors[i]))
    await nextFence(trusting)
    await t.test('a handover waits for the longest TTL too', async () => {
      await until('the shortest wait is over', async () => (await assertWaits(stores[0])) < 19_500, 30_000)
      assert.equal((await handOver(stores[0], kept, 10_000)).kind, 'not-ready')
    })

    assert.deepEqual(
      (await calls).map(({ value }) => value),
      Array(5).fill(false),
    )
    await hold(stores[0], claimFor(100))
    await Promise.all([rival, nightly, waiter].map((leases) => leases.close()))
  })

  test(`${name}: the holder of its first long lease learns of the loss within the shortest wait`, async (t) => {
    const { primary, clients, cutOff, failOver } = await startPair(t)
    const [promoted, other] = Object.values(clients)
    const { store, moveTo } = movable(primary)
    await cutOff()
    await assertLearnsInTime(store, other, async () => {
      await failOver()
      moveTo(promoted)
    })
  })
}

async function useDefaults(store: Store): Promise<void> {
  const leases = createLeases(store, QUIET)
  await leases.check()
  await leases.once('job', { slot: 'today', minHoldMs: 60_000 }, () => {})
  await Promise.all([1, 2, 3].map(() => leases.run('key', () => {})))
}

async function holdEach(store: Store, ...claims: Claim[]): Promise<void> {
  for (const claim of claims) await hold(store, claim)
}

/** Ways to use a table, each with the wait that it causes for a caller with the default TTL. */
const USES: Record<string, [waitMs: number, use: (store: Store) => Promise<unknown>]> = {
  defaults: [11_000, useDefaults],
  trial: [11_000, (store) => hold(store, { ...claimFor(30_000), purpose: 'trial' })],
  longest: [21_000, (store) => holdEach(store, ...[15_000, 20_000, 12_000, 10_000].map((ms) => claimFor(ms)))],
  limited: [31_000, (store) => hold(store, claimFor(3_600_000))],
  delayed: [26_000, (store) => hold(store, { ...claimFor(10_000), lockDelayMs: 15_000 })],
  batched: [21_000, (store) => Promise.all([1_000, 20_000, 15_000].map((ms) => hold(store, claimFor(ms))))],
  reading: [21_000, (store) => hold(store, { ...claimFor(20_000), readAhead: [] })],
  handed: [21_000, async (store) => handOver(store, await hold(store, claimFor(10_000)), 20_000)],
}

/** `open` returns a store on tables of that name. */
async function assertRecordedWaits(t: TestContext, open: (name: string) => Promise<Store>, promote: () => unknown) {
  for (const [name, [, use]] of Object.entries(USES)) await use(await open(name))
  const from = performance.now()
  await promote()
  for (const [name, [waitMs]] of Object.entries(USES))
    await t.test(name, async () => {
      const store = await open(name)
      await assertDefaultWait(store, waitMs, from)
      // A request that is refused says nothing about the lost leases.
      await assertWaits(store)
      const outcome = await store.acquire(claimFor(10_000), call)
      assert.ok(outcome.kind !== 'not-ready' || outcome.retryAfterMs <= waitMs)
    })
}

export function postgresWaitTests(name: string, options: PostgresLaunchOptions = {}): void {
  failoverWaitTests(name, (t) => postgresPair(t, options))

  test(`${name} records the longest TTL on every route, in the statement that grants`, async (t) => {
    const server = await postgresServer([], options)
    t.after(() => server.end())
    const pool = openPool(server)
    const texts: string[] = []
    const counted = postgresTableStore({ query: (text, values) => texts.push(text) && pool.query(text, values) })
    await hold(counted, claimFor(10_000))
    for (const ttlMs of [10_000, 20_000]) {
      texts.length = 0
      await hold(counted, claimFor(ttlMs))
      assert.equal(texts.filter((text) => text.includes('lease_fences')).length, 1)
    }
    await assertRecordedWaits(
      t,
      async (schema) => postgresTableStore(openPool(server, { max: 3 }), { schema: `of_${schema}` }),
      () => promoteInPlace(server),
    )
    assert.deepEqual(await server.sql('select fence from of_defaults.lease_fences where bucket = -3'), [])
  })

  test(`${name} waits if a standby is restarted as the primary`, async (t) => {
    const { server, standby, primary, clients, cutOff } = await postgresPair(t, options)
    await cutOff()
    const lost = await createLeases(primary, QUIET).acquire('report')
    await server.stopNow()
    await standby.stopFast()
    rmSync(join(standby.data, 'standby.signal'))
    await standby.start()
    await assertWaits(postgresTableStore(openPool(standby, { user: 'app', database: 'shop' })))
    const rival = createLeases(clients['a pool'], QUIET)
    t.after(() => rival.close())
    const nightly = createLeases(clients['an ORM'], QUIET)
    t.after(() => nightly.close())
    const wasHeld = await Promise.all([
      rival.run('report', { waitMs: 60_000 }, () => lost.held),
      nightly.run('other', { waitMs: 60_000 }, () => lost.held),
    ])
    assert.deepEqual(wasHeld, [false, false])
  })

  test(`${name} does not wait after an ordinary restart`, async (t) => {
    const server = await postgresServer([], options)
    t.after(() => server.end())
    await server.sql('create role app login; grant create on database postgres to app')
    const open = () => postgresTableStore(openPool(server, { user: 'app' }))
    await nextFence(open())
    await server.stopFast()
    await server.start()
    await nextFence(open())

    await server.stopNow()
    await server.start()
    // Version 14 resets its statistics whenever it replays WAL, so it cannot tell a crash from a takeover.
    if (options.toolchain === 'postgres14') await assertWaits(open())
    else await nextFence(open())

    for (const denied of ['pg_last_wal_replay_lsn', 'pg_stat_get_bgwriter_stat_reset_time']) {
      await server.sql(`revoke execute on function ${denied} from public`)
      await nextFence(open())
      await server.sql(`grant execute on function ${denied} to public`)
    }
  })
}

/** These change the `server_id`, which is all that the store sees of a promotion. */
export function mysqlWaitTests(flavor: MysqlFlavor): void {
  async function start(t: TestContext) {
    const server = await mysqlServer(flavor, ['performance-schema=OFF', 'server-id=1'])
    const pools = []
    t.after(() => Promise.allSettled(pools.map((pool) => pool.end())).finally(() => server.end()))
    const poolFor = async (database: string) => {
      await server.sql(`CREATE DATABASE IF NOT EXISTS ${database}`)
      return pools[pools.push(server.pool({ database, connectionLimit: 3 })) - 1]
    }
    return { poolFor, become: (id: number) => server.sql(`SET GLOBAL server_id = ${id}`) }
  }

  test(`${flavor} records the longest TTL on every route`, async (t) => {
    const { poolFor, become } = await start(t)
    const open = async (name: string) => {
      const pool = await poolFor(`of_${name}`)
      dedicatedPools.add(pool)
      return mysqlTableStore(pool)
    }
    await assertRecordedWaits(t, open, () => become(2))
  })

  test(`${flavor} waits after the return to a former primary, although the other one only renewed`, async (t) => {
    const { poolFor, become } = await start(t)
    const pool = await poolFor('shop')
    const texts: string[] = []
    const store = mysqlTableStore(rowsOnly(pool, (text) => texts.push(text) && text))
    const leader = await hold(store)
    const recordedId = async () => {
      const [[row]] = await pool.query("SELECT CONCAT(fence_floor) AS id FROM holdfast_leases WHERE name = 'primary'")
      return row.id
    }

    await t.test('while the primary is recorded, no request takes a further statement or locks its row', async () => {
      const locker = await pool.getConnection()
      await locker.query('BEGIN')
      await locker.query(`SELECT 1 FROM holdfast_leases WHERE id = x'${PRIMARY_ID}' FOR UPDATE`)
      try {
        texts.length = 0
        assert.equal((await store.renew(leader, call)).kind, 'renewed')
        assert.equal(texts.filter((text) => text.includes(idOf(leader.key))).length, 2)
        for (const ttlMs of [10_000, 30_000]) await hold(store, claimFor(ttlMs))
        assert.deepEqual(
          texts.filter((text) => text.includes(`IN (x'${PRIMARY_ID}')`)),
          [],
        )
      } finally {
        await locker.query('ROLLBACK').finally(() => locker.release())
      }
    })

    await become(2)
    assert.deepEqual(await store.renew(leader, call), { kind: 'renewed', fence: leader.fence, ttlMs: leader.ttlMs })
    await until('the second server is recorded', async () => (await recordedId()) === '2')
    await become(1)
    await assertDefaultWait(mysqlTableStore(pool), 31_000)
  })
}
