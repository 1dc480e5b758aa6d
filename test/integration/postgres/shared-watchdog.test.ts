import assert from 'node:assert/strict'
import { after } from 'node:test'
import pg from 'pg'
import { connect } from '../../../src/connect/index.js'
import { alive, eventually, isolatedTest } from '../../support/cli/fixture.js'
import { pidsOf, startMany } from '../../support/cli/many-commands.js'
import { waitForHelper } from '../../support/cli/run-losses.js'
import { withLongTimeout } from '../../support/core/long-timeout.js'
import { WITHOUT_SHELL } from '../../support/host/platform.js'
import { postgresServer } from '../../support/servers/postgres.js'

const server = await postgresServer()
after(() => server.end())
const store = `${server.url()}?locks=session`

isolatedTest('after a reconnection, the watchdog keeps the locks of a killed holdfast', async (cli) => {
  const { replica, keys } = await startMany(cli, store, 3, ['--trust-restart', '--retries=1'])
  const admin = new pg.Client(server.url())
  await admin.connect()
  await admin.query("SELECT pg_terminate_backend(pid) FROM pg_locks WHERE locktype = 'advisory' GROUP BY pid")
  await admin.end()
  await eventually('the retries run', () => pidsOf(replica).length === 12, 60_000)
  const watchdog = await waitForHelper(replica.pid, 'watchdog')
  cli.track(watchdog)
  process.kill(watchdog, 'SIGSTOP')
  replica.process.kill('SIGKILL')
  await replica.exited
  await using leases = await connect(`${store}&trust-restart=yes`, withLongTimeout({ onWarning() {} }, 10_000))
  for (const key of keys) assert.ok(await leases.inspect(key))
  process.kill(watchdog, 'SIGCONT')
  await using _lease = await leases.acquire(keys[0], { waitMs: 60_000 })
  assert.deepEqual(pidsOf(replica).filter(alive), [])
})

isolatedTest('without /bin/sh, the command runs, and the watchdog alone keeps its lock', async (cli) => {
  const args = ['run', '--trust-restart', '--store', store, 'no-shell']
  const run = cli.start([...args, '--', 'sh', '-c', 'echo pid $$; exec sleep 300'], { env: WITHOUT_SHELL })
  const [, pid] = await run.waitForOutput(/^pid (\d+)$/m)
  const watchdog = await waitForHelper(run.pid, 'watchdog')
  cli.track(watchdog)
  process.kill(watchdog, 'SIGSTOP')
  run.process.kill('SIGKILL')
  await run.exited
  await using leases = await connect(`${store}&trust-restart=yes`, withLongTimeout({ onWarning() {} }, 10_000))
  assert.ok(await leases.inspect('no-shell'))
  process.kill(watchdog, 'SIGCONT')
  await using _lease = await leases.acquire('no-shell', { waitMs: 60_000 })
  assert.equal(alive(Number(pid)), false)
})
