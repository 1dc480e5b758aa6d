import { hostname } from 'node:os'
import type { LeaseEvent } from '../../core/events.js'
import { isoTime } from '../../display/wall-time.js'
import { AcquireTimeoutError, type LeaseError, StoreUnavailableError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type { LeaseWarning, LossReason } from '../../store.js'
import { errorMessage } from '../../util/error-message.js'
import { EXIT, exitCodeOf } from '../exit.js'
import type { CommandResult } from '../process/child.js'
import type { JsonLog } from './json-log.js'
import { type Obstacle, WaitState } from './wait-state.js'

/** How a run ended. These values are public: see docs/reference/run.md. */
export type Outcome =
  | 'completed'
  | 'lost'
  | 'not-started'
  | 'interrupted'
  | 'held'
  | 'not-ready'
  | 'unavailable'
  | 'unsafe'
  | 'usage'
  | 'fault'

type ScheduleEvent = 'scheduled' | 'due' | 'delayed' | 'missed' | 'skipped' | 'hook'

/** With `--once-per` or `--slot`: the command has already run in this slot. */
export class SlotDoneError extends Error {}

/** With `--once-per` or `--slot`: the job is paused. */
export class JobPausedError extends Error {}

/** Only the log distinguishes these. The metrics count them as `held` or `not-started`. */
type LoggedOutcome = Outcome | 'done' | 'paused' | 'slot-failed'

/** The lease that the run is for. Fields are `null` until the options have been validated. */
export interface RunSubject {
  readonly namespace: string | null
  readonly key: string | null
  readonly store: string | null
}

/**
 * Tracks the outcome of a run and, with `--json-log`, logs each change. The last line is the outcome, which
 * distinguishes holdfast's exit codes from the command's.
 */
export class Report {
  static readonly #unconcluded = new Set<Report>()
  readonly #log: JsonLog | null
  readonly #clock: Clock
  readonly #startedAt: number
  readonly #wait = new WaitState()
  #subject: RunSubject
  #waits = false
  #outcome: LoggedOutcome = 'completed'
  #message: string | null = null
  #reason: LossReason | null = null
  #fence: bigint | null = null
  #waitedMs: number | null = null
  #heldForMs: number | null = null
  #commandPid: number | null = null
  #commandExitCode: number | null = null
  #signal: string | null = null
  #isAtRisk = false
  #isConcluded = false

  constructor(log: JsonLog | null, clock: Clock, key: string | null) {
    this.#log = log
    this.#subject = { namespace: null, key, store: null }
    this.#clock = clock
    this.#startedAt = clock.now()
    if (log) Report.#unconcluded.add(this)
  }

  /** Ends the log with an outcome after an internal error, which exits without returning to the runs. */
  static async concludeAll(exitCode: number): Promise<void> {
    const logs = new Set([...Report.#unconcluded].map((report) => report.#log))
    for (const report of Report.#unconcluded) {
      report.#outcome = 'fault'
      report.conclude(exitCode)
    }
    await Promise.all([...logs].map((log) => log?.flush()))
  }

  /** Records the validated request. `waits` is false if only one attempt will be made. */
  setSubject(subject: RunSubject, waits: boolean): void {
    this.#subject = subject
    this.#waits = waits
  }

  observe(event: LeaseEvent): void {
    if (!this.#log) return
    if (event.type === 'attempt') {
      const change = this.#waits ? this.#wait.changed(event, this.#clock.now()) : null
      if (change) this.#write('waiting', waitingFields(change.current))
    } else if (event.type === 'acquired') {
      const { fence, waitedMs, attempts } = event
      this.#fence = fence
      this.#waitedMs = waitedMs
      this.#write('acquired', { waitedMs: Math.round(waitedMs), attempts })
    } else if (event.type === 'at-risk') {
      if (!this.#isAtRisk)
        this.#write('at-risk', { message: errorMessage(event.error), remainingMs: Math.round(event.remainingMs) })
      this.#isAtRisk = true
    } else if (event.type === 'renewed') {
      if (this.#isAtRisk) this.#write('renewed', {})
      this.#isAtRisk = false
    } else if (event.type === 'lost') {
      this.#heldForMs = event.heldForMs
      this.#recordLoss(event.reason, { lateByMs: Math.round(event.lateByMs) })
    } else {
      this.#heldForMs ??= event.heldForMs
      this.#write('released', { outcome: event.outcome })
    }
  }

  get outcome(): Outcome {
    if (this.#outcome === 'slot-failed') return 'not-started'
    return this.#outcome === 'done' || this.#outcome === 'paused' ? 'held' : this.#outcome
  }

  warning({ code, message }: LeaseWarning): void {
    this.#write('warning', { code, message })
  }

  /** Logs an event of `cron`. */
  schedule(event: ScheduleEvent, key: string, plannedAt: Date, fields: object = {}): void {
    this.#write(event, { key, plannedAt: plannedAt.toISOString(), ...fields })
  }

  /** Logs a reload of a crontab. */
  reload(event: 'reloaded' | 'reload-failed', fields: Readonly<Record<string, unknown>>): void {
    this.#write(event, fields)
  }

  started(pid: number | null): void {
    this.#commandPid = pid
    this.#write('started', { commandPid: pid })
  }

  terminating(killInMs: number): void {
    this.#write('terminating', { killInMs: Math.round(killInMs) })
  }

  killing(): void {
    this.#write('killing', {})
  }

  /** Records that the watchdog is terminating the command because holdfast was stopped or late. */
  watchdogActing(): void {
    this.#write('watchdog-acting', {})
  }

  ended(ended: CommandResult): void {
    if (ended.kind === 'not-started') {
      this.#outcome = 'not-started'
      this.#message = ended.why
      return
    }
    this.#commandExitCode = ended.code
    this.#signal = ended.signal
    this.#write('ended', { commandExitCode: ended.code, signal: ended.signal })
  }

  /** Records that the lease did not cover the whole command. The lease may not have emitted `lost` yet. */
  lost(reason: LossReason, message: string): void {
    this.#outcome = 'lost'
    this.#message = message
    this.#recordLoss(reason, {})
  }

  interrupted(signal: string): void {
    this.#outcome = 'interrupted'
    this.#signal = signal
  }

  /** Derives the outcome from the error that ended the run, and returns the exit code. */
  failed(error: unknown, exitCode: number = exitCodeOf(error) ?? EXIT.software): number {
    this.#message = errorMessage(error)
    const cause = error instanceof Error ? (error.cause ?? error) : error
    if (cause instanceof AcquireTimeoutError) this.#outcome = 'held'
    else if (cause instanceof SlotDoneError) this.#outcome = 'done'
    else if ((cause as LeaseError | undefined)?.code === 'ERR_LEASE_SLOT_FAILED') this.#outcome = 'slot-failed'
    else if (cause instanceof JobPausedError) this.#outcome = 'paused'
    else if (cause instanceof StoreUnavailableError && cause.why !== undefined) this.#outcome = 'not-ready'
    else this.#outcome = BY_EXIT_CODE[exitCode] ?? 'fault'
    return exitCode
  }

  /** Writes the outcome. Later events are not logged. */
  conclude(exitCode: number): void {
    if (!this.#log) return
    this.#isConcluded = true
    Report.#unconcluded.delete(this)
    this.#log.write(this.#outcomeRecord(this.#outcome, exitCode))
  }

  #recordLoss(reason: LossReason, fields: Readonly<Record<string, unknown>>): void {
    if (this.#reason !== null) return
    this.#reason = reason
    this.#write('lost', { reason, ...fields })
  }

  #write(event: string, fields: Readonly<Record<string, unknown>>): void {
    if (!this.#isConcluded) this.#log?.write({ ...this.#commonFields(event), ...fields })
  }

  #outcomeRecord(outcome: LoggedOutcome, exitCode: number): Record<string, unknown> {
    const waitedMs = this.#waitedMs ?? (this.#subject.store !== null ? this.#clock.now() - this.#startedAt : null)
    return {
      ...this.#commonFields('outcome'),
      outcome,
      exitCode,
      commandPid: this.#commandPid,
      commandExitCode: this.#commandExitCode,
      signal: this.#signal,
      reason: this.#reason,
      waitedMs: waitedMs === null ? null : Math.round(waitedMs),
      heldForMs: this.#heldForMs === null ? null : Math.round(this.#heldForMs),
      message: this.#message,
    }
  }

  /** Returns the fields common to all lines. The fence is a string because JSON parsers round large numbers. */
  #commonFields(event: string): Record<string, unknown> {
    const fence = this.#fence === null ? null : String(this.#fence)
    const time = isoTime(this.#clock.wall())
    return { time, event, host: hostname(), pid: process.pid, ...this.#subject, fence }
  }
}

const BY_EXIT_CODE: Record<number, Outcome> = {
  [EXIT.usage]: 'usage',
  [EXIT.unavailable]: 'unavailable',
  [EXIT.unsafe]: 'unsafe',
  [EXIT.lost]: 'lost',
  [EXIT.notExecutable]: 'not-started',
  [EXIT.notFound]: 'not-started',
}

function waitingFields(obstacle: Obstacle): Record<string, unknown> {
  if (obstacle.kind === 'held') return { because: 'held', holder: obstacle.holder ?? null }
  if (obstacle.kind === 'unavailable') return { because: 'unavailable', message: obstacle.error }
  return { because: 'not-ready', message: obstacle.why, retryAfterMs: Math.round(obstacle.retryAfterMs) }
}
