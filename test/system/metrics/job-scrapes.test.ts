/** The gauges of jobs through prom-client and the real OpenTelemetry SDK. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { test } from 'node:test'
import { Registry } from 'prom-client'
import { prometheus } from '../../../src/integrations/metrics/index.js'
import { openTelemetry } from '../../../src/integrations/opentelemetry/index.js'
import { JOBS } from '../../../src/jobs/shared.js'
import { consumerTool } from '../../support/host/packaging.js'
import { createFleet, DAY, MINUTE } from '../../support/simulation/fleet.js'

const sdk = createRequire(import.meta.url)(consumerTool('@opentelemetry/sdk-metrics'))
const GAUGE = 'holdfast_job_last_run_failed'

/** Each returns a function that scrapes all metrics, and resolves with the values of the failure gauge. */
const REPORTERS = {
  Prometheus(leases) {
    const registry = new Registry()
    prometheus(leases, registry)
    return async () =>
      (await registry.metrics())
        .split('\n')
        .filter((line) => line.startsWith(GAUGE))
        .map((line) => +line.at(-1))
  },
  OpenTelemetry(leases, temporality = sdk.AggregationTemporality.DELTA) {
    const reader = new sdk.MetricReader({ aggregationTemporalitySelector: () => temporality })
    openTelemetry(leases, { meter: new sdk.MeterProvider({ readers: [reader] }).getMeter('test') })
    return async () => {
      const { metrics } = (await reader.collect()).resourceMetrics.scopeMetrics[0]
      return metrics.find(({ descriptor }) => descriptor.name === GAUGE)?.dataPoints.map(({ value }) => value) ?? []
    }
  },
}

for (const [name, report] of Object.entries(REPORTERS)) {
  test(`${name}: each scrape computes a job's status once, and the first has a value`, async (t) => {
    const fleet = createFleet('2030-01-01T01:58Z')
    const replica = fleet.replica()
    const scrape = report(replica.leases)
    replica.schedule({ cron: '0 2 * * *', onError() {} }, () => assert.fail('the job failed'))
    await fleet.env.advance(MINUTE)
    const { mock } = t.mock.method(replica.leases[JOBS], 'statusFrom')
    assert.deepEqual([await scrape(), mock.callCount()], [[0], 1])
    await fleet.env.advance(2 * MINUTE)
    assert.deepEqual([await scrape(), mock.callCount()], [[1], 2])
  })

  test(`${name}: the 0 of once() disappears when a call finds the key held`, async () => {
    const { env, replica } = createFleet('2030-01-01T01:58Z')
    const { leases } = replica()
    const scrape = report(leases)
    const call = (slot) => env.runUntil(leases.once('job', { slot, overdueAfterMs: DAY }, () => {})).then(scrape)
    assert.deepEqual(await call('first'), [0])
    await env.runUntil(replica().leases.acquire('job'))
    assert.deepEqual(await call('second'), name === 'OpenTelemetry' ? [Number.NaN] : [])
  })
}

test("OpenTelemetry's default temporality does not repeat a 0 that is out of date", async () => {
  const { env, replica } = createFleet('2030-01-01T01:58Z')
  const { leases } = replica()
  const scrape = REPORTERS.OpenTelemetry(leases, sdk.AggregationTemporality.CUMULATIVE)
  await env.runUntil(leases.once('job', { slot: 'first', overdueAfterMs: DAY }, () => {}))
  assert.deepEqual(await scrape(), [0])
  await env.advance(2 * MINUTE)
  assert.deepEqual([await scrape(), await scrape()], [[Number.NaN], [Number.NaN]])
})
