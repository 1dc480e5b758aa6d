/** Runs the methods with `@DistributedCron`, and logs where they behave differently than with `@Cron`. */

import { finishWork } from '../../core/work-result.js'
import { isInterval, listsEveryDay, splitZone } from '../../jobs/schedule/expression.js'
import { type ScheduledJob, schedule } from '../../jobs/schedule/index.js'
import { JOBS } from '../../jobs/shared.js'
import type { Leases } from '../../leases.js'
import { systemEnvironment } from '../../runtime/environment.js'
import { errorMessage } from '../../util/error-message.js'
import type { CronRun } from './decorators.js'
import type { JobMethod } from './discovery.js'
import { logger, loggerOf } from './framework.js'

const LATE_MS = 1_000

export class MethodJobs {
  readonly running = new Set<JobMethod>()
  readonly #schedules: ScheduledJob[] = []
  #hasRun = false

  /** Starts all of the jobs, or none. */
  start(leases: Leases, jobs: readonly JobMethod[]): void {
    for (const job of jobs) {
      try {
        this.#schedule(leases, job)
      } catch (cause) {
        void this.stop()
        throw new TypeError(`cannot schedule ${job.title}: ${errorMessage(cause)}`, { cause })
      }
    }
  }

  async stop(): Promise<void> {
    await Promise.all(this.#schedules.map((each) => each.stop()))
  }

  #schedule(leases: Leases, job: JobMethod): void {
    const { cron, title } = job
    const { name, disabled: _disabled, waitForCompletion: _waits, ...given } = job.options
    const log = loggerOf(name)
    const timeZone = given.timeZone ?? splitZone(cron).zone ?? (isInterval(cron.trim()) ? 'UTC' : hostZone())
    const options = { ...given, cron, timeZone, onError: given.onError ?? ((error: unknown) => log.error(error)) }
    this.#schedules.push(schedule(leases, name, options, (lease, run) => this.#run(leases, job, { ...run, lease })))
    if (listsEveryDay(splitZone(cron).cron))
      throw new RangeError(`"${cron}" would run daily, but @Cron ignores a field that lists every day; write * for it`)
    const zone = isInterval(splitZone(cron).cron) ? 'UTC' : timeZone
    const note = changesClocks(zone) ? ". When the clocks change, it follows Debian's cron and not @Cron" : ''
    log.log(`Scheduled ${title} for "${cron}" in ${zone}, one run at a time across all replicas${note}`)
  }

  async #run(leases: Leases, job: JobMethod, run: CronRun): Promise<unknown> {
    // An application may enable the hooks after it has started, so this cannot be checked earlier.
    if (!this.#hasRun && process.listenerCount('SIGTERM') === 0)
      logger.warn('SIGTERM would interrupt a running job. Call app.enableShutdownHooks() to let it finish.')
    this.#hasRun = true
    logIfLate(job, run, leases[JOBS].clock.wall())
    const args: CronRun[] = []
    for (const position of job.runParameters()) args[position] = run
    this.running.add(job)
    try {
      const call = (): unknown => Reflect.apply(Reflect.get(job.instance, job.member), job.instance, args)
      return await finishWork(leases[JOBS].host.gate, job.options.name, 'job', call)
    } finally {
      this.running.delete(job)
    }
  }
}

/** `@Cron` would have skipped such a run, or let it overlap the previous one. */
function logIfLate({ options }: JobMethod, { plannedAt, attempt, triggered }: CronRun, now: number): void {
  const lateMs = now - plannedAt.getTime()
  if (triggered || attempt > 1 || lateMs < LATE_MS + (options.jitterMs ?? 0)) return
  loggerOf(options.name).log(
    `The run for ${plannedAt.toISOString()} starts ${Math.round(lateMs / 1000)} s late, as catchUpMs allows`,
  )
}

function changesClocks(timeZone: string): boolean {
  const year = new Date(systemEnvironment().clock.wall()).getUTCFullYear()
  const { format } = new Intl.DateTimeFormat('en', { timeZone, timeStyle: 'short' })
  return new Set(Array.from({ length: 12 }, (_, month) => format(Date.UTC(year, month)))).size > 1
}

function hostZone(): string {
  const zone: string | undefined = new Intl.DateTimeFormat().resolvedOptions().timeZone
  if (zone && zone !== 'Etc/Unknown') return zone
  throw new RangeError("the host's time zone has no IANA name; set the option timeZone")
}
