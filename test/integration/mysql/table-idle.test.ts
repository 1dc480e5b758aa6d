/** The table's own pool closes idle connections, so that a serverless database can pause. */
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
  await using leases = await connect(url, { ttlMs: 30_000, waitForStore: true, onWarning() {} })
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
