/**
 * Drives the service workload, and marks the periods in which it is judged. The coordinator starts every call, so a
 * worker that falls behind or never answers cannot reduce the load.
 */
import type { Coordinator } from '../coordinator.js'
import { type Call, type Cycle, type Period, type ServiceRecord, WORKERS } from '../history.js'
import { delay, now } from '../time.js'
import { LEADER_KEY } from '../worker/protocol.js'
import { serviceAnomalies, wasOverloaded } from './checks.js'

const CALLS_PER_SECOND = 50
/** After a longer stall of this process, the calls that were due are skipped, to avoid a burst. */
const MAX_LAG_MS = 100
const SLOT_EVERY_MS = 1_000
const RECOVERY_MARGIN_MS = 5_000
const WAIT_LIMIT = { minMs: 5_000, roundTrips: 50 }
/** The job uses several keys in turn, so that the release of one slot cannot be the reason for missing the next. */
const JOB_KEYS = { min: 2, roundTrips: 20 }

export interface ServiceOptions {
  readonly latencyMs?: readonly number[] | undefined
  /** The rate of calls on free keys. Default 50. */
  readonly callsPerSecond?: number
  /** How many periods that fail on an overloaded machine are replaced by a later one. Default 0. */
  readonly sparePeriods?: number
}

export class Service {
  readonly #coordinator: Coordinator
  readonly #record: ServiceRecord
  /** Long enough for a lease that is not renewed to expire, and for a wait to exceed its limit. */
  readonly #periodMs: number
  readonly #jobKeys: number
  readonly #callEveryMs: number
  #isRunning = false
  #sparePeriods: number
  #lag = { maxMs: 0, totalMs: 0, count: 0 }

  constructor(coordinator: Coordinator, ttlMs: number, options: ServiceOptions) {
    const { latencyMs = [0], callsPerSecond = CALLS_PER_SECOND, sparePeriods = 0 } = options
    const roundTripMs = Math.max(...latencyMs)
    const waitLimitMs = Math.max(WAIT_LIMIT.minMs, WAIT_LIMIT.roundTrips * roundTripMs)
    this.#coordinator = coordinator
    this.#record = { recoveryMs: ttlMs + RECOVERY_MARGIN_MS, waitLimitMs, calls: [], periods: [] }
    this.#periodMs = Math.max(1.5 * ttlMs, 2 * waitLimitMs)
    this.#jobKeys = Math.max(JOB_KEYS.min, Math.ceil((JOB_KEYS.roundTrips * roundTripMs) / SLOT_EVERY_MS))
    this.#callEveryMs = 1_000 / callsPerSecond
    this.#sparePeriods = sparePeriods
    coordinator.history.service = this.#record
  }

  /** The index of the worker that leads now, if any. */
  get leader(): number | undefined {
    return this.#coordinator.history.holds.findLast(({ key, state }) => key === LEADER_KEY && state === 'open')?.worker
  }

  /** Starts the load, and judges it without faults for one period, or for `durationMs` if that is longer. */
  async start(durationMs: number): Promise<void> {
    this.#isRunning = true
    this.#coordinator.setCampaigning(true)
    void this.#drive()
    const from = now() + this.#record.waitLimitMs
    await this.#judge({ fault: null, from }, Math.max(durationMs, this.#periodMs))
  }

  /** Waits for the recovery time, and then judges one period. */
  judgeAfter({ fault, hold, from, healedAt }: Cycle, graceMs: number, blocksKey: boolean): Promise<void> {
    const blocked = blocksKey ? { key: hold.key, from } : undefined
    return this.#judge({ fault, from: healedAt + this.#record.recoveryMs + graceMs, blocked }, this.#periodMs)
  }

  async stop(): Promise<void> {
    this.#isRunning = false
    this.#coordinator.setCampaigning(false)
    await this.#waitForAnswers(now() - this.#record.waitLimitMs, now())
  }

  async #judge(start: Omit<Period, 'until' | 'stallMs' | 'lagMs'>, lengthMs: number): Promise<void> {
    const period: Period = { ...start, until: start.from, stallMs: 0, lagMs: 0 }
    const until = start.from + lengthMs
    this.#record.periods.push(period)
    await this.#coordinator.waitFor(() => now() >= start.from, Infinity)
    this.#lag = { maxMs: 0, totalMs: 0, count: 0 }
    await this.#coordinator.waitFor(() => {
      // If the run is interrupted, only the calls that have had their time are judged.
      period.until = Math.min(until, now() - this.#record.waitLimitMs)
      period.stallMs = this.#lag.maxMs
      period.lagMs = this.#lag.totalMs / Math.max(this.#lag.count, 1)
      return now() >= until
    }, Infinity)
    await this.#waitForAnswers(start.from, until)
    period.until = until
    if (this.#sparePeriods === 0 || !wasOverloaded(period) || !this.#hasFailed(period)) return
    this.#sparePeriods--
    this.#record.periods.pop()
    const from = now() + this.#record.waitLimitMs
    await this.#judge({ ...start, from, blocked: start.blocked && { ...start.blocked, from } }, lengthMs)
  }

  #hasFailed(period: Period): boolean {
    const { holds } = this.#coordinator.history
    return serviceAnomalies({ holds, service: { ...this.#record, periods: [period] } }).length > 0
  }

  async #waitForAnswers(from: number, until: number): Promise<void> {
    const { calls, waitLimitMs } = this.#record
    const open = calls.filter(({ at, endedAt }) => from <= at && at < until && endedAt === Infinity)
    await this.#coordinator.waitFor(() => open.every(({ endedAt }) => endedAt !== Infinity), waitLimitMs)
  }

  async #drive(): Promise<void> {
    const { history } = this.#coordinator
    let [calls, slots, callAt, slotAt] = [0, 0, now(), now()]
    while (this.#isRunning && history.endedAt === 0) {
      const at = now()
      const lagMs = Math.max(at - Math.min(callAt, slotAt), 0)
      const { maxMs, totalMs, count } = this.#lag
      this.#lag = { maxMs: Math.max(maxMs, lagMs), totalMs: totalMs + lagMs, count: count + 1 }
      callAt = Math.max(callAt, at - MAX_LAG_MS)
      for (; callAt <= at; callAt += this.#callEveryMs, calls++) this.#call(calls % WORKERS, `free-${calls}`, undefined)
      if (slotAt <= at) {
        for (let worker = 0; worker < WORKERS; worker++) this.#call(worker, `job-${slots % this.#jobKeys}`, slots)
        slots++
        slotAt = Math.max(slotAt, at - MAX_LAG_MS) + SLOT_EVERY_MS
      }
      await delay(Math.min(callAt, slotAt) - now())
    }
  }

  #call(worker: number, key: string, slot: number | undefined): void {
    const call: Call = { worker, slot, at: now(), endedAt: Infinity, failure: 'there was no answer' }
    const id = this.#record.calls.push(call) - 1
    this.#coordinator.workers[worker]?.send({ type: 'call', id, key, slot })
  }
}
