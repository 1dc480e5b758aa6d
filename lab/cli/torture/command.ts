import { once } from 'node:events'
import { constants } from 'node:os'
import { CliError, EXIT, signalExitCode, usageError } from '../../../src/cli/exit.js'
import { flushMessages, print } from '../../../src/cli/output/output.js'
import type { Parsed } from '../../../src/cli/parser/args.js'
import { formatExactDuration } from '../../../src/connect/duration.js'
import { commandLine } from '../../../src/display/shell.js'
import { systemEnvironment } from '../../../src/runtime/environment.js'
import { errorMessage } from '../../../src/util/error-message.js'
import type { Deployment } from '../../torture/deployments/deployment.js'
import { existingDeployment } from '../../torture/deployments/existing.js'
import { launchDeployment } from '../../torture/deployments/launch.js'
import { defaultFaults, unavailableFaults } from '../../torture/faults.js'
import { Operations } from '../../torture/operations.js'
import { judge, type Summary } from '../../torture/result.js'
import { runTorture } from '../../torture/run.js'
import { shutDown } from '../../torture/servers/process.js'
import { TORTURE_WORKER_PROGRAM } from '../programs.js'
import { type Options, parseOptions } from './options.js'
import { checkOutputPaths, writeOutput } from './output-file.js'
import { probeVersion } from './probe.js'
import { Progress } from './progress.js'
import { renderReport } from './report/html.js'
import { formatSummary } from './summary.js'

const EXIT_BY_VERDICT = { pass: EXIT.ok, fail: EXIT.no, inconclusive: EXIT.held }
const STOP_SIGNALS = ['SIGINT', 'SIGTERM', 'SIGHUP', 'SIGQUIT'] as const
const FLUSH_TIMEOUT_MS = 500

export async function runCommand(parsed: Parsed): Promise<number> {
  if (process.platform === 'win32') throw usageError('holdfast torture needs POSIX signals; on Windows, run it in WSL')
  if (systemEnvironment().host.isPrivate)
    throw usageError('holdfast torture needs a clock that processes share, which this runtime lacks; use Node.js')
  const options = parseOptions(parsed)
  checkOutputPaths(options.report, options.historyFile)
  const stop = new AbortController()
  const onSignal = (name: NodeJS.Signals) => stop.abort(signalExitCode(constants.signals[name]))
  for (const name of STOP_SIGNALS) process.on(name, onSignal)
  const progress = new Progress()
  const outcome = await execute(options, progress, stop.signal).finally(async () => {
    progress.close()
    await shutDown()
    for (const name of STOP_SIGNALS) process.off(name, onSignal)
  })
  if (!outcome) return stop.signal.reason
  const { summary, history, operations } = outcome
  await flushMessages(FLUSH_TIMEOUT_MS)
  await print(options.json ? `${JSON.stringify(summary, null, 2)}\n` : formatSummary(summary))
  if (options.report !== undefined) writeOutput('report', options.report, renderReport(summary, history))
  if (options.historyFile !== undefined && operations)
    writeOutput('history', options.historyFile, operations.toLines(history))
  await flushMessages(FLUSH_TIMEOUT_MS)
  return stop.signal.reason ?? EXIT_BY_VERDICT[summary.verdict]
}

/** Returns `null` if a signal arrives before the servers are ready. */
async function execute(options: Options, progress: Progress, signal: AbortSignal) {
  const { source, seed, label, cycles } = options
  progress.show(typeof source === 'string' ? `launching ${source}` : 'connecting')
  const prepared = await Promise.race([prepare(options), once(signal, 'abort').then(() => null)])
  if (!prepared) return null
  const { deployment, version } = prepared
  const unavailable = unavailableFaults(deployment, options.faults ?? defaultFaults(options.isService))
  for (const fault of options.faults ?? [])
    if (unavailable[fault]) throw usageError(`cannot inject ${fault}: ${unavailable[fault]}; remove it from --faults`)
  progress.show('waiting for the first lease')
  const operations = options.historyFile === undefined ? undefined : new Operations(deployment.ttlMs)
  const history = await runTorture({
    ...options,
    operations,
    deployment,
    worker: { program: TORTURE_WORKER_PROGRAM },
    signal,
    onCycle: (step, soFar) => progress.onCycle(step, soFar, cycles),
    onLoad: () => progress.show('running the service without faults'),
    onStall: (stalledMs, storeError) => progress.onStall(stalledMs, storeError),
  })
  const summary: Summary = {
    store: typeof source === 'string' ? source : source.location,
    label,
    version,
    seed,
    ttlMs: deployment.ttlMs,
    latencyMs: options.latencyMs ?? null,
    ...(options.replication && { replication: options.replication }),
    command: repeatCommand(options, history.cycles.length),
    ...judge(history),
    skipped: options.faults ? {} : unavailable,
  }
  return { summary, history, operations }
}

async function prepare({
  source,
  ttlMs,
  replication,
}: Options): Promise<{ deployment: Deployment; version: string | null }> {
  if (typeof source !== 'string') {
    const deployment = existingDeployment(source.members, ttlMs)
    return { deployment, version: await probeVersion(deployment) }
  }
  const deployment = await launchDeployment(source, ttlMs, undefined, replication).catch((cause) => {
    throw new CliError(`could not launch ${source}: ${errorMessage(cause)}`, { exitCode: EXIT.unavailable, cause })
  })
  // Servers that have only just started on a busy machine may miss a timeout. The workers retry.
  return { deployment, version: await probeVersion(deployment).catch(() => null) }
}

function repeatCommand(options: Options, cycles: number): string {
  const { source, seed, ttlMs, faults, workloads, isService, hasThread, latencyMs, durationMs = 0 } = options
  const latencies = new Set(latencyMs).size === 1 ? latencyMs?.slice(0, 1) : latencyMs
  return commandLine('torture', [
    ...(typeof source === 'string' ? ['--launch', source] : source.args),
    ...(faults?.length === 0 ? ['--duration', formatExactDuration(durationMs)] : ['--cycles', `${cycles || 1}`]),
    ...['--seed', `${seed}`],
    ...(ttlMs ? ['--ttl', formatExactDuration(ttlMs)] : []),
    ...(faults ? ['--faults', faults.join() || 'none'] : []),
    ...(options.replication ? ['--replication', options.replication] : []),
    ...(workloads ? ['--workloads', workloads.join()] : []),
    ...(isService ? ['--workload', 'service'] : []),
    ...(hasThread ? ['--heartbeat', 'thread'] : []),
    ...(options.hasStandbyThread ? ['--heartbeat', 'standby-thread'] : []),
    ...(latencies ? ['--latency', latencies.map(formatExactDuration).join()] : []),
  ])
}
