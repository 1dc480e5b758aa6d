import type { MetricsFile } from '../metrics/metrics-file.js'
import type { Parsed } from '../parser/args.js'
import { readFlag } from '../parser/flags.js'
import { assertExecutable } from '../process/child.js'
import { Report } from '../run/report.js'
import { acquireAndRun, withReport, withSession } from '../run/runner.js'
import { RUN_FLAGS } from '../specs/run.js'
import { hasUrlAsKey, parseKey } from './common.js'

/** `holdfast run`: acquires the lease, holds it while the command runs, and returns the exit code. */
export const run = (parsed: Parsed): Promise<number> =>
  withReport(parsed, Report, async (reporting) => {
    const metrics = await openMetrics(parsed)
    reporting.onEnd = (exitCode) => metrics?.write(reporting.report.outcome, exitCode)
    return withSession(parsed, reporting.report, 'run', (session) => {
      metrics?.attach(session.leases)
      // Without --retry, the slot is recorded before the command starts.
      if (session.request.slot?.retry === false) assertExecutable(parsed.command[0] ?? '')
      return acquireAndRun(session, 'run')
    })
  })

async function openMetrics(parsed: Parsed): Promise<MetricsFile | undefined> {
  const path = readFlag(parsed, RUN_FLAGS.metricsFile)
  return path === undefined || hasUrlAsKey(parsed)
    ? undefined
    : (await import('../metrics/metrics-file.js')).openMetricsFile(path, parseKey(parsed))
}
