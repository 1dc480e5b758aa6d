import assert from 'node:assert/strict'
import { test } from 'node:test'
import { cliFixture } from '../../support/cli/fixture.js'
import { establishedRedis } from '../../support/servers/redis.js'

const cli = cliFixture()

test('after kill -9 of holdfast run, a waiter takes over, but not before the lease expires', async (t) => {
  const redis = await establishedRedis()
  t.after(() => redis.end())
  const run = ['run', '--store', redis.url(), 'key']
  const holder = cli.start([...run, '--ttl', '6s', '--', 'sh', '-c', 'echo pid $$; exec sleep 600'])
  await holder.waitForOutput(/pid/)
  const waiter = cli.run([...run, '--wait', '1m', '--', 'date', '+%s%3N'])
  holder.process.kill('SIGKILL')
  await holder.exited
  const expiresAt = Number(await redis.send('PEXPIRETIME', 'holdfast:lease:default:key'))
  const { stdout, stderr } = await waiter
  assert.ok(expiresAt > 0 && Number(stdout) >= expiresAt, `expired at ${expiresAt}, taken at ${stdout}${stderr}`)
})
