/** A promoted server may lack the newest leases, so the tables grant no free key until those have ended. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { describe, type TestContext, test } from 'node:test'
import { type Claim, createLeases, type HeldRef, type Store } from '../../../src/index.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { dedicatedPools } from '../../../src/stores/sql-table/client.js'
import { HISTORY_SUFFIX } from '../../../src/util/reserved-names.js'
import { call, claimOf, hold, nextFence, SKIP_WAIT } from '../../support/checks/table-failover.js'
import { rowsOnly } from '../../support/mysql/table-fixture.js'
import { openPool } from '../../support/postgres/table.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { pgbouncer } from '../../support/servers/pgbouncer.js'
import { postgresServer, postgresStandby, promotedPostgres } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

const HOUR_MS = 3_600_000
const QUIET = { onWarning() {} }

interface Pair {
  readonly primary: Store
  /** Clients of the replica, whose role may only read and write rows. They connect before the promotion. */
  readonly clients: Readonly<Record<string, Store>>
  readonly trusting: Store
  /** Lets the replica catch up, and stops replication. */
  cutOff(): Promise<unknown>
  /** Kills the primary, and promotes the replica. */
  failOver(): Promise<unknown>
}

async function postgresPair(t: TestContext): Promise<Pair> {
  const server = await postgresServer()
  t.after(() => server.end())
  await server.sql('create database shop')
  const primary = postgresTableStore(openPool(server, { database: 'shop' }))
  await createLeases(primary, QUIET).once('setup', { slot: 'today' }, () => {})
  await server.sql(
    `create role app login; grant usage on schema holdfast to app;
    grant select, insert, update, delete on all tables in schema holdfast to app`,
    { database: 'shop' },
  )
  const standby = await postgresStandby(server)
  const bouncer = await pgbouncer(standby, 'transaction')
  t.after(() => bouncer.end().finally(() => standby.end()))
  const pools = [{}, {}, { port: bouncer.port }].map((config) =>
    openPool(standby, { user: 'app', database: 'shop', idleTimeoutMillis: 0, ...config }),
  )
  for (const pool of pools) await pool.query('select 1')
  return {
    primary,
    clients: {
      'a pool': postgresTableStore(pools[0]),
      'an ORM': postgresTableStore({ query: (text, values) => pools[1].query(text, values) }),
      PgBouncer: postgresTableStore(pools[2]),
    },
    trusting: postgresTableStore(pools[0], SKIP_WAIT),
    async cutOff() {
      await server.sql('create table marker ()')
      await until('it is replayed', async () => (await standby.sql('select count(*) from marker')).length > 0)
      await standby.sql("alter system set primary_conninfo = ''")
      await standby.sql('select pg_reload_conf()')
      await until('it has left', async () => (await server.sql('select 1 from pg_stat_replication')).length === 0)
    },
    failOver: () => server.stopNow().then(() => standby.promote()),
  }
}

async function mysqlPair(t: TestContext): Promise<Pair> {
  const settingsOf = (id: number) => [`server-id=${id}`, 'log-bin=binlog', 'sync-binlog=1', 'performance-schema=OFF']
  const [server, replica] = await Promise.all([1, 2].map((id) => mariadbServer(settingsOf(id))))
  await replica.sql('CREATE USER plain', 'GRANT SELECT, INSERT, UPDATE, DELETE ON *.* TO plain')
  await server.sql('RESET MASTER')
  const source = `MASTER_HOST = '127.0.0.1', MASTER_PORT = ${server.port}, MASTER_USER = 'root'`
  await replica.sql(`CHANGE MASTER TO ${source}`, 'START REPLICA')
  const pools = [server.pool(), ...[1, 2, 3].map(() => replica.pool({ user: 'plain' }))]
  t.after(async () => {
    await Promise.allSettled(pools.map((pool) => pool.end()))
    await Promise.all([server.end(), replica.end()])
  })
  for (const pool of pools) await pool.query('SELECT 1')
  dedicatedPools.add(pools[3])
  const primary = mysqlTableStore(pools[0])
  await createLeases(primary, QUIET).once('setup', { slot: 'today' }, () => {})
  return {
    primary,
    clients: {
      'a pool': mysqlTableStore(pools[1]),
      'an ORM': mysqlTableStore(rowsOnly(pools[2])),
      'a pool of its own': mysqlTableStore(pools[3]),
    },
    trusting: mysqlTableStore(pools[1], SKIP_WAIT),
    async cutOff() {
      await server.sql('CREATE DATABASE marker')
      await until('it is replayed', async () => (await replica.sql('SHOW DATABASES')).includes('marker'))
      await replica.sql('STOP REPLICA')
    },
    failOver: () => server.kill().then(() => replica.sql('RESET REPLICA ALL')),
  }
}

/** With the TTL of `claimOf`, the wait is 31 s. */
async function assertWaits(store: Store, claim: Claim = claimOf()): Promise<void> {
  const outcome = await store.acquire(claim, call)
  assert.ok(outcome.kind === 'not-ready', `the outcome is ${outcome.kind}`)
  assert.match(outcome.why, /promoted/)
  assert.ok(outcome.waitOut && outcome.retryAfterMs <= 31_000)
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

describe('after a promotion', { concurrency: true }, () => {
  for (const [name, startPair] of Object.entries({ PostgreSQL: postgresPair, MariaDB: mysqlPair }))
    test(`${name} grants a free key only when a lease that it lacks has ended`, async (t) => {
      const { primary, clients, trusting, cutOff, failOver } = await startPair(t)
      const stores = Object.values(clients)
      const survivors = await Promise.all(stores.map(() => hold(primary)))
      await cutOff()
      const lost = await createLeases(primary, QUIET).acquire('report')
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

      assert.deepEqual(
        (await calls).map(({ value }) => value),
        Array(5).fill(false),
      )
      await hold(stores[0], { ...claimOf(), ttlMs: 100 })
      await Promise.all([rival, nightly, waiter].map((leases) => leases.close()))
    })

  test('PostgreSQL proves by a checkpoint or by its start that the promotion is older', async (t) => {
    const server = await promotedPostgres()
    t.after(() => server.end())
    await server.sql('create role app login; grant create on database postgres to app')
    const open = (schema: string, user = 'postgres') => postgresTableStore(openPool(server, { user }), { schema })
    const restart = async () => {
      await server.sql('checkpoint')
      await server.stop()
      await server.start()
    }
    server.stepClock(0)
    await restart()
    await assertWaits(open('noticed'))
    server.stepClock(HOUR_MS)
    await server.sql('checkpoint')
    await nextFence(open('noticed'))
    await nextFence(open('by_start'))

    // Crash recovery hides whether the server started as a primary.
    await server.stopNow()
    await server.start()
    await server.sql('checkpoint')
    await nextFence(open('noticed'))
    server.stepClock(HOUR_MS)
    await nextFence(open('by_checkpoint'))

    await server.sql('revoke execute on function pg_control_checkpoint from public')
    await assertWaits(open('restricted', 'app'))
    server.stepClock(-HOUR_MS)
    await assertWaits(open('restricted', 'app'))
    const [highest] = await server.sql('select max(fence) from restricted.lease_fences where bucket < -1')
    assert.ok(BigInt(highest) < 0n, 'the time is not taken for a token')
  })

  test('PostgreSQL proves it by its WAL writer, so that dropped tables do not wait again', async (t) => {
    const server = await promotedPostgres()
    t.after(() => server.end())
    server.stepClock(0)
    await server.stopNow()
    await server.start()
    await assertWaits(postgresTableStore(openPool(server)))
    server.stepClock(HOUR_MS)
    await server.sql('drop schema holdfast cascade')
    await server.sql('checkpoint')
    await nextFence(postgresTableStore(openPool(server)))
  })

  test('MariaDB proves by a grant that the promotion is older, and undoes a grant that overtook one', async (t) => {
    const server = await mariadbServer(['performance-schema=OFF'])
    const pool = server.pool()
    t.after(() => pool.end().finally(() => server.end()))
    const promote = () => server.sql('SET GLOBAL server_id = @@global.server_id + 1')
    await nextFence(mysqlTableStore(pool))
    await promote()
    await hold(mysqlTableStore(pool, SKIP_WAIT))
    await assertWaits(mysqlTableStore(pool))
    // This is what 0.9.5 would have stored an hour ago.
    await pool.query(
      `UPDATE holdfast_leases SET fence = fence - 3600000000, granted_at = granted_at - 3600000000 WHERE state = 1`,
    )
    await pool.query("UPDATE holdfast_leases SET owner = NULL, granted_at = 0 WHERE name = 'primary'")
    await nextFence(mysqlTableStore(pool))

    let promoted: Promise<unknown> | undefined
    const overtaking = mysqlTableStore(
      rowsOnly(pool, async (text) => {
        if (/SET fence = GREATEST/.test(text)) promoted ??= promote()
        await promoted
        return text
      }),
    )
    const claim = claimOf()
    await assertWaits(overtaking, claim)
    assert.equal(await overtaking.inspect(claim.key, call), null)

    await pool.query("UPDATE holdfast_leases SET granted_at = granted_at + 3600000000 WHERE name = 'primary'")
    await assertWaits(overtaking)
  })
})
