/** The table stores replace unanswered logins. A login that is only slow must work as it did before they did so. */
import assert from 'node:assert/strict'
import dns from 'node:dns'
import { after, describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import pg from 'pg'
import { tcpProxy } from '../../src/verification/faults/index.js'
import { mysqlDatabase, postgresDatabase } from '../support/checks/table-liveness.js'
import { cliFixture } from '../support/cli/fixture.js'
import { certificateFor } from '../support/cli/tls.js'
import { IS_SAMPLE } from '../support/host/sample.js'
import { loginGate } from '../support/network/login-gate.js'
import { mariadbServer } from '../support/servers/mariadb.js'
import { pgbouncer } from '../support/servers/pgbouncer.js'
import { postgresServer } from '../support/servers/postgres.js'
import { until } from '../support/waiting/until.js'
import { current, releaseOf } from './versions.js'

const VERSIONS = [releaseOf('0.9.0'), current]
const { certFile, keyFile } = certificateFor(cliFixture().directory, '127.0.0.1')
const [postgres, mariadb] = await Promise.all([
  postgresServer(),
  mariadbServer([`ssl-cert=${certFile}`, `ssl-key=${keyFile}`, 'max-connections=500']),
])
after(() => Promise.all([postgres.end(), mariadb.end()]))

const mysql = mysqlDatabase(mariadb)
const DATABASES = Object.entries({ PostgreSQL: postgresDatabase(postgres), MySQL: mysql })
const WAIT = { waitMs: 60_000 }
let namespaces = 0
const settings = () => ({ namespace: `logins ${namespaces++}`, waitForStore: true, onWarning() {} })
const open = async (version, url, options) =>
  (await version.load('./connect')).connect(url, { ...settings(), ...options })
const assertRuns = async (leases) => assert.equal(await leases.run('k', WAIT, () => 'ran'), 'ran')

for (const [, { url, port }] of DATABASES) {
  await using leases = await open(current, url(port))
  await assertRuns(leases)
}

const { lookup } = dns
const lookups = new Map<string, number>()
dns.lookup = (host, ...args) => {
  if (!host.endsWith('.slow.invalid')) return lookup(host, ...args)
  lookups.set(host, (lookups.get(host) ?? 0) + 1)
  setTimeout(() => lookup('127.0.0.1', ...args), 5_000)
}

/** Freezes the server as one client sees it, and counts the logins that the client does not complete. */
async function abandonedLogins(t, version, seconds: number, sharesPool: boolean): Promise<number> {
  const gate = await loginGate(t, mariadb.port)
  const pool = sharesPool ? mariadb.pool({ port: gate.port }) : undefined
  t.after(() => pool?.end().catch(() => {}))
  await using leases = pool
    ? (await version.load('.')).createLeases((await version.load('./mysql')).mysqlTableStore(pool), settings())
    : await open(version, mysql.url(gate.port))
  const lease = await leases.acquire('held', WAIT)
  let calls = 0
  const load = setInterval(() => leases.tryRun(`short ${calls++}`, () => {}).catch(() => {}), 500)
  await sleep(2_000)
  const thawed = sleep(seconds * 1_000)
  gate.admit = () => thawed
  gate.silence()
  await thawed
  clearInterval(load)
  await assertRuns(leases)
  await lease.release().catch(() => {})
  return gate.abandoned
}

describe('side by side', { concurrency: true }, () => {
  for (const seconds of IS_SAMPLE ? [10, 30] : [10, 30, 120])
    for (const sharesPool of [false, true])
      test(`MySQL frozen for ${seconds} s${sharesPool ? ', shared pool' : ''}: no more abandoned logins`, async (t) => {
        const [old, now] = await Promise.all(VERSIONS.map((each) => abandonedLogins(t, each, seconds, sharesPool)))
        t.diagnostic(`abandoned ${old} before, and ${now} now`)
        assert.ok(now <= old, `${now} against ${old}`)
      })

  for (const version of VERSIONS) {
    for (const [name, { url, port }] of DATABASES) {
      test(`${version.name}, ${name}: a database that takes 20 s to wake up`, async (t) => {
        const gate = await loginGate(t, port)
        const awake = sleep(20_000)
        gate.admit = () => awake
        await using leases = await open(version, `${url(gate.port)}&connect-timeout=30s`, { ttlMs: 30_000 })
        assert.equal((await leases.tryRun('k', () => {})).ran, true)
      })

      test(`${version.name}, ${name}: every login takes 6 s after a restart`, async (t) => {
        const gate = await loginGate(t, port)
        await using leases = await open(version, url(gate.port))
        await assertRuns(leases)
        gate.admit = () => sleep(6_000)
        gate.cut()
        await assertRuns(leases)
      })

      test(`${version.name}, ${name}: a slow lookup of the name is not repeated for the same request`, async () => {
        const host = `${version.name}.${name}.slow.invalid`.toLowerCase()
        const options = { ttlMs: 60_000, callTimeoutMs: 20_000 }
        await using leases = await open(version, url(port).replace('127.0.0.1', host), options)
        assert.equal(await leases.inspect('k'), null)
        assert.equal(lookups.get(host), 1)
      })
    }

    test(`${version.name}: on a mysql2 pool, slow logins spoil neither a hook, a late release nor end()`, async (t) => {
      const gate = await loginGate(t, mariadb.port)
      const pool = mariadb.pool({ port: gate.port, connectTimeout: 30_000 })
      const hooks: Promise<unknown>[] = []
      const prepare = (connection) => connection.query('SET @a = 1').then(() => connection.query('SET @b = 1'))
      pool.pool.on('connection', (each) => hooks.push(prepare(each.promise()).then(() => 'ok', String)))
      const options = { ...settings(), ttlMs: 600_000, callTimeoutMs: 1_500 }
      const store = (await version.load('./mysql')).mysqlTableStore(pool)
      const leases = (await version.load('.')).createLeases(store, options)
      const lease = await leases.acquire('k', WAIT)
      await sleep(3_000)
      await Promise.all(hooks)
      gate.admit = () => sleep(7_000)
      gate.cut()
      await lease.release().catch(() => {})
      await leases.close()
      await using successor = await open(version, mysql.url(mariadb.port), options)
      await assertRuns(successor)
      await until('every login has reached the server', async () => gate.waiting.size === 0)
      await sleep(3_000)
      assert.deepEqual(new Set(await Promise.all(hooks)), new Set(['ok']))
      await pool.end()
      assert.equal(gate.abandoned, 0)
    })

    test(`${version.name}: MySQL with TLS at 150 ms`, async (t) => {
      const proxy = await tcpProxy({ port: mariadb.port, latencyMs: 150 })
      t.after(() => proxy.close())
      await using leases = await open(version, `${mysql.url(proxy.port)}&ssl=encrypt`)
      await assertRuns(leases)
      proxy.cut()
      await assertRuns(leases)
    })

    test(`${version.name}: a PgBouncer that is full for 8 s`, async (t) => {
      const pooler = await pgbouncer(postgres, 'transaction', 1)
      t.after(() => pooler.end())
      const hog = new pg.Client({ ...postgres.database.config, port: pooler.port })
      await hog.connect()
      await hog.query('begin')
      await using leases = await open(version, postgresDatabase(postgres).url(pooler.port))
      await Promise.all([assertRuns(leases), sleep(8_000).then(() => hog.end())])
    })
  }
})

test('a process whose event loop turns only four times a second logs in again, and keeps its lease', async (t) => {
  const start = async (version, { url, port }) => {
    const gate = await loginGate(t, port)
    const leases = await open(version, url(gate.port), { ttlMs: 60_000, callTimeoutMs: 20_000 })
    return { gate, leases, lease: await leases.acquire('held', WAIT) }
  }
  const clients = await Promise.all(VERSIONS.flatMap((version) => DATABASES.map(([, each]) => start(version, each))))
  const overload = setInterval(() => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 250))
  const recover = async ({ gate, leases, lease }) => {
    await using _closed = leases
    gate.cut()
    await assertRuns(leases)
    await lease.renew()
    assert.equal(lease.held, true)
    await lease.release()
  }
  await Promise.all(clients.map(recover)).finally(() => clearInterval(overload))
})
