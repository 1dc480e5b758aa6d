/** A schema tool drops holdfast's tables while the application runs. */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import { createPool } from 'mysql2/promise'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { mysqlGuard, postgresGuard } from '../../../src/fencing/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { establishedMariadb } from '../../support/servers/mariadb.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()
const [postgres, mariadb] = await Promise.all([establishedPostgres(), establishedMariadb()])
after(() => Promise.all([postgres.end(), mariadb.end()]))

const SERVERS = {
  postgres: {
    port: postgres.port,
    user: 'postgres',
    sql: (text, database = 'postgres') => postgres.sql(text, { database }),
    tables: { table: 'holdfast.leases, holdfast.lease_fences', session: 'holdfast.fences' },
    records: 'holdfast.lease_records',
    pool: (connectionString) => new pg.Pool({ connectionString }),
    guard: postgresGuard,
  },
  mysql: {
    port: mariadb.port,
    user: 'root',
    sql: (text, database = 'test') => mariadb.sql(`use ${database}`, text),
    tables: { table: 'holdfast_leases, holdfast_pruned_fence', session: 'holdfast_lease_fences' },
    records: 'holdfast_lease_records',
    pool: createPool,
    guard: mysqlGuard,
  },
}
const WAIT = { waitMs: 30_000 }
const CAUSE = /a schema tool.*dropped the lease table/
const tableIn = ({ code, message }) =>
  code === 'HOLDFAST_TABLE_DROPPED' ? /table (\S+) was dropped.*schema tool/.exec(message)[1] : message
let databases = 0

for (const [dialect, server] of Object.entries(SERVERS)) {
  async function newDatabase(t, locks = 'table') {
    const name = `dropped_${databases++}`
    await server.sql(`create database ${name}`)
    const urlAt = (port) => `${dialect}://${server.user}@127.0.0.1:${port}/${name}`
    async function open(options = {}, port = server.port) {
      const dropped = []
      const onWarning = (warning) => dropped.push(tableIn(warning))
      const leases = await connect(`${urlAt(port)}?locks=${locks}`, { ttlMs: 30_000, onWarning, ...options })
      t.after(() => leases.close())
      return { leases, dropped }
    }
    const drop = (tables = server.tables[locks]) => server.sql(`drop table ${tables}`, name)
    return { url: urlAt(server.port), open, drop, first: server.tables[locks].split(',')[0] }
  }

  describe(dialect, () => {
    for (const locks of ['table', 'session'])
      test(`${locks}: creation is silent, and each kind of table warns once when it is dropped`, async (t) => {
        const { open, drop, first } = await newDatabase(t, locks)
        const clients = await Promise.all([open(), open(), open()])
        const start = async ({ leases }, index) => {
          await Promise.all([leases.inspect('k'), leases.history('job'), leases.run('k', WAIT, () => {})])
          await Promise.all([leases.history('job'), leases.once(`job${index}`, { slot: 'a' }, () => {})])
        }
        await Promise.all(clients.map(start))
        assert.deepEqual(
          clients.flatMap(({ dropped }) => dropped),
          [],
        )
        const [{ leases, dropped }, ...others] = clients
        for (const other of others) await other.leases.close()
        // The store may still be pruning. If both its tables went at once, the warning could then name either.
        for (const tables of [first, server.tables[locks]]) {
          await drop(tables)
          assert.equal(await leases.run('k', () => 'done'), 'done')
          assert.deepEqual(dropped, [first])
        }
        await drop(server.records)
        assert.equal((await leases.once('job0', { slot: 'b' }, () => {})).ran, true)
        assert.deepEqual(dropped, [first, server.records])
      })

    test('a holder with a heartbeat thread warns, and its error names the cause', async (t) => {
      const { open, drop, first } = await newDatabase(t)
      const { leases, dropped } = await open({ heartbeat: 'thread' })
      await assert.rejects(
        leases.run('k', WAIT, () => drop()),
        { reason: 'missing', message: CAUSE },
      )
      assert.deepEqual(dropped, [first])
    })

    test('the errors name the cause although a new process has created the tables again', async (t) => {
      const { url, open, drop } = await newDatabase(t)
      const [old, deployed] = [await open(), await open()]
      const env = { HOLDFAST_STORE: `${url}?locks=table` }
      const command = cli.start(['run', '--ttl', '1m', 'cli', '-c', 'echo started; cat'], { env, stdin: 'open' })
      await command.waitForOutput(/started/)
      const token = await (await old.leases.acquire('detached', { life: 'outlives-process' })).detach()
      const held = [await old.leases.acquire('k'), await old.leases.semaphore('s', { limit: 2 }).acquire()]
      await drop()
      await deployed.leases.acquire('k')
      for (const lease of held) await assert.rejects(lease.renew(), CAUSE)
      await assert.rejects(deployed.leases.adopt(token), CAUSE)
      assert.match((await cli.run(['renew', 'detached'], { env: { ...env, HOLDFAST_OWNER: token } })).stderr, CAUSE)
      command.process.stdin.end()
      const { code, stderr } = await command.ended
      assert.equal(code, 76)
      assert.match(stderr, CAUSE)
      assert.doesNotMatch(stderr, /--ttl/)
      assert.deepEqual(deployed.dropped, [])
    })

    test('under steady load at a 60 ms round trip, the work goes on after one warning', async (t) => {
      const { open, drop } = await newDatabase(t)
      const proxy = await tcpProxy({ port: server.port, latencyMs: 60 })
      const { leases, dropped } = await open({}, proxy.port)
      t.after(() => proxy.close())
      const done = [0, 0, 0, 0]
      let isStopped = false
      const callers = done.map(async (_, index) => {
        while (!isStopped)
          await leases.run(`k${index}`, WAIT, () => done[index]++).catch((error) => assert.match(error.message, CAUSE))
      })
      const progress = () => until('every caller has worked', async () => done.every((count) => count >= 3))
      try {
        await progress()
        assert.deepEqual(dropped, [])
        await drop()
        done.fill(0)
        await progress()
      } finally {
        isStopped = true
        await Promise.all(callers)
      }
      assert.equal(dropped.length, 1, dropped.join())
    })

    test('a guard warns once, also if each write creates its own', async (t) => {
      const { url, drop } = await newDatabase(t)
      const pool = server.pool(url)
      t.after(() => pool.end())
      const { mock } = t.mock.method(process, 'emitWarning', () => {})
      const write = (key, options?) => server.guard(pool, options).write({ key, fence: 1n }, () => 'written')
      await Promise.all(['a', 'b', 'c'].map((key) => write(key)))
      await write('a', { table: 'other_fences' })
      assert.equal(mock.callCount(), 0)
      for (const _ of [1, 2]) {
        await drop('holdfast_fences')
        assert.equal(await write('a'), 'written')
        assert.equal(mock.callCount(), 1)
      }
      const [message, { code }] = mock.calls[0].arguments
      assert.match(tableIn({ code, message }), /^\S+holdfast_fences.$/)
    })
  })
}
