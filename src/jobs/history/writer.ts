import type { ResolvedAcquireOptions } from '../../core/options.js'
import type { Timer } from '../../runtime/environment.js'
import { within } from '../../util/within.js'
import type { LockedRecord, LockOptions, SideRecords } from '../side-records.js'
import { historyRecord } from './format.js'
import { DOUBTS } from './job-run.js'
import { HistoryRecord, type Loss } from './record.js'

/** The end of a run that is shorter than this needs no second lease. */
const LINGER_MS = 2_000

/** Modifies a history. It is called again if the write has to be repeated, and its effect may then already be there. */
export type Change = (record: HistoryRecord) => void

export interface WriterOptions extends Pick<LockOptions, 'isObsolete'> {
  /** Stored values for which this returns false are discarded. */
  readonly accepts?: (value: string) => boolean
  /** Set if the job is known to have no `skipWhileRunning`. */
  readonly neverSkips?: boolean | undefined
  readonly findLoss?: () => Promise<Loss | null | undefined>
}

interface OpenRecord {
  readonly locked: LockedRecord
  values: readonly string[]
  /** What was last written under the lease. The next change needs no parsing. */
  written?: HistoryRecord
}

/** Applies changes to one history, in order. Those that are waiting together share a write. */
export class HistoryWriter {
  readonly #sideRecords: SideRecords
  readonly #key: string
  readonly #options: ResolvedAcquireOptions
  readonly #accepts: (value: string) => boolean
  readonly #neverSkips: boolean
  readonly #lock: LockOptions
  readonly #findLoss: WriterOptions['findLoss']
  #changes: Change[] = []
  #open: OpenRecord | undefined
  #opening: Promise<OpenRecord> | undefined
  /** The latest lease whose release has begun. */
  #released: LockedRecord | undefined
  #lingering: Timer | undefined
  #expectsMore = false
  /** The write that will include a change that is added now. */
  #next: Promise<HistoryRecord> | undefined
  #last: Promise<unknown> = Promise.resolve()

  constructor(sideRecords: SideRecords, key: string, options: ResolvedAcquireOptions, more: WriterOptions = {}) {
    this.#sideRecords = sideRecords
    this.#key = key
    this.#options = options
    this.#accepts = more.accepts ?? (() => true)
    this.#neverSkips = more.neverSkips ?? false
    this.#lock = { isObsolete: more.isObsolete }
    this.#findLoss = more.findLoss
  }

  /** Starts to take the lease and read the record, for a change that will follow. That change reports a failure. */
  open(): void {
    this.#expectsMore = true
    this.#last = this.#last.then(async () => {
      this.#opening = this.#openRecord()
      await this.#opening.catch(() => this.#release())
      this.#lingerOrRelease()
    })
  }

  /** Resolves with the record that was stored. With `expectsMore`, the lease is kept briefly for the next change. */
  update(change: Change, expectsMore = false): Promise<HistoryRecord> {
    this.#changes.push(change)
    this.#expectsMore = expectsMore
    this.#lingering?.cancel()
    if (!this.#next) {
      this.#next = this.#last.then(() => this.#flush())
      this.#last = this.#next.catch(() => {})
    }
    return this.#next
  }

  /** Repeats a release that has failed in an outage. The next change would otherwise wait for that lease to expire. */
  async repeatRelease(): Promise<void> {
    const lease = this.#released?.lease
    if (lease && (await lease.releaseOnce()) === 'unknown') await lease.release()
  }

  async #flush(): Promise<HistoryRecord> {
    let batch: Change[] | undefined
    const takeBatch = () => {
      if (batch) return batch
      this.#next = undefined
      batch = this.#changes.splice(0)
      return batch
    }
    try {
      return await this.#write(takeBatch).catch((error) => {
        this.#release()
        // The lease was obtained and then failed, so a new one may well work.
        if (!batch) throw error
        return this.#write(takeBatch)
      })
    } catch (error) {
      takeBatch()
      this.#release()
      throw error
    } finally {
      this.#lingerOrRelease()
    }
  }

  async #openRecord(): Promise<OpenRecord> {
    if (this.#open) return this.#open
    const open: OpenRecord = {
      locked: await this.#sideRecords.acquire(historyRecord(this.#key), this.#options, this.#lock),
      values: [],
    }
    this.#open = open
    open.values = (await open.locked.read()).filter(this.#accepts)
    return open
  }

  async #write(takeBatch: () => Change[]): Promise<HistoryRecord> {
    const opening = this.#opening
    this.#opening = undefined
    // An attempt that has just failed is not repeated.
    await opening
    const open = await this.#openRecord()
    const record = open.written ?? new HistoryRecord(this.#key, open.values)
    const { clock } = this.#options.environment
    const misses = record.runs.filter(({ outcome }) => outcome === 'missed')
    for (const change of takeBatch()) change(record)
    const isInDoubt = record.lost || record.runs.some((run) => run.outcome === 'missed' && !misses.includes(run))
    if (isInDoubt && this.#findLoss) {
      const loss = await within(clock, open.locked.lease.remainingMs() / 2, this.#findLoss())
      if (record.markLoss(loss, clock.wall()).some(({ error }) => !error)) this.#warnOfLostRuns()
    }
    const value = record.encode(this.#options.namespace, clock.wall())
    await open.locked.write({ value, retainMs: record.storedMs })
    open.written = record
    return record
  }

  #warnOfLostRuns(): void {
    const message =
      `The store has lost the record of a run of the job ${JSON.stringify(this.#key)}, and ${DOUBTS.success}. ` +
      "If the job writes to the same server, check its data. The job's history shows which runs are affected."
    this.#options.warn('HOLDFAST_JOB_FAILOVER', message, this.#key, true)
  }

  #lingerOrRelease(): void {
    if (!this.#open || this.#next) return
    if (!this.#expectsMore) return this.#release()
    const { clock } = this.#options.environment
    // If the next planned time is skipped, another writer must record that within its window, which can be a second.
    const next = this.#neverSkips ? undefined : this.#open.written?.schedules[0]?.next
    const untilNextMs = (next ?? Number.POSITIVE_INFINITY) - clock.wall()
    const ms = Math.min(LINGER_MS, this.#open.locked.lease.remainingMs() / 2, Math.max(untilNextMs, 0))
    this.#lingering = clock.timer(ms, () => this.#release())
  }

  #release(): void {
    const locked = this.#open?.locked
    this.#open = undefined
    if (!locked) return
    this.#sideRecords.release(locked)
    this.#released = locked
  }
}
