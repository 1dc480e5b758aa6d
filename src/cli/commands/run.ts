import { systemEnvironment } from '../../runtime/environment.js'
import { EXIT, usageError } from '../exit.js'
import type { MetricsFile } from '../metrics/metrics-file.js'
import { getOption, has, type Parsed } from '../parser/args.js'
import { assertExecutable } from '../process/child.js'
import { Report } from '../run/report.js'
import { acquireAndRun, openLog, prepareToRun } from '../run/runner.js'
import { closeWithTimeout, parseKey } from './common.js'

/** `holdfast run`: acquires the lease, holds it while the command runs, and returns the exit code. */
export async function run(parsed: Parsed): Promise<number> {
  const log = await openLog(parsed)
  const report = new Report(log, systemEnvironment().clock, parsed.positionals[0] ?? null)
  let exitCode: number = EXIT.software
  let metrics: MetricsFile | undefined
  try {
    if (has(parsed, 'time-zone') && !has(parsed, 'once-per')) throw usageError('--time-zone needs --once-per')
    metrics = await openMetrics(parsed)
    const session = await prepareToRun(parsed, report, 'run')
    if (metrics) session.leases.observe(metrics.observe)
    try {
      // Without --retry, the slot is recorded before the command starts.
      if (session.request.slot?.retry === false) assertExecutable(parsed.command[0] ?? '')
      exitCode = await acquireAndRun(session, 'run')
    } finally {
      await closeWithTimeout(session.leases)
    }
    return exitCode
  } catch (error) {
    exitCode = report.failed(error)
    throw error
  } finally {
    metrics?.write(report.outcome, exitCode)
    report.conclude(exitCode)
    await log?.close()
  }
}

async function openMetrics(parsed: Parsed): Promise<MetricsFile | undefined> {
  const path = getOption(parsed, 'metrics-file')
  return path === undefined
    ? undefined
    : (await import('../metrics/metrics-file.js')).openMetricsFile(path, parseKey(parsed))
}
