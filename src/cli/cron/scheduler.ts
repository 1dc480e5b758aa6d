/** Runs the jobs of one `holdfast cron` process on one session, from its start until its exit. */
import { isDeepStrictEqual } from 'node:util'
import { StoreUnsafeError } from '../../errors.js'
import { sleep, systemEnvironment } from '../../runtime/environment.js'
import { onAbort } from '../../util/cancellation.js'
import { errorMessage, stripLocation } from '../../util/error-message.js'
import { formatDuration } from '../../util/format-duration.js'
import { within } from '../../util/within.js'
import { CliError, EXIT, signalExitCode, signalName } from '../exit.js'
import { say } from '../output/output.js'
import type { InterruptedError } from '../process/signals.js'
import { hasCrashed } from '../run/supervise.js'
import type { Job } from './job.js'
import { flushOutput } from './output-capture.js'
import { type CronContext, ScheduledCommand } from './scheduled-command.js'

/** How long an update of the history may delay the exit. An alert first waits for a failing store. */
const STOP_TIMEOUT_MS = { history: 1_000, alert: 30_000 }
const DAY_MS = 86_400_000

export class Scheduler {
  readonly #context: CronContext
  readonly #clock = systemEnvironment().clock
  /** A job that has left the file stays here until its run has ended, in case it returns. */
  readonly #commands = new Map<string, ScheduledCommand>()
  #jobs = new Map<string, Job>()
  /** Aborts on a signal, and on an error after which no run can succeed. */
  readonly #ending = new AbortController()
  #failure: { readonly error: unknown } | undefined

  constructor(context: Omit<CronContext, 'ending' | 'fail'>) {
    const { leases, signals } = context.session
    this.#context = { ...context, ending: this.#ending.signal, fail: (error) => this.#fail(error) }
    if (signals.interrupted.aborted) this.#ending.abort()
    else onAbort(signals.interrupted, () => this.#ending.abort())
    leases.observeJobs((event) => this.#commands.get(event.key)?.observe(event))
  }

  get isEnding(): boolean {
    return this.#ending.signal.aborted
  }

  get keys(): string[] {
    return [...this.#jobs.keys()]
  }

  has(key: string): boolean {
    return this.#jobs.has(key)
  }

  /** Replaces the jobs, and returns the keys of those that differ. No run is stopped. */
  setJobs(jobs: readonly Job[]): Record<'added' | 'changed' | 'removed', string[]> {
    const before = this.#jobs
    this.#jobs = new Map(jobs.map((job) => [job.key, job]))
    const { keys } = this
    const added = keys.filter((key) => !before.has(key))
    const changed = keys.filter((key) => before.has(key) && !isDeepStrictEqual(before.get(key), this.#jobs.get(key)))
    const removed = [...before.keys()].filter((key) => !this.has(key))
    for (const job of jobs) {
      const known = this.#commands.get(job.key)
      if (known) known.update(job)
      else this.#commands.set(job.key, new ScheduledCommand(this.#context, job))
    }
    for (const key of removed) {
      const command = this.#commands.get(key)
      void command?.remove().then(() => command.isRemoved && this.#commands.delete(key))
    }
    return { added, changed, removed }
  }

  /** Resolves with the exit code after a signal. */
  async run(): Promise<number> {
    const { session, idle, hooks } = this.#context
    const { interrupted, stopping } = session.signals
    void this.#checkStore()
    // A file can be without jobs until it is reloaded.
    while (!this.isEnding) await sleep(this.#clock, DAY_MS, { signal: this.#ending.signal, keepAlive: true })
    const commands = [...this.#commands.values()]
    if (interrupted.aborted && !stopping.aborted) this.#announceDrain()
    // After an internal error, the commands are dead, and their runs never end.
    while (!hasCrashed() && commands.some(({ attempt }) => attempt))
      await Promise.race(commands.flatMap(({ attempt }) => attempt ?? []))
    const stopped = Promise.all(commands.map((command) => command.remove()))
    do await within(this.#clock, STOP_TIMEOUT_MS[hooks.hasAlerts ? 'alert' : 'history'], stopped)
    while (await hooks.finish())
    await flushOutput()
    if (this.#failure) throw this.#failure.error
    const numberOf = ({ reason }: AbortSignal) => (reason as InterruptedError).number
    idle.interrupted(signalName(numberOf(interrupted)))
    // The failure of one line does not make the whole crontab's service fail.
    const exitCode = session.request.isCrontab ? EXIT.ok : (commands[0]?.lastExitCode ?? EXIT.ok)
    return stopping.aborted && exitCode === signalExitCode(numberOf(stopping)) ? EXIT.ok : exitCode
  }

  #announceDrain(): void {
    const { request, signals } = this.#context.session
    const running = () =>
      [...this.#commands].flatMap(([key, { isRunning }]) => (isRunning ? JSON.stringify(key) : [])).join(', ')
    if (running() !== '' && !request.quiet)
      say(`waiting up to ${formatDuration(request.drainMs ?? 0)} for ${running()} to finish; signal again to stop now`)
    onAbort(signals.stopping, () => running() !== '' && say(`no longer waiting; stopping ${running()}`))
  }

  #fail(error: unknown): void {
    this.#failure ??= { error }
    this.#ending.abort()
  }

  /** Finds a wrong store at startup instead of at the first planned time. An outage may be over by then. */
  async #checkStore(): Promise<void> {
    const { store, signals, request } = this.#context.session
    try {
      const { findings } = await store.probe({ signal: signals.interrupted, brief: true })
      const unsafe = findings.find(({ level }) => level === 'unsafe')
      if (unsafe) this.#fail(new CliError(unsafe.message, { exitCode: EXIT.unsafe }))
    } catch (error) {
      if (error instanceof StoreUnsafeError) this.#fail(error)
      else if (!signals.interrupted.aborted)
        say(
          `${request.target.location} is unavailable ` +
            `(${stripLocation(errorMessage(error), request.target.location)}); the schedule keeps trying`,
        )
    }
  }
}
