/** Follows the PostgreSQL procedures of the manual, with its settings, on servers that have an application's data. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { createLeases } from '../../../src/index.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { exampleFile } from '../../support/repository/manual.js'
import { numberedSteps, OPERATOR_PAUSE_MS, quoted } from '../../support/repository/procedures.js'
import { type PostgresServer, postgresServer, postgresStandby } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

test('data and leases survive synchronous replication, restarts with higher limits, and a failover', async (t) => {
  const [[naming, waiting, enabling]] = numberedSteps('stores/failover', 'PostgreSQL')
  const [parameter, connectionSetting, ...names] = quoted(naming)
  const [view, state] = quoted(waiting)
  const [setting, value] = quoted(enabling)
  assert.equal(names.length, 2)
  const entry = exampleFile('docs/reference/errors.md').split('### `HOLDFAST_SERVER_LIMIT`')[1].split('###')[0]
  assert.match(entry, /standbys first/)
  const limits = quoted(entry).filter((name) => name.startsWith('max_'))
  assert.equal(limits.length, 2)

  const primary = await postgresServer(['wal_keep_size=64MB'])
  t.after(() => primary.end())
  await primary.sql('create table orders (id int primary key)')
  const [first, second] = [await postgresStandby(primary), await postgresStandby(primary)]
  t.after(() => Promise.all([first.end(), second.end()]))
  const leasesOn = (server: PostgresServer) => {
    const pool = new pg.Pool(server.config).on('error', () => {})
    t.after(() => pool.end())
    return createLeases(postgresTableStore(pool), { onWarning() {} })
  }

  let orders = 0
  let writable = primary
  /** Fails if the application's write hangs. */
  async function order(): Promise<void> {
    const written = writable.sql(`insert into orders values (${++orders})`).then(() => 'written')
    assert.equal(await Promise.race([written, sleep(30_000, 'hangs', { ref: false })]), 'written')
  }
  const count = async (server: PostgresServer) => Number(await server.sql('select count(*) from orders'))
  async function set(server: PostgresServer, name: string, text: string): Promise<void> {
    for (const command of [`alter system set ${name} = '${text}'`, 'select pg_reload_conf()']) {
      await server.sql(command)
      await sleep(OPERATOR_PAUSE_MS)
      await order()
    }
  }
  async function enable(standbys: Map<PostgresServer, string>): Promise<void> {
    for (const [standby, name] of standbys)
      await set(standby, connectionSetting, `host=127.0.0.1 port=${writable.port} user=postgres ${parameter}=${name}`)
    const listed = (condition: string) => async () =>
      `${await writable.sql(`select ${parameter} from ${view} where ${condition} order by 1`)}` ===
      `${[...standbys.values()]}`
    await until('the standbys stream', listed(`state = '${state}'`))
    await set(writable, setting, value)
    await until('the standbys are synchronous', listed("sync_state = 'quorum'"))
  }

  await order()
  await enable(new Map([first, second].map((standby, i) => [standby, names[i]])))

  for (const server of [first, second, primary]) {
    for (const limit of limits) await server.sql(`alter system set ${limit} = 150`)
    await server.stopNow()
    await server.start()
    await sleep(OPERATOR_PAUSE_MS)
    await order()
  }
  for (const standby of [first, second]) await until('it replays', async () => (await count(standby)) === orders)

  // One standby misses the last order and the lease.
  await first.stopNow()
  await order()
  const old = leasesOn(primary)
  await (await old.acquire('report', { ttlMs: 600_000 })).detach()
  await old.close()
  await primary.stopNow()
  // The other standby restarts without its primary, and forgets how much it has received.
  await second.stopNow()
  await Promise.all([first.start(), second.start()])
  const [measure] = exampleFile('docs/stores/failover.md').match(/^SELECT .*pg_last_wal_receive_lsn.*(?=;$)/m) ?? []
  const positionOf = (server: PostgresServer, query: string) => server.sql(`select (${query}) - '0/0'`).then(Number)
  async function settledPosition(server: PostgresServer): Promise<number> {
    let [earlier, latest] = [-1, 0]
    await until('the position has stopped rising', async () => {
      await sleep(OPERATOR_PAUSE_MS)
      ;[earlier, latest] = [latest, await positionOf(server, measure)]
      return latest === earlier
    })
    return latest
  }
  const [behind, ahead] = await Promise.all([first, second].map(settledPosition))
  assert.ok(ahead > behind)
  assert.ok((await positionOf(second, 'select pg_last_wal_receive_lsn()')) < behind, 'the received position misleads')
  await second.promote()
  writable = second
  assert.equal(await count(second), orders)

  await enable(new Map([[first, names[0]]]))
  await until('it replays', async () => (await count(first)) === orders)
  await using rival = leasesOn(second)
  assert.equal(await rival.tryAcquire('report'), null)
  const lasting = (await rival.check()).findings.filter(({ message }) => !/was promoted from a replica/.test(message))
  assert.doesNotMatch(JSON.stringify(lasting), /two holders/)
})
