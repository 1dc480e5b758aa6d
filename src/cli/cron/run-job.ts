/** Runs the command of a job under its lease, apart from the other jobs of the process. */
import { statSync } from 'node:fs'
import { Calendar } from '../../jobs/schedule/calendar.js'
import type { ScheduledRun } from '../../jobs/schedule/options.js'
import { EXIT } from '../exit.js'
import { say } from '../output/output.js'
import type { LaunchOptions } from '../process/child.js'
import type { Grant } from '../run/grant.js'
import type { LeftoverPolicy } from '../run/leftovers.js'
import { runGranted } from '../run/runner.js'
import type { CommandSession } from '../run/session.js'
import type { Job } from './job.js'
import type { OutputCapture } from './output-capture.js'

/** Concludes the session's report. */
export async function runJob(
  session: CommandSession,
  job: Job,
  started: Grant & ScheduledRun,
  capture: OutputCapture | undefined,
): Promise<{ exitCode: number; output: Buffer | undefined }> {
  const { plannedAt, attempt } = started
  const env = { ...job.variables, HOLDFAST_PLANNED_AT: plannedAt.toISOString(), HOLDFAST_ATTEMPT: String(attempt) }
  const prefix = session.request.isCrontab ? `${JSON.stringify(job.key)}: ` : ''
  const leftovers = leftoverPolicy(session, job)
  let exitCode: number = EXIT.software
  let output: Buffer | undefined
  try {
    const launch = launchOptions(job, capture)
    exitCode = await runGranted(session, 'cron', started, {
      env,
      launch,
      leftovers,
      say: (message) => say(prefix + message),
    })
  } catch (error) {
    exitCode = session.report.failed(error)
    throw error
  } finally {
    session.report.conclude(exitCode)
    output = await capture?.finish(leftovers.action === 'leave')
  }
  return { exitCode, output }
}

const leftoverPolicy = ({ request }: CommandSession, job: Job): LeftoverPolicy => ({
  action: job.leftovers ?? request.leftovers ?? (request.isCrontab ? 'wait' : 'kill'),
  nextPlannedAt: (wall) => new Calendar(job.cron, job.timeZone, wall).next(wall),
})

function launchOptions({ input, variables }: Job, capture: OutputCapture | undefined): LaunchOptions {
  const stdin = input === undefined ? 'inherit' : input === '' ? 'ignore' : 'pipe'
  return {
    stdio: [stdin, ...(capture?.stdio ?? (['inherit', 'inherit'] as const))],
    onOutput: (stream, fd) => capture?.read(stream, fd),
    ...(input !== undefined && { input, isDetached: true, cwd: homeOf(variables) }),
  }
}

/** A system account's home often does not exist, which does not stop cron either. */
export const homeOf = ({ HOME = '' }: Job['variables'] = {}): string => (isDirectory(HOME) ? HOME : '/')

export function isDirectory(path = ''): boolean {
  try {
    return statSync(`${path}/.`).isDirectory() && path !== ''
  } catch {
    return false
  }
}
