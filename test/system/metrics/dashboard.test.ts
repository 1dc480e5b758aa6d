/** Runs the dashboard's queries on a real Prometheus that scrapes two candidates, a schedule and the stored jobs. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { readFileSync } from 'node:fs'
import { createServer } from 'node:http'
import type { AddressInfo } from 'node:net'
import { test } from 'node:test'
import { parseListenAddress } from '../../../src/cli/listen.js'
import { byLabel, lint, scrape, withPromtool } from '../../support/checks/promtool.js'
import { example } from '../../support/cli/example-host.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { until } from '../../support/waiting/until.js'
import { startPrometheus } from './prometheus-server.js'

const cli = cliFixture()
const { panels } = JSON.parse(readFileSync(example('grafana-dashboard.json'), 'utf8')) as {
  panels: { targets?: { expr: string }[] }[]
}

async function startServing(command: string, ...args: string[]) {
  const candidate = cli.start([command, '--ttl', '6s', '--metrics-listen', '0', ...args])
  const [, address = ''] = await candidate.waitForOutput(/http:\/\/(127\.0\.0\.1:\d+)\/metrics/)
  return { ...candidate, address }
}

const startCandidate = () => startServing('elect', 'leader', '--', 'sleep', '300')

/** Serves `holdfast jobs --metrics` for an overdue job and a failed one, neither of which has a process left. */
async function serveStoredJobs() {
  await cli.run(['run', '--slot', 'a', '--overdue-after', '1s', 'late', '--', 'true'])
  await cli.run(['run', '--slot', 'a', 'broken', '--', 'false'])
  let text = ''
  await until(
    'the job is overdue',
    async () => {
      text = (await cli.run(['jobs', '--metrics'])).stdout
      return text.includes('holdfast_job_overdue{key="late"} 1')
    },
    60_000,
  )
  assert.equal(lint(text), '')
  assert.deepEqual(byLabel(scrape(text), 'holdfast_job_failed', 'key'), { broken: 1 })
  const server = createServer((_, response) => response.setHeader('content-type', 'text/plain').end(text))
  await once(server.listen(0, '127.0.0.1'), 'listening')
  return { server, address: `127.0.0.1:${(server.address() as AddressInfo).port}` }
}

test('every dashboard query returns data after a change of leader', withPromtool, async (t) => {
  const stored = await serveStoredJobs()
  t.after(() => stored.server.close().closeAllConnections())
  const cron = await startServing('cron', 'tick', '*/2 * * * * *', '--', 'true')
  const candidates = await Promise.all([startCandidate(), startCandidate()])
  const targets = [...candidates, cron, stored].map(({ address }) => address)
  const query = await startPrometheus(cli, { static_configs: [{ targets }] })
  const untilPositive = (expr: string) =>
    until(expr, async () => (await query(expr)).some((value) => value > 0), 60_000)
  await untilPositive('sum(up) == 4 and sum(holdfast_leases_held{key="leader"}) == 1')
  assert.equal((await cli.run(['revoke', 'leader'])).code, 0)
  for (const { expr } of panels.flatMap(({ targets = [] }) => targets)) await untilPositive(expr)
  await untilPositive(
    'sum(holdfast_lease_acquired_total{key="leader"}) > 1 and sum(holdfast_leases_held{key="leader"}) == 1',
  )

  const [{ address }] = candidates
  assert.equal(lint(await (await fetch(`http://${address}/metrics`)).text()), '')
  assert.equal((await fetch(`http://${address}/`)).status, 404)
  const second = await cli.run(['run', '--metrics-listen', address, 'k', '--', 'true'])
  assert.equal(second.code, 64)
  assert.match(second.stderr, /the port is in use/)
  for (const candidate of [...candidates, cron]) candidate.process.kill()
  await Promise.all([...candidates, cron].map(({ ended }) => ended))
  cli.kill()
})

test('--metrics-listen uses loopback unless a host is given', () => {
  const hosts = ['9464', ':9464', '0.0.0.0:9464', '[::]:9464'].map((text) => parseListenAddress(text, '--listen').host)
  assert.deepEqual(hosts, ['127.0.0.1', '127.0.0.1', '0.0.0.0', '::'])
  for (const text of ['', 'localhost', '65536', '::1:80', 'http://localhost:80'])
    assert.throws(() => parseListenAddress(text, '--listen'), /must be PORT or HOST:PORT/)
})
