/** Logins that are lost, refused or not needed, which 0.9.1 mishandled. Outside CI, it runs too, as a control. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { randomUUID } from 'node:crypto'
import { once } from 'node:events'
import { after, describe, test } from 'node:test'
import { promisify } from 'node:util'
import { Build } from '../../lab/soak/release-grid/build.js'
import { PLAIN } from '../../lab/soak/release-grid/cells.js'
import { tcpProxy } from '../../src/verification/faults/index.js'
import { mysqlDatabase, postgresDatabase } from '../support/checks/table-liveness.js'
import { IS_SAMPLE } from '../support/host/sample.js'
import { loginGate } from '../support/network/login-gate.js'
import { mariadbServer } from '../support/servers/mariadb.js'
import { postgresServer } from '../support/servers/postgres.js'
import { current, releaseOf } from './versions.js'

const faulty = releaseOf('0.9.1')
const [earlier, control, fixed] = [releaseOf('0.9.0'), faulty, current].map((each) => new Build(each))
const [postgres, mariadb] = await Promise.all([postgresServer(), mariadbServer()])
after(() => Promise.all([earlier, control, fixed, postgres, mariadb].map((each) => each.end())))

const URLS = { pg: postgresDatabase(postgres).url(postgres.port), mysql: mysqlDatabase(mariadb).url(mariadb.port) }
for (const [store, url] of Object.entries(URLS)) await fixed.play({ ...PLAIN, store, program: 'script' }, url)

const CALLS = "await Promise.all([leases.run('a', () => 'ran'), leases.inspect('b'), leases.list()])"
/** The release finds the pool full, so the store opens its extra connection. */
const FULL_POOL = `
  const lease = await leases.acquire('a')
  const clients = await Promise.all(Array.from({ length: 10 }, () => pool.connect()))
  await Promise.all(clients.map((each) => each.prepared))
  const free = () => clients.splice(0).forEach((each) => each.release())`
const EXTRA_USED = `${FULL_POOL}; await lease.release(); free()`
const EXTRA_UNUSED = `${FULL_POOL}; pool.on('connect', free); await lease.release()`

const script = (port: number, queries: number, work: string) => `
  import { createLeases } from 'holdfast'
  import { postgresTableStore } from 'holdfast/postgres'
  import pg from 'pg'
  const pool = new pg.Pool(${JSON.stringify({ ...postgres.config, port, connectionTimeoutMillis: 30_000 })})
  const prepare = async (client) => {
    for (let i = 0; i < ${queries}; i++) await client.query("SET TIME ZONE 'UTC'")
  }
  pool.on('connect', (client) => { client.prepared = prepare(client) })
  const leases = createLeases(postgresTableStore(pool), { namespace: '${randomUUID()}', ttlMs: 30_000 })
  await leases.check()
  ${work}
  await leases.close()
  console.log('ending')
  await pool.end()
  // Stands for the rest of the shutdown.
  setTimeout(console.log, 500, 'ended')`

async function runScript(t, version, { queries, work = CALLS, delaysLogins = false }): Promise<string> {
  const proxy = await tcpProxy({ port: postgres.port, latencyMs: delaysLogins ? 1 : 60 })
  t.after(() => proxy.close())
  const gate = await loginGate(t, proxy.port)
  const args = ['--input-type=module', '-e', script(gate.port, queries, work)]
  const running = promisify(execFile)(process.execPath, args, { cwd: version.root, timeout: 60_000 })
  const ending = once(running.child.stdout, 'data')
  let logins = 0
  // All the work then runs on the first connection, and the others are ready only when the pool is ending.
  if (delaysLogins) gate.admit = () => logins++ > 0 && ending
  return (await running).stdout
}

describe("a script exits with 0 although the pool's connect listener is still running", () => {
  for (const [when, settings] of Object.entries({
    'one query on a connection that was not needed': { queries: 1, delaysLogins: true },
    'three queries on a connection that was not needed': { queries: 3, delaysLogins: true },
    '30 queries on a connection that was used': { queries: 30 },
    'six queries on the extra connection': { queries: 6, work: EXTRA_USED },
    'six queries on an extra connection that was not needed': { queries: 6, work: EXTRA_UNUSED },
  }))
    test(when, async (t) => {
      assert.equal(await runScript(t, current, settings), 'ending\nended\n')
      if (!IS_SAMPLE) await assert.rejects(runScript(t, faulty, settings), /Connection terminated/)
    })
})

describe('a holder', { concurrency: true }, () => {
  test("pg: keeps its lease and takes short ones at 60 ms, while the pool's listener runs 70 queries", async () => {
    const { errors } = await fixed.play({ ...PLAIN, pool: 10, listener: 70, rtt: 60, program: 'locks' }, URLS.pg)
    assert.deepEqual([errors.lost, errors.failed], [undefined, undefined])
  })

  for (const [store, url] of Object.entries(URLS)) {
    const play = (cell, ...others) =>
      Promise.all(
        [fixed, ...others, ...(IS_SAMPLE ? [] : [control])].map((each) => each.play({ ...PLAIN, store, ...cell }, url)),
      )

    for (const [when, cell] of Object.entries({
      'one lookup takes 10 s': { fault: 'lost-lookup' },
      'one lookup takes 10 s, at 60 ms': { fault: 'lost-lookup', rtt: 60 },
      'logins are lost for 2 s at a TTL of 5 s': { ttl: 5_000, fault: 'lost-logins', outage: 0.4 },
    }))
      test(`${store}: while idle, keeps its lease after a reset if ${when}`, async () => {
        const [now, before] = await play(cell)
        assert.deepEqual([now.errors, fixed.uncaught], [{}, []])
        if (!IS_SAMPLE) assert.equal(before.lost, 1)
      })

    test(`${store}: if one login is lost and later ones are refused, there are no more than on 0.9.0`, async (t) => {
      const outcomes = await play({ program: 'locks', fault: 'lost-then-refused', outage: 1 }, earlier)
      const [now, limit, before] = outcomes.map(({ logins }) => logins)
      t.diagnostic(`${now} logins, against ${limit} on 0.9.0`)
      assert.equal(outcomes[0].errors.crashed, undefined)
      assert.ok(now <= limit, `${now} against ${limit}`)
      if (!IS_SAMPLE) assert.ok(before > limit, `${before} on 0.9.1`)
    })

    test(`${store}: while busy at 60 ms, keeps its lease through a lost login and 2 s of refusals`, async () => {
      const cell = { ...PLAIN, store, rtt: 60, program: 'locks', fault: 'lost-then-refused', outage: 0.2 }
      const { lost, crashed, closeFailed, errors } = await fixed.play(cell, url)
      assert.deepEqual([lost, crashed, closeFailed], [0, 0, 0], JSON.stringify(errors))
    })
  }
})
