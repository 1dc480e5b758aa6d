import { once } from 'node:events'
import { createServer, type IncomingMessage, type ServerResponse } from 'node:http'
import type { AddressInfo } from 'node:net'
import { redactUrl } from '../../connect/redact.js'
import type { Observe } from '../../core/events.js'
import { JOBS, type Jobs } from '../../core/jobs/history/jobs.js'
import type { Leases } from '../../core/leases.js'
import { JOB_METRICS, observeAlerts } from '../../metrics/job-table.js'
import { METRICS, type Metric, samplesOf } from '../../metrics/table.js'
import { type Address, formatAddress } from '../../util/address.js'
import { usageError } from '../exit.js'
import { say } from '../output/output.js'
import { Counters } from './counters.js'
import { jobGauges } from './job-metrics.js'
import { type Family, formatSeries, formatTextfile } from './textfile.js'

/** Idle clients must not use up the file descriptors that the lease depends on. */
const MAX_CONNECTIONS = 64
const IDLE_TIMEOUT_MS = 10_000

const REMEDIES: Record<string, string> = {
  EADDRINUSE: 'the port is in use; give each process its own',
  EACCES: 'permission denied; use a port above 1023',
}

export interface MetricsServer {
  readonly observe: Observe
  /** Also serves the metrics of the scheduled jobs of `leases`. */
  addJobs(leases: Leases): void
  close(): void
}

/**
 * Serves the lease metrics for `--metrics-listen`, labelled with `key`, or with each event's if that is empty. It does
 * not keep the process running.
 * @throws CliError (exit 64) if the address is invalid or cannot be bound.
 */
export async function openMetricsServer(given: string, key: string): Promise<MetricsServer> {
  const address = parseListenAddress(given)
  const { render, ...metrics } = liveMetrics(key)
  const server = createServer((request, response) => respond(request, response, render))
  server.maxConnections = MAX_CONNECTIONS
  server.timeout = IDLE_TIMEOUT_MS
  server.on('connection', (socket) => socket.unref())
  try {
    await once(server.listen(address), 'listening')
  } catch (cause) {
    const { code = 'unknown error' } = cause as NodeJS.ErrnoException
    const remedy = REMEDIES[code] ?? 'the host must be an address of this machine'
    throw usageError(`--metrics-listen could not listen on ${formatAddress(address)} (${code}): ${remedy}`, { cause })
  }
  // A failure to accept a connection must not stop the command.
  server.on('error', () => {}).unref()
  const { port } = server.address() as AddressInfo
  if (address.port === 0) say(`serving metrics at http://${formatAddress({ ...address, port })}/metrics`)
  return { ...metrics, close: () => server.close().closeAllConnections() }
}

export function parseListenAddress(text: string): Address {
  const [, ipv6, name, port] = /^(?:(?:\[([\w:.%]+)\]|([\w.-]+))?:)?(\d{1,5})$/.exec(text) ?? []
  if (port !== undefined && Number(port) <= 65_535) return { host: ipv6 ?? name ?? '127.0.0.1', port: Number(port) }
  throw usageError(
    '--metrics-listen must be PORT or HOST:PORT, such as 9464, 0.0.0.0:9464 or [::1]:9464, ' +
      `but got ${JSON.stringify(redactUrl(text))}`,
  )
}

function liveMetrics(ownKey: string): Omit<MetricsServer, 'close'> & { render: () => string } {
  const byKey = new Map<string, { readonly counters: Counters; held: number }>()
  const stateOf = (eventKey: string) => {
    const key = ownKey || eventKey
    const state = byKey.get(key) ?? { counters: new Counters({ key }), held: 0 }
    byKey.set(key, state)
    return state
  }
  const familyOf = (metric: Metric): Family => ({
    metric,
    values: new Map([...byKey.values()].flatMap(({ counters }) => [...counters.family(metric, new Map()).values])),
  })
  const { held, ...counted } = METRICS
  let jobs: Jobs | undefined
  if (ownKey) stateOf(ownKey)
  return {
    addJobs(leases) {
      leases.observeJobs(({ key, outcome, count }) => stateOf(key).counters.count(JOB_METRICS.runs, outcome, count))
      observeAlerts(leases, ({ key, outcome }) => stateOf(key).counters.count(JOB_METRICS.alerts, outcome))
      jobs = leases[JOBS]
    },
    observe(event) {
      const state = stateOf(event.key)
      for (const sample of samplesOf(event)) {
        state.counters.add(sample)
        if (sample.metric === 'acquired') state.held++
        if (sample.metric === 'hold') state.held--
      }
    },
    render() {
      const health = jobs?.health()
      for (const { key } of health ?? []) stateOf(key)
      const values = new Map([...byKey].map(([key, state]) => [formatSeries(held.name, { key }), state.held]))
      return formatTextfile([
        { metric: held, values },
        ...Object.values(counted).map(familyOf),
        ...(health ? [familyOf(JOB_METRICS.runs), familyOf(JOB_METRICS.alerts), ...jobGauges(health)] : []),
      ])
    },
  }
}

function respond({ method, url = '' }: IncomingMessage, response: ServerResponse, render: () => string): void {
  if (url.split('?')[0] !== '/metrics') response.writeHead(404).end('Not found. Metrics are at /metrics.\n')
  else if (method !== 'GET' && method !== 'HEAD') response.writeHead(405, { allow: 'GET, HEAD' }).end()
  else response.writeHead(200, { 'content-type': 'text/plain; version=0.0.4; charset=utf-8' }).end(render())
}
