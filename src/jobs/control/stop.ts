/** `stopJob()`. It only writes a request, which the process that runs the job reads. */

import { checkCallOptions } from '../../core/options.js'
import type { LeaseError } from '../../errors.js'
import { wasSeen } from '../../util/seen.js'
import * as check from '../../util/validate.js'
import type { JobRun, JobStatus } from '../history/status.js'
import type { Jobs } from '../jobs.js'
import { readStatus } from '../queries.js'
import { checkWait, findJob, type OperatorOptions, operatorOf, pollUntil, storedDespite } from './operations.js'
import type { JobTrigger } from './status.js'
import { START_WAIT_MS, withdrawTriggers } from './withdraw.js'

/** The options of `stopJob()`. */
export interface StopOptions extends OperatorOptions {
  /** How long to wait for the run to end. Default 0. */
  readonly waitMs?: number | undefined
  /**
   * Also withdraws the triggers that are waiting. Default `false`, so they run once the key is free.
   *
   * A withdrawn trigger never runs and causes no alert, unless it has `mayStillRun`. A replica had then begun to
   * start it, so call `stopJob()` again to stop the run. If a replica is already reporting the trigger as expired,
   * that alert still arrives.
   */
  readonly cancelTriggers?: boolean | undefined
}

/** The result of `stopJob()`. */
export interface StopResult {
  /**
   * - `asked`: the request is stored, and the run has not ended yet.
   * - `stopped`: the run has ended because of it.
   * - `ended`: the run has ended in another way.
   * - `retry-cancelled`: no run was in progress, but a retry was pending.
   * - `not-running`: there was nothing to stop.
   * - `unsupported`: the runner has not recorded its start. Nothing was changed.
   */
  readonly outcome: 'asked' | 'stopped' | 'ended' | 'retry-cancelled' | 'not-running' | 'unsupported'
  readonly run?: JobRun
  /** The triggers that were waiting, if there were any. Each will still run unless it is `withdrawn`. */
  readonly triggers?: readonly JobTrigger[]
}

export const STOP_OPTIONS = ['by', 'waitMs', 'cancelTriggers']

const STORED = 'the request is stored and may still stop the run'

/** A run that the operator has not `seen` continues. The result is then `not-running`, and has that run. */
export async function stopJob(jobs: Jobs, key: string, options: StopOptions, seen?: string): Promise<StopResult> {
  jobs.checkCall('stopJob()', key)
  checkCallOptions('stopJob', options, STOP_OPTIONS)
  const until = jobs.clock.now() + checkWait(options.waitMs)
  const by = operatorOf(jobs, options)
  const { cancelTriggers = false } = options
  check.boolean('cancelTriggers', cancelTriggers)
  // The triggers go first, so that none starts when the run ends, and one that has just started is stopped.
  const withdrawn = cancelTriggers ? await withdrawTriggers(jobs, key, by, seen) : []
  const status = await pollUntil(jobs, jobs.clock.now() + (cancelTriggers ? START_WAIT_MS : 0), {
    first: await readStatus(jobs, key),
    read: (signal) => readStatus(jobs, key, 'none', signal),
    isOpen: (each) => !!each?.runs.some(({ outcome, startedAt }) => outcome === 'running' && !startedAt),
    stored: 'any waiting triggers are withdrawn',
  })
  const others = status?.triggers?.filter(({ id }) => !withdrawn.some((each) => each.id === id)) ?? []
  const triggers = [...withdrawn, ...others].filter(
    ({ id }) => !status?.runs.some(({ trigger, startedAt }) => trigger?.id === id && startedAt),
  )
  return { ...(await stopRun(jobs, key, status, by, until, seen)), ...(triggers.length > 0 && { triggers }) }
}

async function stopRun(
  jobs: Jobs,
  key: string,
  status: JobStatus | null,
  by: string,
  until: number,
  seen: string | undefined,
): Promise<StopResult> {
  const { record, damage } = await findJob(jobs, key)
  if (!record) throw damage
  const running = status?.runs.find(({ outcome }) => outcome === 'running')
  const run = running ?? status?.runs.find((each) => isAttemptAt(each, status.retry?.plannedAt))
  if (!run || !wasSeen(seen, run)) return { outcome: 'not-running', ...(run && { run }) }
  const entry = record.runs.find(({ startedAt, slot, trigger }) =>
    run.startedAt ? startedAt === +run.startedAt : (trigger?.plannedAt ?? slot) === Number(run.slot),
  )
  if (entry?.startedAt === undefined) return { outcome: 'unsupported', run }

  const { fence = '', startedAt } = entry
  // Even the last attempt gets a successor if a shutdown interrupts it.
  const plannedAt = typeof entry.slot === 'number' && record.attemptsAt(entry.slot) > 0 ? entry.slot : undefined
  const stop = { by, at: Math.floor(jobs.clock.wall()), fence, startedAt }
  // A retry that the previous request cancelled may still be within its window.
  await jobs.controls.update(key, (control) => ({ stop: { ...stop, plannedAt: plannedAt ?? control.stop?.plannedAt } }))
  await jobs.controls.inbox.announce(key).catch((cause: LeaseError) => {
    throw storedDespite(STORED, 'the replicas were not told', cause)
  })
  // A retry may have started meanwhile. The request also applies to that.
  const isTarget = (each: JobRun) => Number(each.startedAt) === startedAt || isAttemptAt(each, plannedAt)
  const read = async (signal?: AbortSignal): Promise<StopResult> => {
    const latest = (await readStatus(jobs, key, 'none', signal))?.runs.find(isTarget)
    if (!latest) return { outcome: 'ended' }
    if (latest.outcome === 'running') return { outcome: 'asked', run: latest }
    if (!running && latest.attempt === run.attempt) return { outcome: 'retry-cancelled', run: latest }
    return { outcome: latest.stoppedBy === undefined ? 'ended' : 'stopped', run: latest }
  }
  const first: StopResult = running ? { outcome: 'asked', run } : await read()
  return pollUntil(jobs, until, { first, read, isOpen: ({ outcome }) => outcome === 'asked', stored: STORED })
}

const isAttemptAt = ({ slot, trigger, attempt }: JobRun, plannedAt: Date | number | undefined): boolean =>
  !trigger && attempt !== undefined && slot instanceof Date && +slot === Number(plannedAt)
