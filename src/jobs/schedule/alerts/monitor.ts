/** Finds the failures of a job, whichever replica ran it, and decides when each is final. */

import { MAX_MS } from '../../../core/options.js'
import type { JobTrigger } from '../../control/status.js'
import { longestRetryPauseMs } from '../../history/deadline.js'
import type { HistoryRecord } from '../../history/record.js'
import type { JobRun } from '../../history/status.js'
import { Alarm } from '../../tasks.js'
import type { ScheduleContext } from '../context.js'
import type { RecentTimes } from '../recent-times.js'
import { MISS_DELAY_MS, windowEnd } from '../schedule.js'
import { Expiries } from './expiries.js'
import { alertOf, type FailureId, idOf, type JobAlert } from './failure.js'
import { Outage } from './outage.js'
import { type AlertListener, LISTENER_LIMIT_MS, Reporter } from './reporter.js'

/** How often the job's status is read while another replica runs it, or a failure may still be retried. */
const WATCH_MS = 8_000
/** The replica that ran the work has its error, so others wait this long, and then look again. */
const HEAD_START_MS = 3_000
/** After this long, a replica stops waiting for another one that is reporting. */
const MAX_DEFER_MS = 2 * LISTENER_LIMIT_MS
/**
 * A run without an end may have ended while its replica could not write. That replica needs the history's lease, which
 * can stay taken for a TTL or `leaseMs`, and then `writeMs`. If no lease is granted for `limitMs`, nobody waits longer.
 */
const LATE_END = { leaseMs: 10_000, writeMs: 5_000, limitMs: 300_000 }
/** A new replica ignores what precedes a run that began this long before it. */
const LOOK_BACK_MS = 3_600_000
const MAX_OWN_SUCCESSES = 32

interface Suspect {
  readonly alert: JobAlert
  /** On the monotonic clock. */
  readonly seenAt: number
  /** Whether this process saw it happen, and so needs no second look. */
  readonly isOwn: boolean
  /** With `unknown`: when the runner will have had the time to record an end. Absent while the store is failing. */
  readonly deadAt?: number | undefined
}

/** When a check began, and whether it could read the job's status. */
interface Check {
  readonly readAt: number
  readonly isRead: boolean
}

export class AlertMonitor {
  readonly #context: ScheduleContext
  readonly #times: RecentTimes
  readonly #listener: AlertListener
  readonly #outage: Outage
  readonly #expiries: Expiries
  readonly #horizon: number
  readonly #suspects = new Map<FailureId, Suspect>()
  /** The history may lack their ends. */
  #ownSuccesses: FailureId[] = []
  #ownRun: FailureId | undefined
  /** The entries of the view that are neither successes nor settled. Each has caused a check. */
  #examined: string[] = []
  readonly #nextCheck: Alarm
  #working: Promise<void> = Promise.resolve()
  #isReportQueued = false
  #deferredAt: number | undefined
  /** Created at the first failure. */
  #lazyReporter: Reporter | undefined

  constructor(context: ScheduleContext, times: RecentTimes, listener: AlertListener) {
    this.#context = context
    this.#times = times
    this.#listener = listener
    this.#outage = new Outage(context.jobs.clock)
    this.#expiries = new Expiries(context)
    this.#horizon = context.jobs.clock.wall() - LOOK_BACK_MS
    this.#nextCheck = new Alarm(context.jobs.clock, context.ended, () => this.#enqueue(() => this.#check()))
  }

  get #reporter(): Reporter {
    this.#lazyReporter ??= new Reporter(this.#context, this.#listener)
    return this.#lazyReporter
  }

  /** Plans a check if the history has something new other than a success. */
  examine(record: HistoryRecord): void {
    this.examineTriggers()
    if (this.#outage.endsWith(record.registration(this.#context.calendar)?.through))
      for (const [id, { alert }] of this.#suspects) if (alert.unconfirmed) this.#suspects.delete(id)
    const open = record.runs.filter(({ slot, outcome }) => outcome !== 'succeeded' && !this.#isSettled(slot))
    const marks = open.map(({ slot, attempt, outcome }) => `${outcome} ${attempt} ${slot}`)
    const added = marks.filter((mark) => !this.#examined.includes(mark))
    this.#examined = marks
    if (added.length > 0) this.#nextCheck.within(added.every((mark) => mark.startsWith('running')) ? WATCH_MS : 0)
  }

  /** Call this when the job's triggers have been read. */
  examineTriggers(): void {
    if (this.#expiries.notice()) this.expectRun()
  }

  /** Plans a check for a run that may not be in the history yet. */
  expectRun(): void {
    this.#nextCheck.within(HEAD_START_MS)
  }

  began(id: FailureId): void {
    this.#ownRun = id
    // A sleeping schedule may first read a trigger as it starts a planned time.
    this.examineTriggers()
    // This replaces the check that was planned for its expiry.
    if (this.#expiries.began(id)) this.expectRun()
    this.#suspects.delete(id)
  }

  /** `alert` is absent after a success. */
  ended(id: FailureId, alert: JobAlert | undefined): void {
    this.#ownRun = undefined
    if (alert) this.#addOwn(id, alert)
    else this.#ownSuccesses = [...this.#ownSuccesses, id].slice(-MAX_OWN_SUCCESSES)
  }

  /** Reports the times that a failing store kept from starting here. Another replica may have run them. */
  historyFailed(): void {
    const { key, registrar, skips } = this.#context
    for (const time of this.#times.detailed()) {
      if (!time.error || time.state !== 'due' || !this.#isClosed(time.at)) continue
      time.finish('unreachable')
      if (!skips.excuses(time.at) && !registrar.isPassed(time.at)) this.#outage.add(time.at, time.error)
    }
    const alert = this.#outage.takeAlert(key)
    // What the history later shows about these times is reported as usual.
    if (alert) this.#addOwn(`unconfirmed-${+alert.plannedAt}`, alert)
  }

  /** Call this after the schedule's last run. The failures of other replicas are left to those that remain. */
  stop(): Promise<void> {
    return this.#working.then(() => this.#report())
  }

  #isSettled(id: FailureId): boolean {
    return id === this.#ownRun || this.#ownSuccesses.includes(id) || !!this.#lazyReporter?.has(id)
  }

  #addOwn(id: FailureId, alert: JobAlert): void {
    this.#suspects.set(id, { alert, seenAt: this.#context.jobs.clock.now(), isOwn: true })
    if (this.#isReportQueued) return
    this.#isReportQueued = true
    this.#enqueue(async () => {
      this.#isReportQueued = false
      await this.#report()
      if (this.#suspects.size > 0) this.#nextCheck.within(HEAD_START_MS)
    })
  }

  #enqueue(step: () => Promise<void>): void {
    this.#working = this.#working.then(step)
  }

  async #check(): Promise<void> {
    const { jobs, ended } = this.#context
    this.#nextCheck.clear()
    if (ended.aborted) return
    const readAt = jobs.clock.now()
    const isOpen = await this.#read(readAt).catch(() => undefined)
    const isRead = isOpen !== undefined
    await this.#awaitLateEnds(isRead)
    await this.#report({ readAt, isRead })
    if (isOpen !== false || this.#suspects.size > 0) this.#nextCheck.within(WATCH_MS)
    for (const { seenAt, deadAt = seenAt + HEAD_START_MS } of this.#suspects.values())
      if (deadAt > readAt) this.#nextCheck.within(Math.max(Math.ceil(deadAt - jobs.clock.now()), 0))
    const { nextInMs } = this.#expiries
    if (isRead && nextInMs < MAX_MS) this.#nextCheck.within(Math.max(Math.ceil(nextInMs), 0))
  }

  /** Resolves with whether another replica is running the job. */
  async #read(readAt: number): Promise<boolean> {
    const { jobs, key, history, ended } = this.#context
    const signal = ended.realSignal()
    const record = await history.read()
    signal.throwIfAborted()
    // The run that was being watched has usually succeeded. Only a trigger can then be unaccounted for.
    const hasTriggers = jobs.controls.known(key).triggers.length > 0 || Number.isFinite(this.#expiries.nextInMs)
    if (this.#examined.length + this.#suspects.size === 0 && !hasTriggers) return false
    // What the store has lost proves no failure, because another replica may be about to restore a later result.
    const status = await jobs.ownStatus(key, signal, history.isStoreBehind ? undefined : record)
    signal.throwIfAborted()
    const { runs = [], triggers = [] } = status ?? {}
    const oldest = runs.findIndex(({ attempt, startedAt }) => attempt && Number(startedAt) < this.#horizon)
    const recent = runs.slice(0, oldest < 0 ? undefined : oldest + 1)
    for (const [id, alert] of await this.#expiries.take(recent))
      this.#suspects.set(id, { alert, seenAt: readAt, isOwn: false })
    return this.#learn(recent, triggers, readAt)
  }

  /** Counts only the time in which the store has worked without a break. */
  async #awaitLateEnds(isRead: boolean): Promise<void> {
    const { jobs, request, ended } = this.#context
    const unended = () => [...this.#suspects].filter(([, { alert }]) => alert.outcome === 'unknown')
    if (ended.aborted || (isRead && unended().every(([, { deadAt }]) => deadAt !== undefined))) return
    const isWorking = isRead && (await this.#reporter.canWrite())
    const at = jobs.clock.now() + Math.min(request.options.ttlMs, LATE_END.leaseMs) + LATE_END.writeMs
    for (const [id, suspect] of unended())
      this.#suspects.set(id, { ...suspect, deadAt: isWorking ? (suspect.deadAt ?? at) : undefined })
  }

  #learn(runs: readonly JobRun[], triggers: readonly JobTrigger[], readAt: number): boolean {
    const { key } = this.#context
    const latest = new Map<FailureId, JobRun>()
    for (const run of runs.toReversed()) {
      const id = idOf(run)
      const isExpiry = run.trigger && run.outcome === 'missed'
      if (id !== undefined && !isExpiry && !this.#isSettled(id)) latest.set(id, run)
    }
    let isOpen = false
    for (const [id, run] of latest) {
      const mayStart = triggers.some((each) => each.id === run.trigger?.id)
      const [alert, known] = [mayStart ? undefined : alertOf(key, run), this.#suspects.get(id)]
      const isSameRun = known !== undefined && known.alert.attempt === run.attempt
      // This process knows better how its own run ended, and may know more than this reading.
      if (known?.isOwn && (isSameRun || known.seenAt >= readAt)) continue
      isOpen ||= mayStart || run.outcome === 'running'
      if (alert) this.#suspects.set(id, { seenAt: readAt, ...(isSameRun && known), alert, isOwn: false })
      else this.#suspects.delete(id)
    }
    return isOpen
  }

  /** Without a preceding `check`, only what this process saw happen can be due. */
  async #report(check?: Check): Promise<void> {
    const { jobs, skips, ended } = this.#context
    for (const [id, { alert }] of this.#suspects) {
      // A status shows a time as missed until the registration has moved past its pause or skip.
      const isNoMiss = alert.outcome === 'missed' && !alert.triggered && skips.excuses(+alert.plannedAt)
      const isRerun = !this.#isLast(alert) && this.#times.get(+alert.plannedAt)?.state === 'rerun'
      if (isNoMiss || isRerun || this.#reporter.has(id)) this.#suspects.delete(id)
    }
    const due = [...this.#suspects].flatMap(([id, suspect]) => {
      const alert = this.#dueAlert(suspect, ended.aborted ? undefined : check)
      return alert && !this.#reporter.isWaiting(id) ? [[id, alert] as const] : []
    })
    if (due.length === 0) return
    this.#deferredAt ??= jobs.clock.now()
    const mayDefer = !ended.aborted && jobs.clock.now() < this.#deferredAt + MAX_DEFER_MS
    if (!(await this.#reporter.report(due, mayDefer))) return
    this.#deferredAt = undefined
    for (const [id] of due) if (!this.#reporter.isUndelivered(id)) this.#suspects.delete(id)
  }

  #dueAlert({ alert, seenAt, isOwn, deadAt }: Suspect, check: Check | undefined): JobAlert | undefined {
    const isLast = this.#isLast(alert)
    if (isLast && isOwn) return alert
    if (!check || check.readAt < seenAt + HEAD_START_MS) return undefined
    if (!isLast && !this.#isGivenUp(alert, check.readAt - seenAt)) return undefined
    const unconfirmed = { ...alert, unconfirmed: true } as const
    if (alert.outcome !== 'unknown') return isLast || check.isRead ? alert : unconfirmed
    if (deadAt !== undefined) return check.readAt >= deadAt ? alert : undefined
    return check.readAt >= seenAt + LATE_END.limitMs ? unconfirmed : undefined
  }

  #isLast({ outcome, triggered, attempt = outcome === 'unknown' ? 1 : 0 }: JobAlert): boolean {
    return outcome === 'missed' || triggered === true || attempt > this.#context.retries
  }

  /** Returns whether a planned time that has attempts left will not get another. */
  #isGivenUp({ plannedAt, attempt = 1 }: JobAlert, waitedMs: number): boolean {
    const { registrar, retries } = this.#context
    // During a deploy, a replica that still has the earlier expression may be about to retry.
    if (registrar.isForeign(+plannedAt) && waitedMs >= longestRetryPauseMs(attempt) + HEAD_START_MS) return true
    const time = this.#times.get(+plannedAt)
    return this.#isClosed(+plannedAt) || (time?.ending !== undefined && time.attempts <= retries)
  }

  #isClosed(plannedAt: number): boolean {
    const closesAt = windowEnd(this.#context, plannedAt, this.#times.get(plannedAt)?.aliveAt)
    return this.#context.jobs.clock.wall() > closesAt + MISS_DELAY_MS
  }
}
