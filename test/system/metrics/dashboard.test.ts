/** Runs the dashboard's queries on a real Prometheus that scrapes two candidates through `--metrics-listen`. */
import assert from 'node:assert/strict'
import { readFileSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { test } from 'node:test'
import { openMetricsServer, parseListenAddress } from '../../../src/cli/metrics/metrics-server.js'
import { example } from '../../support/cli/example-host.js'
import { cliFixture } from '../../support/cli/fixture.js'
import { lint, withPromtool } from '../../support/promtool.js'
import { until } from '../../support/until.js'

const cli = cliFixture()
const { panels } = JSON.parse(readFileSync(example('grafana-dashboard.json'), 'utf8')) as {
  panels: { targets: { expr: string }[] }[]
}

async function startCandidate() {
  const candidate = cli.start(['elect', '--ttl', '6s', '--metrics-listen', '0', 'leader', '--', 'sleep', '300'])
  const [, address = ''] = await candidate.waitForOutput(/http:\/\/(127\.0\.0\.1:\d+)\/metrics/)
  return { ...candidate, address }
}

/** Returns a function that evaluates a query. */
async function startPrometheus(targets: readonly string[]): Promise<(expr: string) => Promise<number[]>> {
  const config = {
    rule_files: [example('prometheus-alerts.yml')],
    scrape_configs: [{ job_name: 'app', scrape_interval: '500ms', static_configs: [{ targets }] }],
  }
  writeFileSync(join(cli.directory, 'prometheus.yml'), JSON.stringify(config))
  const flags = ['--config.file=prometheus.yml', '--storage.tsdb.path=data', '--web.listen-address=127.0.0.1:0']
  const [, address] = await cli.spawn('prometheus', flags).waitForOutput(/address=(127\.0\.0\.1:[1-9]\d*)\s/)
  return async (expr) => {
    const response = await fetch(`http://${address}/api/v1/query?query=${encodeURIComponent(expr)}`)
    const { data } = (await response.json()) as { data: { result: { value: [number, string] }[] } }
    return data.result.map(({ value }) => Number(value[1]))
  }
}

test('every dashboard query returns data after a change of leader', withPromtool, async () => {
  const candidates = await Promise.all([startCandidate(), startCandidate()])
  const query = await startPrometheus(candidates.map(({ address }) => address))
  const untilPositive = (expr: string) =>
    until(expr, async () => (await query(expr)).some((value) => value > 0), 60_000)
  await untilPositive('sum(up) == 2 and sum(holdfast_leases_held) == 1')
  assert.equal((await cli.run(['revoke', 'leader'])).code, 0)
  for (const { expr } of panels.flatMap(({ targets }) => targets)) await untilPositive(expr)
  await untilPositive('sum(holdfast_lease_acquired_total) > 1 and sum(holdfast_leases_held) == 1')

  const [{ address }] = candidates
  assert.equal(lint(await (await fetch(`http://${address}/metrics`)).text()), '')
  assert.equal((await fetch(`http://${address}/`)).status, 404)
  await assert.rejects(openMetricsServer(address, 'k'), { exitCode: 64, message: /the port is in use/ })
  for (const candidate of candidates) candidate.process.kill()
  await Promise.all(candidates.map(({ ended }) => ended))
  cli.kill()
})

test('--metrics-listen uses loopback unless a host is given', () => {
  const hosts = ['9464', ':9464', '0.0.0.0:9464', '[::]:9464'].map((text) => parseListenAddress(text).host)
  assert.deepEqual(hosts, ['127.0.0.1', '127.0.0.1', '0.0.0.0', '::'])
  for (const text of ['', 'localhost', '65536', '::1:80', 'http://localhost:80'])
    assert.throws(() => parseListenAddress(text), /must be PORT or HOST:PORT/)
})
