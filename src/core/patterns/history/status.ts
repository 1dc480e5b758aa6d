/** Derives what `history()` reports from the stored records. */
import type { Holding } from '../../../store.js'
import type { SlotRecord } from '../slot-record.js'
import { type Registration, type StoredRun, shorten, slotId } from './format.js'
import { type HistoryRecord, MAX_RUNS, MAX_SKEW_MS } from './record.js'

/**
 * - `running`: the run has no recorded end, and holds the key.
 * - `succeeded`, `failed`: the work returned or threw.
 * - `lost`: the lease ended before the work did.
 * - `missed`: the planned time did not start within its catch-up window.
 * - `unknown`: the run has no recorded end, and no longer holds the key. Its process has probably died.
 * - `unrecorded`: the slot is used, but has no history.
 */
export type RunOutcome = 'running' | 'succeeded' | 'failed' | 'lost' | 'missed' | 'unknown' | 'unrecorded'

/** An entry in the history of a job. */
export interface JobRun {
  /** A long name is shortened. `null` for an `unrecorded` named slot, because only its digest is stored. */
  readonly slot: Date | string | null
  readonly outcome: RunOutcome
  /** The holder's label. */
  readonly label?: string
  /** Counts from 1. Absent if the work did not start. */
  readonly attempt?: number
  readonly startedAt?: Date
  readonly endedAt?: Date
  /** The error's name and code, or a command's exit status. Never the message. */
  readonly error?: string
  /** With `missed`: how many consecutive times were missed, of which `slot` is the latest. */
  readonly count?: number
}

/** The result of `history()`. For display and monitoring only. */
export interface JobStatus {
  readonly key: string
  readonly schedule?:
    | { readonly cron: string; readonly timeZone: string }
    | { readonly everyMs: number; readonly timeZone?: string }
  /** Reflects the latest planned time. `new` means that there has been none. */
  readonly state: 'ok' | 'running' | 'failed' | 'overdue' | 'new'
  /** The last ten, newest first. */
  readonly runs: readonly JobRun[]
  /** When the last successful run ended. */
  readonly lastSuccessAt?: Date
  /** For `schedule()`: the earliest planned time that has neither started nor been recorded as missed. */
  readonly nextRunAt?: Date
  /** When the job becomes or became overdue for lack of a run. */
  readonly overdueAt?: Date
}

const STATES = {
  running: 'running',
  succeeded: 'ok',
  unrecorded: 'ok',
  failed: 'failed',
  lost: 'failed',
  unknown: 'failed',
  missed: 'overdue',
} as const satisfies Record<RunOutcome, JobStatus['state']>

export function isHeldBy(run: StoredRun, holding: Holding | null): boolean {
  if (!holding || holding.state === 'kept') return false
  // Stores without fencing tokens report 0.
  if (holding.fence === 0n || String(holding.fence) === run.fence) return true
  return holding.fenceIsEstimate === true && shorten(holding.label ?? '') === run.label
}

/** Returns `null` if there is nothing to report. `isRunning` decides about an entry that has no recorded end. */
export function statusOf(
  record: HistoryRecord,
  slots: SlotRecord,
  isRunning: (run: StoredRun) => boolean,
  wallMs: number,
): JobStatus | null {
  const used = slots.entries()
  record.withdrawMisses((time) => used.some(({ id }) => id === time))
  const recorded = new Set(record.runs.map(slotId))
  const unrecorded = used.filter(({ id, at }) => at > record.floor && at <= wallMs + MAX_SKEW_MS && !recorded.has(id))
  if (record.isEmpty && unrecorded.length === 0) return null

  const latest = record.runs.find(({ attempt }) => attempt > 0)
  const runs = record.runs.map((run) => ({ at: timeOf(run), run: toRun(run, run === latest && isRunning(run)) }))
  for (const { id, at } of unrecorded) {
    const index = runs.findIndex((each) => each.at < at)
    const run: JobRun = { slot: typeof id === 'number' ? new Date(id) : null, outcome: 'unrecorded' }
    runs.splice(index < 0 ? runs.length : index, 0, { at, run })
  }

  const [registration] = record.schedules
  const { everyMs, timeZone, overdueAfterMs, since = 0 } = record.plan ?? {}
  let { next, due } = registration ? deadlineOf(registration, used, wallMs) : { next: undefined, due: undefined }
  if (!registration && overdueAfterMs !== undefined)
    due = Math.max(record.lastSuccessAt ?? since, ...unrecorded.map(({ at }) => at)) + overdueAfterMs
  const isOverdue = due !== undefined && wallMs > due
  if (isOverdue && next !== undefined)
    runs.unshift({ at: next, run: { slot: new Date(next), outcome: 'missed', count: 1 } })
  const schedule = registration
    ? { cron: registration.cron, timeZone: registration.timeZone }
    : everyMs !== undefined && { everyMs, ...(timeZone !== undefined && { timeZone }) }
  return {
    key: record.key,
    ...(schedule && { schedule }),
    state: isOverdue ? 'overdue' : runs[0] ? STATES[runs[0].run.outcome] : 'new',
    runs: placeMisses(joinMisses(runs.map(({ run }) => run)).slice(0, MAX_RUNS)),
    ...dates({ lastSuccessAt: record.lastSuccessAt, nextRunAt: next, overdueAt: due }),
  }
}

const timeOf = ({ slot, order }: StoredRun): number => (typeof slot === 'number' ? slot : order)

/** If the next planned time has run without leaving a history, the one after it is known only approximately. */
function deadlineOf({ next, due, laterDue }: Registration, used: ReturnType<SlotRecord['entries']>, wallMs: number) {
  const times = used.flatMap(({ id }) => (typeof id === 'number' && id <= wallMs + MAX_SKEW_MS ? [id] : []))
  const latest = Math.max(...times)
  const hasRun = times.includes(next) || latest > due
  return hasRun ? { next: undefined, due: latest + laterDue - next } : { next, due }
}

function joinMisses(runs: JobRun[]): JobRun[] {
  const [first, second, ...rest] = runs
  if (first?.outcome !== 'missed' || second?.outcome !== 'missed') return runs
  return [{ ...first, count: (first.count ?? 1) + (second.count ?? 1) }, ...rest]
}

/** A miss is noticed late, so it moves below the runs that have started since its planned time. */
function placeMisses(runs: JobRun[]): JobRun[] {
  const placed: JobRun[] = []
  for (const run of runs.toReversed()) {
    const isNewer = ({ startedAt }: JobRun) => run.outcome === 'missed' && Number(startedAt) > Number(run.slot)
    placed.splice(placed.findLastIndex(isNewer) + 1, 0, run)
  }
  return placed
}

function toRun(run: StoredRun, isRunning: boolean): JobRun {
  const { outcome, label, attempt, startedAt, endedAt, error, count = 1 } = run
  const slot = typeof run.slot === 'number' ? new Date(run.slot) : run.slot
  if (outcome === 'missed') return { slot, outcome, count, ...(error !== undefined && { error }) }
  return {
    slot,
    outcome: outcome === 'running' && !isRunning ? 'unknown' : outcome,
    ...(label !== undefined && { label }),
    ...(attempt > 0 && { attempt }),
    ...dates({ startedAt, endedAt }),
    ...(error !== undefined && { error }),
  }
}

/** Converts times to dates, and leaves out those that are undefined. */
const dates = <K extends string>(times: Record<K, number | undefined>): { [name in K]?: Date } =>
  Object.fromEntries(
    Object.entries<number | undefined>(times).flatMap(([name, ms]) => (ms === undefined ? [] : [[name, new Date(ms)]])),
  ) as { [name in K]?: Date }
