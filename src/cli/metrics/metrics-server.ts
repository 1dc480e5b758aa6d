import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import { promisify } from 'node:util'
import { gzip } from 'node:zlib'
import { JOB_METRICS, jobsOf, observeAlerts } from '../../integrations/metrics/job-table.js'
import { METRICS, type Metric, samplesOf } from '../../integrations/metrics/table.js'
import { JOBS } from '../../jobs/shared.js'
import type { Leases } from '../../leases.js'
import { formatAddress } from '../../util/address.js'
import { listen, parseListenAddress } from '../listen.js'
import { say } from '../output/output.js'
import type { CommandSession } from '../run/session.js'
import { Counters } from './counters.js'
import { FailureGauge } from './failure-gauge.js'
import { jobGauges } from './job-metrics.js'
import { watchReadiness } from './readiness.js'
import { type ReloadState, reloadGauge } from './reload-gauge.js'
import { type Family, formatSeries, formatTextfile } from './textfile.js'

const FLAG = '--metrics-listen'
/** Idle clients must not use up the file descriptors that the lease depends on. */
const MAX_CONNECTIONS = 64
const IDLE_TIMEOUT_MS = 10_000

export interface MetricsServer {
  /** Also serves the metrics of the scheduled jobs with these keys. */
  addJobs(keys: () => readonly string[], idlePollMs: number | undefined): void
  /** Also serves whether the last reload of a crontab was refused. */
  addCrontab(state: ReloadState): void
}

type Route = () => Promise<readonly [status: number, text: string]>

/**
 * Serves the metrics and probes of `--metrics-listen` until the process exits, without keeping it running.
 * @throws CliError (exit 64) if the address is invalid or cannot be bound.
 */
export async function openMetricsServer(given: string, { request, leases }: CommandSession): Promise<MetricsServer> {
  const address = parseListenAddress(given, FLAG)
  const { render, ...metrics } = liveMetrics(leases, request.key)
  const isReady = watchReadiness(leases)
  const routes = new Map<string, Route>([
    ['/metrics', async () => [200, await render()]],
    ['/healthz', async () => [200, 'ok\n']],
    ['/readyz', async () => ((await isReady()) ? [200, 'ok\n'] : [503, 'The store has not accepted this process.\n'])],
  ])
  const server = createServer((message, response) => void respond(message, response, routes))
  server.maxConnections = MAX_CONNECTIONS
  server.timeout = IDLE_TIMEOUT_MS
  server.on('connection', (socket) => socket.unref())
  const bound = await listen(server, address, FLAG)
  // A failure to accept a connection must not stop the command.
  server.on('error', () => {}).unref()
  if (address.port === 0) say(`serving metrics at http://${formatAddress(bound)}/metrics`)
  return metrics
}

/** Labels the metrics with `ownKey`, or with each event's key if that is empty. */
function liveMetrics(leases: Leases, ownKey: string): MetricsServer & { render: () => Promise<string> } {
  const byKey = new Map<string, { readonly counters: Counters; held: number }>()
  const stateOf = (eventKey: string) => {
    const key = ownKey || eventKey
    const state = byKey.getOrInsertComputed(key, () => ({ counters: new Counters({ key }), held: 0 }))
    return state
  }
  const familyOf = (metric: Metric): Family => ({
    metric,
    values: new Map([...byKey.values()].flatMap(({ counters }) => [...counters.family(metric, new Map()).values])),
  })
  const { held, ...counted } = METRICS
  const { runs, alerts, duration } = JOB_METRICS
  let failures: FailureGauge | undefined
  let crontab: ReloadState | undefined
  if (ownKey) stateOf(ownKey)
  leases.observe((event) => {
    const state = stateOf(event.key)
    for (const sample of samplesOf(event)) {
      state.counters.add(sample)
      if (sample.metric === 'acquired') state.held++
      if (sample.metric === 'hold') state.held--
    }
  })
  jobsOf(leases).host.timeouts.observe((key) => stateOf(key).counters.add({ metric: 'timeouts' }))
  return {
    addJobs(keys, idlePollMs) {
      leases.observeJobs(({ key, outcome, count, durationMs }) => {
        const { counters } = stateOf(key)
        counters.count(runs, outcome, count)
        if (durationMs !== undefined) counters.measure(duration, durationMs / 1000)
      })
      observeAlerts(leases, ({ key, outcome }) => stateOf(key).counters.count(alerts, outcome))
      failures = new FailureGauge(leases, keys, idlePollMs)
    },
    addCrontab(state) {
      crontab = state
    },
    async render() {
      // Its reads also bring the other gauges up to date.
      const failed = await failures?.collect()
      const health = leases[JOBS].health()
      for (const { key } of health) stateOf(key)
      const values = new Map([...byKey].map(([key, state]) => [formatSeries(held.name, { key }), state.held]))
      return formatTextfile([
        { metric: held, values },
        ...Object.values(counted).map(familyOf),
        ...(failed ? [...[runs, alerts, duration].map(familyOf), ...jobGauges(health), failed] : []),
        ...(crontab ? [reloadGauge(crontab)] : []),
      ])
    },
  }
}

async function respond(
  { method, url = '', headers }: IncomingMessage,
  response: ServerResponse,
  routes: ReadonlyMap<string, Route>,
): Promise<void> {
  const route = routes.get(url.split('?')[0] ?? '')
  if (!route) response.writeHead(404).end('Not found. Metrics are at /metrics.\n')
  else if (method !== 'GET' && method !== 'HEAD') response.writeHead(405, { allow: 'GET, HEAD' }).end()
  else {
    const [status, text] = await route()
    // Prometheus asks for gzip, and each job adds about 6 kB of repetitive text.
    const isCompressed = /\bgzip\s*(?:,|$)/.test(headers['accept-encoding'] ?? '')
    const body = isCompressed ? await promisify(gzip)(text, { level: 1 }) : text
    if (isCompressed) response.setHeader('content-encoding', 'gzip')
    response.writeHead(status, { 'content-type': 'text/plain; version=0.0.4; charset=utf-8' }).end(body)
  }
}
