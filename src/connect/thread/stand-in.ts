import { deadlineOf } from '../../core/deadline.js'
import { keepProcessAlive } from '../../core/dispatcher.js'
import type { Renewer, RenewerArguments, RenewerEvents } from '../../core/renewer.js'
import type { Clock } from '../../runtime/environment.js'
import type { Life, LossReason } from '../../store.js'
import { ListNode } from '../../util/linked-list.js'
import { type BatchedTimer, type TimerBatches, type TimerTarget, toleranceOf } from '../../util/timer-batches.js'
import { decodeError } from './errors.js'
import type { LeaseReport } from './protocol.js'
import type { ReportTarget, Thread } from './thread.js'

/**
 * Stands in for the `LeaseRenewer` that runs on the heartbeat thread. Only a confirmed renewal moves the deadline, and
 * this side checks it on its own clock, so a silent worker causes expiry (invariant I2).
 */
export class StandInRenewer implements Renewer, ReportTarget, TimerTarget {
  readonly #thread: Thread
  readonly #clock: Clock
  readonly #timers: TimerBatches
  readonly #timer: BatchedTimer = new ListNode(this)
  readonly #toleranceMs: number
  readonly #owner: string
  readonly #events: RenewerEvents
  #deadline: number
  /** Final once set, even if the lease has not been told yet. */
  #loss: LossReason | undefined
  #isStopped = false
  /** Ends the pending calls of `renew()`. */
  #onStop: Set<() => void> | undefined

  constructor(thread: Thread, ...[registry, held, policy, grant, events, keepAlive]: RenewerArguments) {
    this.#thread = thread
    this.#clock = registry.dispatcher.clock
    this.#timers = keepAlive ? registry.keepAliveTimers : registry.backgroundTimers
    this.#toleranceMs = toleranceOf(held.ttlMs)
    this.#owner = held.owner
    this.#events = events
    this.#deadline = thread.unread.deadlineOf(held.owner, deadlineOf(grant.sentAt, grant.ttlMs, policy))
    const { driftRatio, marginMs, renewEveryMs, callTimeoutMs, heartbeat } = policy
    thread.keep({ held, grant, policy: { driftRatio, marginMs, renewEveryMs, callTimeoutMs, heartbeat } }, this)
    this.#schedule(grant.receivedAt)
  }

  /** If the result is in the past, no later report can move it. */
  get deadline(): number {
    this.remainingMs()
    return this.#deadline
  }

  remainingMs(): number {
    this.#thread.poll()
    while (!this.#loss) {
      const remainingMs = this.#deadline - this.#clock.now()
      if (remainingMs > 0) return remainingMs
      // Reading many reports takes time, in which a renewal may have arrived.
      if (!this.#thread.poll()) this.#loss ??= 'expired'
    }
    return 0
  }

  /** Also delivers the reports of other leases, so that a group needs only one check to learn of every loss. */
  checkExpiry(): void {
    if (this.#isStopped) this.#thread.poll()
    else this.remainingMs()
    this.#thread.deliverLeaseReports()
    this.#endIfLost()
  }

  record(report: LeaseReport): void {
    if (this.#loss) return
    if (report.type === 'renewed') this.#deadline = Math.max(this.#deadline, report.deadline)
    else if (report.type === 'lost') this.#loss = report.reason
  }

  deliver(report: LeaseReport): void {
    if (report.type === 'renewed') this.#events.onRenewed(report.latencyMs, report.at)
    else if (report.type === 'at-risk') this.#events.onAtRisk(decodeError(report.error), report.remainingMs)
    else this.#endIfLost()
  }

  #endIfLost(): void {
    if (this.#isStopped || !this.#loss) return
    this.stop()
    this.#events.onLost(this.#loss)
  }

  onTimer(): void {
    this.checkExpiry()
    if (!this.#isStopped) this.#schedule(this.#clock.now())
  }

  /** If a shared timer fires just before the deadline, an exact one follows. */
  #schedule(now: number): void {
    this.#timers.set(this.#timer, this.#deadline, this.#deadline - now > 2 * this.#toleranceMs ? this.#toleranceMs : 0)
  }

  renew(): Promise<unknown> {
    const keepAlive = keepProcessAlive(this.#clock)
    return new Promise((resolve) => {
      const end = (error: unknown = null) => {
        this.#onStop?.delete(end)
        keepAlive.cancel()
        resolve(error)
      }
      this.#onStop ??= new Set()
      this.#onStop.add(end)
      this.#thread.ask({ type: 'renew', owner: this.#owner }).then(() => end(), end)
    })
  }

  /** The worker itself holds back a release until its renewal has ended. */
  waitForRenewal(): null {
    return null
  }

  setLife(life: Life): void {
    this.#thread.post({ type: 'set-life', owner: this.#owner, life })
  }

  setMaxHold(until: number | undefined): void {
    this.#thread.post({ type: 'set-max-hold', owner: this.#owner, until })
  }

  endWith(group: string): void {
    this.#thread.post({ type: 'join', owner: this.#owner, group })
  }

  stop(): void {
    if (this.#isStopped) return
    this.#isStopped = true
    this.#timer.remove()
    this.#thread.forget(this.#owner)
    if (this.#onStop) for (const end of this.#onStop) end()
  }

  dispose(): void {
    this.stop()
    this.#thread.post({ type: 'dispose', owner: this.#owner })
  }
}
