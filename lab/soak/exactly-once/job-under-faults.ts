/** Runs one job on its replicas, one planned time after another, and strikes its attempts. */
import type { Socket } from 'node:net'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Leases } from '../../../src/leases.js'
import { SeededRandom } from '../../simulation/index.js'
import { drawFaults, drawStepFaults, type Fault, type Job, keyOf, MAIN_KINDS, POINTS, type Point } from './plan.js'
import { type Build, type Observer, Replica } from './replica.js'
import type { Report, Sighting } from './worker.js'

/** The first attempts at a planned time meet a fault each, and the others are left alone. */
const MAX_FAULTS_PER_TIME = { once: 3, write: 3, each: 5 }
const FINISHED_WITHIN_MS = 180_000
const UNRECORDED_AFTER_MS = 20_000

export interface PlannedTime {
  readonly at: number
  readonly faults: Fault[]
  /** When each attempt started, on the wall clock. */
  readonly starts: number[]
  /** How many calls of `once()` found the marker. */
  skips: number
  /** The attempts in the job's history, oldest first. */
  outcomes: readonly string[]
  /** When the latest attempt's job returned, on the monotonic clock. */
  returnedAt?: number | undefined
  /** It has succeeded, or its process has died between the writes of its slot and of its history. */
  isFinished?: boolean
}

export class JobUnderFaults implements Observer {
  readonly job: Job
  readonly times: PlannedTime[] = []
  readonly crashes: string[] = []
  readonly sightings: Sighting[] = []
  readonly #leases: Leases
  readonly #replicas: readonly Replica[]
  readonly #draws: Iterator<Fault, never>
  /** The fault that awaits each replica's current attempt. */
  readonly #armed = new Map<Replica, Fault>()
  /** The fault that is about to strike each replica. */
  readonly #delayed = new Map<Replica, Promise<unknown>>()
  readonly #healing: Promise<unknown>[] = []
  /** Faults whose attempt ended before their point. Later attempts meet them. */
  readonly #unused: Fault[] = []
  #time: Omit<PlannedTime, 'at'> = { faults: [], starts: [], skips: 0, outcomes: [] }

  /**
   * @param leases Reads the history without a proxy.
   * @param builds One for each replica.
   */
  constructor(job: Job, url: string, leases: Leases, seed: string, builds: readonly Build[]) {
    this.job = job
    this.#leases = leases
    this.#replicas = builds.map((build) => new Replica(url, this, build))
    const draw = job.method === 'each' ? drawStepFaults : drawFaults
    // The control draws the same faults.
    this.#draws = draw(new SeededRandom(`${seed}/${job.database}/${job.client}`))
  }

  /** Ends after at least this many faults, or at the first crash or planned time that does not finish. */
  async run(faults: number): Promise<void> {
    const counts = ({ kind }: Fault) => this.job.method !== 'each' || MAIN_KINDS.includes(kind)
    try {
      await Promise.all(this.#replicas.map((replica) => replica.start(this.job)))
      while (this.crashes.length === 0 && this.times.flatMap((time) => time.faults).filter(counts).length < faults)
        if (!(await this.#runPlannedTime())) break
    } finally {
      await Promise.all(this.#replicas.map((replica) => replica.end()))
    }
  }

  onSighting(sighting: Sighting): void {
    this.sightings.push(sighting)
  }

  onCrash(output: string): void {
    this.crashes.push(output)
  }

  async onPoint(replica: Replica, point: Point, details: Partial<Report> & { client?: Socket }): Promise<void> {
    if (details.wasSkipped) this.#time.skips++
    if (point === 'end') this.#time.returnedAt = performance.now()
    if (point === 'start') this.#arm(replica)
    // A delayed fault must not miss the run.
    if (point === 'end') await this.#delayed.get(replica)
    const fault = this.#armed.get(replica)
    // An attempt that finds the marker has no INSERT, so its fault strikes at the next point.
    if (!fault || POINTS.indexOf(point) < POINTS.indexOf(fault.point)) return
    if (point !== fault.point && (fault.point !== 'insert' || this.job.method === 'each')) return
    if (fault.passes) return void this.#armed.set(replica, { ...fault, passes: fault.passes - 1 })
    this.#armed.delete(replica)
    this.#time.faults.push({ ...fault, point })
    const struck = (fault.afterMs ? sleep(fault.afterMs) : Promise.resolve()).then(() =>
      replica.strike(fault, details.client),
    )
    this.#healing.push(struck.then(({ healed }) => healed))
    if (fault.afterMs) this.#delayed.set(replica, struck)
    else await (await struck).held
  }

  #arm(replica: Replica): void {
    this.#time.returnedAt = undefined
    this.#time.starts.push(Date.now())
    this.#unused.push(...this.#armed.values())
    this.#armed.clear()
    if (this.#time.faults.length < MAX_FAULTS_PER_TIME[this.job.method])
      this.#armed.set(replica, this.#unused.shift() ?? this.#draws.next().value)
  }

  /** Each time has a cron expression of its own, because a next planned time would cancel the retries. */
  async #runPlannedTime(): Promise<boolean> {
    const time: Omit<PlannedTime, 'at'> = { faults: [], starts: [], skips: 0, outcomes: [] }
    this.#time = time
    const [first, ...others] = this.#replicas
    const at = await first.schedule()
    if (at === undefined) return false
    await Promise.all(others.map((replica) => replica.schedule(at)))
    const deadline = performance.now() + FINISHED_WITHIN_MS
    while (!time.isFinished && performance.now() < deadline && this.crashes.length === 0) {
      await sleep(250)
      const status = await this.#leases.history(keyOf(this.job)).catch(() => null)
      if (!status) continue
      time.outcomes = status.runs
        .filter(({ slot }) => Number(slot) === at)
        .map(({ outcome }) => outcome)
        .reverse()
      const hasReturned = performance.now() - (time.returnedAt ?? Number.POSITIVE_INFINITY) > UNRECORDED_AFTER_MS
      const isUnrecorded = hasReturned && time.outcomes.at(-1) === 'unknown' && !status.retry
      time.isFinished = time.outcomes.includes('succeeded') || isUnrecorded
    }
    this.times.push(Object.assign(time, { at }))
    while (this.#healing.length > 0) await this.#healing.shift()
    // This waits for a former holder's attempt, which can still try to commit.
    await Promise.all(this.#replicas.map((replica) => replica.unschedule()))
    // That attempt can meet a fault too, and a replica that is draining would refuse the next schedule.
    while (this.#healing.length > 0) await this.#healing.shift()
    return time.isFinished === true
  }
}
