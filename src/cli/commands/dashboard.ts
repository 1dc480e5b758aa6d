import { createServer, type IncomingMessage } from 'node:http'
import { Dashboard } from '../../dashboard/dashboard.js'
import { toNodeHandler } from '../../dashboard/handlers.js'
import { type Reply, textReply } from '../../dashboard/http.js'
import { resolveSettings } from '../../dashboard/options.js'
import { MAX_LISTED } from '../../dashboard/snapshots.js'
import { healthOf } from '../../jobs/history/events.js'
import { formatAddress } from '../../util/address.js'
import { accessGuard } from '../dashboard/access.js'
import { asUsage, EXIT, usageError } from '../exit.js'
import { listen, parseListenAddress } from '../listen.js'
import { storedJobGauges } from '../metrics/job-metrics.js'
import { watchReadiness } from '../metrics/readiness.js'
import { formatTextfile } from '../metrics/textfile.js'
import { printable, say } from '../output/output.js'
import { has, type Parsed } from '../parser/args.js'
import { readFlags } from '../parser/flags.js'
import { DASHBOARD_FLAGS, DEFAULT_PORT } from '../specs/dashboard.js'
import { resolveTarget, variableArgs } from '../stores/target.js'
import { storeUrlHint } from '../stores/url-hint.js'
import { withLeases } from './common.js'
import { untilSignal } from './watch.js'

/** Prometheus waits for ten seconds by default. */
const SCRAPE_PATIENCE_MS = 9_000

/** `holdfast dashboard`: serves the page until a signal arrives. */
export async function dashboard(parsed: Parsed): Promise<number> {
  const { listen: given = DEFAULT_PORT, passwordFile, ...flags } = readFlags(parsed, DASHBOARD_FLAGS)
  const [prefix = ''] = parsed.positionals
  if (storeUrlHint(prefix)) throw usageError(`the argument is a prefix of keys${storeUrlHint(prefix)}`)
  const address = parseListenAddress(given, '--listen')
  const refuse = accessGuard(address.host, passwordFile)
  const target = resolveTarget(parsed)
  const title = [target.namespace, prefix && `${prefix}*`, target.location].filter(Boolean).join(' · ')
  // A viewer's shell may lack the variable, and a command without the flag would then use the default file.
  const commandArgs = has(parsed, 'store') ? target.args : [...variableArgs(), ...target.args]
  const options = { ...flags, prefix, title, commandArgs, canRead: 'checked-by-server' } as const
  const settings = asUsage(() => resolveSettings('dashboard', options))
  return withLeases(target, async (leases) => {
    const page = new Dashboard(leases, settings)
    const servePage = toNodeHandler(page, options)
    const isReady = watchReadiness(leases, async () => (await page.snapshots.probe()).last !== undefined)
    const intercept = async ({ url = '', headers }: IncomingMessage): Promise<Reply | undefined> => {
      const [path] = url.split('?')
      // Probes reveal nothing, and send no password.
      if (path === '/healthz' || (path === '/readyz' && (await isReady()))) return textReply(200, 'ok\n')
      if (path === '/readyz') return textReply(503, 'The store has not accepted this process.\n')
      return refuse(headers) ?? (path === '/metrics' ? metrics(page, settings.expect) : undefined)
    }
    const server = createServer(async (request, response) => {
      const reply = await intercept(request)
      if (reply) response.writeHead(reply.status, reply.headers).end(reply.body)
      else await servePage(request, response)
    })
    const bound = await listen(server, address, '--listen')
    server.on('error', ({ message }) => say(`could not accept a connection: ${message}`))
    const signalled = untilSignal(() => false)
    say(`serving the dashboard at http://${formatAddress(bound)}/`)
    await signalled
    server.close().closeAllConnections()
    return EXIT.ok
  })
}

/** Old or partial values would silence alerts, so the scrape fails instead. */
async function metrics({ snapshots }: Dashboard, expected: readonly string[]): Promise<Reply> {
  const { last, doubt } = await snapshots.allJobs(SCRAPE_PATIENCE_MS)
  if (doubt || !last) return textReply(503, `${printable(doubt?.error ?? 'The store has not answered yet.')}\n`)
  const { items, gap } = last.value
  if (gap === 'truncated') return textReply(503, `More than ${MAX_LISTED} jobs need to be checked; give a prefix.\n`)
  if (gap && items.length === 0) return textReply(503, 'The store cannot list jobs; name them with --expect.\n')
  const health = items.map((job) => {
    // An alert must not end, as if the job had recovered, because the store has lost the failure.
    const problem = job.problem ?? (job.pause || job.loss?.mark.isPaused ? undefined : job.loss?.problem)
    const isAbsent = job.isMissing && expected.includes(job.key)
    return { ...healthOf({ ...job, ...(problem && { problem }) }), ...(isAbsent && { hasFailed: true }) }
  })
  const headers = { 'content-type': 'text/plain; version=0.0.4; charset=utf-8' }
  return textReply(200, formatTextfile(storedJobGauges(health)), headers)
}
