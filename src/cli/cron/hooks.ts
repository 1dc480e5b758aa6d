/** Runs `--on-failure` and `--on-success`. What a hook learns is in its environment and stdin, never in its text. */

import type { JobAlert } from '../../jobs/schedule/alerts/failure.js'
import type { ScheduledRun } from '../../jobs/schedule/options.js'
import { sleep, systemEnvironment } from '../../runtime/environment.js'
import { formatDuration } from '../../util/format-duration.js'
import { within } from '../../util/within.js'
import { say } from '../output/output.js'
import { startCommand } from '../process/child.js'
import { SHELL } from '../process/shell.js'
import { storeVariables } from '../run/runner.js'
import type { CommandSession } from '../run/session.js'
import { describeRun, type Job } from './job.js'
import { isOutputBackedUp, OutputCapture } from './output-capture.js'
import { waitToSpawn } from './spawn-queue.js'

/** Less than the library waits for an alert, so that no other replica repeats it meanwhile. */
const HOOK_LIMIT_MS = 30_000
const LEFTOVER_POLL_MS = 250

/** Carries the end of a run in this process through the library, to its alert. */
export class RunFailedError extends Error {
  readonly exitCode: number | undefined
  readonly output: Buffer | undefined

  constructor(exitCode: number | undefined, output?: Buffer) {
    super(exitCode === undefined ? 'the command did not start' : `exit status ${exitCode}`)
    this.exitCode = exitCode
    this.output = output
  }
}

interface HookEvent extends Omit<ScheduledRun, 'attempt'> {
  readonly outcome: JobAlert['outcome'] | 'succeeded'
  readonly attempt?: number
  readonly count?: number
  readonly label?: string
  readonly summary?: string
  readonly unconfirmed?: true
  readonly exitCode: number | undefined
  readonly output: Buffer | undefined
}

interface HookResult {
  /** What went wrong, with the hook or with what it left in the background. */
  readonly failure: string | null
  readonly hasSucceeded: boolean
}

export interface HookScripts {
  readonly onFailure?: string
  readonly onSuccess?: string
}

export class Hooks {
  readonly #session: CommandSession
  readonly #scripts: HookScripts
  readonly #limitMs: number
  readonly #running = new Set<Promise<unknown>>()

  constructor(session: CommandSession, scripts: HookScripts, limitMs = HOOK_LIMIT_MS) {
    this.#session = session
    this.#scripts = scripts
    this.#limitMs = limitMs
  }

  get hasAlerts(): boolean {
    return this.#scripts.onFailure !== undefined
  }

  get needsOutput(): boolean {
    return this.hasAlerts || this.#scripts.onSuccess !== undefined
  }

  succeeded(job: Job, { plannedAt, attempt, triggered }: ScheduledRun, output: Buffer | undefined): void {
    const run = { plannedAt, attempt, ...(triggered && { triggered }) }
    void this.#start('on-success', this.#scripts.onSuccess, job, { ...run, outcome: 'succeeded', exitCode: 0, output })
  }

  /** Rejects unless the hook exits with 0, so that the alert is delivered again. */
  async failed(job: Job, alert: JobAlert): Promise<void> {
    const own = alert.error instanceof RunFailedError ? alert.error : undefined
    const [, stored] = /^exit status (\d+)$/.exec(alert.summary ?? '') ?? []
    const exitCode = own?.exitCode ?? (stored === undefined ? undefined : Number(stored))
    const event = { ...alert, exitCode, output: own?.output }
    if (!(await this.#start('on-failure', this.#scripts.onFailure, job, event))) throw new Error('the hook failed')
  }

  /** Waits for the hooks that are running, and returns whether there were any. */
  async finish(): Promise<boolean> {
    return (await Promise.all(this.#running)).length > 0
  }

  async #start(hook: string, script: string | undefined, job: Job, event: HookEvent): Promise<boolean> {
    if (script === undefined) return true
    const running = this.#run(script, job, event).then(({ failure, hasSucceeded }) => {
      this.#running.delete(running)
      const { outcome, plannedAt } = event
      this.#session.report.schedule('hook', job.key, plannedAt, { hook, outcome, message: failure })
      if (failure) say(`--${hook} for ${describeRun(job.key, event)} ${failure}`)
      return hasSucceeded
    })
    this.#running.add(running)
    return running
  }

  async #run(script: string, job: Job, event: HookEvent): Promise<HookResult> {
    // An alert cannot wait for the reader of the output.
    const capture = isOutputBackedUp(job.key) ? undefined : await OutputCapture.protect(job.key)
    try {
      return await this.#supervise(script, job, event, capture)
    } finally {
      await capture?.finish()
    }
  }

  /** The hook is out of reach of signals, so that a deploy does not lose an alert. */
  async #supervise(script: string, job: Job, event: HookEvent, capture?: OutputCapture): Promise<HookResult> {
    const { clock, random } = systemEnvironment()
    await waitToSpawn()
    // A variable that is undefined is not inherited from an enclosing holdfast.
    const env = {
      ...process.env,
      ...storeVariables(this.#session),
      ...job.variables,
      HOLDFAST_KEY: job.key,
      HOLDFAST_OUTCOME: event.outcome,
      HOLDFAST_PLANNED_AT: event.plannedAt.toISOString(),
      HOLDFAST_ATTEMPT: event.attempt?.toString(),
      HOLDFAST_EXIT_CODE: event.exitCode?.toString(),
      HOLDFAST_RAN_ON: event.label?.replaceAll('\0', ''),
      HOLDFAST_MISSED_COUNT: event.count?.toString(),
      HOLDFAST_SUMMARY: event.summary?.replaceAll('\0', ''),
      HOLDFAST_TRIGGERED: event.triggered && '1',
      HOLDFAST_UNCONFIRMED: event.unconfirmed && '1',
      HOLDFAST_FENCE: undefined,
      HOLDFAST_READ_FENCE: undefined,
    }
    const stdio = ['pipe', ...(capture?.stdio ?? (['inherit', 'inherit'] as const))] as const
    const launch = { stdio, input: event.output ?? '', isDetached: true }
    const { tree, ended } = startCommand([SHELL, '-c', script], env, random.id(), null, launch)
    const deadline = clock.now() + this.#limitMs
    const result = await within(clock, this.#limitMs, ended)
    if (result?.kind === 'not-started') return { failure: `did not start: ${result.why}`, hasSucceeded: false }
    const hasSucceeded = result?.exitCode === 0
    // What the hook left in the background, such as the delivery of a mail, gets the rest of the time.
    while (result) {
      if (!tree || tree.scan().isGone) return { failure: hasSucceeded ? null : result.description, hasSucceeded }
      if (clock.now() >= deadline) break
      await sleep(clock, LEFTOVER_POLL_MS, { keepAlive: true })
    }
    tree?.kill()
    return { failure: `was killed after ${formatDuration(this.#limitMs)}`, hasSucceeded }
  }
}
