import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { createConnection, type Pool } from 'mysql2/promise'
import { checkReadWrite } from '../support/checks/shared-lease-checks.js'
import { mariadbServer } from '../support/servers/mariadb.js'
import { sqlGuardChecks } from './guard-checks.js'
import { type OpenStore, pairTest, WAIT } from './pair.js'
import { storeChecks } from './store-checks.js'
import { tableChecks } from './table-checks.js'
import { BOTH_ORDERS, current, orderName, releasesSince, type Version } from './versions.js'

// Each release has its own databases, whose pools stay open until the end.
const server = await mariadbServer(['max-connections=1000'])
const pools = new Map<string, Pool>()

function poolFor(database: string, user = server.config.user): Pool {
  const id = `${user}@${database}`
  const found = pools.get(id) ?? server.pool({ database, user })
  pools.set(id, found)
  return found
}

const pool = poolFor(server.config.database)
after(() => Promise.all([...pools.values()].map((each) => each.end())).finally(() => server.end()))

async function createDatabase(name: string): Promise<string> {
  await pool.query(`CREATE DATABASE IF NOT EXISTS ${name}`)
  return name
}

const urlOf = (database: string, port = server.port) => `mysql://app@127.0.0.1:${port}/${database}?trust-restart=yes`
const options = { trustRestart: true }

describe('named locks', () => {
  const open: OpenStore = async (version, site) => {
    const config = { ...server.config, database: await createDatabase(`session_${site}`) }
    return (await version.load('./mysql')).mysqlStore(() => createConnection(config), options)
  }
  pairTest(open, BOTH_ORDERS, 'FIRST and SECOND both read and write under load', ({ first, second }) =>
    checkReadWrite([first, second]),
  )
  storeChecks(open, {
    url: (site) => `${urlOf(`session_${site}`)}&locks=session`,
    countWaiters: async () =>
      (await server.sql("SELECT id FROM information_schema.processlist WHERE state = 'User lock'")).length,
  })
})

const promote = () => server.sql('SET GLOBAL server_id = @@global.server_id + 1')

const fenceFloor = BigInt(Date.now() + 57 * 3_600_000) * 1_000n
const skipsOf = (leases, key: string) => leases.run(key, WAIT, ({ fence }) => (fence - fenceFloor) / 2n ** 26n)

/** Returns a client on a table whose tokens are far ahead of the clock. */
async function aheadOfTheClock(t, version: Version, site: string) {
  const store = (await version.load('./mysql')).mysqlTableStore(poolFor(await createDatabase(site)), options)
  const leases = (await version.load('.')).createLeases(store, { fenceFloor, ttlMs: 60_000, onWarning() {} })
  t.after(() => leases.close().finally(() => store.close()))
  return leases
}

describe('the table store', () => {
  for (const order of BOTH_ORDERS)
    test(`${order[1].name} continues from the skip that ${order[0].name} made at a promotion`, async (t) => {
      const [first, second] = await Promise.all(
        order.map((each) => aheadOfTheClock(t, each, `ahead_${orderName(order)}`)),
      )
      assert.equal(await skipsOf(second, 'k'), 0n)
      for (const promotions of [1n, 2n]) {
        await promote()
        assert.equal(await skipsOf(first, 'k'), promotions)
        // A second scan would find the token that has skipped, and skip again.
        assert.deepEqual(
          [await skipsOf(second, `new ${promotions}`), await skipsOf(first, 'k')],
          [promotions, promotions],
        )
      }
    })

  for (const release of releasesSince('0.4.0'))
    test(`tokens that are far ahead skip once for a promotion that ${release.name} has recorded`, async (t) => {
      const old = await aheadOfTheClock(t, release, `skipped_${release.name}`)
      const token = await old.run('held', WAIT, (lease) => lease.detach())
      await promote()
      assert.equal(await skipsOf(old, 'k'), release.isAtLeast('0.7.0') ? 1n : 0n)
      await old.close()
      const latest = await aheadOfTheClock(t, current, `skipped_${release.name}`)
      assert.deepEqual([await skipsOf(latest, 'new'), await skipsOf(latest, 'k')], [1n, 1n])
      assert.equal(await (await latest.adopt(token)).release(), 'released')
      assert.equal(await skipsOf(latest, 'held'), 1n)
    })

  tableChecks({
    port: server.port,
    url: (site, port) => `${urlOf(site, port)}&locks=table`,
    open: async (version, site) =>
      (await version.load('./mysql')).mysqlTableStore(poolFor(await createDatabase(site)), options),
    async openRestricted(site) {
      const tables = await server.sql(`SHOW TABLES FROM ${site}`)
      const grants = tables.map((table) => `GRANT SELECT, INSERT, UPDATE, DELETE ON ${site}.${table} TO ${site}`)
      await server.sql(`CREATE USER ${site}`, ...grants)
      return (await current.load('./mysql')).mysqlTableStore(poolFor(site, site), options)
    },
    promote,
    countRows: async (site, name) =>
      (await server.sql(`SELECT fence FROM ${site}.holdfast_leases WHERE name = '${name}'`)).length,
  })
})

sqlGuardChecks({
  dialect: 'mysql',
  sql: (...statements) => server.sql(...statements),
  run: ({ sql, params }) => pool.execute(sql, params as string[]),
  async transaction(work) {
    const client = await pool.getConnection()
    await client.query('BEGIN')
    await work(({ sql, params }) => client.execute(sql, params)).finally(() =>
      client.query('COMMIT').then(() => client.release()),
    )
  },
  guarded: ({ mysqlGuard }, lease, statement) => mysqlGuard(pool).write(lease, (client) => client.query(statement)),
  once: ({ mysqlGuard }, lease, id, statement, options) =>
    mysqlGuard(pool, options).once(lease, id, (client) => client.query(statement)),
})
