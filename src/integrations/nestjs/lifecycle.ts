/** Starts the jobs, drains them and closes the `Leases`. NestJS calls each shutdown method twice. */
import { MAX_MS } from '../../core/options.js'
import type { Leases } from '../../leases.js'
import { sleep, systemEnvironment } from '../../runtime/environment.js'
import { findJobs, isCronTurnedOff } from './discovery.js'
import { logger, type ModuleRef } from './framework.js'
import { MethodJobs } from './jobs.js'
import { type HoldfastModuleOptions, isOwnedByModule } from './options.js'

/** Kubernetes and Amazon ECS kill a container 30 s after SIGTERM by default. */
const DEFAULT_DRAIN_MS = 25_000
/** How long a hook waits beyond `drainMs`, for aborted work to end and its key to be released. */
const ABORT_WAIT_MS = 1_000

export class Lifecycle {
  readonly #leases: Leases
  readonly #options: HoldfastModuleOptions
  readonly #modules: readonly ModuleRef[]
  readonly #jobs = new MethodJobs()
  readonly #clock = systemEnvironment().clock
  #drainsUntil: number | undefined
  #drained: Promise<void> | undefined
  #closing: Promise<void> | undefined
  #lastWait: Promise<void> | undefined

  constructor(leases: Leases, options: HoldfastModuleOptions, modules: readonly ModuleRef[]) {
    this.#leases = leases
    this.#options = options
    this.#modules = modules
  }

  start(): void {
    const { cronJobs } = this.#options
    // The shutdown can begin while another provider's bootstrap hook is running.
    if (cronJobs === false || this.#drained) return
    const jobs = findJobs(this.#modules)
    if (cronJobs === undefined && jobs.length > 0 && isCronTurnedOff(this.#modules))
      throw new TypeError(
        'cronJobs: false of ScheduleModule does not apply to @DistributedCron; set cronJobs in HoldfastModule as well',
      )
    this.#jobs.start(this.#leases, jobs)
  }

  /** Leaves the `Leases` open if the jobs end in time, because the application is still serving requests. */
  drain(): Promise<void> {
    this.#drained ??= this.#drain()
    return this.#drained
  }

  /** Never rejects, because NestJS would skip the hooks of other modules. */
  close(): Promise<void> {
    this.#lastWait ??= this.#closeInTime().then((isClosed) => {
      if (!isClosed) logger.warn('The shutdown no longer waits for the leases. Their keys expire within one TTL.')
    })
    return this.#lastWait
  }

  /**
   * `Leases.close()` waits up to a TTL for work that ignores its signal, and the platform would kill the process before
   * the application's hooks run. So it continues in the background, and keeps the key and the store for that work.
   */
  async #closeInTime(): Promise<boolean> {
    if (!isOwnedByModule(this.#leases)) return true
    const drainMs = this.#remainingMs()
    this.#closing ??= this.#leases.close({ drainMs }).catch((error) => logger.error(error))
    return this.#endsWithin(drainMs + ABORT_WAIT_MS, this.#closing)
  }

  async #endsWithin(ms: number, work: Promise<void>): Promise<boolean> {
    const ended = new AbortController()
    void work.then(() => ended.abort())
    await sleep(this.#clock, Math.min(ms, MAX_MS), { signal: ended.signal, keepAlive: true })
    return ended.signal.aborted
  }

  async #drain(): Promise<void> {
    const stopped = this.#jobs.stop()
    // On a test's manual clock, a schedule may not end until the test advances it.
    const isOwner = isOwnedByModule(this.#leases)
    if (!isOwner && this.#jobs.running.size === 0) return
    if (await this.#endsWithin(this.#remainingMs(), stopped)) return
    const titles = [...this.#jobs.running].map(({ title }) => title)
    if (titles.length === 0) return
    logger.warn(`${titles.join(', ')} did not finish within drainMs${isOwner ? ', so all leases are aborted' : ''}.`)
    await this.#closeInTime()
  }

  #remainingMs(): number {
    this.#drainsUntil ??= this.#clock.now() + (this.#options.drainMs ?? DEFAULT_DRAIN_MS)
    return Math.max(Math.floor(this.#drainsUntil - this.#clock.now()), 0)
  }
}
