/** `history()`, `jobs()` and `replicas()`. They take no lease and write nothing. */

import { readListing } from '../core/listing.js'
import { checkCallOptions } from '../core/options.js'
import type { LeaseError } from '../errors.js'
import { errorMessage } from '../util/error-message.js'
import { ITEMS_PER_TURN, Steps } from '../util/steps.js'
import * as check from '../util/validate.js'
import { type Archive, NO_ARCHIVE } from './archive/format.js'
import type { Control } from './control/format.js'
import { currentStatus } from './history/current-status.js'
import { HISTORY_SUFFIX, historyFilter, isStandIn, ownerOf, tryParse } from './history/format.js'
import { HistoryRecord } from './history/record.js'
import { type JobStatus, unreadableStatus } from './history/status.js'
import type { Jobs } from './jobs.js'
import { type Mark, markOf } from './marks.js'
import { listReplicas, type Replica, type ReplicaList, readReplicaList, replicasOf } from './replicas/status.js'
import { SlotRecord } from './slot-record.js'

/** A listing reads the slots and pauses of this many jobs at once, if the store's limit on calls allows it. */
const LIST_BATCH = 128
/** A store that does not report its pages may scan many other records before it finds the next history. */
const LIST_TIMEOUT_MS = 120_000
/** Lists a history that is so damaged that it no longer shows its key. */
const UNKNOWN_KEY = '(unknown key)'

/** The options of `history()` and `jobs()`. */
export interface HistoryOptions {
  /** Adds `recent`, `lastFailure` and `replicas`, for one more read of each job. Default `false`. */
  readonly details?: boolean | undefined
}

export const HISTORY_OPTIONS = ['details']

type DetailLevel = 'none' | 'replicas' | 'all'

/** `keys.map(history)` passes an index, which is ignored. */
export function detailLevel(method: string, options: HistoryOptions): DetailLevel {
  if (typeof options === 'number') return 'none'
  checkCallOptions(method, options, HISTORY_OPTIONS)
  check.boolean('details', options.details ?? false)
  return options.details ? 'all' : 'none'
}

/** A status remains useful without its details, so their errors are values. */
const asError = (cause: unknown): Error => new Error(errorMessage(cause))

export const replicaListFor = (jobs: Jobs, level: DetailLevel): Promise<ReplicaList | Error> | undefined =>
  level === 'none' ? undefined : readReplicaList(jobs.sideRecords, jobs.clock.wall()).catch(asError)

const archiveFor = (jobs: Jobs, key: string, level: DetailLevel): Promise<Archive | Error> | undefined =>
  level === 'all' ? jobs.archiver.peek(key).catch(asError) : undefined

export async function readReplicas(jobs: Jobs): Promise<Replica[]> {
  jobs.host.assertOpen()
  jobs.assertSupported('replicas()')
  const list = await jobs.sideRecords.forCaller(readReplicaList(jobs.sideRecords, jobs.clock.wall()))
  if (list.damage)
    jobs.host.settings.warn(
      'HOLDFAST_HISTORY',
      `The list of replicas may be incomplete: ${list.damage.message}`,
      'list',
    )
  return listReplicas(list)
}

/** Makes no further request once `signal` has aborted. */
export async function readStatus(
  jobs: Jobs,
  key: string,
  level: DetailLevel = 'none',
  signal?: AbortSignal,
): Promise<JobStatus | null> {
  jobs.checkCall('history()', key)
  const records = Promise.all([Promise.all([jobs.peek(key), jobs.peekSlots(key)]), jobs.controls.peek(key)])
  return jobs.sideRecords.forCaller(
    statusWith(jobs, records, archiveFor(jobs, key, level), replicaListFor(jobs, level), signal),
  )
}

async function statusWith(
  jobs: Jobs,
  records: Promise<[[HistoryRecord, SlotRecord], Control]>,
  archived: Promise<Archive | Error> | Archive | undefined,
  replicaList: Promise<ReplicaList | Error> | undefined,
  signal?: AbortSignal,
): Promise<JobStatus | null> {
  const [[[record, slots], control], list] = await Promise.all([records, replicaList])
  const archive = await archived
  const readable = archive instanceof Error ? NO_ARCHIVE : archive
  const status = await currentStatus(jobs, record, slots, control, signal, readable)
  if (!status || !list) return status
  const replicas = record.schedules.length > 0 && replicasOf(list instanceof Error ? [] : list, record)
  // A damaged record may stay for years, so it is reported only where it could change the answer.
  const listError = list instanceof Error ? list : replicas && replicas.state !== 'present' && list.damage
  const error = [archive, replicas && listError].find((each) => each instanceof Error)
  return { ...status, ...(replicas && { replicas }), ...(error && { detailsError: error.message }) }
}

/** The jobs for which `needsAll` returns true get all details, whatever the level. */
export async function* listJobs(
  jobs: Jobs,
  prefix: string,
  level: DetailLevel,
  needsAll?: (job: JobStatus) => boolean,
): AsyncGenerator<JobStatus, void> {
  const byKey = await listHistories(jobs, prefix)
  yield* statusesOf(jobs, [...byKey.keys()], byKey, level, needsAll)
}

/** The stored values of each job's history. */
export type Histories = ReadonlyMap<string, readonly string[]>

export async function listHistories(jobs: Jobs, prefix: string): Promise<Histories> {
  if (prefix !== '') check.text('prefix', prefix, 1024)
  assertCanList(jobs)
  const byKey = new Map<string, readonly string[]>()
  for await (const [key, value] of listValues(jobs, prefix)) {
    const values = byKey.get(key) ?? []
    if (!values.includes(value)) byKey.set(key, [...values, value])
  }
  return byKey
}

/** Reads the other records of the `wanted` jobs, and yields their statuses sorted by key. Adds to `marks`. */
export async function* statusesOf(
  jobs: Jobs,
  wanted: readonly string[],
  byKey: Histories,
  level: DetailLevel,
  needsAll?: (job: JobStatus) => boolean,
  marks?: Map<string, Mark>,
  replicaList = wanted.length > 0 ? replicaListFor(jobs, level) : undefined,
): AsyncGenerator<JobStatus, void> {
  const steps = new Steps(undefined, jobs.clock)
  const keys = await steps.sort(wanted, (key) => key)
  await replicaList
  const recordsOf = async (key: string): Promise<[HistoryRecord, SlotRecord]> => {
    const values = byKey.get(key) ?? []
    const record = values.some(isStandIn) ? await jobs.peek(key) : new HistoryRecord(key, values)
    return [record, record.isEmpty ? new SlotRecord(key, []) : await jobs.peekSlots(key)]
  }
  const archiveOf = (key: string) =>
    level === 'all' && !byKey.get(key)?.some(isListed) ? NO_ARCHIVE : archiveFor(jobs, key, level)
  const read = async (key: string) => {
    const records = Promise.all([recordsOf(key), jobs.controls.peek(key)])
    const status = await statusWith(jobs, records, archiveOf(key), replicaList)
    if (marks) await records.then(([stored, control]) => marks.set(key, markOf(...stored, control, jobs.clock.wall())))
    return status && needsAll?.(status) ? statusWith(jobs, records, archiveFor(jobs, key, 'all'), replicaList) : status
  }
  // A record that cannot be read must hide neither its own job nor the others.
  const statusOf = (key: string) =>
    read(key).catch((error: LeaseError) => {
      if (error.code !== 'ERR_LEASE_BAD_RECORD') throw error
      return unreadableStatus(key, errorMessage(error))
    })
  const size = Math.min(LIST_BATCH, Math.ceil(jobs.host.maxCalls / (level === 'all' ? 3 : 2)))
  for (let index = 0; index < keys.length; index += size) {
    if (index > 0 && index % ITEMS_PER_TURN < size) await steps.pauseIfDue()
    jobs.host.assertOpen()
    const statuses = Promise.all(keys.slice(index, index + size).map(statusOf))
    for (const status of await jobs.sideRecords.forCaller(statuses)) if (status) yield status
  }
}

/** Returns the keys of the wanted histories that a listing finds in about `limitMs`, or before it fails. */
export async function listKeys(jobs: Jobs, limitMs: number, isWanted = isListed): Promise<string[]> {
  assertCanList(jobs)
  const keys = new Set<string>()
  try {
    for await (const [key, value] of listValues(jobs, '', jobs.clock.now() + limitMs))
      if (isWanted(value)) keys.add(key)
  } catch {}
  return [...keys]
}

function assertCanList(jobs: Jobs): void {
  jobs.host.assertOpen()
  jobs.assertSupported('jobs()', 'listRecords')
}

/** A cleared history stays in the store for a while. */
function isListed(value: string): boolean {
  const stored = tryParse(value)
  return !stored || stored.runs.length + stored.schedules.length > 0
}

/** A store may ignore most of the filter, so each value is checked again. */
async function* listValues(
  { host, clock, sideRecords }: Jobs,
  prefix: string,
  until = Number.POSITIVE_INFINITY,
): AsyncGenerator<[key: string, value: string]> {
  const { namespace } = host.settings
  const { dispatcher } = sideRecords.registry
  // This detects an outage within the usual timeout.
  await sideRecords.call('list jobs', (call) =>
    dispatcher.store.peekRecord?.({ namespace, name: HISTORY_SUFFIX }, call),
  )
  const values = readListing(dispatcher, {
    action: 'list jobs',
    nextTimeoutMs: () => {
      host.assertOpen()
      const leftMs = until - clock.now()
      if (leftMs <= 0) throw new Error('the time for the listing is over')
      return Math.min(LIST_TIMEOUT_MS, leftMs)
    },
    open: (call) => dispatcher.store.listRecords?.(historyFilter(namespace, prefix), call) as AsyncIterable<string>,
  })
  for await (const value of values) {
    const owner = ownerOf(value)
    if ((owner.namespace ?? namespace) === namespace && owner.key?.startsWith(prefix) !== false)
      yield [owner.key ?? UNKNOWN_KEY, value]
  }
}
