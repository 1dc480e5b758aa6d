import { sleep, systemEnvironment } from '../../runtime/environment.js'
import { backoff } from '../../util/backoff.js'
import { formatDuration } from '../../util/format-duration.js'
import { EXIT, signalExitCode } from '../exit.js'
import { say } from '../output/output.js'
import type { Parsed } from '../parser/args.js'
import type { InterruptedError } from '../process/signals.js'
import { Report } from '../run/report.js'
import { positiveDurationOption } from '../run/request.js'
import { acquireAndRun, openLog, prepareToRun } from '../run/runner.js'
import type { Session } from '../run/session.js'
import { closeWithTimeout } from './common.js'

const RESTART_DELAY_MS = 1_000
/** The restart delay doubles up to this value, and is reset by a term that lasts as long. */
const MAX_RESTART_DELAY_MS = 30_000

/** `holdfast elect`: repeats `run` until a signal arrives. Each term has its own report in the JSON log. */
export async function elect(parsed: Parsed): Promise<number> {
  const log = await openLog(parsed)
  const createReport = () => new Report(log, systemEnvironment().clock, parsed.positionals[0] ?? null)
  let report = createReport()
  let exitCode: number = EXIT.software
  try {
    const delayMs = positiveDurationOption(parsed, 'restart-delay') ?? RESTART_DELAY_MS
    const session = await prepareToRun(parsed, report, 'elect')
    const startNextTerm = () => {
      report = createReport()
      session.restart(report)
    }
    exitCode = await campaign(session, delayMs, startNextTerm).finally(() => closeWithTimeout(session.leases))
    return exitCode
  } catch (error) {
    exitCode = report.failed(error)
    throw error
  } finally {
    report.conclude(exitCode)
    await log?.close()
  }
}

async function campaign(session: Session, baseMs: number, startNextTerm: () => void): Promise<number> {
  const { clock, random } = systemEnvironment()
  const { interrupted } = session.signals
  let shortTerms = 0
  session.leases.observe((event) => {
    if (event.type === 'released' && event.heldForMs >= MAX_RESTART_DELAY_MS) shortTerms = 0
  })
  for (let term = 1; ; term++) {
    const exitCode = await acquireAndRun(session, 'elect')
    if (interrupted.aborted) {
      return exitCode === signalExitCode((interrupted.reason as InterruptedError).number) ? EXIT.ok : exitCode
    }
    const { report, request } = session
    // A command that never starts is misspelled. One that started earlier may be in the middle of an upgrade.
    if (term === 1 && report.outcome === 'not-started') return exitCode
    report.conclude(exitCode)
    const delayMs = backoff(shortTerms++, random.next(), { baseMs, capMs: Math.max(baseMs, MAX_RESTART_DELAY_MS) })
    const cause = report.outcome === 'completed' ? `the command exited with code ${exitCode}; ` : ''
    if (!request.quiet || exitCode !== EXIT.ok)
      say(`${cause}campaigning for ${JSON.stringify(request.key)} again in ${formatDuration(delayMs)}`)
    await sleep(clock, delayMs, { signal: interrupted, keepAlive: true })
    startNextTerm()
  }
}
