/** Evaluates the example alert rules on the scrapes of an application, in each way that it can report its metrics. */
import assert from 'node:assert/strict'
import cluster, { type Worker } from 'node:cluster'
import { once } from 'node:events'
import { createRequire } from 'node:module'
import { after, before, describe, test } from 'node:test'
import { fileURLToPath } from 'node:url'
import { AggregatorRegistry, Registry } from 'prom-client'
import { prometheus } from '../../../src/integrations/metrics/index.js'
import { openTelemetry } from '../../../src/integrations/opentelemetry/index.js'
import { alertsAfter, type Scrape, scrape, withPromtool } from '../../support/checks/promtool.js'
import { consumerTool } from '../../support/host/packaging.js'
import { slowTest } from '../../support/host/sample.js'
import { INCIDENTS, type Incident, keyLabel, START_TIME, startApplication } from './incidents-application.js'

const MINUTES = 28
const INCIDENT_MINUTE = 3
/** These alerts report that the CLI's metrics are absent. */
const NEED_THE_CLI = ['JobsUnmonitored', 'JobNeverSeen']

/** Runs for a minute, and returns the metrics. */
type Program = (incident?: Incident) => Promise<Scrape>

async function record(program: Program, incident?: Incident): Promise<Scrape[]> {
  const scrapes: Scrape[] = []
  for (let minute = 0; minute <= MINUTES; minute++)
    scrapes.push(await program(minute === INCIDENT_MINUTE ? incident : undefined))
  return scrapes
}

/** Returns the alerts that fire after `minutes`. The last scrape is repeated until then. */
function firing(scrapes: Scrape[], minutes = MINUTES): string[] {
  const names = new Set(scrapes.flatMap((each) => [...each.keys()]))
  const values = (name: string) =>
    Array.from({ length: minutes + 1 }, (_, minute) => scrapes[Math.min(minute, MINUTES)].get(name) ?? 'stale').join(
      ' ',
    )
  const series = Object.fromEntries([...names].map((name) => [name, values(name)]))
  return alertsAfter(series, `${minutes}m`).filter((alert) => !NEED_THE_CLI.includes(alert))
}

/** CI tests only the `sampled` incidents. */
function testAlerts(sampled: Incident[], start: () => Program): void {
  test('no alert fires for a healthy program', async () => assert.deepEqual(firing(await record(start())), []))
  for (const incident of INCIDENTS) {
    const define = sampled.includes(incident) ? test : slowTest
    define(`${incident} fires for its incident`, async () => {
      const alerts = firing(await record(start(), incident), incident === 'JobPausedLong' ? 25 * 60 : MINUTES)
      assert.deepEqual(alerts, incident === 'StoreUnavailable' ? [incident, 'JobOverdue'] : [incident])
    })
  }
}

describe('prom-client with keyLabel', withPromtool, () => {
  testAlerts(['LeaseLost'], () => {
    const registry = new Registry()
    const runMinute = startApplication((leases) => prometheus(leases, registry, { keyLabel }))
    return (incident) => runMinute(incident).then(async () => scrape(await registry.metrics()))
  })
})

describe('OpenTelemetry with keyLabel', withPromtool, () => {
  const { MeterProvider, MetricReader } = createRequire(import.meta.url)(consumerTool('@opentelemetry/sdk-metrics'))

  /** Converts the SDK's data points to the series of a Prometheus exporter. */
  async function collect(reader: typeof MetricReader): Promise<Scrape> {
    const series: Scrape = new Map()
    for (const { descriptor, dataPoints } of (await reader.collect()).resourceMetrics.scopeMetrics[0].metrics)
      for (const { attributes, value } of dataPoints) {
        const labels = Object.entries(attributes).map(([name, text]) => `${name}="${text}"`)
        if (!value.buckets) series.set(`${descriptor.name}{${labels}}`, value)
        let total = 0
        for (const [index, count] of value.buckets?.counts.entries() ?? []) {
          total += count
          series.set(`${descriptor.name}_bucket{${labels},le="${value.buckets.boundaries[index] ?? '+Inf'}"}`, total)
        }
      }
    return series
  }

  testAlerts(['LeaseLost'], () => {
    const reader = new MetricReader()
    const meter = new MeterProvider({ readers: [reader] }).getMeter('app')
    const runMinute = startApplication((leases) => openTelemetry(leases, { meter, keyLabel }))
    return (incident) => runMinute(incident).then(() => collect(reader))
  })
})

describe('two workers and clusterMetrics()', withPromtool, () => {
  const registry = new AggregatorRegistry()
  const workers: Worker[] = []
  const replies = () => Promise.all(workers.map((worker) => once(worker, 'message')))
  before(() => {
    cluster.setupPrimary({ exec: fileURLToPath(new URL('incidents-worker.js', import.meta.url)), execArgv: [] })
    workers.push(cluster.fork(), cluster.fork())
    return replies()
  })
  after(() => cluster.disconnect())

  /** Each worker has its own store, so only those that are `affected` know of an incident. */
  function start(affected = workers): Program {
    for (const worker of workers) worker.send({ type: 'start' })
    return async (incident) => {
      for (const worker of workers) worker.send({ type: 'minute', ...(affected.includes(worker) && { incident }) })
      await replies()
      return scrape(await registry.clusterMetrics())
    }
  }

  testAlerts(['JobFailed', 'JobOverdue'], start)

  for (const incident of ['JobFailed', 'JobOverdue', 'JobPausedLong'] as const)
    slowTest(`if the workers disagree about ${incident}, the gauges are combined as the manual advises`, async () => {
      const last = (await record(start([workers[0]]), incident))[MINUTES]
      const gauge = (name: string) => Number(last.get(`holdfast_job_${name}{key="job"}`))
      assert.deepEqual(['last_run_failed', 'overdue', 'paused'].map(gauge), [
        0,
        0,
        Number(incident === 'JobPausedLong'),
      ])
      assert.equal(Math.floor((gauge('last_success_timestamp_seconds') - START_TIME / 1000) / 60), MINUTES)
    })
})
