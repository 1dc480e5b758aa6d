/** Lists jobs for a reader that asks often. Keys for single orders or messages must neither hide jobs nor cost much. */
import type { LeaseError } from '../errors.js'
import { Steps } from '../util/steps.js'
import { HistoryRecord } from './history/record.js'
import { type JobStatus, statusOf } from './history/status.js'
import type { Jobs } from './jobs.js'
import type { Mark } from './marks.js'
import { type Histories, listHistories, replicaListFor, statusesOf } from './queries.js'
import { hashesOf, hasKey } from './replicas/format.js'
import { isPresent, type Replica, type ReplicaList } from './replicas/status.js'
import { DEFAULT_RETAIN_MS, MAX_RETAIN_MS, SlotRecord } from './slot-record.js'

/** A job of which only the history was read. `label` is the host of its last run. */
export interface UncheckedJob {
  readonly key: string
  readonly label?: string | undefined
}

export interface Survey {
  readonly readAt: number
  /** With details, sorted by key. */
  readonly items: readonly JobStatus[]
  /** For each of `items` that could be read. */
  readonly marks: ReadonlyMap<string, Mark>
  /** The other jobs, sorted by key. None has a schedule. */
  readonly unchecked: readonly UncheckedJob[]
  /** Whether the history of one of those shows a problem or a run in progress, or suggests a pause. */
  readonly isTruncated: boolean
  /** A live replica with more jobs than are `listed`. It counts the whole namespace, so a prefix prevents this. */
  readonly shortfall?: (Replica & { readonly listed: number }) | undefined
}

/** What a history shows by itself, in the order in which the jobs are checked. */
const KINDS = ['scheduled', 'problem', 'open', 'periodic', 'repeated', 'single'] as const
type Kind = (typeof KINDS)[number]

/** Checks every scheduled job, and up to `limit` others. Keys that have succeeded once have their own limit too. */
export async function surveyJobs(jobs: Jobs, prefix: string, limit: number, singlesLimit = limit): Promise<Survey> {
  const histories = await listHistories(jobs, prefix)
  const replicaList = replicaListFor(jobs, 'all')
  const { wanted, ...rest } =
    histories.size <= Math.min(limit, singlesLimit)
      ? { wanted: [...histories.keys()], unchecked: [], isTruncated: false }
      : await choose(jobs, histories, limit, singlesLimit)
  const items: JobStatus[] = []
  const marks = new Map<string, Mark>()
  for await (const status of statusesOf(jobs, wanted, histories, 'all', undefined, marks, replicaList))
    items.push(status)
  const replicas = await replicaList
  const readAt = jobs.clock.wall()
  const shortfall = prefix === '' && Array.isArray(replicas) ? findShortfall(replicas, items, marks, readAt) : undefined
  return { readAt, items, marks, shortfall, ...rest }
}

/**
 * A job counts for each replica that may have it, such as one with too many keys for a filter. So does one that was
 * cleared after the replica's last report, because a replica that has died never corrects its count.
 */
function findShortfall(all: ReplicaList, jobs: readonly JobStatus[], marks: Survey['marks'], wallMs: number) {
  for (const { replica, filter } of all) {
    // A history that was cleared after so old a report may have expired.
    if (!isPresent(replica) || wallMs - +replica.lastContactAt >= DEFAULT_RETAIN_MS) continue
    const mayHave = ({ replicas, problem }: JobStatus) =>
      replicas ? filter.length === 0 || replicas.list.includes(replica) : problem === 'unreadable'
    const wasCleared = (key: string) =>
      Number(marks.get(key)?.cleared) >= +replica.lastContactAt &&
      (filter.length === 0 || hasKey(filter, hashesOf(key)))
    const listed = new Set([...jobs.filter(mayHave).map(({ key }) => key), ...marks.keys().filter(wasCleared)]).size
    if (listed < replica.jobCount) return { ...replica, listed }
  }
  return undefined
}

async function choose({ clock }: Jobs, histories: Histories, limit: number, singlesLimit: number) {
  const steps = new Steps(undefined, clock)
  const byKind = new Map(KINDS.map((kind): [Kind, UncheckedJob[]] => [kind, []]))
  for (const [key, values] of histories) {
    const { kind, label } = classify(key, values, clock.wall())
    byKind.get(kind)?.push({ key, label })
    await steps.pauseIfDue()
  }
  const wanted: UncheckedJob[][] = []
  const unchecked: UncheckedJob[][] = []
  let [room, isTruncated] = [limit, false]
  for (const [kind, all] of byKind) {
    const isUrgent = kind === 'problem' || kind === 'open'
    // An arbitrary part of the jobs that look healthy would say little, for three reads each.
    const fits = all.length <= (kind === 'single' ? Math.min(room, singlesLimit) : room)
    const count = kind === 'scheduled' || fits ? all.length : isUrgent ? room : 0
    if (kind !== 'scheduled') room -= count
    isTruncated ||= isUrgent && count < all.length
    wanted.push(all.slice(0, count))
    unchecked.push(all.slice(count))
  }
  return {
    wanted: wanted.flat().map(({ key }) => key),
    unchecked: await steps.sort(unchecked.flat(), ({ key }) => key),
    isTruncated,
  }
}

function classify(key: string, values: readonly string[], wallMs: number): { kind: Kind; label?: string | undefined } {
  try {
    const record = new HistoryRecord(key, values)
    return { kind: kindOf(record, wallMs), label: record.runs[0]?.label }
  } catch (error) {
    if ((error as LeaseError).code !== 'ERR_LEASE_BAD_RECORD') throw error
    return { kind: 'problem' }
  }
}

function kindOf(record: HistoryRecord, wallMs: number): Kind {
  if (record.schedules.length > 0) return 'scheduled'
  const status = statusOf(record, new SlotRecord(record.key, []), () => true, wallMs)
  if (status?.problem) return 'problem'
  // A pause gives the history the longest retention.
  if (status?.state !== 'ok' || record.retainMs >= MAX_RETAIN_MS) return 'open'
  if (status.schedule || status.overdueAt) return 'periodic'
  return status.runs.length > 1 ? 'repeated' : 'single'
}
