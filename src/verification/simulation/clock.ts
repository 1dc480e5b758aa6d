import type { Clock, HostClock, Timer } from '../../runtime/environment.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import type { Scheduled, Scheduler } from './scheduler.js'

/** How the clock of a simulated host differs from true time. */
export interface ClockOptions {
  /** The speed of the clock relative to scheduler time. Default 1. */
  readonly rate?: number
  /** The initial value of `now()`, in ms. Default 0. */
  readonly offsetMs?: number
  /** The initial value of `wall()`, in ms since the Unix epoch. */
  readonly wallMs?: number
  /** Machines with the same identity are treated as sharing a host clock. By default each machine has its own. */
  readonly identity?: string | null
}

/** September 2001: a realistic timestamp that is far from any numeric limit. */
const WALL_START_MS = 1e12

/** One machine's simulated clock. It can drift, jump and be suspended. */
export class VirtualClock implements Clock {
  readonly host: HostClock
  readonly #scheduler: Scheduler
  readonly #timers = new Set<VirtualTimer>()
  #rate: number
  #localBase: number
  #trueBase: number
  /** The due time of the last timer that fired. Rounding must not make `now()` earlier than this. */
  #floor = Number.NEGATIVE_INFINITY
  #wallAhead: number
  #pauses = 0
  #sleeps = 0
  #asleepSince = 0
  #sleptMs = 0
  #deferred: (() => void)[] = []

  constructor(scheduler: Scheduler, options: AllowUndefined<ClockOptions> = {}) {
    const { rate = 1, offsetMs = 0, wallMs = WALL_START_MS, identity = 'virtual' } = options
    this.#scheduler = scheduler
    this.#rate = rate
    this.#localBase = offsetMs
    this.#trueBase = scheduler.now
    this.#wallAhead = wallMs - offsetMs
    this.host = { identity, now: () => (this.#sleeps > 0 ? this.#asleepSince : this.now()) - this.#sleptMs }
  }

  now(): number {
    return Math.max(this.#floor, this.#localBase + (this.#scheduler.now - this.#trueBase) * this.#rate)
  }

  wall(): number {
    return this.now() + this.#wallAhead
  }

  timer(ms: number, callback: () => void, options: { readonly keepAlive?: boolean } = {}): Timer {
    const timer = new VirtualTimer(this.now() + Math.max(ms, 0), options.keepAlive ?? false, () => {
      this.#timers.delete(timer)
      this.#floor = Math.max(this.#floor, timer.due)
      callback()
    })
    this.#timers.add(timer)
    this.#arm(timer)
    return { cancel: () => this.#cancel(timer) }
  }

  /** Timers that have neither fired nor been cancelled. */
  get pendingTimers(): number {
    return this.#timers.size
  }

  /** The number of pending timers that would keep a process alive. */
  get keptAliveBy(): number {
    return [...this.#timers].filter((timer) => timer.keepAlive).length
  }

  /** Changes the speed of the clock and reschedules its timers. */
  setRate(rate: number): void {
    this.#localBase = this.now()
    this.#trueBase = this.#scheduler.now
    this.#rate = rate
    for (const timer of this.#timers) this.#arm(timer)
  }

  /** Steps the wall clock, as an administrator or NTP would. Monotonic time and timers are unaffected. */
  stepWall(ms: number): void {
    this.#wallAhead += ms
  }

  /** Moves both monotonic and wall time forward. Models a clock step on a server that expires keys by wall time. */
  jump(ms: number): void {
    this.#localBase = this.now() + ms
    this.#trueBase = this.#scheduler.now
    for (const timer of this.#timers) this.#arm(timer)
  }

  /** Delivers a message: runs `callback` now or, if the process is paused, when it resumes. */
  arrive(callback: () => void): void {
    if (this.#pauses > 0) this.#deferred.push(callback)
    else callback()
  }

  /** Kills the process. None of its timers or callbacks run again. */
  stop(): void {
    this.#pauses = Number.POSITIVE_INFINITY
    this.#deferred = []
    for (const timer of this.#timers) timer.event?.cancel()
    this.#timers.clear()
  }

  get rate(): number {
    return this.#rate
  }

  /** Simulates a busy loop: time advances on every machine, but no events run. */
  block(ms: number): void {
    this.#scheduler.block(ms / this.#rate)
  }

  /** Pauses the process for `ms` of scheduler time. Its callbacks are deferred while other machines continue. */
  pause(ms: number): void {
    this.#pauses++
    this.#scheduler.at(this.#scheduler.now + ms, () => this.#resume())
  }

  /** Suspends the machine for `ms` of scheduler time. This is like `pause`, but the host clock also stops. */
  suspend(ms: number): void {
    if (this.#sleeps++ === 0) this.#asleepSince = this.now()
    this.#pauses++
    this.#scheduler.at(this.#scheduler.now + ms, () => {
      if (--this.#sleeps === 0) this.#sleptMs += this.now() - this.#asleepSince
      this.#resume()
    })
  }

  #resume(): void {
    if (--this.#pauses > 0) return
    for (const fire of this.#deferred.splice(0)) this.#scheduler.at(this.#scheduler.now, () => this.arrive(fire))
  }

  #arm(timer: VirtualTimer): void {
    timer.event?.cancel()
    const inTrueMs = (timer.due - this.now()) / this.#rate
    timer.event = this.#scheduler.at(this.#scheduler.now + inTrueMs, () => this.#onDue(timer))
  }

  #onDue(timer: VirtualTimer): void {
    if (!this.#timers.has(timer)) return
    if (this.#pauses > 0) this.#deferred.push(() => this.#onDue(timer))
    else timer.fire()
  }

  #cancel(timer: VirtualTimer): void {
    this.#timers.delete(timer)
    timer.event?.cancel()
  }
}

class VirtualTimer {
  readonly due: number
  readonly keepAlive: boolean
  readonly fire: () => void
  event: Scheduled | undefined

  constructor(due: number, keepAlive: boolean, fire: () => void) {
    this.due = due
    this.keepAlive = keepAlive
    this.fire = fire
  }
}
