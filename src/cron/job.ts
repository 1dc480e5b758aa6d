import type { ActiveLease } from '../core/active-lease.js'
import { FailureStreak } from '../core/failure-streak.js'
import { type StoredTrigger, triggerSlot } from '../core/jobs/control/format.js'
import { shorten } from '../core/jobs/history/format.js'
import type { Jobs } from '../core/jobs/history/jobs.js'
import { summarize } from '../core/jobs/history/run.js'
import { MAX_RETAIN_MS } from '../core/jobs/slot-record.js'
import type { SlotRun } from '../core/jobs/slot-run.js'
import { coreOf, type Lease } from '../core/lease.js'
import { type AcquireRequest, checkCallOptions, MAX_MS, type TryAcquireOptions } from '../core/options.js'
import type { Timer } from '../runtime/environment.js'
import { backoff } from '../util/backoff.js'
import { onAbort } from '../util/cancellation.js'
import { errorMessage } from '../util/error-message.js'
import * as check from '../util/validate.js'
import type { FailureId, JobAlert } from './alerts/failure.js'
import { AlertMonitor } from './alerts/monitor.js'
import { Calendar } from './calendar.js'
import { Ledger } from './ledger.js'
import { Rounds } from './rounds.js'
import { begin, delayRetry, PlannedTime, type ScheduleContext } from './starter.js'
import { Triggers } from './triggers.js'

/** The options of `schedule()`. Those of an acquisition apply to each run. */
export interface ScheduleOptions extends Omit<TryAcquireOptions, 'heartbeat'> {
  /** Five fields, six with seconds first, or a nickname such as `@daily`. */
  readonly cron: string
  /** An IANA name. Default: the zone after `CRON_TZ=` in `cron`, or `'UTC'`, whatever the zone of the host. */
  readonly timeZone?: string
  /**
   * How long after its planned time a run may start, and how long after a failure a retry. Neither starts at or after
   * the next planned time. Default 1 hour.
   */
  readonly catchUpMs?: number
  /** How often a run that failed, lost its lease or died is started again, by any replica. Default 0. */
  readonly retries?: number
  /** Stops the schedule, like `stop()`. */
  readonly signal?: AbortSignal
  /** Receives the error of each run that fails or loses its lease. By default the first one becomes a warning. */
  readonly onError?: (error: unknown, run: ScheduledRun) => void
  /**
   * Called in one replica when a last attempt has failed, lost its lease or died, or a planned time was missed. It may
   * take a minute. If the replicas cannot agree, several call it.
   */
  readonly onAlert?: (alert: JobAlert) => unknown
}

/** Identifies a run of a schedule. */
export interface ScheduledRun {
  readonly plannedAt: Date
  /** Counts from 1, across all replicas. */
  readonly attempt: number
  /** Set if `triggerJob()` asked for the run. */
  readonly triggered?: true
}

/** One try at a planned time or a trigger. */
export interface DueRun {
  /** The run that `begin` returns can be for a later time. */
  readonly plannedAt: Date
  readonly triggered?: true
  /** Describes the lease, and is cancelled when the schedule stops. */
  readonly request: AcquireRequest
  /** Call this with the job's lease. If it resolves with a run, do the work and end the run. Then release the lease. */
  begin(lease: Lease): Promise<(ScheduledRun & { readonly run: SlotRun }) | null>
  /** Call this with a store error that the runner handles itself, so that a miss can name it. */
  failed(error: unknown): void
  /** Call this if the key was held, with the holder's label if it is known. */
  held(holder: string | undefined): void
}

/** Tries once to acquire the key, and if that succeeds, does the run. Rejects if the work or the store fails. */
export type Runner = (due: DueRun) => Promise<void>

/** What differs between a try at a planned time and at a trigger. */
interface Occasion extends Omit<DueRun, 'request' | 'begin'> {
  begin(lease: ActiveLease): Promise<Begun | null>
}

interface Begun {
  readonly id: FailureId
  readonly plannedAt: number
  readonly attempt: number
  readonly run: SlotRun
}

const OPTIONS = ['cron', 'timeZone', 'catchUpMs', 'retries', 'onError', 'onAlert', 'signal']
const LEASE_OPTIONS = ['ttlMs', 'label', 'minHoldMs', 'maxHoldMs', 'life']
export const SCHEDULE_OPTIONS = [...OPTIONS, ...LEASE_OPTIONS]
const DEFAULT_CATCH_UP_MS = 3_600_000
/** A punctual run also needs some time to take its lease. */
export const MIN_CATCH_UP_MS = 1_000
export const MAX_RETRIES = 1_000
const MAX_SLEEP_MS = 60_000
/** The pauses while a planned time is waiting to start, and while only the history is waiting to be written. */
const POLL = { baseMs: 200, capMs: 2_000 }
const HISTORY_POLL = { baseMs: 500, capMs: 30_000 }
const MAX_REMEMBERED_TIMES = 64

/** A schedule that runs, and keeps the process running, until it is stopped. Created by `schedule()`. */
export class ScheduledJob implements AsyncDisposable {
  readonly #context: ScheduleContext
  readonly #key: string
  readonly #runner: Runner
  readonly #onError: ScheduleOptions['onError']
  readonly #triggers: Triggers
  readonly #failures: FailureStreak
  readonly #alerts: AlertMonitor | undefined
  readonly #stop = new AbortController()
  readonly #finished: Promise<void>
  /** Several, because the wall clock can step back. */
  readonly #times = new Map<number, PlannedTime>()
  #current: PlannedTime | undefined
  /** The tries at the current time, and the failed updates of the history, since either last made progress. */
  #tries = 0
  #failedUpdates = 0
  #triggerTries = 0
  #updating: Promise<void> | undefined
  /** When the history needs attention next, on the wall clock. */
  #updateAt = Number.NEGATIVE_INFINITY
  #missTimer: Timer | undefined
  #wake: ((isUrgent?: boolean) => void) | undefined

  /** Use `schedule()`. */
  constructor(jobs: Jobs, key: string, options: ScheduleOptions, runner: Runner) {
    check.key(key)
    checkCallOptions('schedule', options, SCHEDULE_OPTIONS)
    const { cron, timeZone, catchUpMs = DEFAULT_CATCH_UP_MS, retries = 0, onError, onAlert, ...rest } = options
    const calendar = new Calendar(cron, timeZone, jobs.clock.wall())
    if (catchUpMs !== Number.POSITIVE_INFINITY)
      check.duration('catchUpMs', catchUpMs, MAX_RETAIN_MS, MIN_CATCH_UP_MS, ', or Infinity')
    check.integer('retries', retries, [0, MAX_RETRIES])
    if (onError !== undefined) check.callable('onError', onError)
    if (onAlert !== undefined) check.callable('onAlert', onAlert)
    const request = jobs.host.options.resolve('try', rest)
    jobs.assertSupported('schedule()')
    jobs.host.assertNotClosing()
    const ambiguity = calendar.describeAmbiguity(jobs.clock.wall())
    if (ambiguity) jobs.host.settings.warn('HOLDFAST_CRON_AMBIGUOUS', ambiguity, calendar.cron)
    const stopped = this.#stop.signal
    const ledger = new Ledger(jobs, key, calendar, catchUpMs, request.options)
    this.#context = {
      jobs,
      key,
      calendar,
      ledger,
      retries,
      catchUpMs,
      request: { ...request, signal: stopped },
      stopped,
    }
    this.#triggers = new Triggers(this.#context)
    this.#failures = new FailureStreak(request.options)
    this.#alerts = onAlert && new AlertMonitor(this.#context, this.#times, onAlert)
    ledger.onRecord = (record) => this.#alerts?.examine(record)
    ledger.onBehind = () => {
      this.#updateAt = Number.NEGATIVE_INFINITY
      this.#wake?.()
    }
    this.#key = key
    this.#runner = runner
    this.#onError = onError
    this.#finished = this.#run(request.signal)
  }

  /** The next planned time, or `null` once the schedule has been stopped. */
  get nextRun(): Date | null {
    const { jobs, calendar, stopped } = this.#context
    return stopped.aborted ? null : new Date(calendar.next(jobs.clock.wall()))
  }

  /**
   * Starts nothing new, and resolves when a running job has ended or lost its lease, so the job must not await it.
   * Never rejects.
   */
  stop(): Promise<void> {
    this.#stop.abort()
    this.#wake?.()
    return this.#finished
  }

  async [Symbol.asyncDispose](): Promise<void> {
    await this.stop()
  }

  async #run(userSignal: AbortSignal | undefined): Promise<void> {
    if (userSignal?.aborted) return this.#stop.abort()
    const { jobs, ledger, stopped } = this.#context
    const unsubscribe = userSignal && onAbort(userSignal, () => void this.stop())
    const registration = jobs.host.cancelOnClosing({ cancel: () => void this.stop() })
    const unwatch = jobs.watch(this.#key)
    // Neither the job nor a listener may run before `schedule()` has returned.
    await undefined
    // This also goes on during a run, and finds a registration that the store has lost.
    const leave = Rounds.of(jobs).join({
      visit: (mayConfirm) => this.#current && this.#update(this.#current, false, mayConfirm),
      hasRival: () => (ledger.record?.schedules.length ?? 0) > 1,
    })
    const leaveInbox = jobs.controls.inbox.watch(this.#key, async () => {
      if (!stopped.aborted) await jobs.controls.load(this.#key)
      if (this.#triggers.next()) this.#wake?.(true)
    })
    // A run can outlast `close()`, and no poll may.
    onAbort(stopped, leaveInbox)
    if (stopped.aborted) leaveInbox()
    while (!stopped.aborted) await this.#step()
    this.#failures.end()
    leave()
    await Promise.all([this.#updating, this.#alerts?.stop()])
    unwatch()
    registration.remove()
    unsubscribe?.()
  }

  async #step(): Promise<void> {
    const { jobs, calendar, ledger, retries, stopped } = this.#context
    const trigger = this.#triggers.next()
    if (trigger) await this.#tryTrigger(trigger)
    else this.#triggerTries = 0
    if (stopped.aborted) return
    const wallMs = jobs.clock.wall()
    const time = this.#timeAt(wallMs)
    if (retries > 0 && ledger.record) time.learn(ledger.record, retries)
    const isOpen = wallMs <= ledger.windowEnd(time.at, time.aliveAt) && !time.isFinished
    const isDue = ledger.isPlanned(time.at) && isOpen
    if (time.isFinished && !trigger) this.#failures.end()
    if (isDue && jobs.clock.now() >= (time.retryAt ?? 0)) await this.#try(time)
    // Only the stored registration can show that a time before this call of `schedule()` is planned.
    else if (wallMs >= this.#updateAt) this.#update(time, isOpen && !ledger.record)
    const wakeAt = Math.min(calendar.next(wallMs), this.#updating ? Number.POSITIVE_INFINITY : this.#updateAt)
    let pauseMs = wakeAt - jobs.clock.wall()
    if (isDue && !time.isFinished) {
      const untilRetryMs = (time.retryAt ?? 0) - jobs.clock.now()
      const pollMs = untilRetryMs > 0 ? untilRetryMs : this.#backoff(this.#tries - 1, POLL)
      pauseMs = Math.min(pollMs, calendar.next(wallMs) - jobs.clock.wall())
    }
    if (this.#triggers.next()) pauseMs = Math.min(pauseMs, this.#backoff(this.#triggerTries - 1, POLL))
    await this.#sleep(pauseMs, isDue && !time.isFinished)
  }

  #timeAt(wallMs: number): PlannedTime {
    const at = this.#context.calendar.latest(wallMs)
    if (this.#current?.at === at) return this.#current
    this.#current = this.#times.get(at) ?? new PlannedTime(at)
    this.#times.set(at, this.#current)
    const [oldest = at] = this.#times.keys()
    if (this.#times.size > MAX_REMEMBERED_TIMES) this.#times.delete(oldest)
    this.#tries = 0
    this.#updateAt = Number.NEGATIVE_INFINITY
    return this.#current
  }

  async #try(due: PlannedTime): Promise<void> {
    let time = due
    const context = this.#context
    const { ledger, retries, stopped } = context
    // The history often shows that another replica has the time, which saves taking the key.
    if (this.#tries++ > 0) {
      await ledger.read().then(
        (record) => time.learn(record, retries),
        () => {},
      )
      if (time.isFinished || stopped.aborted) return
    }
    const advance = (): PlannedTime => {
      time = this.#timeAt(context.jobs.clock.wall())
      return time
    }
    const run = await this.#offer({
      plannedAt: new Date(time.at),
      async begin(lease) {
        const begun = await begin(context, time, lease, advance)
        return begun && { run: begun, id: time.at, plannedAt: time.at, attempt: time.attempts }
      },
      failed(error) {
        time.error = shorten(summarize(error))
        ledger.noteObstacle(time.at, { error: time.error })
      },
      held(holder) {
        ledger.noteObstacle(time.at, { holder: shorten(holder ?? 'another process') })
        time.sawHolder(holder, context.jobs.clock.wall())
      },
    })
    if (run?.recordsLater && !run.hasSucceeded) {
      time.sawAlive(context.jobs.clock.wall())
      delayRetry(context, time)
    } else if (run) time.isFinished = true
    if (run || time.isFinished) this.#updateAt = Number.NEGATIVE_INFINITY
    // A job that is kept from starting for several periods still has its misses recorded.
    else if (this.#tries > 1 && context.jobs.clock.wall() >= this.#updateAt) this.#update(time, false)
  }

  async #tryTrigger(trigger: StoredTrigger): Promise<void> {
    const triggers = this.#triggers
    this.#triggerTries++
    // Whoever has taken it may die.
    if (await triggers.isTaken(trigger)) return this.#alerts?.expectRun()
    if (this.#context.stopped.aborted) return
    const run = await this.#offer({
      plannedAt: new Date(trigger.plannedAt),
      triggered: true,
      async begin(lease) {
        const begun = await triggers.begin(trigger, lease)
        return begun && { run: begun, id: triggerSlot(trigger), plannedAt: trigger.plannedAt, attempt: 1 }
      },
      failed() {},
      held() {},
    })
    if (run) this.#triggerTries = 0
    else this.#alerts?.expectRun()
  }

  /** Lets the runner try once, and reports how that ends. Resolves with the run, if it started. */
  async #offer({ begin: beginRun, ...due }: Occasion): Promise<SlotRun | undefined> {
    const { request, stopped } = this.#context
    const { triggered } = due
    let started: (Begun & { readonly scheduled: ScheduledRun }) | undefined
    let failure: { readonly error: unknown } | undefined
    const beginWith: DueRun['begin'] = async (lease) => {
      const begun = await beginRun(coreOf(lease) as ActiveLease)
      this.#failures.end()
      if (!begun) return null
      const plannedAt = new Date(begun.plannedAt)
      started = { ...begun, scheduled: { plannedAt, attempt: begun.attempt, ...(triggered && { triggered }) } }
      this.#alerts?.began(begun.id)
      if (this.#alerts) this.#watchForMisses()
      return { ...started.scheduled, run: begun.run }
    }
    const triedAt = this.#context.jobs.clock.now()
    try {
      await this.#runner({ ...due, request, begin: beginWith })
      this.#failures.end()
    } catch (error) {
      failure = { error }
      if (started) void this.#report(error, started.scheduled)
      else if (!stopped.aborted) {
        due.failed(error)
        this.#failures.onFailure(triedAt, () => error)
        this.#warn('HOLDFAST_SCHEDULE_RETRY', 'cannot start yet, and keeps trying', error)
      }
    }
    this.#missTimer?.cancel()
    if (!started) return undefined
    const { id, run, scheduled } = started
    const { outcome = 'failed', summary } = run.result ?? {}
    const details = { key: this.#key, ...scheduled, label: request.label, ...(summary && { summary }), ...failure }
    this.#alerts?.ended(id, outcome === 'succeeded' ? undefined : { ...details, outcome })
    return run
  }

  /** Records the times that pass during a run of this process, whose alerts would otherwise wait for a visit. */
  #watchForMisses(): void {
    const { jobs, calendar, ledger, stopped } = this.#context
    const wallMs = jobs.clock.wall()
    const delayMs = ledger.nextMissAt(calendar.next(wallMs), wallMs) - wallMs
    this.#missTimer = jobs.clock.timer(Math.min(Math.ceil(delayMs), MAX_MS), () => {
      if (stopped.aborted) return
      this.#update(this.#current ?? this.#timeAt(jobs.clock.wall()), false)
      this.#watchForMisses()
    })
  }

  /** Runs in the background, so that a slow history cannot delay a planned time. */
  #update(time: PlannedTime, isUrgent: boolean, mayConfirm = false): void {
    const { jobs, ledger, stopped } = this.#context
    const finish = (isComplete: boolean) => {
      const wallMs = jobs.clock.wall()
      this.#failedUpdates = isComplete ? 0 : this.#failedUpdates + 1
      if (!isComplete) this.#alerts?.historyFailed()
      if (!isComplete) this.#updateAt = wallMs + this.#backoff(this.#failedUpdates - 1, isUrgent ? POLL : HISTORY_POLL)
      else if (this.#current === time) this.#updateAt = ledger.nextMissAt(time.at, startedAt)
      this.#updating = undefined
      this.#wake?.()
    }
    const startedAt = jobs.clock.wall()
    this.#updating ??= ledger.update(time.isSlotUsed ? time.at : undefined, mayConfirm).then(finish, (error) => {
      if (!stopped.aborted) jobs.warn(error)
      finish(false)
    })
  }

  #backoff(attempt: number, bounds: typeof POLL): number {
    return backoff(Math.max(attempt, 0), this.#context.jobs.host.settings.environment.random.next(), bounds)
  }

  /** Timers do not follow the wall clock, so a long pause is divided. A `prompt` timer also notices a suspend. */
  async #sleep(ms: number, isPolling: boolean): Promise<void> {
    const { jobs, stopped } = this.#context
    if (stopped.aborted) return
    const limitMs = jobs.clock.hasSteadyWall ? MAX_MS : MAX_SLEEP_MS
    await new Promise<void>((resolve) => {
      const timer = jobs.clock.timer(Math.min(Math.max(Math.ceil(ms), 0), limitMs), resolve, {
        keepAlive: true,
        prompt: true,
      })
      this.#wake = (isUrgent) => {
        if (isPolling && !isUrgent && !stopped.aborted) return
        timer.cancel()
        resolve()
      }
    })
    this.#wake = undefined
  }

  async #report(error: unknown, run: ScheduledRun): Promise<void> {
    if (!this.#onError)
      return this.#warn('HOLDFAST_SCHEDULE_ERROR', 'failed (set onError to receive every error)', error)
    try {
      await this.#onError.call(undefined, error, run)
    } catch (listenerError) {
      this.#warn('HOLDFAST_SCHEDULE_ERROR', 'has an onError listener that threw', listenerError)
    }
  }

  #warn(code: string, what: string, error: unknown): void {
    const subject = `The job ${JSON.stringify(this.#key)} ${what}`
    this.#context.jobs.host.settings.warn(code, `${subject}: ${errorMessage(error)}`, subject)
  }
}
