/**
 * Limits the schedules of one `Leases` that are starting, and with `maxRunningJobs` those that are running. A start
 * uses up its planned time before the work begins, so a stall or a crash loses every start in progress. A schedule that
 * waits here holds no key, and its time stays open for any replica.
 */
import type { Environment, Timer } from '../../runtime/environment.js'
import { type Entry, TimerHeap } from '../../runtime/timer-heap.js'

/** Enough to hide the round trips to a distant store. */
const MAX_STARTING = 32
/** This close to its deadline, a start risks more by waiting for other starts than by joining them. */
const LAST_CHANCE_MS = 10_000
/** Lets the timers of all the jobs that are due together fire, so that their deadlines can be compared. */
const GATHER_MS = 10
/** Reading a history first pays if other replicas take this share of the times. `weight` is that of the latest try. */
const RIVALRY = { share: 0.4, weight: 1 / 8 }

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

/** `due` is the deadline, with a random fraction of a millisecond that breaks ties. */
interface Place extends Entry, StartRequest {
  readonly starter: Starter
}

export class StartQueue {
  readonly #maxRunning: number
  /** Off for commands, which are spawned one by one, however many hold their keys. */
  hasLastChance = true
  readonly #environment: Environment
  readonly #waiting = new Map<Starter, Place>()
  readonly #byDeadline = new TimerHeap<Place>()
  /** Polls after a refusal, in order of arrival. They go last, or jobs that run elsewhere could take every place. */
  readonly #last = new Set<Place>()
  readonly #starting = new Set<Starter>()
  readonly #running = new Set<Starter>()
  #refused = new WeakSet<Starter>()
  /** The share of recent tries that led to no run, since the queue was last empty. */
  #refusedShare = 0
  #gathering: Timer | undefined

  constructor(environment: Environment, maxRunning = Number.POSITIVE_INFINITY) {
    this.#environment = environment
    this.#maxRunning = maxRunning
  }

  /** Whether schedules are waiting, and another replica has probably started the next one's time meanwhile. */
  get expectsRival(): boolean {
    return this.#waiting.size > 0 && this.#refusedShare > RIVALRY.share
  }

  /** What keeps a schedule waiting, as the history stores it with a miss. */
  get obstacle(): string | undefined {
    if (this.#isAtRunningLimit) return `limit on running jobs: ${this.#maxRunning}`
    return this.#hasRoom ? undefined : `limit on starting jobs: ${MAX_STARTING}`
  }

  /** `maxRunningJobs`, if it has been reached. */
  get reachedLimit(): number | undefined {
    return this.#isAtRunningLimit ? this.#maxRunning : undefined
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
    const { clock } = this.#environment
    const leftMs = request.deadline - clock.wall()
    const isLastChance = this.hasLastChance && leftMs <= LAST_CHANCE_MS
    // With `maxRunningJobs`, even a free place is given out by the queue, so that the earliest deadline gets it.
    const takesFreePlace = this.#hasRoom && !Number.isFinite(this.#maxRunning)
    // A start that is near its deadline may exceed `MAX_STARTING`, but never `maxRunningJobs`.
    const takesExtraPlace = isLastChance && !this.#hasRoom && !this.#isAtRunningLimit
    if (takesFreePlace || takesExtraPlace) {
      this.#admit(starter)
      return 0
    }
    this.#wait(starter, request)
    if (this.#hasRoom)
      this.#gathering ??= clock.timer(GATHER_MS, () => {
        this.#gathering = undefined
        this.#admitWaiting()
        // The schedules that found no place must ask again, so that they note the limit as the cause of a later miss.
        for (const each of this.#waiting.keys()) each.wake()
      })
    return leftMs > LAST_CHANCE_MS ? leftMs - LAST_CHANCE_MS : Math.max(leftMs, 0) + 1
  }

  /** Call this when the work begins. */
  markRunning(starter: Starter): void {
    if (this.#endStart(starter, 0)) this.#running.add(starter)
    this.#admitWaiting()
  }

  /** Call this after each try, and when the schedule no longer wants to start. */
  leave(starter: Starter): void {
    this.#stopWaiting(starter)
    const wasAtLimit = this.#isAtRunningLimit
    if (this.#endStart(starter, 1)) this.#refused.add(starter)
    else if (!this.#running.delete(starter)) return
    else if (wasAtLimit) {
      // The next run may keep the place for long, so every deadline counts again.
      this.#refused = new WeakSet()
      for (const place of this.#last) this.#byDeadline.add(place)
      this.#last.clear()
    }
    this.#admitWaiting()
  }

  #endStart(starter: Starter, refused: 0 | 1): boolean {
    if (!this.#starting.delete(starter)) return false
    this.#refusedShare += RIVALRY.weight * (refused - this.#refusedShare)
    if (this.#waiting.size + this.#starting.size === 0) this.#refusedShare = 0
    return true
  }

  #wait(starter: Starter, { deadline, isPoll }: StartRequest): void {
    const known = this.#waiting.get(starter)
    if (known?.deadline === deadline && known.isPoll === isPoll) return
    this.#stopWaiting(starter)
    const due = deadline + this.#environment.random.next()
    const place = { starter, deadline, isPoll, due, sequence: 0, callback: () => starter.wake() }
    this.#waiting.set(starter, place)
    if (isPoll && this.#refused.has(starter)) this.#last.add(place)
    else this.#byDeadline.add(place)
  }

  #stopWaiting(starter: Starter): void {
    const place = this.#waiting.get(starter)
    if (place && !this.#last.delete(place)) this.#byDeadline.cancel(place)
    this.#waiting.delete(starter)
  }

  #admit(starter: Starter): void {
    this.#stopWaiting(starter)
    this.#refused.delete(starter)
    this.#starting.add(starter)
  }

  #admitWaiting(): void {
    while (this.#hasRoom) {
      const [next] = this.#byDeadline.first ? [this.#byDeadline.first] : this.#last
      if (!next) return
      this.#admit(next.starter)
      next.starter.wake()
    }
  }
}
