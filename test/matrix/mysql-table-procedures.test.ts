/** Follows the MySQL procedures of the manual, with its commands, on servers that have an application's data. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createLeases } from '../../src/index.js'
import { mysqlTableStore } from '../../src/stores/mysql.js'
import { numberedSteps, OPERATOR_PAUSE_MS, quoted } from '../support/repository/procedures.js'
import { type MariadbServer, mysqlServer } from '../support/servers/mariadb.js'
import { until } from '../support/waiting/until.js'

const SLOW_MS = 120_000
const OLD_WORDS = { source: 'master', Source: 'Master', replica: 'slave', REPLICA: 'SLAVE' }

for (const flavor of ['mariadb', 'mysql8', 'mysql9'] as const)
  test(`${flavor} keeps data and leases through semi-synchronous setup, restarts and a promotion`, async (t) => {
    const isMariadb = flavor === 'mariadb'
    const spell = (text: string) =>
      isMariadb ? text.replace(/source|Source|replica|REPLICA/g, (word) => OLD_WORDS[word]) : text
    const [enabling, promoting] = numberedSteps('stores/failover', 'MySQL').map((steps) => steps.map(spell))
    assert.deepEqual([enabling?.length, promoting?.length], [5, 4])

    // A server reads its array of settings at each start, as it would a configuration file.
    const files = new Map<MariadbServer, string[]>()
    for (const id of [1, 2, 3]) {
      const gtids = isMariadb ? ['log-slave-updates'] : ['gtid-mode=ON', 'enforce-gtid-consistency']
      const file = [`server-id=${id}`, 'log-bin=binlog', 'relay-log=relay', 'sync-binlog=1', ...gtids]
      const server = await mysqlServer(flavor, file)
      t.after(() => server.end())
      await server.sql(isMariadb ? 'RESET MASTER' : 'RESET BINARY LOGS AND GTIDS')
      files.set(server, file)
    }
    const [primary, first, second] = files.keys()
    const poolOf = (server: MariadbServer) => {
      const pool = server.pool()
      t.after(() => pool.end().catch(() => {}))
      return pool
    }
    const leasesOn = (server: MariadbServer) => createLeases(mysqlTableStore(poolOf(server)), { onWarning() {} })
    const follow = (replica: MariadbServer, { port }: MariadbServer) =>
      replica.sql(
        'STOP REPLICA',
        isMariadb
          ? `CHANGE MASTER TO MASTER_HOST = '127.0.0.1', MASTER_PORT = ${port}, MASTER_USER = 'root',
              MASTER_CONNECT_RETRY = 1, MASTER_USE_GTID = slave_pos`
          : `CHANGE REPLICATION SOURCE TO SOURCE_HOST = '127.0.0.1', SOURCE_PORT = ${port}, SOURCE_USER = 'root',
              SOURCE_CONNECT_RETRY = 1, SOURCE_RETRY_COUNT = 1000, SOURCE_AUTO_POSITION = 1`,
        'START REPLICA',
      )
    const status = async (server: MariadbServer, name: string) => {
      const [rows] = await poolOf(server).query(`SHOW GLOBAL STATUS LIKE '${name}'`)
      return Number(rows[0].Value)
    }

    let orders = 0
    /** Fails if the application's write hangs. */
    async function order(server: MariadbServer): Promise<void> {
      const written = server.sql(`INSERT INTO orders VALUES (${++orders})`).then(() => 'written')
      assert.equal(await Promise.race([written, sleep(30_000, 'hangs', { ref: false })]), 'written')
    }
    const count = async (server: MariadbServer) => Number(await server.sql('SELECT COUNT(*) FROM orders'))
    const caughtUp = (server: MariadbServer) =>
      until('it has every order', async () => (await count(server)) === orders)

    let writable: MariadbServer | undefined = primary
    async function type(servers: MariadbServer[], command: string): Promise<void> {
      for (const server of servers) await server.sql(command)
      await sleep(OPERATOR_PAUSE_MS)
      if (writable) await order(writable)
    }
    async function apply(servers: MariadbServer[], setting: string): Promise<void> {
      await type(servers, `SET GLOBAL ${setting}`)
      for (const server of servers) files.get(server)?.push(setting.replaceAll(' ', ''))
    }
    async function awaitReplicas(server: MariadbServer, replicas: number): Promise<void> {
      const [variable] = quoted(enabling[3])
      await until('the replicas are counted', async () => (await status(server, variable)) === replicas, SLOW_MS)
      for (const setting of enabling[4].match(/\w+ = \w+/g) ?? []) await apply([server], setting)
    }
    async function assertSynchronous(server: MariadbServer): Promise<void> {
      const confirmed = () => status(server, spell('Rpl_semi_sync_source_yes_tx'))
      const before = await confirmed()
      await order(server)
      assert.ok((await confirmed()) > before, 'a replica has confirmed the write')
      await using leases = leasesOn(server)
      const { findings } = await leases.check()
      // The wait after a promotion also mentions two holders, as the risk of skipping it.
      const others = findings.filter(({ message }) => !message.endsWith('#after-a-promotion'))
      assert.doesNotMatch(JSON.stringify(others), /two holders/)
    }

    await primary.sql('CREATE TABLE orders (id INT PRIMARY KEY)')
    await order(primary)
    for (const replica of [first, second]) await follow(replica, primary)

    const all = [primary, first, second]
    assert.match(enabling[0], /Install both plugins.* on every\s+server/)
    for (const role of isMariadb ? [] : ['source', 'replica'])
      await type(all, `INSTALL PLUGIN rpl_semi_sync_${role} SONAME 'semisync_${role}.so'`)
    await apply(all, quoted(enabling[1])[0])
    for (const command of quoted(enabling[2])) await type([first, second], command)
    await awaitReplicas(primary, 2)
    await assertSynchronous(primary)

    for (const server of [first, second, primary]) {
      await server.sql('SHUTDOWN').catch(() => {})
      await until('it has stopped', async () => Boolean(server.launched?.exited), SLOW_MS)
      await server.start()
      await assertSynchronous(primary)
    }
    for (const replica of [first, second]) await caughtUp(replica)

    // One replica misses the last orders and the lease. The other receives them, but cannot apply them yet.
    await second.sql('STOP REPLICA IO_THREAD')
    const old = leasesOn(primary)
    await old.run('earlier', () => {})
    const blocker = await first.leaveUncommitted(`INSERT INTO orders VALUES (${orders + 1})`)
    for (let i = 0; i < 20; i++) await order(primary)
    await (await old.acquire('report', { ttlMs: 600_000 })).detach()
    await old.close()
    await primary.kill()
    writable = undefined

    const [show, ...columns] = quoted(promoting[1])
    const pool = poolOf(first)
    const hasApplied = async () => {
      const [[row]] = await pool.query(show)
      const [appliedFile, readFile, applied, read] = columns.map((column) => row[column] ?? assert.fail(column))
      return appliedFile === readFile && applied === read
    }
    assert.equal(await hasApplied(), false)
    await using promoted = leasesOn(first)
    await assert.rejects(promoted.tryAcquire('report'), /is a replica.*failover\.md#promoting-a-mysql-replica/)
    await blocker.rollBack()
    await until('the relay log is applied', hasApplied, SLOW_MS)
    for (const command of quoted(promoting[2])) await type([first], command)
    assert.equal(await count(first), orders)

    writable = first
    await follow(second, first)
    await awaitReplicas(first, 1)
    await assertSynchronous(first)
    await caughtUp(second)
    await using rival = leasesOn(first)
    assert.equal(await rival.tryAcquire('report'), null)
  })
