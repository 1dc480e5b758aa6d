/** Records when the job of the schedule workload was able to run, and aims faults at its planned times. */
import { systemEnvironment } from '../../../src/runtime/environment.js'
import type { Coordinator, CoordinatorOptions } from '../coordinator.js'
import type { Deployment } from '../deployments/deployment.js'
import { graceMs } from '../faults.js'
import type { Cycle, Hold, JobRecord } from '../history.js'
import type { FaultName } from '../names.js'
import { now } from '../time.js'
import { plannedTimes } from './checks.js'

/** A replica polls at least every 2 s, and then needs several round trips. */
const HEALTHY = { baseMs: 3_000, roundTrips: 10 }
/** With `HEALTHY`, this allows clients the same time to recover as the service workload does. */
const RECONNECT_MS = 2_000
const PERIODS_MS = [5_000, 6_000, 10_000, 12_000, 15_000, 20_000, 30_000]
const LONGEST_PERIOD_MS = 60_000
/** How long before a planned time a fault begins, so that the key is still taken then. */
const LEAD_MS = 200
/** While these last, the other workers can use the store, and the affected one sends it nothing. */
const ISOLATING: readonly FaultName[] = [
  ...(['kill-holder', 'kill-waiter', 'pause-holder', 'pause-waiter'] as const),
  ...(['block-holder', 'partition', 'lose-requests'] as const),
]

export class Job {
  readonly #coordinator: Coordinator
  readonly #deployment: Deployment
  readonly #record: JobRecord

  constructor(coordinator: Coordinator, { deployment, latencyMs = [0] }: CoordinatorOptions) {
    const healthyMs = HEALTHY.baseMs + HEALTHY.roundTrips * Math.max(...latencyMs)
    // A window that begins with a dead holder's lease must still have a healthy period.
    const periodMs = PERIODS_MS.find((ms) => ms > deployment.ttlMs + healthyMs) ?? LONGEST_PERIOD_MS
    const offsetMs = now() - systemEnvironment().clock.wall()
    this.#coordinator = coordinator
    this.#deployment = deployment
    this.#record = { periodMs, healthyMs, offsetMs, running: [], outages: [], reports: new Map(), judged: null }
    coordinator.history.job = this.#record
  }

  setRunning(isRunning: boolean): void {
    const { running } = this.#record
    const open = running.find(({ until }) => until === Infinity)
    if (isRunning && !open) running.push({ from: now(), until: Infinity })
    if (!isRunning && open) open.until = now()
  }

  /** Waits until just before the planned time after that of `hold`. A fault then makes that time start late. */
  async nearNextTime({ slot = 0 }: Hold): Promise<void> {
    const { periodMs, offsetMs } = this.#record
    await this.#coordinator.waitFor(() => now() >= slot + offsetMs + periodMs - LEAD_MS, periodMs)
  }

  recordOutage({ fault, from, healedAt, lastedUntil = healedAt }: Omit<Cycle, 'hold' | 'worker'>): void {
    const { ttlMs, sessionMs = 0, isFile } = this.#deployment
    const { outages } = this.#record
    const expiryMs = Math.max(ttlMs + graceMs(this.#deployment, fault), sessionMs)
    // A process that is paused during a write blocks a file for everyone.
    if (!ISOLATING.includes(fault) || (isFile && fault.startsWith('pause'))) {
      outages.push({ from, until: lastedUntil + expiryMs + RECONNECT_MS })
      return
    }
    const renewingMs = fault === 'block-holder' ? (this.#coordinator.history.maxBlockedMs ?? 0) : 0
    outages.push({ from, until: from + renewingMs + expiryMs })
    // A request that was held back can still take the key.
    if (fault === 'partition') outages.push({ from: healedAt, until: healedAt + expiryMs })
  }

  /** Judges the planned times from the first that started until now, once each has started or been reported. */
  async judge(timeoutMs: number): Promise<void> {
    const { holds } = this.#coordinator.history
    const from = holds.find(({ workload }) => workload === 'schedule')?.slot ?? Infinity
    const judged = { from, until: now() - this.#record.offsetMs }
    const isSettled = () => plannedTimes(holds, { ...this.#record, judged }).every(({ run, report }) => run || report)
    await this.#coordinator.waitFor(isSettled, timeoutMs)
    this.#record.judged = judged
  }
}
