/** PGlite's socket server, which gives all of its clients the same session. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { after, test } from 'node:test'
import pg from 'pg'
import { freePort } from '../../lab/torture/servers/ports.js'
import { connect } from '../../src/connect/index.js'
import { cliFixture } from '../support/cli/fixture.js'
import { installTools } from '../support/host/packaging.js'

const load = createRequire(await installTools('pglite'))
const cli = cliFixture()
const db = await load('@electric-sql/pglite').PGlite.create()
const port = await freePort()
const { PGLiteSocketServer } = load('@electric-sql/pglite-socket')
const server = new PGLiteSocketServer({ db, host: '127.0.0.1', port, maxConnections: 20 })
await server.start()
const url = `postgres://postgres@127.0.0.1:${port}/postgres`
const application = new pg.Client(url)
await application.connect()
after(async () => {
  await application.end()
  await server.stop()
  await db.close()
})

const settings = async () => (await application.query('select name, setting from pg_settings order by name')).rows
const original = await settings()
const options = { ttlMs: 30_000, onWarning() {} }

test("the table store excludes a second client, and leaves the application's settings alone", async () => {
  const open = () => connect(`${url}?locks=table&trust-restart=yes`, options)
  await using first = await open()
  await using second = await open()
  await first.check()
  const fence = await first.run('invoices', { waitMs: 60_000 }, async (lease) => {
    assert.equal(await second.tryAcquire('invoices'), null)
    return lease.fence
  })
  assert.ok((await second.run('invoices', { waitMs: 60_000 }, (lease) => lease.fence)) > fence)
  assert.deepEqual(await settings(), original)
})

for (const query of ['&locks=session', '&pooler=session', '&fencing=none'])
  test(`session locks are refused before any setting changes: trust-restart=yes${query}`, async () => {
    const store = `${url}?trust-restart=yes${query}`
    const refusal = { code: 'ERR_LEASE_UNSAFE', message: /is PGlite.*the lease table/ }
    await using leases = await connect(store, options)
    await assert.rejects(leases.check(), refusal)
    await assert.rejects(
      leases.run('invoices', { waitMs: 60_000 }, () => assert.fail('the lock was granted')),
      refusal,
    )
    await assert.rejects(leases.inspect('invoices'), refusal)
    assert.match((await cli.run(['doctor', '--store', store])).stdout.replace(/\s+/g, ' '), refusal.message)
    assert.deepEqual(await settings(), original)
  })
