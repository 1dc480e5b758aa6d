/** Tests `holdfast dashboard` over HTTP. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { writeFileSync } from 'node:fs'
import { get as httpGet } from 'node:http'
import { join } from 'node:path'
import { text } from 'node:stream/consumers'
import { test } from 'node:test'
import { connect } from '../../../src/connect/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { tcpProxy } from '../../../src/verification/faults/tcp-proxy.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { redisServer } from '../../support/servers/redis.js'
import { until } from '../../support/waiting/until.js'

const cli = cliFixture()

async function visit(running) {
  const [origin] = await running.waitForOutput(/http:\/\/127\.0\.0\.1:\d+(?=\/)/)
  /** Resolves with the status, followed by the body. */
  const get = async (path: string, options = {}) => {
    const [response] = await once(httpGet(origin + path, { agent: false, ...options }), 'response')
    return `${response.statusCode} ${await text(response)}`
  }
  const shows = (path: string, pattern: RegExp, options = {}) =>
    until(`${path} matches ${pattern}`, async () => pattern.test(await get(path, options)), 60_000)
  const stop = async () => {
    running.process.kill('SIGTERM')
    assert.equal(await running.exited, 0, running.stderr())
  }
  return { get, shows, stop }
}

const start = (...args: string[]) => visit(cli.start(['dashboard', '--listen', '0', ...args]))

test('without a password, only loopback names are served', async () => {
  const { get, shows, stop } = await start()
  for (const host of ['localhost:1234', '[::1]:80']) await shows('/', /^200 .*No jobs yet/s, { headers: { host } })
  for (const host of ['shop.example', '127.0.0.1.example', 'localhost.example:80'])
    for (const path of ['/', '/metrics']) assert.match(await get(path, { headers: { host } }), /^403 /)
  assert.match(await get('/?job=a&action=pause', { method: 'POST' }), /^405 /)
  await stop()
})

test('another address needs a password, which protects everything but the probes', async () => {
  const file = join(cli.directory, 'password')
  writeFileSync(file, '\n')
  for (const flag of ['--listen=0.0.0.0:0', `--password-file=${file}`, `--password-file=${file}-missing`]) {
    const { code, stderr } = await cli.run(['dashboard', flag])
    assert.match(`${code} ${stderr}`, /^64 .*--password-file/)
    assert.ok(stderr.includes(flag.replace(/^[^=]*=|:0$/g, '')), stderr)
  }
  writeFileSync(file, 'pä:ss\n', 'latin1')
  const latin1 = await cli.run(['dashboard', `--password-file=${file}`])
  assert.match(`${latin1.code} ${latin1.stderr}`, /^64 .*not valid UTF-8/)
  writeFileSync(file, 'pä:ss\r\n')
  const { get, shows, stop } = await start('--password-file', file)
  for (const path of ['/', '/metrics']) {
    for (const auth of [undefined, 'ada:', 'ada:pä', 'pä:ss']) assert.match(await get(path, { auth }), /^401 /)
    await shows(path, /^200 /, { auth: 'ada:pä:ss', headers: { host: 'shop.example' } })
  }
  for (const path of ['/healthz', '/readyz']) await shows(path, /^200 ok\n$/)
  await stop()
})

test('a store 60 ms away is shown while jobs run, and never looks healthy while it is down or hangs', async (t) => {
  const server = await redisServer()
  const proxy = await tcpProxy({ port: server.port })
  t.after(() => proxy.close().finally(() => server.end()))
  await server.send('ACL', 'SETUSER', 'viewer', 'on', '>hunter2', '~*', '&*', '+@all')
  await using leases = await connect(`redis://127.0.0.1:${server.port}?trust-restart=yes`, { onWarning() {} })
  for (let n = 0; n < 5; n++) schedule(leases, `job-${n}`, { cron: '* * * * * *' }, () => {})
  proxy.refuse()
  const url = `redis://viewer:hunter2@127.0.0.1:${proxy.port}`
  const { get, shows, stop } = await start('--store', url, '--interval', '200ms', '--expect', 'absent')
  await shows('/', /^503 .*The store cannot be read.*is unknown/s)
  for (const path of ['/', '/metrics', '/readyz']) assert.match(await get(path), /^503 (?!.*hunter2)/s)
  assert.match(await get('/healthz'), /^200 /)

  proxy.heal()
  proxy.delay(30)
  await shows('/', /^200 .*job-4.*\b(?:[3-9]|\d\d) succeeded/s)
  await shows('/?job=job-0', /^200 (?!.*hunter2).*holdfast pause --store/s)
  await shows('/metrics', /^200 .*_failed\{key="job-0"\} 0.*_failed\{key="absent"\} 1/s)
  proxy.hang()
  for (const path of ['/', '/?job=job-0']) await shows(path, /^503 .*class="stale".*may no longer be true.*job-0/s)
  assert.match(await get('/?view=leases'), /^503 /)
  assert.match(await get('/metrics'), /^503 /)
  proxy.heal()
  await shows('/', /^200 /)
  await stop()
})
