/** What `cron --metrics-listen` tells Kubernetes and Prometheus. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { cliFixture } from '../../support/cli/fixture.js'
import { registerEarlier } from '../../support/cli/jobs.js'
import { establishedRedis } from '../../support/servers/redis.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()

async function serve(store: string, ...args: string[]) {
  const replica = cli.start(['cron', '--metrics-listen=0', ...args], { env: { HOLDFAST_STORE: store } })
  const [origin] = await replica.waitForOutput(/http:\/\/127\.0\.0\.1:\d+/)
  const probes = () => Promise.all(['/healthz', '/readyz'].map(async (path) => (await fetch(origin + path)).status))
  const metric = async (name: string) =>
    new RegExp(`^holdfast_job_${name}{key="k"} (.*)`, 'm').exec(await (await fetch(`${origin}/metrics`)).text())?.[1]
  const shows = (name: string, value?: string) =>
    until(`${name} is ${value}`, async () => (await metric(name)) === value, 50_000)
  return { ...replica, probes, metric, shows }
}

test('a process is ready once the store has accepted its password, and healthy throughout', async (t) => {
  const server = await establishedRedis()
  t.after(() => server.end())
  const replica = await serve(server.url().replace('//', '//app:secret@'), 'k', '@yearly', '--', 'true')
  await replica.waitForOutput(/the schedule keeps trying/)
  assert.deepEqual(await replica.probes(), [200, 503])
  assert.equal(await replica.metric('failed'), undefined)
  await server.send('ACL', 'SETUSER', 'app', 'on', '>secret', '~*', '&*', '+@all')
  await until('it is ready', async () => (await replica.probes())[1] === 200, 50_000)
  await server.kill()
  assert.deepEqual(await replica.probes(), [200, 200])
  replica.process.kill()
  await replica.ended
})

test('a dashboard is ready once it may read, and a scheduler once it may also write', async (t) => {
  const server = await establishedRedis()
  t.after(() => server.end())
  const allow = (...rules: string[]) => server.send('ACL', 'SETUSER', 'app', ...rules)
  await allow('on', '>secret', '~other:*', '&*', '+@all')
  const url = server.url().replace('//', '//app:secret@')
  const page = cli.start(['dashboard', '--listen=0', '--interval=200ms'], { env: { HOLDFAST_STORE: url } })
  const replica = await serve(url, '--trust-restart', 'k', '@yearly', '--', 'true')
  const [origin] = await page.waitForOutput(/http:\/\/127\.0\.0\.1:\d+(?=\/)/)
  const pageStatus = async () => (await fetch(`${origin}/readyz`)).status
  await replica.waitForOutput(/permission denied/)
  assert.deepEqual([await pageStatus(), await replica.probes()], [503, [200, 503]])
  await allow('~*', '-@write')
  await until('the page is ready', async () => (await pageStatus()) === 200, 50_000)
  assert.deepEqual(await replica.probes(), [200, 503])
  await allow('+@all')
  await until('the scheduler is ready', async () => (await replica.probes())[1] === 200, 50_000)
  assert.doesNotMatch(await (await fetch(origin)).text(), /holdfast-ready/)
  for (const each of [page, replica]) each.process.kill()
  await Promise.all([page.ended, replica.ended])
})

test("the gauge follows another replica's crash, the next success and an outage", async (t) => {
  const server = await establishedRedis()
  t.after(() => server.end())
  const env = { HOLDFAST_STORE: server.url() }
  const { cron } = await registerEarlier(cli, 'k', [], env)
  const runner = cli.start(['cron', '--ttl=6s', 'k', cron, '-c', 'echo up; sleep 300'], { env })
  await runner.waitForOutput(/^up/m)
  const survivor = await serve(server.url(), 'k', cron, '--', 'sleep', '0.2')
  await survivor.shows('failed', '0')
  runner.process.kill('SIGKILL')
  await survivor.shows('failed', '1')
  assert.deepEqual(await survivor.probes(), [200, 200])
  await cli.run(['trigger', 'k'], { env })
  await survivor.shows('duration_seconds_count', '1')
  const seconds = Number(await survivor.metric('duration_seconds_sum'))
  assert.ok(seconds >= 0.2 && seconds < 100, String(seconds))
  await survivor.shows('failed', '0')
  await server.kill()
  await survivor.shows('failed', undefined)
  survivor.process.kill()
  await survivor.ended
})
