/**
 * Reports that a `Leases` instance has schedules, with one write a minute however many it has. Like the start of a job,
 * a report takes a lease and writes a record. Failing reports therefore show that no job can run, before one is due.
 */

import { FailureStreak, isStoreFailure } from '../../core/failure-streak.js'
import { graceWarningOf } from '../../core/messages.js'
import { MAX_MS } from '../../core/options.js'
import type { LeaseError } from '../../errors.js'
import type { Cancellation } from '../../store.js'
import { PACKAGE_VERSION } from '../../util/package-version.js'
import { within } from '../../util/within.js'
import { shorten } from '../history/format.js'
import { sleepsWhenIdle, testClockPause, untilWake } from '../idle-poll.js'
import type { Jobs } from '../jobs.js'
import { BLOCK_SIZES, encodeKeys, parseReplica, replicaRecord, type StoredReplica } from '../replicas/format.js'
import { stringify } from '../side-record.js'
import { MAX_RETAIN_MS } from '../slot-record.js'
import { Alarm } from '../tasks.js'
import type { Schedule } from './schedule.js'

const REPORT_MS = 60_000
/** A replica is silent when a report is this late. */
const GRACE_MS = 90_000
/** Schedules that are added or stopped together share a report. */
const CHANGE_DELAY_MS = 500
const RETRY_DELAYS_MS = [2_000, 10_000, 30_000, 30_000]
/** How long the last report may delay a shutdown. */
const LAST_REPORT_MS = 750

type Report = Omit<StoredReplica, 'order'>

export class ReplicaReporter {
  readonly #jobs: Jobs
  readonly #identity: Pick<Report, 'id' | 'label' | 'version' | 'startedAt'>
  readonly #members = new Set<Schedule>()
  /** The keys that were stopped within the last minute, with when. The last report has them. */
  readonly #left = new Map<string, number>()
  #keys: Pick<Report, 'keys' | 'jobCount'> | undefined
  #place: number | undefined
  #order = 0
  /** The order of the last report that the store has confirmed. */
  #storedOrder = 0
  #mayHurry = false
  readonly #onLoss: () => void
  readonly #alarm: Alarm
  #writing: Promise<unknown> | undefined
  #changedAt = 0
  #failures = 0
  readonly #streak: FailureStreak

  /** Calls `onLoss` if the store grants leases, but no longer has the last report, or has had a grace period. */
  constructor(jobs: Jobs, closing: Cancellation, onLoss: () => void) {
    this.#jobs = jobs
    this.#onLoss = onLoss
    this.#streak = new FailureStreak(jobs.host.settings, 'No scheduled job can run, because the store is failing.')
    this.#alarm = new Alarm(jobs.clock, closing, () => {
      this.#writing = Promise.resolve(this.#writing).then(() => this.#report())
    })
    this.#identity = {
      id: jobs.host.settings.environment.random.id().slice(0, 12),
      label: shorten(jobs.host.options.resolve('try').label),
      version: PACKAGE_VERSION,
      startedAt: Math.floor(jobs.clock.wall()),
    }
  }

  join(member: Schedule): void {
    this.#members.add(member)
    this.#noteChange()
  }

  /** After the last member, waits briefly for the report that the replica has stopped. Never rejects. */
  async leave(member: Schedule): Promise<void> {
    if (!this.#members.delete(member)) return
    const jobs = this.#jobs
    this.#left.set(member.key, jobs.clock.now())
    if (this.#members.size > 0) return this.#noteChange()
    this.#alarm.clear()
    const keys = new Set(this.#left.keys())
    this.#left.clear()
    this.#streak.end()
    if (!this.#writing) return
    const at = Math.floor(jobs.clock.wall())
    const report = { ...this.#identity, ...describeKeys(keys), state: 'stopped', at, until: at } as const
    this.#writing = this.#writing.then(() => this.#write(report)).catch(() => {})
    const written = within(jobs.clock, LAST_REPORT_MS, this.#writing)
    jobs.track(written)
    await written
  }

  /** Brings the next report forward, to find out whether the store has lost the last one. */
  hurry(): void {
    if (this.#mayHurry) this.#plan(CHANGE_DELAY_MS)
    this.#mayHurry = false
  }

  #noteChange(): void {
    this.#keys = undefined
    this.#changedAt = this.#jobs.clock.now()
    this.#plan(CHANGE_DELAY_MS)
  }

  #plan(delayMs: number): void {
    if (this.#members.size > 0) this.#alarm.within(delayMs)
  }

  async #report(): Promise<void> {
    const { clock } = this.#jobs
    this.#alarm.clear()
    const members = [...this.#members]
    if (members.length === 0) return
    for (const [key, leftAt] of this.#left) if (clock.now() > leftAt + REPORT_MS) this.#left.delete(key)
    this.#keys ??= describeKeys(new Set(members.map(({ key }) => key)))
    const state = members.every(({ idlePollMs }) => sleepsWhenIdle(idlePollMs)) ? 'asleep' : 'alive'
    const usualMs = state === 'asleep' ? this.#untilAwake(members) : REPORT_MS
    const pauseMs = Math.min(Math.max(usualMs, testClockPause(clock, this.#changedAt)), MAX_MS)
    const at = Math.floor(clock.wall())
    const attemptedAt = clock.now()
    this.#plan(pauseMs)
    try {
      await this.#write({ ...this.#identity, ...this.#keys, state, at, until: at + pauseMs + GRACE_MS })
      this.#failures = 0
      this.#mayHurry = true
      this.#streak.end()
    } catch (error) {
      // A server that has restarted or been promoted may have kept the last report, and lost what followed.
      if (graceWarningOf(error)) this.#storedOrder = Number.POSITIVE_INFINITY
      if (this.#members.size > 0 && isStoreFailure(error)) this.#plan(this.#streak.onRareFailure(attemptedAt, error))
      else this.#streak.end()
      // Readers take a missing record for `unknown`.
      const retryMs = RETRY_DELAYS_MS[this.#failures++]
      if (retryMs !== undefined) this.#plan(retryMs)
    }
  }

  /** A replica that sleeps reports only when it uses the store anyway: at a poll or a planned time. */
  #untilAwake(members: readonly Schedule[]): number {
    const { clock } = this.#jobs
    const wallMs = clock.wall()
    let pauseMs = MAX_MS
    for (const everyMs of new Set(members.map(({ idlePollMs }) => idlePollMs)))
      pauseMs = Math.min(pauseMs, untilWake(clock, everyMs, REPORT_MS))
    for (const calendar of new Set(members.map((member) => member.calendar)))
      pauseMs = Math.min(pauseMs, Math.ceil(calendar.next(wallMs + REPORT_MS) - wallMs) + CHANGE_DELAY_MS)
    return pauseMs
  }

  async #write(report: Report): Promise<void> {
    // After a loss of data, the search starts again, because readers stop at an empty block.
    if (this.#place !== undefined && (await this.#writeIf(this.#place, report, () => false))) return
    const isFree = (other?: StoredReplica) => !other || other.state === 'stopped' || other.until < report.at
    for (const size of BLOCK_SIZES) {
      this.#place = size + Math.floor(this.#jobs.host.settings.environment.random.next() * size)
      if (await this.#writeIf(this.#place, report, isFree)) return
    }
  }

  /** Resolves with whether the place was this replica's, or free. */
  async #writeIf(place: number, report: Report, isFree: (other?: StoredReplica) => boolean): Promise<boolean> {
    const { sideRecords, host } = this.#jobs
    let isTaken = false
    const isObsolete = async () => {
      const other = parseReplica(place, await sideRecords.peek(replicaRecord(place)))
      isTaken = !!other && other.id !== report.id && !isFree(other)
      return isTaken
    }
    // In an outage a read fails at once, whereas an acquisition would keep trying and delay a shutdown.
    try {
      if (await isObsolete()) return false
    } catch (error) {
      // The store does not overwrite another program's data.
      if ((error as LeaseError).code === 'ERR_LEASE_BAD_RECORD') return false
      throw error
    }
    const locked = await sideRecords
      .acquire(replicaRecord(place), host.options.resolve('try').options, { isObsolete })
      .catch((error: unknown) => (isTaken ? undefined : Promise.reject(error)))
    if (!locked) return false
    try {
      const stored = parseReplica(place, await locked.read())
      if (stored?.id !== report.id && !isFree(stored)) return false
      if ((stored?.id === report.id ? stored.order : 0) < this.#storedOrder) this.#onLoss()
      this.#order = Math.max(this.#order + 1, (stored?.order ?? 0) + 1, report.at)
      await locked.write({ value: stringify({ replica: 1, order: this.#order, ...report }), retainMs: MAX_RETAIN_MS })
      this.#storedOrder = this.#order
      return true
    } finally {
      sideRecords.release(locked)
    }
  }
}

const describeKeys = (keys: ReadonlySet<string>): Pick<Report, 'keys' | 'jobCount'> => ({
  jobCount: keys.size,
  keys: encodeKeys(keys),
})
