/**
 * Limits the schedules of one `Leases` that are starting, and with `maxRunningJobs` those that are running. A start
 * uses up its planned time before the work begins, so a stall or a crash loses every start in progress. A schedule that
 * waits here holds no key, and its time stays open for any replica.
 */
import type { Jobs } from '../core/jobs/history/jobs.js'
import type { Clock, Timer } from '../runtime/environment.js'

/** Enough to hide the round trips to a distant store. */
const MAX_STARTING = 32
/** This close to its deadline, a start risks more by waiting for other starts than by joining them. */
const LAST_CHANCE_MS = 10_000
/** Lets the timers of all the jobs that are due together fire, so that their deadlines can be compared. */
const GATHER_MS = 10

const queues = new WeakMap<Jobs, StartQueue>()

/** A schedule. The queue wakes it when it may start. */
export interface Starter {
  wake(): void
}

export interface StartRequest {
  /** The last moment for the start, on the wall clock. */
  readonly deadline: number
  /** Whether an earlier try has not led to a run, usually because another replica holds the key. */
  readonly isPoll: boolean
}

export class StartQueue {
  readonly #maxRunning: number
  /** Off for commands, which are spawned one by one, however many hold their keys. */
  hasLastChance = true
  readonly #clock: Clock
  /** In order of arrival. */
  readonly #waiting = new Map<Starter, StartRequest>()
  readonly #starting = new Set<Starter>()
  readonly #running = new Set<Starter>()
  /** Their polls go last, or jobs that run elsewhere could take every place. */
  #refused = new WeakSet<Starter>()
  #gathering: Timer | undefined

  static of(jobs: Jobs): StartQueue {
    const queue = queues.get(jobs) ?? new StartQueue(jobs.clock, jobs.host.settings.maxRunningJobs)
    queues.set(jobs, queue)
    return queue
  }

  constructor(clock: Clock, maxRunning = Number.POSITIVE_INFINITY) {
    this.#clock = clock
    this.#maxRunning = maxRunning
  }

  /** What keeps a schedule waiting, as the history stores it with a miss. */
  get obstacle(): string | undefined {
    if (this.#isAtRunningLimit) return `limit on running jobs: ${this.#maxRunning}`
    return this.#hasRoom ? undefined : `limit on starting jobs: ${MAX_STARTING}`
  }

  get #isAtRunningLimit(): boolean {
    return this.#starting.size + this.#running.size >= this.#maxRunning
  }

  get #hasRoom(): boolean {
    return !this.#isAtRunningLimit && this.#starting.size < MAX_STARTING
  }

  /** Returns 0 if the schedule may start. Otherwise it must ask again when it is woken, or after that many ms. */
  enter(starter: Starter, request: StartRequest): number {
    if (this.#starting.has(starter)) return 0
    const leftMs = request.deadline - this.#clock.wall()
    const isLastChance = this.hasLastChance && leftMs <= LAST_CHANCE_MS
    const isLimited = Number.isFinite(this.#maxRunning)
    if (isLimited ? isLastChance && !this.#hasRoom && !this.#isAtRunningLimit : isLastChance || this.#hasRoom) {
      this.#admit(starter)
      return 0
    }
    this.#waiting.set(starter, request)
    if (this.#hasRoom)
      this.#gathering ??= this.#clock.timer(GATHER_MS, () => {
        this.#gathering = undefined
        this.#admitWaiting()
        // The rest have only now met an obstacle.
        for (const each of this.#waiting.keys()) each.wake()
      })
    return leftMs > LAST_CHANCE_MS ? leftMs - LAST_CHANCE_MS : Math.max(leftMs, 0) + 1
  }

  /** Call this when the work begins. */
  markRunning(starter: Starter): void {
    if (this.#starting.delete(starter)) this.#running.add(starter)
    this.#admitWaiting()
  }

  /** Call this after each try, and when the schedule no longer wants to start. */
  leave(starter: Starter): void {
    this.#waiting.delete(starter)
    const wasAtLimit = this.#isAtRunningLimit
    if (this.#starting.delete(starter)) this.#refused.add(starter)
    else if (!this.#running.delete(starter)) return
    // The next run may keep the place for long, so every deadline counts again.
    else if (wasAtLimit) this.#refused = new WeakSet()
    this.#admitWaiting()
  }

  #admit(starter: Starter): void {
    this.#waiting.delete(starter)
    this.#refused.delete(starter)
    this.#starting.add(starter)
  }

  #admitWaiting(): void {
    while (this.#hasRoom) {
      let next: Starter | undefined
      let earliest = Number.POSITIVE_INFINITY
      for (const [starter, { deadline, isPoll }] of this.#waiting) {
        const rank = isPoll && this.#refused.has(starter) ? Number.POSITIVE_INFINITY : deadline
        if (!next || rank < earliest) [next, earliest] = [starter, rank]
      }
      if (!next) return
      this.#admit(next)
      next.wake()
    }
  }
}
