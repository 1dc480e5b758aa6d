/** Keeps a schedule's registration in the history: since when it is planned, how far it has come, and what is due. */
import { waitingTriggers } from '../control/status.js'
import { confirmationOf, DEFAULT_SILENCE_MS, DEPLOY_MS, isFromFuture } from '../history/deadline.js'
import type { Confirmation, Registration } from '../history/format.js'
import { type HistoryRecord, MAX_SKEW_MS } from '../history/record.js'
import { sleepsWhenIdle } from '../idle-poll.js'
import { maxAttemptsOf, shutdownsAt } from '../shutdowns.js'
import type { SlotRecord } from '../slot-record.js'
import { ClockCheck } from './clock-check.js'
import type { HistoryPoller } from './history-poller.js'
import type { HistoryView } from './history-view.js'
import type { KeyClaims } from './key-claims.js'
import { Misses } from './misses.js'
import { warnOfOtherZoneData } from './mistakes.js'
import { inheritedTime, type Predecessor, predecessorsOf } from './predecessors.js'
import { MISS_DELAY_MS, type Schedule, windowEnd } from './schedule.js'
import type { Skips } from './skips.js'

/** A scheduler counts as silent after this many intervals without a confirmation. */
const SILENT_INTERVALS = 2.5

export class Registrar {
  readonly clockCheck: ClockCheck
  readonly misses: Misses
  readonly #schedule: Schedule
  readonly #view: HistoryView
  readonly #poller: HistoryPoller
  readonly #skips: Skips
  readonly #keys: KeyClaims
  /** What the registration says about `idlePollMs`, and whether the store has had that since this process began. */
  readonly #idlePollMs: number | undefined
  #isPollPublished = false
  #createdAt: number
  /** Only later times are planned. */
  #since: number
  /** Where to resume if the registration is cleared or lost. */
  #cursor: number
  #wasCurrent = false
  /** When the history was last cleared, as far as the schedule knew before it was stopped. */
  #knownCleared = Number.POSITIVE_INFINITY
  /** The latest time that is late here for lack of a place among the running jobs. */
  #queued: Confirmation['queued']
  /** The same for a trigger, and whether the last write found that it was still waiting. */
  #queuedTrigger: Confirmation['queued']
  #isTriggerWaiting = false

  constructor(schedule: Schedule, view: HistoryView, poller: HistoryPoller, skips: Skips, keys: KeyClaims) {
    const { jobs, key, idlePollMs } = schedule
    this.clockCheck = new ClockCheck(jobs, key)
    this.misses = new Misses(schedule, skips)
    this.#schedule = schedule
    this.#view = view
    this.#poller = poller
    this.#skips = skips
    this.#keys = keys
    this.#idlePollMs = sleepsWhenIdle(idlePollMs) ? Math.min(idlePollMs, Number.MAX_SAFE_INTEGER) : undefined
    this.#createdAt = this.#since = this.#cursor = Math.floor(jobs.clock.wall())
  }

  /** Call this with each version of the history. Returns whether this replica takes part in the job. */
  examine(record: HistoryRecord): boolean {
    const { jobs, key, calendar, twins, stopped } = this.#schedule
    const wallMs = jobs.clock.wall()
    if (!stopped.aborted) this.#knownCleared = record.cleared
    const own = record.registration(calendar)
    if (!this.#checkClock(own ?? record.schedules[0], wallMs)) return false
    const inherited = own || this.#wasCurrent ? undefined : inheritedTime(record, calendar, this.#createdAt, wallMs)
    if (inherited !== undefined) this.#since = this.#cursor = Math.min(this.#since, inherited - 1)
    if (own) {
      this.#since = Math.min(this.#since, own.since)
      this.#cursor = this.#throughOf(record) ?? Math.min(this.#cursor, own.since)
      this.#isPollPublished ||= own.confirmed?.idlePollMs === this.#idlePollMs
      this.#wasCurrent ||= own === record.schedules[0]
      const foreign = twins.examine(own)
      if (foreign !== undefined) warnOfOtherZoneData(this.#schedule, foreign)
    }
    const other = record.schedules.find(
      (each) =>
        each !== own && !each.confirmed?.shared && each.order > Math.max(this.#createdAt, each.since) + DEPLOY_MS,
    )
    if (!other) return true
    const names = [calendar, other].map(({ cron, timeZone }) => `"${cron}" (${timeZone})`).join(' and ')
    const message =
      `The job ${JSON.stringify(key)} has two schedules, ${names}. ` +
      'Give all replicas the same expression and time zone.'
    jobs.host.settings.warn('HOLDFAST_SCHEDULE_CONFLICT', message, key)
    return true
  }

  #checkClock(registration: Registration | undefined, wallMs: number): boolean {
    const wasBehind = this.clockCheck.isBehind
    this.clockCheck.examine(registration)
    if (this.clockCheck.isBehind) return false
    const isCorrected = wasBehind && !(registration && isFromFuture(registration, wallMs))
    if (isCorrected) this.#createdAt = this.#since = this.#cursor = Math.floor(wallMs)
    return true
  }

  /** Returns whether the job has been stopped here and cleared, and no other replica has registered it again. */
  isRetired(record: HistoryRecord): boolean {
    const { calendar, stopped } = this.#schedule
    return stopped.aborted && record.cleared > this.#knownCleared && !record.registration(calendar)
  }

  /** Returns whether the time is later than the registration, as far as this process knows. */
  isPlanned(plannedAt: number): boolean {
    if (this.clockCheck.isBehind) return false
    const wallMs = this.#schedule.jobs.clock.wall()
    // The clock was wrong, and has been corrected.
    if (this.#since > wallMs + MAX_SKEW_MS) this.#since = this.#cursor = Math.floor(wallMs)
    return plannedAt > this.#since
  }

  /** Returns whether the time is that of another schedule, so that this one will not retry it. */
  isForeign(plannedAt: number): boolean {
    return plannedAt <= this.#since || this.#schedule.calendar.latest(plannedAt) !== plannedAt
  }

  /** Returns whether the time is that of another schedule of this instance, which retries and reruns it. */
  isOfSibling(plannedAt: number): boolean {
    const { key, calendar } = this.#schedule
    return this.#keys.plans(key, plannedAt) && calendar.latest(plannedAt) !== plannedAt
  }

  /** Returns the time for which the history promises a retry, if this schedule will not start it. */
  #givenUp(record: HistoryRecord, wallMs: number): number | undefined {
    const last = record.runs.find(({ attempt, slot }) => attempt > 0 && typeof slot === 'number')
    if (!Array.isArray(last?.retry) || wallMs > last.retry[1]) return undefined
    const plannedAt = Number(last.slot)
    if (this.isOfSibling(plannedAt)) return undefined
    const closesAt = windowEnd(this.#schedule, plannedAt, last.endedAt ?? last.aliveAt ?? last.startedAt)
    const maxAttempts = maxAttemptsOf(this.#schedule.retries, shutdownsAt(record, plannedAt))
    return this.isForeign(plannedAt) || last.attempt >= maxAttempts || wallMs > closesAt ? plannedAt : undefined
  }

  /** Returns whether the time was recorded as missed, or a later one has started. */
  isPassed(plannedAt: number): boolean {
    const { record } = this.#view
    const through = record && this.#throughOf(record)
    if (through === undefined || plannedAt > through) return false
    return plannedAt < through || !!record?.runs.some(({ slot, outcome }) => slot === plannedAt && outcome === 'missed')
  }

  /** Ignores a position that a wrong clock has put in the future. */
  #throughOf(record: HistoryRecord): number | undefined {
    const { jobs, calendar } = this.#schedule
    const through = record.registration(calendar)?.through
    return through !== undefined && through <= jobs.clock.wall() + MAX_SKEW_MS ? through : undefined
  }

  /** Returns the first moment after `after` at which a time that is not accounted for is missed or skipped. */
  nextMissAt(after: number): number {
    const [{ calendar }, { record }] = [this.#schedule, this.#view]
    const times = [calendar.next(this.#cursor), calendar.latest(after), calendar.next(after)]
    const ends = times.filter((each) => each > this.#cursor).map((each) => windowEnd(this.#schedule, each))
    const predecessors = record ? predecessorsOf(record, calendar, this.#since, after) : []
    ends.push(...predecessors.map(({ registration }) => registration.due))
    const missesAt = ends.map((end) => end + MISS_DELAY_MS + 1).filter((at) => at > after)
    return Math.min(this.#skips.nextExcuseAt(after), ...missesAt)
  }

  /** Returns the time up to which no planned time is expected to start any more. A resume can move it back. */
  latestClosed(): number {
    const { jobs, calendar } = this.#schedule
    const wallMs = jobs.clock.wall()
    const current = calendar.latest(wallMs)
    if (this.#skips.excuses(current)) return current
    const time = wallMs - MISS_DELAY_MS
    const latest = calendar.latest(time)
    return time > windowEnd(this.#schedule, latest) ? latest : latest - 1
  }

  /** Call this when a time is late because of `maxRunningJobs`. Returns whether that is new. */
  noteQueued(plannedAt: number, limit: number): boolean {
    if (this.#queued?.[0] === plannedAt) return false
    this.#queued = [plannedAt, limit]
    return true
  }

  /** Does the same for the trigger that was stored at `at`. */
  noteQueuedTrigger(at: number, limit: number): boolean {
    if (this.#queuedTrigger?.[0] === at) return false
    this.#queuedTrigger = [at, limit]
    this.#isTriggerWaiting = true
    return true
  }

  /** Returns what still waits for a place, here or on the replica that wrote `stored`. A planned time goes first. */
  #stillQueued(stored: Confirmation['queued'], next: number, slots: SlotRecord): Confirmation['queued'] {
    const { jobs, key } = this.#schedule
    const waiting = waitingTriggers(jobs.controls.known(key), slots, jobs.clock.wall())
    const isWaiting = (queued: Confirmation['queued']) => !!queued && waiting.some(({ at }) => at === queued[0])
    this.#isTriggerWaiting = isWaiting(this.#queuedTrigger)
    return [this.#queued, stored].find((each) => each?.[0] === next) ?? [this.#queuedTrigger, stored].find(isWaiting)
  }

  /** Returns whether a write that accounts for the times up to `upTo` could record a miss. */
  mayMiss(record: HistoryRecord, upTo: number): boolean {
    const { calendar } = this.#schedule
    return (
      calendar.next(this.#cursor) <= upTo || record.schedules.some((each) => each !== record.registration(calendar))
    )
  }

  /** Returns whether the history lacks the registration, lost data, or a planned time up to `upTo`. */
  needsWrite(record: HistoryRecord, upTo: number): boolean {
    const { jobs, calendar } = this.#schedule
    const own = record.registration(calendar)
    if (!own || !this.#wasCurrent || this.#view.isStoreBehind) return !this.isRetired(record)
    // Where replicas differ, the one that polls most often decides which triggers are accepted.
    if (!this.#isPollPublished || (own.confirmed?.idlePollMs ?? 0) > (this.#idlePollMs ?? 0)) return true
    const wallMs = jobs.clock.wall()
    const isLeftBehind = ({ registration }: Predecessor) => wallMs > registration.due + MISS_DELAY_MS
    if (predecessorsOf(record, calendar, own.since, wallMs).some(isLeftBehind)) return true
    const next = calendar.next(this.#cursor)
    const queuedAt = own.confirmed?.queued?.[0]
    const lacksTrigger = this.#isTriggerWaiting && queuedAt !== this.#queuedTrigger?.[0]
    if (queuedAt !== next && (this.#queued?.[0] === next || lacksTrigger)) return true
    const hasNewTerms =
      own.order < this.#createdAt &&
      (own.due !== windowEnd(this.#schedule, next) || own.confirmed?.givenUp !== this.#givenUp(record, wallMs))
    return next <= upTo || next !== own.next || hasNewTerms
  }

  /** Older monitors follow the schedule that was written last, so one that has lost that place takes it back. */
  isUnconfirmed(record: HistoryRecord): boolean {
    const own = record.registration(this.#schedule.calendar)
    const wallMs = this.#schedule.jobs.clock.wall()
    if (!own?.confirmed || own !== record.schedules[0] || isFromFuture(own, wallMs)) return true
    const { at, by } = own.confirmed
    return wallMs >= at + Math.min(this.#poller.confirmEveryMs, (by - at) / SILENT_INTERVALS)
  }

  /** Records the times up to `closedUpTo` that have not started as missed, and moves past them and `started`. */
  register(record: HistoryRecord, slots: SlotRecord, closedUpTo: number, started?: number): void {
    const schedule = this.#schedule
    const { calendar, twins } = schedule
    const wallMs = schedule.jobs.clock.wall()
    if (this.#view.record) record.restore(this.#view.record, wallMs)
    if (this.isRetired(record)) return
    const own = record.registration(calendar)
    if (own) twins.examine(own)
    let through = this.#throughOf(record)
    const since = through === undefined ? Math.min(own?.since ?? this.#cursor, this.#cursor) : (own?.since ?? through)
    // A schedule that returns after a silence takes over for the second time.
    const takeover = own && confirmationOf(own).by < this.#createdAt ? Math.max(since, this.#createdAt) : since
    for (const each of predecessorsOf(record, calendar, takeover, wallMs)) this.misses.settle(record, slots, each)
    through = this.misses.record(record, slots, calendar, through ?? since, closedUpTo) ?? through
    if (started !== undefined) through = Math.max(through ?? started, started)
    const next = calendar.next(through ?? since)
    const deadlines = { next, due: windowEnd(schedule, next), laterDue: windowEnd(schedule, calendar.next(next)) }
    const queued = this.#stillQueued(own?.confirmed?.queued, next, slots)
    const givenUp = this.#givenUp(record, wallMs)
    const shared = this.#keys.hasSeveral(schedule.key) || undefined
    const confirmed = { ...this.#confirm(own?.confirmed, wallMs, deadlines.due), queued, givenUp, shared }
    const { cron, timeZone } = calendar
    record.register({ cron, timeZone, since, through, ...deadlines, confirmed, zoneShift: twins.shiftAt(next) }, wallMs)
  }

  #confirm(previous: Confirmation | undefined, wallMs: number, due: number): Confirmation {
    const at = Math.floor(wallMs)
    const since = previous && at <= previous.by ? Math.min(previous.since, at) : at
    const by = at + Math.ceil(SILENT_INTERVALS * this.#poller.confirmEveryMs)
    // A wait for a place among the running jobs is intended too, so readers then allow the greatest possible jitter.
    const isLimited = Number.isFinite(this.#schedule.jobs.host.settings.maxRunningJobs)
    const terms = { at, since, jitterMs: isLimited ? undefined : this.#schedule.jitterMs }
    if (this.#idlePollMs === undefined) return { ...terms, by }
    // However long a schedule sleeps, it writes the start or the miss of its next time.
    return { ...terms, by: Math.min(by, Math.max(due, at) + DEFAULT_SILENCE_MS), idlePollMs: this.#idlePollMs }
  }
}
