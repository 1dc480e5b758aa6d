/** Running jobs on a table store whose pool the application has filled, 60 ms from the server. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, describe, type TestContext, test } from 'node:test'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { createLeases } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { mysqlTableStore } from '../../../src/stores/mysql.js'
import { postgresTableStore } from '../../../src/stores/postgres.js'
import { deferred } from '../../../src/util/async.js'
import { routingProxy } from '../../../src/verification/faults/tcp-proxy.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { postgresServer } from '../../support/servers/postgres.js'
import { until } from '../../support/waiting/until.js'

const [postgres, mariadb] = await Promise.all([postgresServer(), mariadbServer()])
after(() => Promise.all([postgres.end(), mariadb.end()]))

const SIZE = 4
const LIMIT_MS = 40_000
const DATABASES = {
  pg: {
    server: postgres,
    open(port: number, environment) {
      const pool = new pg.Pool({ ...postgres.database.config, port, max: SIZE }).on('error', () => {})
      return { pool, store: postgresTableStore(pool, { environment }), borrow: () => pool.connect() }
    },
  },
  mysql2: {
    server: mariadb,
    open(port: number, environment) {
      const pool = mariadb.pool({ port, connectionLimit: SIZE })
      return { pool, store: mysqlTableStore(pool, { environment }), borrow: () => pool.getConnection() }
    },
  },
}
let namespaces = 0

async function start(t: TestContext, { server, open }) {
  const system = systemEnvironment()
  let skippedMs = 0
  const clock = {
    now: () => system.clock.now() + skippedMs,
    wall: () => system.clock.wall(),
    timer: (...args) => system.clock.timer(...args),
  }
  const proxy = await routingProxy(system.clock, (link) => link.route({ host: '127.0.0.1', port: server.port }), 60)
  const { pool, store, borrow } = open(proxy.port, { ...system, clock })
  const options = { namespace: `jobs_${++namespaces}`, ttlMs: 30_000, waitForStore: true, onWarning() {} }
  const leases = createLeases(store, { ...options, renewEveryMs: 1_000 })
  const operator = await connect(`${server.database.url}?locks=table`, options)
  const borrowed: { release(): void }[] = []
  const ended = deferred()
  t.after(async () => {
    ended.resolve()
    for (const connection of borrowed) connection.release()
    await Promise.all([leases.close(), operator.close()])
    await pool.end()
    await proxy.close()
  })
  // The first calls create the tables and the connections, and once() does not wait.
  await operator.run('first', { waitMs: LIMIT_MS }, () => operator.once('job 0', { slot: 'first' }, () => {}))
  await Promise.all([...'abcd'].map((key) => leases.run(key, { waitMs: LIMIT_MS }, () => {})))
  return {
    leases,
    operator,
    ended,
    fill: async () => void borrowed.push(...(await Promise.all(Array.from({ length: SIZE }, () => borrow())))),
    /** The store repeats its check of the server after 30 s. */
    outdateServerCheck: () => {
      skippedMs += 31_000
    },
    outcomeOf: async (key: string) => (await operator.history(key))?.runs[0]?.outcome,
  }
}

describe('a full pool', { concurrency: true }, () => {
  for (const [name, database] of Object.entries(DATABASES)) {
    for (const key of ['job', 'long'.repeat(255)])
      test(`${name}: a stop reaches the run of a key of ${key.length} bytes, and its end is recorded`, async (t) => {
        const { leases, operator, ended, fill, outdateServerCheck, outcomeOf } = await start(t, database)
        const filled = deferred()
        const run = leases.once(key, { slot: 'today' }, async ({ signal }) => {
          await fill()
          outdateServerCheck()
          filled.resolve()
          await Promise.race([once(signal, 'abort'), ended.promise])
        })
        const stopped = assert.rejects(run, /was stopped by/)
        await filled.promise
        await until('the start is recorded', async () => (await outcomeOf(key)) === 'running')
        assert.equal((await operator.stopJob(key, { waitMs: LIMIT_MS })).outcome, 'stopped')
        await stopped
      })

    test(`${name}: the times that a running job skips are not overdue`, async (t) => {
      const { leases, operator, ended, fill } = await start(t, database)
      const filled = deferred()
      const options = { cron: '*/2 * * * * *', skipWhileRunning: true, maxHoldMs: 600_000 }
      const job = schedule(leases, 'job', options, () =>
        fill()
          .then(filled.resolve)
          .then(() => ended.promise),
      )
      await filled.promise
      const filledAt = Date.now()
      const hasMovedOn = async () => {
        const { nextRunAt, state } = await operator.history('job')
        return +nextRunAt > filledAt + 5_000 && state === 'running'
      }
      await until('later times have been skipped', hasMovedOn, LIMIT_MS).finally(() => {
        ended.resolve()
        return job.stop()
      })
    })

    test(`${name}: other acquisitions, listings and other jobs' records still wait for the pool`, async (t) => {
      const { leases, fill } = await start(t, database)
      await leases.once('job', { slot: 'today' }, async () => {
        await fill()
        const calls = [leases.acquire('other', { waitMs: 500 }), leases.history('other'), leases.jobs().next()]
        await Promise.all(calls.map((call) => assert.rejects(call, /connection pool is exhausted/)))
      })
    })
  }
})

describe('200 running jobs on a full pool', { concurrency: true }, () => {
  for (const [name, database] of Object.entries(DATABASES))
    test(`${name}: no lease is lost while they are stopped or succeed, and each end is recorded`, async (t) => {
      const { leases, operator, ended, fill } = await start(t, database)
      const keys = Array.from({ length: 200 }, (_, i) => `job ${i}`)
      const renewals = new Map<string, number>()
      const losses: string[] = []
      leases.observe(({ type, key }) => {
        if (type === 'renewed') renewals.set(key, (renewals.get(key) ?? 0) + 1)
        if (type === 'lost') losses.push(key)
      })
      const runs = keys.map((key) =>
        leases
          .once(key, { slot: 'today' }, ({ signal }) => Promise.race([once(signal, 'abort'), ended.promise]))
          .then(({ ran }) => ran, String),
      )
      const count = async (outcome: string) => {
        let found = 0
        for await (const { runs } of operator.jobs())
          if (runs[0].slot === 'today' && runs[0].outcome === outcome) found++
        return found
      }
      await until('all are running', async () => (await count('running')) === 200, LIMIT_MS)
      await fill()
      renewals.clear()
      await Promise.all(keys.slice(0, 20).map((key) => operator.stopJob(key)))
      await until('20 have stopped', async () => (await count('failed')) === 20, LIMIT_MS)
      await until('the others are renewed', async () => keys.slice(20).every((key) => renewals.get(key) >= 4), LIMIT_MS)
      ended.resolve()
      const results = await Promise.all(runs)
      for (const result of results.slice(0, 20)) assert.match(result, /was stopped by/)
      assert.deepEqual([new Set(results.slice(20)), losses], [new Set([true]), []])
      await until('the successes are recorded', async () => (await count('succeeded')) === 180, LIMIT_MS)
    })
})
