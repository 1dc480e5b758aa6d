/** What the table stores hold on to while their server is silent for a long time. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { after, describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { queryObjects } from 'node:v8'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { beginFailover } from '../../support/checks/silent-failover.js'
import { mysqlDatabase, postgresDatabase } from '../../support/checks/table-liveness.js'
import { IS_SAMPLE } from '../../support/host/sample.js'
import { loginGate, NEVER } from '../../support/network/login-gate.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

const [postgres, mariadb] = await Promise.all([postgresServer(), mariadbServer()])
after(() => Promise.all([postgres.end(), mariadb.end()]))

const DATABASES = Object.entries({
  PostgreSQL: {
    ...postgresDatabase(postgres),
    createStore: postgresTableStore,
    createPool: (port) => new pg.Pool({ ...postgres.database.config, port }).on('error', () => {}),
    sizeOf: (pool) => pool.totalCount,
  },
  MySQL: {
    ...mysqlDatabase(mariadb),
    createStore: mysqlTableStore,
    createPool: (port, options) => mariadb.pool({ port, ...options }),
    sizeOf: ({ pool }) => pool._allConnections.length,
  },
})
const WAIT = { waitMs: 60_000 }
let namespaces = 0

async function open(t, database, port, pool) {
  const warnings: string[] = []
  const onWarning = ({ code, message }) => void warnings.push(`${code}: ${message}`)
  const options = { namespace: `outage ${namespaces++}`, waitForStore: true, onWarning }
  const leases = pool ? createLeases(database.createStore(pool), options) : await connect(database.url(port), options)
  t.after(() => leases.close().finally(() => pool?.end().catch(() => {})))
  await leases.run('warm-up', WAIT, () => {})
  return { leases, warnings }
}

async function openDistant(t, database, sharesPool: boolean) {
  const proxy = await tcpProxy({ port: database.port, latencyMs: 60 })
  const pool = sharesPool ? database.createPool(proxy.port) : undefined
  t.after(() => proxy.close())
  return { ...(await open(t, database, proxy.port, pool)), proxy, pool }
}

describe('side by side', { concurrency: true }, () => {
  for (const [name, database] of DATABASES) {
    test(`${name}: an election keeps to half of the application's pool, and leads again afterwards`, async (t) => {
      const { leases, warnings, proxy, pool } = await openDistant(t, database, true)
      let terms = 0
      leases.elect('leader', ({ signal }) => {
        terms++
        return once(signal, 'abort')
      })
      await until('the first term', async () => terms > 0)
      const end = beginFailover(proxy)
      let most = 0
      for (let ms = 0; ms < (IS_SAMPLE ? 25_000 : 90_000); ms += await sleep(50, 50))
        most = Math.max(most, database.sizeOf(pool))
      const before = terms
      end()
      assert.ok(most <= 5, `the store had ${most} connections`)
      await pool.query('SELECT 1')
      await until('the next term', async () => terms > before)
      await leases.close()
      assert.match(warnings.join('\n'), /HOLDFAST_STORE_FAILING: .*the server is not answering/)
      assert.doesNotMatch(warnings.join('\n'), /pool|transaction/i)
    })

    test(`${name}: the application's unanswered logins stay open while the store replaces its own`, async (t) => {
      const gate = await loginGate(t, database.port)
      const pool = database.createPool(gate.port, { connectTimeout: 0 })
      const { leases } = await open(t, database, gate.port, pool)
      let answer = () => {}
      const answered = new Promise<void>((resolve) => {
        answer = resolve
      })
      gate.admit = () => answered
      gate.cut()
      await until('the pool has noticed', async () => database.sizeOf(pool) <= gate.waiting.size)
      const first = pool.query('SELECT 1')
      const run = leases.run('k', WAIT, () => {})
      const queries = Promise.all([first, ...[0, 1_000].map((ms) => sleep(ms).then(() => pool.query('SELECT 1')))])
      await sleep(6_000)
      gate.admit = () => {}
      await run
      await sleep(2_000)
      answer()
      assert.equal((await queries).length, 3)
    })

    test(`${name}: a process that never calls close() exits although the outage lasts`, async (t) => {
      const gate = await loginGate(t, database.port)
      const program = `
        const { connect } = await import(process.argv[1])
        const leases = await connect(process.argv[2], { ttlMs: 3_600_000, callTimeoutMs: 1_000, waitForStore: true })
        const lease = await leases.acquire('exits', { waitMs: 60_000 })
        console.log('held')
        for await (const _ of process.stdin);
        await lease.release().catch(() => {})`
      const module = new URL('../../../src/connect/index.js', import.meta.url).href
      const args = ['--input-type=module', '-e', program, module, `${database.url(gate.port)}&connect-timeout=4s`]
      const child = execFile(process.execPath, args, { timeout: 90_000 })
      await once(child.stdout, 'data')
      gate.admit = () => NEVER
      gate.silence()
      child.stdin.end()
      assert.deepEqual(await once(child, 'exit'), [0, null])
    })
  }
})

test('failed calls are forgotten and never sent, but a real lease is still released', async (t) => {
  const setups = DATABASES.flatMap(([, database]) => [false, true].map((shares) => openDistant(t, database, shares)))
  const clients = await Promise.all(setups)
  const held = await Promise.all(clients.map(({ leases }) => leases.acquire('real', { ...WAIT, ttlMs: 600_000 })))
  const ends = clients.map(({ proxy }) => beginFailover(proxy))
  let calls = 0
  /** Returns the number of promises that remain when the calls have failed. */
  const failCalls = async () => {
    const failures = []
    for (let round = 0; round < 110; round++, await sleep(100))
      for (const { leases } of [...clients, ...clients])
        failures.push(assert.rejects(leases.acquire(`lost ${calls++}`, { waitMs: 1_000 })))
    await Promise.all(failures.splice(0))
    return queryObjects(Promise, { format: 'count' })
  }
  await failCalls()
  const released = Promise.allSettled(held.map((lease) => lease.release()))
  const [before, callsBefore] = [await failCalls(), calls]
  await failCalls()
  const perCall = ((await failCalls()) - before) / (calls - callsBefore)
  t.diagnostic(`${perCall.toFixed(1)} promises remain for each call`)
  await released
  for (const end of ends) end()
  assert.ok(perCall < 5, `${perCall} promises remain for each call`)
  for (const { leases } of clients) {
    await leases.run('real', WAIT, () => {})
    for await (const { key } of leases.list('lost')) assert.fail(`${key} was requested after its call`)
  }
})
