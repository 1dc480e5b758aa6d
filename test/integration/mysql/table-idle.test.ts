/** With `connect-timeout`, the table's own pool closes idle connections, so that a serverless database can pause. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import mysql from 'mysql2'
import { connect } from '../../../src/connect/index.js'
import { sleep, systemEnvironment } from '../../../src/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { certificateFor } from '../../support/cli/tls.js'
import { mariadbServer } from '../../support/servers/mariadb.js'
import { until } from '../../support/waiting/until.js'

const { certFile, keyFile } = certificateFor(cliFixture().directory, '127.0.0.1')

const { clock } = systemEnvironment()
const realNow = clock.now.bind(clock)
let skippedMs = 0
clock.now = () => realNow() + skippedMs

/** Moves holdfast's clock ahead, and runs the timers that have become due. */
async function skip(ms: number): Promise<void> {
  const fired = sleep(clock, 1, { keepAlive: true })
  skippedMs += ms
  await fired
}

test('idle connections log out after three minutes, and tryRun() then works at 100 ms with TLS', async (t) => {
  const server = await mariadbServer([`ssl-cert=${certFile}`, `ssl-key=${keyFile}`])
  const admin = server.pool({ connectionLimit: 1 })
  const proxy = await tcpProxy({ port: server.port })
  t.after(() => Promise.all([admin.end(), proxy.close()]).finally(() => server.end()))
  const rows = async (text: string) => (await admin.query(text))[0] as unknown[]
  const sessions = () => rows("SELECT id FROM information_schema.processlist WHERE user = 'app'")
  const abortedClients = () => rows("SHOW GLOBAL STATUS LIKE 'Aborted_clients'")

  const url = `mysql://app@127.0.0.1:${proxy.port}/test?locks=table&trust-restart=yes&ssl=verify&ssl-ca=${certFile}`
  await using leases = await connect(`${url}&connect-timeout=30s`, {
    ttlMs: 30_000,
    waitForStore: true,
    onWarning() {},
  })
  await Promise.all(['a', 'b', 'c'].map((key) => leases.run(key, () => {})))
  // Each use starts the three minutes again.
  for (let round = 0; round < 2; round++) {
    await leases.inspect('a')
    await sleep(clock, 200)
    await skip(170_000)
    await sleep(clock, 200)
    assert.notDeepEqual(await sessions(), [])
  }

  const aborted = await abortedClients()
  await skip(10_000)
  await until('every connection is closed', async () => (await sessions()).length === 0)
  assert.deepEqual(await abortedClients(), aborted)

  proxy.delay(50)
  assert.deepEqual(await leases.tryRun('a', (lease) => lease.held), { ran: true, value: true })

  await t.test('a driver that lacks the private method for logging out closes them too', async (t) => {
    const { prototype } = (mysql as unknown as { PoolConnection: { prototype: { _realEnd: unknown } } }).PoolConnection
    const { _realEnd } = prototype
    t.after(() => Object.assign(prototype, { _realEnd }))
    prototype._realEnd = undefined
    proxy.heal()
    await until('every connection is closed', async () => {
      await skip(180_000)
      return (await sessions()).length === 0
    })
    assert.equal(await leases.run('b', (lease) => lease.held), true)
  })
})

test('with a token, or without connect-timeout, a connection stays open and outlasts its password', async (t) => {
  const server = await mariadbServer()
  const admin = server.pool({ connectionLimit: 1 })
  t.after(() => admin.end().finally(() => server.end()))
  const tokens = {
    aws: 'db.example.com:3306/?Action=connect&DBUser=aws&X-Amz-Expires=900&X-Amz-Signature=0a1b',
    azure: 'eyJhbGciOiJSUzI1NiJ9.eyJleHAiOjF9.c2lnbmF0dXJl',
    google: 'ya29.example',
    plain: 'an ordinary password',
  }
  for (const [user, token] of Object.entries(tokens)) {
    await admin.query("GRANT ALL ON test.* TO ?@'127.0.0.1' IDENTIFIED BY ?", [user, token])
    const login = `${user}:${encodeURIComponent(token)}`
    const url = `mysql://${login}@127.0.0.1:${server.port}/test?locks=table&trust-restart=yes`
    await using leases = await connect(user === 'plain' ? url : `${url}&connect-timeout=30s`, {
      ttlMs: 30_000,
      onWarning() {},
    })
    await leases.check()
    // A background statement that is in flight when the clock jumps would count as unanswered.
    await until('the connections are idle', async () => {
      const busy = "SELECT id FROM information_schema.processlist WHERE user = ? AND (command <> 'Sleep' OR time < 1)"
      for (let look = 0; look < 3; look++, await sleep(clock, 50))
        if (((await admin.query(busy, [user]))[0] as unknown[]).length > 0) return false
      return true
    })
    await admin.query("ALTER USER ?@'127.0.0.1' IDENTIFIED BY 'expired'", [user])
    await skip(600_000)
    assert.deepEqual(await leases.tryRun(user, (lease) => lease.held), { ran: true, value: true })
  }
})
