import { channel } from 'node:diagnostics_channel'
import { LeaseError } from '../../../errors.js'
import type { Clock, Timer } from '../../../runtime/environment.js'
import type { Holding, Key, Store } from '../../../store.js'
import type { AllowUndefined } from '../../../util/allow-undefined.js'
import { backoff } from '../../../util/backoff.js'
import type { CallContext } from '../../../util/cancellation.js'
import { errorMessage } from '../../../util/error-message.js'
import { ITEMS_PER_TURN, Steps } from '../../../util/steps.js'
import * as check from '../../../util/validate.js'
import { notify } from '../../events.js'
import { acquireUnlessClosing, leaseOrThrow, type PatternHost } from '../../host.js'
import { readListing } from '../../listing.js'
import { graceWarningOf } from '../../messages.js'
import { checkCallOptions, type ResolvedAcquireOptions } from '../../options.js'
import { releaseAfterWork } from '../../run.js'
import { callStore } from '../../store-call.js'
import { Archiver, claimBatch } from '../archive/archiver.js'
import { type Archive, NO_ARCHIVE } from '../archive/format.js'
import { Controls } from '../control/controls.js'
import type { Control } from '../control/format.js'
import { listReplicas, type Replica, type Roster, readRoster, replicasOf } from '../replicas/status.js'
import { patienceOf, SideRecords } from '../side-records.js'
import { DEFAULT_RETAIN_MS, digest, type Slot, SlotRecord } from '../slot-record.js'
import { type AlertDelivery, healthOf, type JobEvent, type JobHealth, type ObserveJobs } from './events.js'
import { HISTORY_SUFFIX, historyFilter, historyRecord, isFromNewerVersion, ownerOf, tryParse } from './format.js'
import { HistoryRecord } from './record.js'
import { isHeldBy, type JobStatus, type OpenRun, openRuns, statusOf, unreadableStatus } from './status.js'
import { type Change, HistoryWriter } from './writer.js'

/** A listing reads the slots and pauses of this many jobs at once, if the store's limit on calls allows it. */
const LIST_BATCH = 128
/** A store that does not report its pages may scan many other records before it finds the next history. */
const LIST_TIMEOUT_MS = 120_000
const MAX_REMEMBERED_KEYS = 10_000
const RESAVE = { baseMs: 4_000, capMs: 120_000, tries: 8 }
/** Lists a history that is so damaged that it no longer shows its key. */
const UNKNOWN_KEY = '(unknown key)'
/** Replicas that cannot start a job hold its key only briefly. */
const FREE_WAIT_MS = 30_000

/** The options of `history()` and `jobs()`. */
export interface HistoryOptions {
  /** Adds `recent`, `lastFailure` and `replicas`, for one more read of each job. Default `false`. */
  readonly details?: boolean | undefined
}

export const HISTORY_OPTIONS = ['details']

/** What a call reads beyond the histories. The status remains useful without it, so it has errors as values. */
interface Details {
  readonly roster: Roster | Error
  readonly archive?: Archive | Error | undefined
}

export type DetailLevel = 'none' | 'replicas' | 'all'

/** `keys.map(history)` passes an index, which is ignored. */
export function detailLevel(method: string, options: HistoryOptions): DetailLevel {
  if (typeof options === 'number') return 'none'
  checkCallOptions(method, options, HISTORY_OPTIONS)
  check.boolean('details', options.details ?? false)
  return options.details ? 'all' : 'none'
}

const asError = (cause: unknown): Error => new Error(errorMessage(cause))

/** The options of `clearHistory()`. */
export interface ClearHistoryOptions {
  /** Also frees the time slots more than a minute ahead of this host's clock, which a wrong clock has used. */
  readonly futureSlots?: boolean
}

export const CLEAR_HISTORY_OPTIONS = ['futureSlots']

/** Names the property of `Leases` that has its `Jobs`. It is a global symbol, so that ESM and CommonJS copies agree. */
export const JOBS: unique symbol = Symbol.for('holdfast.jobs')

/** Increase this when `holdfast/cron` needs more of `Jobs` or its records. It may come from another copy. */
export const JOBS_REVISION = 3

/** A cleared history stays in the store for a while. */
function isListed(value: string): boolean {
  const stored = tryParse(value)
  return !stored || stored.runs.length + stored.schedules.length > 0
}

function withDetails(status: JobStatus, record: HistoryRecord, { roster, archive }: Details): JobStatus {
  const replicas = record.schedules.length > 0 && replicasOf(roster instanceof Error ? [] : roster, record)
  const error = [archive, replicas && roster].find((each) => each instanceof Error)
  return { ...status, ...(replicas && { replicas }), ...(error && { detailsError: error.message }) }
}

const jobChannel = channel('holdfast:job')

/** The histories and job events of one `Leases` instance. */
export class Jobs {
  /** Absent in 0.3.0. */
  readonly revision?: number = JOBS_REVISION
  readonly host: PatternHost
  readonly clock: Clock
  readonly observers = new Set<ObserveJobs>()
  /** Absent in 0.4.0. */
  readonly alertObservers?: Set<(delivery: AlertDelivery) => void> = new Set()
  readonly sideRecords: SideRecords
  readonly controls: Controls
  /** Absent in 0.4.0. */
  readonly archiver?: Archiver = new Archiver(this)
  /** Each is called while side records can still be written. Absent in 0.4.0. */
  readonly beforeClose?: Set<() => void> = new Set()
  readonly #store: Store
  readonly #writes = new Set<Promise<unknown>>()
  /** The keys whose latest write failed or is overdue. */
  readonly #failing = new Set<string>()
  /** The change of each key that is waiting to be saved again. */
  readonly #resaves = new Map<string, Timer>()
  #isClosed = false
  /** The latest records of the jobs that `health` reports. */
  readonly #watched = new Map<string, HistoryRecord | undefined>()

  constructor(host: PatternHost, store: Store) {
    this.host = host
    this.clock = host.settings.environment.clock
    this.#store = store
    this.sideRecords = new SideRecords(host, store)
    this.controls = new Controls(this.sideRecords, host.settings)
  }

  /** The name that 0.4.0 uses. `holdfast/cron` and `Leases` can come from different copies of the package. */
  get companions(): SideRecords {
    return this.sideRecords
  }

  get isClosed(): boolean {
    return this.#isClosed
  }

  get isSupported(): boolean {
    return this.#store.peekRecord !== undefined && this.#store.writeRecord !== undefined
  }

  assertSupported(method: string, needs: keyof Store = 'peekRecord'): void {
    if (this.isSupported && this.#store[needs]) return
    const message = `${method} needs the store methods ${needs} and writeRecord, which ${this.#store.name} lacks`
    throw new LeaseError('ERR_LEASE_UNSUPPORTED', message)
  }

  /** Makes no further request once `signal` has aborted. */
  async status(key: string, signal?: AbortSignal, level: DetailLevel = 'none'): Promise<JobStatus | null> {
    this.checkCall('history()', key)
    const details = this.#readDetails(key, level, this.#readRoster(level))
    const records = await Promise.all([this.peek(key), this.peekSlots(key), this.controls.peek(key)])
    return this.#statusOf(...records, signal, details && (await details))
  }

  async replicas(): Promise<Replica[]> {
    this.host.assertOpen()
    this.assertSupported('replicas()')
    return listReplicas(await readRoster(this.sideRecords, this.clock.wall()))
  }

  #readRoster(level: DetailLevel): Promise<Roster | Error> | undefined {
    return level === 'none' ? undefined : readRoster(this.sideRecords, this.clock.wall()).catch(asError)
  }

  #readDetails(key: string, level: DetailLevel, reading?: Promise<Roster | Error>): Promise<Details> | undefined {
    const archived = level === 'all' ? this.archiver?.peek(key).catch(asError) : undefined
    return reading && Promise.all([reading, archived]).then(([roster, archive]) => ({ roster, archive }))
  }

  /** Like `status`, for a job that this process runs. Falls back on the pauses and triggers that it knows. */
  async ownStatus(key: string, signal: AbortSignal): Promise<JobStatus | null> {
    const records = await Promise.all([this.peek(key), this.peekSlots(key), this.controls.refresh(key)])
    return this.#statusOf(...records, signal)
  }

  /** Returns whether the run that has used a named slot still holds the key. */
  async isRunning(key: string, slot: string): Promise<boolean> {
    const fence = (await this.peekSlots(key)).promiseOf(digest(slot))
    return fence !== undefined && isHeldBy({ slot, attempt: 0, fence }, await this.#inspect(key))
  }

  #inspect(key: string): Promise<Holding | null> {
    return this.#call(`inspect ${JSON.stringify(key)}`, (call) => this.#store.inspect(this.#ref(key), call))
  }

  /** Takes every run that has no recorded end to be alive. */
  statusFrom(record: HistoryRecord, slots = new SlotRecord(record.key, [])): JobStatus | null {
    // Only the current slots show whether a trigger has started.
    return statusOf(record, slots, () => true, this.clock.wall(), { ...this.controls.known(record.key), triggers: [] })
  }

  async #statusOf(
    first: HistoryRecord,
    slots: SlotRecord,
    control: Control,
    signal?: AbortSignal,
    details?: Details,
  ): Promise<JobStatus | null> {
    const { key } = first
    const inspect = async () => {
      signal?.throwIfAborted()
      return this.#inspect(key)
    }
    const open = openRuns(first, slots, this.clock.wall())
    let holding = open.length > 0 ? await inspect() : undefined
    const over = open.filter((run) => !isHeldBy(run, holding ?? null))
    signal?.throwIfAborted()
    // The run may have ended, and the next one begun, since the record was read.
    const record = over.length > 0 ? await this.peek(key) : first
    const isRunning = (run: OpenRun) =>
      !over.some(({ slot, attempt, fence }) => slot === run.slot && attempt === run.attempt && fence === run.fence)
    const archive = details?.archive instanceof Error ? NO_ARCHIVE : details?.archive
    const basic = statusOf(record, slots, isRunning, this.clock.wall(), control, archive)
    const status = basic && details ? withDetails(basic, record, details) : basic
    if (status?.problem !== 'overdue' || status.runs.some(({ outcome }) => outcome === 'running')) return status
    // The holder may be what keeps the job from running. An account may be unable to see it.
    if (holding === undefined) holding = await inspect().catch(() => null)
    return holding ? { ...status, holder: holding.label ?? 'another process' } : status
  }

  async *list(prefix: string, level: DetailLevel = 'none'): AsyncGenerator<JobStatus, void, undefined> {
    if (prefix !== '') check.text('prefix', prefix, 1024)
    this.host.assertOpen()
    this.assertSupported('jobs()', 'listRecords')
    const byKey = new Map<string, readonly string[]>()
    for await (const [key, value] of this.#listValues(prefix)) {
      const values = byKey.get(key) ?? []
      if (!values.includes(value)) byKey.set(key, [...values, value])
    }
    const steps = new Steps(undefined, this.clock)
    const keys = await steps.sort([...byKey.keys()], (key) => key)
    const roster = keys.length > 0 ? this.#readRoster(level) : undefined
    await roster
    const size = Math.min(LIST_BATCH, Math.ceil(this.host.maxCalls / (level === 'all' ? 3 : 2)))
    for (let index = 0; index < keys.length; index += size) {
      if (index > 0 && index % ITEMS_PER_TURN < size) await steps.pauseIfDue()
      this.host.assertOpen()
      const statuses = keys
        .slice(index, index + size)
        .map((key) => this.#statusToList(key, byKey.get(key) ?? [], this.#readDetails(key, level, roster)))
      for (const status of await Promise.all(statuses)) if (status) yield status
    }
  }

  /** A record that cannot be read must hide neither its own job nor the others. */
  async #statusToList(key: string, values: readonly string[], details?: Promise<Details>): Promise<JobStatus | null> {
    try {
      const record = new HistoryRecord(key, values)
      const slots = record.isEmpty ? new SlotRecord(key, []) : this.peekSlots(key)
      const records = await Promise.all([slots, this.controls.peek(key)])
      return await this.#statusOf(record, ...records, undefined, await details)
    } catch (error) {
      if ((error as LeaseError).code !== 'ERR_LEASE_BAD_RECORD') throw error
      return unreadableStatus(key, errorMessage(error))
    }
  }

  /** Returns the keys of the wanted histories that a listing finds in about `limitMs`, or before it fails. */
  async keys(limitMs: number, isWanted: (value: string) => boolean = isListed): Promise<string[]> {
    this.host.assertOpen()
    this.assertSupported('jobs()', 'listRecords')
    const keys = new Set<string>()
    try {
      for await (const [key, value] of this.#listValues('', this.clock.now() + limitMs))
        if (isWanted(value)) keys.add(key)
    } catch {}
    return [...keys]
  }

  /** A store may ignore most of the filter, so each value is checked again. */
  async *#listValues(prefix: string, until = Number.POSITIVE_INFINITY): AsyncGenerator<[key: string, value: string]> {
    const { namespace } = this.host.settings
    // This detects an outage within the usual timeout.
    await this.#call('list jobs', async (each) => this.#store.peekRecord?.(this.#ref(HISTORY_SUFFIX), each))
    const values = readListing(this.sideRecords.registry.dispatcher, {
      action: 'list jobs',
      nextTimeoutMs: () => {
        this.host.assertOpen()
        const leftMs = until - this.clock.now()
        if (leftMs <= 0) throw new Error('the time for the listing is over')
        return Math.min(LIST_TIMEOUT_MS, leftMs)
      },
      open: (call) => this.#store.listRecords?.(historyFilter(namespace, prefix), call) as AsyncIterable<string>,
    })
    for await (const value of values) {
      const owner = ownerOf(value)
      if ((owner.namespace ?? namespace) === namespace && owner.key?.startsWith(prefix) !== false)
        yield [owner.key ?? UNKNOWN_KEY, value]
    }
  }

  /** Also replaces a damaged record. */
  async clear(key: string, options: AllowUndefined<ClearHistoryOptions>): Promise<boolean> {
    this.checkCall('clearHistory()', key)
    checkCallOptions('clearHistory', options, CLEAR_HISTORY_OPTIONS)
    const { futureSlots = false } = options
    check.boolean('futureSlots', futureSlots)
    const hasFreed = futureSlots && (await this.#freeFutureSlots(key))
    const [values, slots] = await Promise.all([this.sideRecords.peek(historyRecord(key)), this.peekSlots(key)])
    const isIntact = (value: string) => tryParse(value) !== null || isFromNewerVersion(value)
    const wallMs = this.clock.wall()
    const isEmpty = values.every(isIntact) && !statusOf(new HistoryRecord(key, values), slots, () => false, wallMs)
    await this.archiver?.erase(key)
    if (isEmpty && !hasFreed) return false
    const writer = new HistoryWriter(this.sideRecords, key, this.host.options.resolve('try').options, isIntact)
    const change: Change = (record) => {
      record.clear(slots, wallMs)
      if (futureSlots) record.forgetFuture(wallMs)
    }
    this.#see(await writer.update(change))
    return true
  }

  async #freeFutureSlots(key: string): Promise<boolean> {
    const request = this.host.options.resolve('wait', { waitMs: FREE_WAIT_MS })
    const lease = leaseOrThrow(await acquireUnlessClosing(this.host, key, request))
    try {
      const slots = new SlotRecord(key, await lease.readRecord())
      if (!slots.forgetFuture(this.clock.wall())) return false
      await lease.writeRecord({ value: slots.encode(), retainMs: slots.retainMs || DEFAULT_RETAIN_MS })
      return true
    } finally {
      await releaseAfterWork(lease)
    }
  }

  /** Resolves with `known` itself if the store still has the values from which that was read. */
  async peek(key: string, known?: HistoryRecord, sinceGrantTo?: string): Promise<HistoryRecord> {
    const values = await this.sideRecords.peek(historyRecord(key), sinceGrantTo)
    return this.#see(known?.isReadFrom(values) ? known : new HistoryRecord(key, values))
  }

  async peekSlots(key: string): Promise<SlotRecord> {
    return new SlotRecord(key, await this.sideRecords.peek({ ...historyRecord(key), name: key }))
  }

  writer(key: string, options: ResolvedAcquireOptions): HistoryWriter {
    return new HistoryWriter(this.sideRecords, key, options)
  }

  /**
   * Makes a change whose failure must not affect the job. Resolves with whether it was stored. With `mayBeBusy`, a
   * history that other writers keep locked does not count as failing.
   */
  save(key: string, writer: HistoryWriter, change: Change, expectsMore: boolean, mayBeBusy = false): Promise<boolean> {
    let hasBatch = false
    const changeAndClaim: Change = (record) => {
      change(record)
      if (!expectsMore && claimBatch(record)) hasBatch = true
    }
    const saved = writer.update(changeAndClaim, expectsMore).then(
      (record) => {
        this.#failing.delete(key)
        this.#see(record)
        if (hasBatch) this.archiver?.add(record)
        return true
      },
      (error) => {
        if (mayBeBusy && (error as LeaseError).code === 'ERR_LEASE_HELD') return false
        this.markFailing(key)
        this.warn(error)
        return false
      },
    )
    this.#writes.add(saved)
    return saved.finally(() => this.#writes.delete(saved))
  }

  /** Makes `close()` wait briefly for a write that never rejects. Absent in 0.4.0. */
  track?(write: Promise<unknown>): void {
    this.#writes.add(write)
    void write.then(() => this.#writes.delete(write))
  }

  /** Repeats a failed change for some minutes, without keeping the process running. The key's next one replaces it. */
  saveLater(key: string, writer: HistoryWriter, change: Change, tries = 0): void {
    this.#resaves.get(key)?.cancel()
    this.#resaves.delete(key)
    if (this.#isClosed || tries >= RESAVE.tries || this.#resaves.size >= MAX_REMEMBERED_KEYS) return
    const timer = this.clock.timer(backoff(tries, this.host.settings.environment.random.next(), RESAVE), async () => {
      const isSaved = await this.save(key, writer, change, false)
      if (this.#resaves.get(key) !== timer) return
      if (isSaved) this.#resaves.delete(key)
      else this.saveLater(key, writer, change, tries + 1)
    })
    this.#resaves.set(key, timer)
  }

  markFailing(key: string): void {
    if (this.#failing.size >= MAX_REMEMBERED_KEYS) this.#failing.clear()
    this.#failing.add(key)
  }

  isFailing(key: string): boolean {
    return this.#failing.has(key)
  }

  warn(error: unknown): void {
    const grace = graceWarningOf(error)
    if (grace) return this.host.settings.warn('HOLDFAST_RESTART_GRACE', grace)
    const consequence = 'The history of jobs may be incomplete, and no job can start while the whole store is failing'
    this.host.settings.warn('HOLDFAST_HISTORY', `${consequence}: ${errorMessage(error)}`)
  }

  emit(key: string, slot: Slot, details: Omit<JobEvent, 'namespace' | 'key' | 'store' | 'slot'>): void {
    if (this.observers.size === 0 && !jobChannel.hasSubscribers) return
    const { namespace } = this.host.settings
    const event = { namespace, key, store: this.#store.name, slot: typeof slot === 'number' ? new Date(slot) : slot }
    jobChannel.publish({ ...event, ...details })
    notify(this.observers, { ...event, ...details })
  }

  /** Adds the job to `health`. Returns a function that removes it. */
  watch(key: string): () => void {
    if (!this.#watched.has(key) && this.#watched.size < MAX_REMEMBERED_KEYS) this.#watched.set(key, undefined)
    return () => void this.#watched.delete(key)
  }

  health(): JobHealth[] {
    return [...this.#watched.values()].flatMap((record) => {
      const status = record && this.statusFrom(record)
      return status ? [healthOf(status)] : []
    })
  }

  close(): Promise<void> {
    for (const listener of this.beforeClose ?? []) listener()
    this.#watched.clear()
    this.#isClosed = true
    for (const timer of this.#resaves.values()) timer.cancel()
    return this.sideRecords.close(this.#writes)
  }

  #see(record: HistoryRecord): HistoryRecord {
    if (this.#watched.has(record.key)) this.#watched.set(record.key, record)
    return record
  }

  checkCall(method: string, key: string): void {
    check.key(key)
    this.host.assertOpen()
    this.assertSupported(method)
  }

  #ref(name: string): Key {
    return { namespace: this.host.settings.namespace, name }
  }

  #call<T>(action: string, send: (call: CallContext) => Promise<T>): Promise<T> {
    const { dispatcher } = this.sideRecords.registry
    return callStore(dispatcher, { action, timeoutMs: patienceOf(this.host.settings), send })
  }
}
