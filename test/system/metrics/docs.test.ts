/** Checks the metric list in `docs/reference/monitoring.md`, and the example alert rules. */
import assert from 'node:assert/strict'
import { spawnSync } from 'node:child_process'
import { mkdtempSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { after, test } from 'node:test'
import { RELOAD_METRIC } from '../../../src/cli/metrics/reload-gauge.js'
import { RUN_METRICS } from '../../../src/cli/metrics/run-metrics.js'
import { JOB_METRICS } from '../../../src/integrations/metrics/job-table.js'
import { METRICS, type Metric } from '../../../src/integrations/metrics/table.js'
import { alertsAfter, withPromtool } from '../../support/checks/promtool.js'

const page = readFileSync(new URL('../../../../docs/reference/monitoring.md', import.meta.url), 'utf8')
const rules = readFileSync(new URL('../../../../examples/prometheus-alerts.yml', import.meta.url), 'utf8')
const metrics: Metric[] = [
  ...Object.values(METRICS),
  ...Object.values(RUN_METRICS),
  ...Object.values(JOB_METRICS),
  RELOAD_METRIC,
]

const directory = mkdtempSync(join(tmpdir(), 'holdfast-rules-'))
after(() => rmSync(directory, { recursive: true, force: true }))

test('the page lists every metric and label value, and no unknown metric', () => {
  for (const { name, label } of metrics) {
    const written = label ? `\`${name}{${label.name}}\`` : `\`${name}\``
    assert.ok(page.includes(written) || page.includes(`\`${name}{key}\``), written)
    for (const value of label?.values ?? []) assert.ok(page.includes(`\`${value}\``), `${name} ${value}`)
  }
  const names = new Set(metrics.map(({ name }) => name))
  const unknownNames = [...(page + rules).matchAll(/holdfast_\w+/g)]
    .map(([name]) => name.replace(/_bucket$/, ''))
    .filter((name) => !names.has(name))
  assert.deepEqual(unknownNames, [])
})

test('promtool accepts the alert rules', withPromtool, () => {
  writeFileSync(join(directory, 'rules.yaml'), rules)
  const { status, stdout, stderr } = spawnSync('promtool', ['check', 'rules', 'rules.yaml'], {
    cwd: directory,
    encoding: 'utf8',
  })
  assert.equal(status, 0, stderr)
  assert.match(stdout, /12 rules found/)
})

test('no alert fires on healthy data, and each problem fires only its own alert', withPromtool, () => {
  const healthy = {
    'holdfast_leases_held{key="leader"}': '1x130',
    'holdfast_last_success_timestamp_seconds{file="nightly",key="k"}': '0+60x130',
    'holdfast_lease_lost_total{reason="expired"}': '3x130',
    'holdfast_lease_lost_total{reason="closed"}': '0+1x130',
    'holdfast_last_run_outcome{outcome="lost"}': '0x130',
    'holdfast_acquire_wait_seconds_bucket{le="60"}': '0+10x130',
    'holdfast_acquire_wait_seconds_bucket{le="300"}': '0+10x130',
    'holdfast_acquire_wait_seconds_bucket{le="+Inf"}': '0+10x130',
    'holdfast_heartbeat_ttl_ratio_bucket{le="0.1"}': '0+20x130',
    'holdfast_heartbeat_ttl_ratio_bucket{le="0.25"}': '0+20x130',
    'holdfast_heartbeat_ttl_ratio_bucket{le="+Inf"}': '0+20x130',
    'holdfast_acquire_attempts_total{outcome="unavailable"}': '7x130',
    'holdfast_job_overdue{key="k",instance="store"}': '0x130',
    'holdfast_job_failed{key="k",instance="store"}': '1x60 0x69',
    // A replica that has not read the latest run.
    'holdfast_job_overdue{key="k",instance="replica"}': '1x130',
  }
  assert.deepEqual(alertsAfter(healthy), [])
  const success = 'holdfast_last_success_timestamp_seconds{file="nightly",key="k"}'
  const { [success]: _, ...unseen } = healthy
  assert.deepEqual(alertsAfter({ ...healthy, [success]: '-90000x130' }), ['JobNotDone'])
  assert.deepEqual(alertsAfter(unseen), ['JobNeverSeen'])
  const lost = { 'holdfast_lease_lost_total{reason="expired"}': '3x100 4x29' }
  assert.deepEqual(alertsAfter({ ...healthy, ...lost }), ['LeaseLost'])
  assert.deepEqual(alertsAfter({ ...healthy, 'holdfast_last_run_outcome{outcome="lost"}': '0x100 1x29' }), [
    'LeaseLost',
  ])
  const late = { 'holdfast_acquire_wait_seconds_bucket{le="60"}': '0+8x130' }
  assert.deepEqual(alertsAfter({ ...healthy, ...late }), ['WaitingLong'])
  const slow = { 'holdfast_heartbeat_ttl_ratio_bucket{le="0.1"}': '0+2x130' }
  assert.deepEqual(alertsAfter({ ...healthy, ...slow }), ['HeartbeatSlow'])
  assert.deepEqual(alertsAfter({ ...healthy, 'holdfast_leases_held{key="leader"}': '1x100 0x29' }), ['NoLeader'])
  const unavailable = { 'holdfast_acquire_attempts_total{outcome="unavailable"}': '0+5x130' }
  assert.deepEqual(alertsAfter({ ...healthy, ...unavailable }), ['StoreUnavailable'])

  const [overdue, failed] = ['overdue', 'failed'].map((name) => `holdfast_job_${name}{key="k",instance="store"}`)
  const dead = { ...healthy, 'holdfast_job_overdue{key="k",instance="replica"}': '0x60 stale' }
  assert.deepEqual(alertsAfter({ ...dead, [overdue]: '0x100 1x29' }), ['JobOverdue'])
  const behind = { 'holdfast_job_overdue{key="k",instance="replica"}': '0x130' }
  assert.deepEqual(alertsAfter({ ...healthy, ...behind, [overdue]: '0x100 1x29' }), ['JobOverdue'])
  assert.deepEqual(alertsAfter({ ...dead, [failed]: '0x100 1x29' }), ['JobFailed'])
  assert.deepEqual(alertsAfter({ ...dead, [failed]: '0x100 1x12 0x16' }), [], 'it resolves after five minutes')
  assert.deepEqual(alertsAfter({ ...dead, [overdue]: '0x100 stale', [failed]: '0x100 stale' }), ['JobsUnmonitored'])
  const replicas = (first: string, second: string) => ({
    ...healthy,
    'holdfast_job_last_run_failed{key="k",instance="a"}': first,
    'holdfast_job_last_run_failed{key="k",instance="b"}': second,
  })
  assert.deepEqual(alertsAfter(replicas('0x100 1x29', '0x100 stale')), ['JobFailed'])
  assert.deepEqual(alertsAfter(replicas('1x130', '1x100 0x29')), [], 'one replica has not read the success')
  assert.deepEqual(alertsAfter(replicas('1x117 stale', '_x130')), ['JobFailed'], 'the only replica is being replaced')
  const paused = { 'holdfast_job_paused{key="k"}': '1x1500' }
  assert.deepEqual(alertsAfter({ ...healthy, ...paused }), [])
  assert.ok(alertsAfter(paused, '25h').includes('JobPausedLong'))
})

test('a refused reload fires an alert, unless the next one soon succeeds', withPromtool, () => {
  const fires = (values: string) =>
    alertsAfter({ [`${RELOAD_METRIC.name}{file="tab"}`]: values }).includes('CrontabRefused')
  assert.deepEqual(['1x120', '1x100 0x20', '1x117 0x3', '0x100 1x20'].map(fires), [false, true, false, false])
})
