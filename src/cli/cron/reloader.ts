import { stat } from 'node:fs/promises'
import { tryParse } from '../../jobs/history/format.js'
import { listKeys } from '../../jobs/queries.js'
import { JOBS } from '../../jobs/shared.js'
import { sleep, systemEnvironment } from '../../runtime/environment.js'
import { errorMessage } from '../../util/error-message.js'
import { UsageErrors } from '../exit.js'
import type { ReloadState } from '../metrics/reload-gauge.js'
import { say } from '../output/output.js'
import { claimSignal } from '../process/signals.js'
import type { CommandSession } from '../run/session.js'
import { suggestCommand } from '../stores/target.js'
import { listWarnings } from './cron-warnings.js'
import { type CrontabSource, type LoadedCrontab, loadCrontab } from './crontab-file.js'
import type { Scheduler } from './scheduler.js'

const MAX_LISTED_JOBS = 10
const WATCH_INTERVAL_MS = 1_000

/** Reloads a crontab on HUP or a change, and reports the jobs that have left it. */
export class Reloader implements ReloadState {
  isRefused = false
  readonly #source: CrontabSource
  #queue: Promise<void>
  #attach: (target: [Scheduler, CommandSession]) => void = () => {}
  readonly #request: () => void
  #isQueued = false
  #hasSignal = false
  #current: LoadedCrontab | undefined

  /** Handles HUP from now on, so that none is missed while the file is first read. */
  constructor(source: CrontabSource) {
    this.#source = source
    const attached = new Promise<[Scheduler, CommandSession]>((resolve) => {
      this.#attach = resolve
    })
    this.#queue = attached.then((target) => void this.#listStoredJobs(...target))
    this.#request = () => {
      if (this.#isQueued) return
      this.#isQueued = true
      this.#queue = this.#queue.then(async () => this.#reload(...(await attached)))
    }
    claimSignal('SIGHUP', () => {
      this.#hasSignal = true
      this.#request()
    })
  }

  get path(): string {
    return this.#source.path
  }

  /** Reads the file for the first time. */
  async load(): Promise<LoadedCrontab> {
    if (this.#source.isWatching) void this.#poll(await this.#version())
    this.#current = await loadCrontab(this.#source)
    return this.#current
  }

  /** Unlike `fs.watch`, polling follows a symbolic link that is replaced. */
  async #poll(initial: string): Promise<never> {
    let [loaded, previous] = [initial, initial]
    for (;;) {
      await sleep(systemEnvironment().clock, WATCH_INTERVAL_MS, { keepAlive: false })
      const current = await this.#version()
      // A file that is still changing may be half written.
      if (current === previous && current !== loaded) {
        loaded = current
        this.#request()
      }
      previous = current
    }
  }

  async #version(): Promise<string> {
    const stats = await stat(this.#source.path).catch(() => undefined)
    return stats?.isFile() ? [stats.ino, stats.size, stats.mtimeMs, stats.ctimeMs].join() : ''
  }

  attach(scheduler: Scheduler, session: CommandSession): void {
    this.#attach([scheduler, session])
  }

  async #reload(scheduler: Scheduler, session: CommandSession): Promise<void> {
    const { path } = this.#source
    this.#isQueued = false
    const reload = { previous: this.#current as LoadedCrontab, isRequested: this.#hasSignal }
    this.#hasSignal = false
    const list = await loadCrontab(this.#source, reload).catch((error) => {
      session.report.reload('reload-failed', { message: errorMessage(error) })
      const [first, ...more] = error instanceof UsageErrors ? error.lines : [errorMessage(error)]
      for (const line of [`did not reload, and keeps the previous jobs: ${first}`, ...more]) say(line)
    })
    this.isRefused = !list
    if (!list || scheduler.isEnding) return
    this.#current = list
    for (const warning of listWarnings(list, systemEnvironment().clock.wall())) session.warn(warning)
    const { added, changed, removed } = scheduler.setJobs(list.jobs)
    session.report.reload('reloaded', { added, changed, removed })
    if (!session.request.quiet)
      say(`reloaded ${path}: ${added.length} added, ${changed.length} changed, ${removed.length} removed`)
    this.#adviseClearing(session, removed, `has left ${path}, and becomes overdue. Once no host runs it`)
  }

  /** The store does not know which file a job came from, so this also finds those of programs that are down. */
  async #listStoredJobs(scheduler: Scheduler, session: CommandSession): Promise<void> {
    if (session.request.quiet) return
    const others: string[] = []
    try {
      // `jobs()` would keep every history of `once()` in memory, and read more about each.
      const isScheduled = (value: string) => Boolean(tryParse(value)?.schedules.length)
      const keys = await listKeys(session.leases[JOBS], Number.POSITIVE_INFINITY, isScheduled)
      for (const key of keys.filter((each) => !scheduler.has(each)).sort()) {
        const { schedule, replicas } = (await session.leases.history(key, { details: true }).catch(() => null)) ?? {}
        if (schedule && 'cron' in schedule && replicas?.state !== 'present') others.push(key)
      }
    } catch {
      // The scheduler reports a store that fails.
    }
    this.#adviseClearing(session, others, `is in the store, but not in ${this.#source.path}. If nothing else runs it`)
  }

  #adviseClearing({ request: { target } }: CommandSession, keys: readonly string[], what: string): void {
    for (const key of keys.slice(0, MAX_LISTED_JOBS))
      say(`${JSON.stringify(key)} ${what}, clear it: ${suggestCommand(target, 'history', key, '--clear')}`)
    if (keys.length > MAX_LISTED_JOBS)
      say(`the same applies to ${keys.length - MAX_LISTED_JOBS} more jobs, which holdfast jobs lists`)
  }
}
