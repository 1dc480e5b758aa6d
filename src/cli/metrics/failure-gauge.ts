import type { LeaseError } from '../../errors.js'
import { JOB_METRICS } from '../../integrations/metrics/job-table.js'
import { healthOf } from '../../jobs/history/events.js'
import { DEFAULT_IDLE_POLL_MS, sleepsWhenIdle } from '../../jobs/idle-poll.js'
import { JOBS } from '../../jobs/shared.js'
import type { Leases } from '../../leases.js'
import { type Clock, nextLoopIteration } from '../../runtime/environment.js'
import { within } from '../../util/within.js'
import { type Family, formatSeries } from './textfile.js'

const READ_INTERVAL_MS = { active: 1_000, idle: 60_000 }
/** Another replica may record its start this long after this one has found the key held. */
const SETTLE_MS = 10_000
const SCRAPE_WAIT_MS = 1_000
const BATCH_SIZE = 4

interface Reading {
  readonly at: number
  readonly isRunning: boolean
  readonly hasFailed: boolean
  /** From then on, another replica can run the job without this one trying its key. */
  readonly plannedAt?: Date | undefined
}

/** Reads `holdfast_job_failed` when it is scraped, because only the store shows that another replica's run has died. */
export class FailureGauge {
  readonly #leases: Leases
  readonly #clock: Clock
  readonly #keys: () => readonly string[]
  readonly #idlePollMs: number
  readonly #readings = new Map<string, Reading>()
  readonly #activeUntil = new Map<string, number>()
  #refreshing: Promise<void> | undefined

  constructor(leases: Leases, keys: () => readonly string[], idlePollMs = DEFAULT_IDLE_POLL_MS) {
    this.#leases = leases
    this.#clock = leases[JOBS].clock
    this.#keys = keys
    this.#idlePollMs = idlePollMs
    leases.observe(({ key }) => this.#activeUntil.set(key, this.#clock.now() + SETTLE_MS))
  }

  /** Leaves out the jobs whose state is unknown. Never rejects. */
  async collect(): Promise<Family> {
    this.#refreshing ??= this.#refresh().finally(() => {
      this.#refreshing = undefined
    })
    await within(this.#clock, SCRAPE_WAIT_MS, this.#refreshing)
    const metric = JOB_METRICS.failed
    const values = new Map<string, number>()
    for (const key of this.#keys()) {
      const reading = this.#readings.get(key)
      if (reading) values.set(formatSeries(metric.name, { key }), Number(reading.hasFailed))
    }
    return { metric, values }
  }

  async #refresh(): Promise<void> {
    const due = this.#keys().filter((key) => this.#isDue(key))
    while (due.length > 0) {
      const answers = await Promise.all(due.splice(0, BATCH_SIZE).map((key) => this.#read(key)))
      // In an outage, it would take long for each of the other reads to fail.
      if (!answers.includes(true)) for (const key of due) this.#readings.delete(key)
      await nextLoopIteration()
    }
  }

  #isDue(key: string): boolean {
    const reading = this.#readings.get(key)
    if (!reading) return true
    const isActive = reading.isRunning || reading.at < (this.#activeUntil.get(key) ?? reading.at)
    const ageMs = this.#clock.now() - reading.at
    if (isActive) return ageMs >= READ_INTERVAL_MS.active
    // A sleeping schedule wakes at multiples of its interval, and the store may sleep in between.
    const hasWoken = !sleepsWhenIdle(this.#idlePollMs) || ageMs > this.#clock.wall() % this.#idlePollMs
    const mayHaveRun = Number(reading.plannedAt) <= this.#clock.wall()
    return (hasWoken || mayHaveRun) && ageMs >= READ_INTERVAL_MS.idle
  }

  /** Resolves with whether the store has answered. */
  async #read(key: string): Promise<boolean> {
    const at = this.#clock.now()
    // The first read can precede the registration of the schedule.
    if (!this.#activeUntil.has(key)) this.#activeUntil.set(key, at + SETTLE_MS)
    try {
      const status = await this.#leases.history(key)
      const isRunning = status?.runs.some(({ outcome }) => outcome === 'running') ?? false
      const plannedAt = status?.retry?.plannedAt ?? status?.nextRunAt
      this.#readings.set(key, { at, isRunning, plannedAt, hasFailed: status !== null && healthOf(status).hasFailed })
    } catch (error) {
      if ((error as LeaseError).code !== 'ERR_LEASE_BAD_RECORD') this.#readings.delete(key)
      else this.#readings.set(key, { at, isRunning: false, hasFailed: true })
    }
    return this.#readings.has(key)
  }
}
