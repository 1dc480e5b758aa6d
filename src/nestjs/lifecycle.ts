/** Starts the jobs, drains them and closes the `Leases`. NestJS calls each shutdown method twice. */
import type { Leases } from '../leases.js'
import { sleep, systemEnvironment } from '../runtime/environment.js'
import { findJobs, isCronTurnedOff } from './discovery.js'
import { logger, type ModuleRef } from './framework.js'
import { MethodJobs } from './jobs.js'
import { type HoldfastModuleOptions, isOwnedByModule } from './options.js'

/** Kubernetes and Amazon ECS kill a container 30 s after SIGTERM by default. */
const DEFAULT_DRAIN_MS = 25_000

export class Lifecycle {
  readonly #leases: Leases
  readonly #options: HoldfastModuleOptions
  readonly #modules: readonly ModuleRef[]
  readonly #jobs = new MethodJobs()
  readonly #clock = systemEnvironment().clock
  #drainsUntil: number | undefined
  #drained: Promise<void> | undefined
  #closed: Promise<void> | undefined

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
  async close(): Promise<void> {
    if (!isOwnedByModule(this.#leases)) return
    this.#closed ??= this.#leases.close({ drainMs: this.#remainingMs() }).catch((error) => logger.error(error))
    return this.#closed
  }

  async #drain(): Promise<void> {
    const stopped = new AbortController()
    void this.#jobs.stop().then(() => stopped.abort())
    // On a test's manual clock, a schedule may not end until the test advances it.
    const isOwner = isOwnedByModule(this.#leases)
    if (!isOwner && this.#jobs.running.size === 0) return
    await sleep(this.#clock, this.#remainingMs(), { signal: stopped.signal, keepAlive: true })
    const titles = [...this.#jobs.running].map(({ title }) => title)
    if (stopped.signal.aborted || titles.length === 0) return
    logger.warn(`${titles.join(', ')} did not finish within drainMs${isOwner ? ', so all leases are aborted' : ''}.`)
    await this.close()
  }

  #remainingMs(): number {
    this.#drainsUntil ??= this.#clock.now() + (this.#options.drainMs ?? DEFAULT_DRAIN_MS)
    return Math.max(Math.floor(this.#drainsUntil - this.#clock.now()), 0)
  }
}
