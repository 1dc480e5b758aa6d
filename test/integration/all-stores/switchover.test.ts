/** A planned switchover: the old primary becomes read-only and keeps its connections, and then the address moves. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../../src/connect/index.js'
import { createLeases, type Leases } from '../../../src/index.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { relay } from '../../support/network/relay.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer, postgresStandby } from '../../support/servers/postgres.js'
import { redisServer } from '../../support/servers/redis.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'
import { until } from '../../support/waiting/until.js'

const OPTIONS = { ttlMs: 30_000, onWarning() {} }
const MODES = [{}, { heartbeat: 'thread' }] as const
const work = () => 'done'

/** Gives two servers one address, at a round trip of 60 ms. Only new connections follow `move()`. */
async function deploy(t: TestContext, old, next) {
  let target = old
  const router = await relay(
    () => target.port,
    (chunk, client) => client.write(chunk),
  )
  const proxy = await tcpProxy({ port: router.port })
  proxy.delay(30)
  const clients: Leases[] = []
  t.after(async () => {
    await Promise.allSettled(clients.map((leases) => leases.close()))
    await proxy.close()
    router.close()
    await Promise.all([old.end(), next.end()])
  })
  const checked = async (leases: Leases) => {
    clients.push(leases)
    await leases.check()
    return leases
  }
  const open = (url: string) =>
    Promise.all(MODES.map(async (mode) => checked(await connect(url, { ...OPTIONS, ...mode }))))
  const move = (server = next) => {
    target = server
  }
  return { port: proxy.port, cut: router.cut, checked, open, move }
}

let keys = 0

/** The later calls begin while the first is finding out about the switchover. */
async function assertJobsRun(leases: Leases): Promise<void> {
  const once = async () => (await leases.once(`job ${keys++}`, { slot: 'today' }, work)).value
  const tryRun = async () => (await leases.tryRun(`key ${keys++}`, work)).value
  const results = await Promise.all([once, tryRun, once, tryRun].map((call, n) => sleep(n * 25).then(call)))
  assert.deepEqual(results, ['done', 'done', 'done', 'done'])
}

describe('a switchover', { concurrency: true }, () => {
  test('Redis: calls that do not wait reach the new master', async (t) => {
    const [old, next] = await Promise.all([1, 2].map(() => redisServer({ args: ['--repl-diskless-sync-delay', '0'] })))
    const { port, open, move } = await deploy(t, old, next)
    const follows = async (server) => /master_link_status:up/.test(await server.send('INFO', 'replication'))
    await next.send('REPLICAOF', '127.0.0.1', String(old.port))
    await until('the replica is online', async () => /state=online/.test(await old.send('INFO', 'replication')))
    const clients = await open(`redis://127.0.0.1:${port}?trust-restart=yes`)
    await old.send('FAILOVER')
    await until('the roles have changed', () => follows(old))
    move()
    await Promise.all(clients.map(assertJobsRun))
  })

  test('MySQL table: calls that do not wait reach the new primary, however many connections are stale', async (t) => {
    const settingsOf = (id: number) => [`server-id=${id}`, 'log-bin=binlog', 'sync-binlog=1']
    const [old, next] = await Promise.all([1, 2].map((id) => mariadbServer(settingsOf(id))))
    const { port, checked, open, move } = await deploy(t, old, next)
    const source = `MASTER_HOST = '127.0.0.1', MASTER_PORT = ${old.port}, MASTER_USER = 'root'`
    await old.sql('RESET MASTER', "CREATE USER plain@'127.0.0.1'", "GRANT ALL ON test.* TO plain@'127.0.0.1'")
    await next.sql(`CHANGE MASTER TO ${source}`, 'START REPLICA')
    const clients = await open(`mysql://plain@127.0.0.1:${port}/test?locks=table`)
    const pool = old.pool({ port, user: 'plain', connectionLimit: 10 })
    t.after(() => pool.end().catch(() => {}))
    const pooled = await checked(createLeases(mysqlTableStore(pool), OPTIONS))
    await Promise.all(clients.map(assertJobsRun))
    const connections = await Promise.all(Array.from({ length: 8 }, () => pool.getConnection()))
    for (const connection of connections.splice(4)) connection.release()

    await old.sql('SET GLOBAL read_only = 1', 'CREATE DATABASE marker')
    await until('the replica has caught up', async () => (await next.sql('SHOW DATABASES')).includes('marker'))
    await next.sql('STOP REPLICA', 'RESET REPLICA ALL')
    move()
    await Promise.all([...clients, pooled].map(assertJobsRun))
    // These were busy when the store closed the idle ones.
    for (const connection of connections) connection.release()
    assert.equal((await pooled.tryRun('later', work)).value, 'done')
  })

  test('PostgreSQL: after check(), a first call with a finite waitMs outwaits a standby', async (t) => {
    const primary = await postgresServer()
    await allowBothKinds(primary)
    const { port, cut, open, move } = await deploy(t, primary, await postgresStandby(primary))
    const url = primary.url().replace(`:${primary.port}`, `:${port}`)
    const clients = await Promise.all(
      ['locks=table', 'locks=session&trust-restart=yes'].map((query) => open(`${url}?${query}`)),
    )
    move()
    cut()
    const refused = new Set<Leases>()
    const runs = clients.flat().map(async (leases) => {
      await assert.rejects(leases.run('unlimited', work), { code: /ERR_LEASE_(?:UNSAFE|UNAVAILABLE)/ })
      leases.observe(({ error }) => {
        if (/standby/.test(error?.message) && refused.add(leases).size === runs.length) move(primary)
      })
      assert.equal(await leases.run(`key ${keys++}`, { waitMs: 60_000 }, work), 'done')
    })
    await Promise.all(runs)
  })
})
