/** The README's lock on workerd, the runtime of Cloudflare Workers. Its configuration lets it reach only 127.0.0.1. */
import assert from 'node:assert/strict'
import { mkdtempSync, rmSync } from 'node:fs'
import { createRequire } from 'node:module'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { build } from 'esbuild'
import { freePort } from '../../../lab/torture/servers/ports.js'
import { connect } from '../../../src/connect/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { installTools, ROOT, writeFiles } from '../../support/host/packaging.js'
import { establishedMysql } from '../../support/servers/mariadb.js'
import { establishedPostgres } from '../../support/servers/postgres.js'
import { establishedRedis } from '../../support/servers/redis.js'
import { allowBothKinds } from '../../support/sql-session/both-kinds.js'
import { until } from '../../support/waiting/until.js'
import { FAILED_WORK, FAILED_WORK_RESULT } from './failed-work.js'

const workerd = createRequire(await installTools('workerd'))('workerd')
const cli = cliFixture()
const [redis, postgres, mysql] = await Promise.all([
  establishedRedis(),
  establishedPostgres(),
  establishedMysql('mysql8'),
])
const directory = mkdtempSync(join(tmpdir(), 'holdfast-workers-'))
after(async () => {
  await Promise.all([redis.end(), postgres.end(), mysql.end()])
  rmSync(directory, { recursive: true, force: true })
})

/** Holds the lock until the heartbeat has renewed it, and until a rival on Node.js has tried to take it. */
const WORKER = `
import { connect, registerDrivers } from 'holdfast/connect'
import * as ioredis from 'ioredis'
import * as mysql2 from 'mysql2'
import manifest from 'mysql2/package.json'
import * as pg from 'pg'

registerDrivers({ ioredis, mysql2, 'mysql2/package.json': manifest, pg })
let step = 'idle'

async function sendInvoices(url) {
  const leases = await connect(url)
  let renewals = 0
  leases.observe(({ type }) => type === 'renewed' && renewals++)
  const fence = await leases.run('invoices', { waitMs: 60_000 }, async (lease) => {
    for (step = 'holding'; step === 'holding' || renewals === 0; lease.signal.throwIfAborted()) await scheduler.wait(50)
    return lease.fence
  })
  await leases.close()
  return String(fence)
}

${FAILED_WORK}

export default {
  async fetch(request) {
    const { pathname, searchParams } = new URL(request.url)
    if (pathname === '/finish') step = 'idle'
    if (pathname === '/fail') {
      const leases = await connect(searchParams.get('store'))
      return new Response(await failWork(leases).catch((error) => error.stack).finally(() => leases.close()))
    }
    if (pathname !== '/lock') return new Response(step)
    return new Response(await sendInvoices(searchParams.get('store')).catch((error) => error.stack))
  },
}`

await build({
  stdin: { contents: WORKER, resolveDir: ROOT },
  outfile: join(directory, 'worker.js'),
  bundle: true,
  format: 'esm',
  platform: 'node',
  conditions: ['workerd', 'worker', 'browser'],
  external: ['cloudflare:*'],
  // Wrangler also lets the drivers require the built-in modules.
  banner: { js: "import { createRequire } from 'node:module'; const require = createRequire('/')" },
  logLevel: 'error',
})

const port = await freePort()
writeFiles(directory, {
  'config.capnp': `using Workerd = import "/workerd/workerd.capnp";
    const config :Workerd.Config = (
      services = [
        (name = "main", worker = (
          modules = [(name = "worker.js", esModule = embed "worker.js")],
          compatibilityDate = "${workerd.compatibilityDate}",
          compatibilityFlags = ["nodejs_compat"],
        )),
        # This replaces the default service for all outgoing connections.
        (name = "internet", network = (allow = ["127.0.0.1/32"])),
      ],
      sockets = [(name = "http", address = "127.0.0.1:${port}", http = (), service = "main")],
    );`,
})
const get = async (path: string) => (await fetch(`http://127.0.0.1:${port}${path}`)).text()

await mysql.sql("CREATE USER worker IDENTIFIED BY 'secret'", 'GRANT ALL ON test.* TO worker')
await Promise.all([allowBothKinds(postgres), allowBothKinds(mysql)])
const mysqlUrl = `mysql://worker:secret@127.0.0.1:${mysql.port}/test`
const STORES = {
  Redis: `redis://127.0.0.1:${redis.port}`,
  'PostgreSQL table': `${postgres.database.url}?locks=table`,
  'PostgreSQL session locks': `${postgres.database.url}?locks=session`,
  'MySQL table': `${mysqlUrl}?locks=table`,
  'MySQL session locks': `${mysqlUrl}?locks=session`,
}

test("the README's lock on workerd", async (t) => {
  const runtime = cli.spawn(workerd.default, ['serve', join(directory, 'config.capnp')])
  t.after(async () => {
    runtime.process.kill('SIGKILL')
    await runtime.ended
  })
  await until('workerd answers', () => get('/').then(Boolean), 60_000)

  await t.test('work that throws aborts its signal, whose listeners this runtime still calls', async () => {
    const outcomes = JSON.parse(await get(`/fail?store=${encodeURIComponent(redis.url())}`))
    assert.deepEqual(outcomes, { ...FAILED_WORK_RESULT, heard: ['capture', 'listener'], running: 'aborted' })
  })

  for (const [name, url] of Object.entries(STORES))
    await t.test(`${name}: each request renews the lock, excludes a rival, and releases it`, async () => {
      await using rival = await connect(url, { ttlMs: 30_000, onWarning() {} })
      let highest = 0n
      for (let request = 0; request < 2; request++) {
        let answer: string | undefined
        const answered = get(`/lock?store=${encodeURIComponent(url)}`).then((text) => (answer = text))
        await until(
          'the worker has the lock',
          async () => answer !== undefined || (await get('/')) === 'holding',
          90_000,
        )
        assert.equal(answer, undefined, `${answer}\n${runtime.stderr()}`)
        assert.equal(await rival.tryAcquire('invoices'), null)
        await get('/finish')
        assert.match(await answered, /^\d+$/)
        const fence = BigInt(await answered)
        assert.ok(fence > highest)
        highest = await rival.run('invoices', { waitMs: 5_000 }, (lease) => lease.fence)
        assert.ok(highest > fence)
      }
    })
})
