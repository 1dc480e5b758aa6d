/** The MySQL table store on replicated servers. */
import assert from 'node:assert/strict'
import { after, afterEach, describe, type TestContext, test } from 'node:test'
import type { Pool, PoolOptions } from 'mysql2/promise'
import { mysqlTableBackend } from '../../../src/stores/mysql/table/backend.js'
import { adaptClient } from '../../../src/stores/mysql/table/client.js'
import { idOf } from '../../../src/stores/mysql/table/statements.js'
import { type MysqlQueryable, mysqlTableStore } from '../../../src/stores/mysql.js'
import { dedicatedPools } from '../../../src/stores/sql-table/client.js'
import { resolveTableOptions } from '../../../src/stores/sql-table/options.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { assertIgnoresReplica } from '../checks/split-reads.js'
import {
  assertBackendsBounded,
  assertNewSideWins,
  assertWritesWait,
  call,
  claimOf,
  hold,
  nextFence,
  SKIP_WAIT,
} from '../checks/table-failover.js'
import { type MariadbServer, type MysqlFlavor, mysqlServer } from '../servers/mariadb.js'
import { until } from '../waiting/until.js'
import { rowsOnly } from './table-fixture.js'

const settingsOf = (id: number) => [`server-id=${id}`, 'log-bin=binlog', 'sync-binlog=1', 'performance-schema=OFF']

/** Ignores the clause that only asks for the primary, which the store omits on older servers. */
const isPlainRead = (text: string) => /FORCE INDEX/.test(text) && !/UPDATE(?!$)|DELETE/.test(text)

const storeOn = (client: MysqlQueryable) => mysqlTableStore(client, SKIP_WAIT)

function poolOn(t: TestContext, server: MariadbServer, options: PoolOptions = {}): Pool {
  const pool = server.pool({ user: 'ordinary', connectionLimit: 4, ...options })
  t.after(() => pool.end().catch(() => {}))
  return pool
}

export function failoverTests(flavor: MysqlFlavor): void {
  const isMariadb = flavor === 'mariadb'

  describe(`${flavor} with replication`, async () => {
    const [primary, replica] = await Promise.all([1, 2].map((id) => mysqlServer(flavor, settingsOf(id))))
    after(() => Promise.all([primary.end(), replica.end()]))
    for (const server of [primary, replica])
      await server.sql('CREATE USER ordinary', 'GRANT CREATE, SELECT, INSERT, UPDATE, DELETE ON *.* TO ordinary')

    const detach = (server: MariadbServer) => server.sql('STOP REPLICA', 'RESET REPLICA ALL')
    afterEach(() => Promise.all([primary, replica].map(detach)))

    async function follow(follower: MariadbServer, source: MariadbServer): Promise<void> {
      const [statement, role] = isMariadb ? ['MASTER', 'MASTER'] : ['REPLICATION SOURCE', 'SOURCE']
      await source.sql(isMariadb ? 'RESET MASTER' : 'RESET BINARY LOGS AND GTIDS')
      const address = `${role}_HOST = '127.0.0.1', ${role}_PORT = ${source.port}, ${role}_USER = 'root'`
      const position = `${role}_LOG_FILE = 'binlog.000001', ${role}_LOG_POS = 4`
      await follower.sql(`CHANGE ${statement} TO ${address}, ${position}`, 'START REPLICA')
    }

    let markers = 0
    async function promote(follower: MariadbServer, source: MariadbServer): Promise<void> {
      const marker = `marker_${++markers}`
      await source.sql(`CREATE DATABASE ${marker}`)
      await until('the replica has caught up', async () => (await follower.sql('SHOW DATABASES')).includes(marker))
      await detach(follower)
    }

    for (const kind of ['shared', 'dedicated'])
      test(`a ${kind} pool undoes a grant if the server changed just before the write`, async (t) => {
        await primary.sql(`CREATE DATABASE overtaken_${kind}`)
        const pool = poolOn(t, primary, { database: `overtaken_${kind}` })
        if (kind === 'dedicated') dedicatedPools.add(pool)
        const client = adaptClient(pool)
        let isArmed = false
        const backend = mysqlTableBackend(client, resolveTableOptions('test', {}))
        const dialect = backend.dialect(async (message) => {
          if (isArmed && /SET fence = GREATEST/.test(message[0].text)) await primary.sql('SET GLOBAL server_id = 99')
          return client.query(message)
        })
        t.after(() => primary.sql('SET GLOBAL server_id = 1'))
        await dialect.inspectServer()
        assert.equal((await dialect.acquire([claimOf()]))[0].kind, 'granted')
        isArmed = true
        const claim = claimOf()
        assert.equal((await dialect.acquire([claim]))[0].kind, 'postponed')
        assert.deepEqual(await dialect.read([claim.key]), [null])
      })

    for (const format of ['ROW', 'STATEMENT'])
      test(`the new primary's tokens are higher, also after a second promotion: ${format}`, async (t) => {
        const database = `by_${format}`.toLowerCase()
        for (const server of [primary, replica])
          await server.sql(`SET GLOBAL binlog_format = '${format}'`, `CREATE DATABASE ${database}`)
        const pools = [primary, replica].map((server) => poolOn(t, server, { database }))
        const [first, second] = pools.map((pool) => storeOn(pool))
        await follow(replica, primary)
        let target = pools[0]
        const redirected = storeOn(rowsOnly({ query: (text) => target.query(text) }))
        const clock = BigInt(Date.now()) * 1_000n
        assert.ok((await nextFence(redirected, 'k')) < clock + 2n ** 32n, 'tokens follow the clock until then')
        const survivor = await hold(first)

        await promote(replica, primary)
        await follow(primary, replica)
        target = pools[1]
        assert.ok((await nextFence(redirected, 'unnoticed')) > clock + 2n ** 36n)
        assert.equal((await second.renew(survivor, call)).kind, 'renewed')

        await promote(primary, replica)
        await assertNewSideWins(second, first)
        assert.ok((await nextFence(first)) < clock + 3n * 2n ** 36n, 'each promotion counts once')
      })

    for (const [format, known] of [
      ['ROW', 'free'],
      ['STATEMENT', 'held'],
      ['ROW', 'pruned'],
      ['STATEMENT', 'missed'],
    ])
      test(`tokens 57 hours ahead skip those that the replica has missed: ${format}, a ${known} row`, async (t) => {
        const database = `ahead_${known}`
        for (const server of [primary, replica])
          await server.sql(`SET GLOBAL binlog_format = '${format}'`, `CREATE DATABASE ${database}`)
        const pools = [primary, replica, replica].map((server) => poolOn(t, server, { database }))
        dedicatedPools.add(pools[2])
        const [first, ...seconds] = pools.map((pool) => storeOn(pool))
        const fenceFloor = BigInt(Date.now() + 57 * 3_600_000) * 1_000n
        const grant = async (store, name: string, floor = known === 'missed' ? fenceFloor : 0n) => {
          const held = await hold(store, { ...claimOf(name), fenceFloor: floor })
          assert.equal((await store.inspect(held.key, call)).fence, held.fence)
          await store.release(held, call)
          return held.fence
        }
        await follow(replica, primary)
        const claim = { ...claimOf('k'), fenceFloor: known === 'missed' ? 0n : fenceFloor }
        const survivor = await hold(first, claim)
        if (known !== 'held') await first.release(survivor, call)
        if (known === 'pruned')
          await until('the row is pruned', async () => {
            const pruner = storeOn(pools[0])
            await hold(pruner).finally(() => pruner.close())
            return (await primary.sql(`SELECT 1 FROM ${database}.holdfast_leases WHERE name = 'k'`)).length === 0
          })
        await promote(replica, primary)

        await first.release(survivor, call)
        let missed = 0n
        for (let grants = 0; grants < 5; grants++) missed = await grant(first, 'k')
        assert.ok(missed >= fenceFloor + 4n)
        // The search for the highest token must not wait for a locked row.
        const blocker = await pools[1].getConnection()
        await blocker.beginTransaction()
        if (known === 'held')
          await blocker.query(`SELECT 1 FROM holdfast_leases WHERE id = x'${idOf(claim.key)}' FOR UPDATE`)
        const racing = await Promise.all(seconds.map((store, i) => grant(store, `new ${i}`))).finally(() =>
          blocker.rollback().finally(() => blocker.release()),
        )
        for (const fence of racing) assert.ok(fence > missed && fence < missed + 2n ** 27n, 'one skip is made')
        if (known === 'held') {
          assert.deepEqual(await seconds[0].renew({ ...survivor, fenceFloor: 0n }, call), {
            kind: 'renewed',
            fence: survivor.fence,
            ttlMs: survivor.ttlMs,
          })
          assert.equal((await hold(seconds[1], claim)).fence, survivor.fence)
          await seconds[0].release(survivor, call)
        }
        for (const store of seconds) assert.ok((await grant(store, 'k')) > (await grant(first, 'k')))
      })

    test('no decision rests on a read that a proxy sends to a stale replica', async (t) => {
      for (const server of [primary, replica]) await server.sql('CREATE DATABASE stale')
      const [writer, lender, reader] = [primary, primary, replica].map((each) => poolOn(t, each, { database: 'stale' }))
      // ProxySQL's usual rules, which ignore comments.
      const isRead = (text: string) => /^(\/\*.*?\*\/ )?SELECT /.test(text) && !/FOR UPDATE$/.test(text)
      lender.pool.on('connection', (connection) => {
        const send = connection.query.bind(connection)
        connection.query = (text, ...rest) => (isRead(text) ? reader.pool.query(text, ...rest) : send(text, ...rest))
      })
      await follow(replica, primary)
      await assertIgnoresReplica(t, {
        direct: storeOn(writer),
        split: {
          pool: storeOn(lender),
          wrapper: storeOn(rowsOnly({ query: (text) => (isRead(text) ? reader : writer).query(text) })),
        },
        freeze: () => promote(replica, primary),
      })
    })

    test('reads that a proxy sends to a replica are not mistaken for promotions', async (t) => {
      for (const server of [primary, replica]) await server.sql('CREATE DATABASE split')
      const [writer, reader] = [primary, replica].map((server) => poolOn(t, server, { database: 'split' }))
      await follow(replica, primary)
      const fence = await nextFence(storeOn(writer))
      await promote(replica, primary)
      const split = storeOn({ query: (text) => (isPlainRead(text) ? reader : writer).query(text) })
      for (let round = 0; round < 3; round++) assert.ok((await nextFence(split)) < fence + 2n ** 32n)
    })

    for (const readOnly of ['ON', 'OFF'])
      test(`reads from the former primary do not hide a promotion: read_only is ${readOnly}`, async (t) => {
        const database = `switched_${readOnly}`.toLowerCase()
        for (const server of [primary, replica]) await server.sql(`CREATE DATABASE ${database}`)
        const [one, two] = [primary, replica].map((server) => poolOn(t, server, { database }))
        await follow(replica, primary)
        const fence = await nextFence(storeOn(one))
        await promote(replica, primary)
        await follow(primary, replica)
        t.after(() => primary.sql('SET GLOBAL read_only = OFF'))
        await primary.sql(`SET GLOBAL read_only = ${readOnly}`)
        const split = storeOn({ query: (text) => (isPlainRead(text) ? one : two).query(text) })
        const first = await nextFence(split)
        if (readOnly === 'ON') assert.ok(first > fence + 2n ** 36n)
        await promote(primary, replica)
        assert.ok((await nextFence(split)) > fence + 2n ** 36n)

        await primary.sql('SET GLOBAL read_only = OFF')
        await assertNewSideWins(storeOn(two), storeOn(one))
      })

    test('the former primary keeps granting, and loses to the promoted replica', async (t) => {
      const [former, promoted] = [primary, replica].map((server) => storeOn(poolOn(t, server)))
      await follow(replica, primary)
      await nextFence(former, 'k')
      await promote(replica, primary)
      await assertNewSideWins(former, promoted)
    })

    describe('with semi-synchronous replication and no replica', async () => {
      const set = (name: string, value: unknown) =>
        `SET GLOBAL rpl_semi_sync_${isMariadb ? 'master' : 'source'}_${name} = ${value}`
      if (!isMariadb) await primary.sql("INSTALL PLUGIN rpl_semi_sync_source SONAME 'semisync_source.so'")
      await primary.sql(set('timeout', 2 ** 32 - 1))
      const standby = {
        setAbsent: (isAbsent: boolean) => primary.sql(set('enabled', Number(isAbsent))),
        countWaiting: async () => {
          const active = "SELECT id FROM information_schema.processlist WHERE user = 'ordinary' AND state RLIKE"
          return (await primary.sql(`${active} 'semi-sync|[Cc]ommit'`)).length
        },
      }

      for (const point of ['AFTER_SYNC', 'AFTER_COMMIT'])
        test(`writes wait for the replica: ${point}`, async (t) => {
          await primary.sql(set('wait_point', point))
          const pool = poolOn(t, primary)
          await assertWritesWait(() => storeOn(pool), standby, 100)
        })

      if (isMariadb)
        test("a user's max_statement_time does not end the wait", async (t) => {
          await primary.sql('ALTER USER ordinary WITH MAX_STATEMENT_TIME 0.3')
          t.after(() => primary.sql('ALTER USER ordinary WITH MAX_STATEMENT_TIME 0'))
          const pool = poolOn(t, primary)
          await assertWritesWait(() => storeOn(pool), standby, 500)
        })

      test('a repeated request does not rely on the unacknowledged grant of the first', async (t) => {
        // In this format, a statement that changes no row is not logged, and so does not wait.
        await primary.sql(set('wait_point', 'AFTER_COMMIT'), "SET GLOBAL binlog_format = 'ROW'")
        const pool = poolOn(t, primary)
        const [earlier, first, claim] = [storeOn(pool), storeOn(pool), claimOf()]
        // The key needs a free row, so it is released only after pruning has ended.
        const held = await hold(earlier, claimOf(claim.key.name))
        await earlier.close()
        await first.release(held, call)
        let overtaking: Promise<unknown> | undefined
        const second = storeOn(
          rowsOnly(pool, async (text) => {
            if (overtaking || !/UPDATE .* SET fence = GREATEST/.test(text)) return text
            await standby.setAbsent(true)
            overtaking = first.acquire(claim, call)
            await until('the first request waits', async () => (await standby.countWaiting()) > 0)
            return text
          }),
        )
        let result: unknown
        const repeated = second.acquire(claim, call).then((outcome) => (result = outcome))
        try {
          await until('both requests wait', async () => result !== undefined || (await standby.countWaiting()) > 1)
          assert.equal(result, undefined)
        } finally {
          await standby.setAbsent(false)
        }
        assert.deepEqual(await repeated, await overtaking)
      })

      test('a store 60 ms away leaves few threads, and then recovers', async (t) => {
        await primary.sql(set('wait_point', 'AFTER_SYNC'))
        const proxy = await tcpProxy({ port: primary.port })
        const pool = poolOn(t, primary, { port: proxy.port })
        t.after(() => proxy.close())
        proxy.delay(30)
        await assertBackendsBounded(storeOn(pool), standby)
      })
    })
  })
}
