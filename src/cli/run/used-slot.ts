/** The messages for a slot that has been used, or whose job is paused. */
import { formatExactDuration } from '../../connect/duration.js'
import { describePause } from '../../display/job-reasons.js'
import { fullTime, isoTime } from '../../display/wall-time.js'
import { toJobPause } from '../../jobs/control/status.js'
import type { SlotPlan } from '../../jobs/run/slot-plan.js'
import { JOBS } from '../../jobs/shared.js'
import { suggestCommand } from '../stores/target.js'
import { formatStore } from './progress.js'
import type { CommandSession } from './session.js'

function describeSlot({ slot, job: { everyMs, timeZone } }: SlotPlan): string {
  if (typeof slot === 'string' || everyMs === undefined) return `the slot ${JSON.stringify(slot)}`
  const start = timeZone === undefined ? isoTime(slot) : `${isoTime(slot).slice(0, 10)} in ${timeZone}`
  return `the ${formatExactDuration(everyMs)} period from ${start}`
}

export const describeUsedSlot = ({ request }: CommandSession, plan: SlotPlan): string =>
  `${JSON.stringify(request.key)} has already run in ${describeSlot(plan)} (${formatStore(request.target)})`

export function describePausedJob({ leases, request: { key, target } }: CommandSession): string {
  const [pause] = leases[JOBS].controls.known(key).pauses
  const state = pause ? describePause(toJobPause(pause)) : 'paused'
  const effect = `the command did not run, and its slot stays free (${formatStore(target)})`
  return `${JSON.stringify(key)} is ${state}; ${effect}; to resume: ${suggestCommand(target, 'resume', key)}`
}

/** The caller has held the key since, so a run that has no recorded end has lost it. */
const ENDINGS: Readonly<Record<string, string>> = {
  succeeded: 'succeeded',
  failed: 'failed',
  lost: 'lost its lease',
  running: 'has no recorded end, so it may have died or be blocked; make sure that its process has ended',
}

/** Says how the slot's run ended, if the history knows, and how to run the job anyway. */
export async function adviseOnUsedSlot({ leases, request }: CommandSession, plan: SlotPlan): Promise<string> {
  const { everyMs, timeZone } = plan.job
  const replaced = everyMs === undefined ? '' : `, instead of --once-per${timeZone ? ' and --time-zone' : ''}`
  const record = await leases[JOBS].peek(request.key).catch(() => undefined)
  const [run] = record?.runsOf(plan.slot) ?? []
  const force = run?.outcome === 'succeeded' ? ['--force'] : []
  const time = typeof plan.slot === 'number' ? ['--planned-at', isoTime(plan.slot), ...force] : []
  // A run without a slot is not recorded, so the job would stay failed.
  const advice = record?.schedules.length
    ? `to run it again now: ${suggestCommand(request.target, 'trigger', request.key, ...time)}`
    : `to run it again now, use a new slot name, such as --slot "rerun $(date +%FT%T)"${replaced}`
  const ending = run && ENDINGS[run.outcome]
  if (!ending) return advice
  const { label, startedAt, error, outcome } = run
  const by = label === undefined ? '' : ` by ${label}`
  const at = startedAt === undefined ? '' : ` at ${fullTime(startedAt)}`
  const retry =
    outcome === 'succeeded' || plan.retry
      ? ''
      : '; --retry cannot free this slot, but keeps a future failure from using up its own'
  return `the run${by}${at} ${ending}${error === undefined ? '' : ` (${error})`}; ${advice}${retry}`
}
