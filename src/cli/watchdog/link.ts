import type { Lease } from '../../core/lease.js'
import type { Environment, Timer } from '../../runtime/environment.js'
import { canSeeProcesses, readProcess } from '../process/processes.js'
import type { ProcessTree, TreeRoot } from '../process/tree.js'
import type { Plan } from '../run/plan.js'
import { Watchdog } from './watchdog.js'

/** Delay before process IDs are registered with the store, which costs a renewal. Very short commands avoid it. */
const REGISTER_AFTER_MS = 20
/** Interval between health checks of the watchdog. */
const HEALTH_CHECK_MS = 1_000

/** Sends the lease deadline to the watchdog, and registers the processes that the lease is tied to with the store. */
export class WatchdogLink {
  readonly #lease: Lease
  readonly #plan: Plan
  readonly #environment: Environment
  readonly #watchdog: Watchdog
  #root: TreeRoot
  /** On the host clock. */
  #deadline = 0
  #killAt: number | null = null
  #registerTimer: Timer | undefined
  #healthTimer: Timer | undefined
  onActing: () => void = () => {}

  /** Starts the watchdog before the command, so that any process with the cookie is supervised from its start. */
  constructor(
    lease: Lease,
    plan: Plan,
    cookie: string,
    cgroup: string | null,
    environment: Environment,
    carriers: () => readonly number[],
  ) {
    this.#lease = lease
    this.#plan = plan
    this.#environment = environment
    this.#root = { pid: null, started: readOwnStartTime(), cookie, ownGroup: false, cgroup }
    this.#watchdog = new Watchdog(environment.clock, carriers)
    this.#watchdog.onActing = () => this.onActing()
    this.#watchdog.onReplaced = () => this.#registerProcesses()
    this.updateDeadline()
    this.#scheduleHealthCheck()
  }

  attach(tree: ProcessTree): void {
    this.#root = tree.root
    this.#sendOrders()
    this.#registerTimer = this.#environment.clock.timer(REGISTER_AFTER_MS, () => this.#registerProcesses())
  }

  updateDeadline(): void {
    this.#deadline = this.#environment.host.now() + this.#lease.remainingMs
    this.#sendOrders()
  }

  /** Informs the watchdog that holdfast has begun to terminate the command. */
  announceTermination(killInMs: number): void {
    this.#killAt = this.#environment.host.now() + killInMs
    this.#sendOrders()
  }

  stop(): Promise<void> {
    this.#registerTimer?.cancel()
    this.#healthTimer?.cancel()
    return this.#watchdog.stop()
  }

  /** Each check also resends the deadline, because the shared clock stops while the host is suspended. */
  #scheduleHealthCheck(): void {
    this.#healthTimer = this.#environment.clock.timer(HEALTH_CHECK_MS, () => {
      if (this.#killAt === null) this.updateDeadline()
      this.#watchdog.checkHealth()
      this.#scheduleHealthCheck()
    })
  }

  #sendOrders(): void {
    const { clock, host } = this.#environment
    this.#watchdog.send({
      key: this.#lease.key,
      holdfast: process.pid,
      root: this.#root,
      plan: this.#plan,
      deadline: this.#deadline,
      killAt: this.#killAt,
      sent: { wall: clock.wall(), host: host.now(), isPrivate: host.isPrivate === true },
    })
  }

  /**
   * Ties the lease to holdfast, both watchdogs and the command. A store that frees a dead holder's key early then waits
   * until all of them have exited. If this fails, the lease expires after its TTL instead.
   */
  #registerProcesses(): void {
    const { pid } = this.#root
    if (pid === null || this.#killAt !== null) return
    this.#lease.setLife({ pids: [process.pid, ...this.#watchdog.pids, pid] }).catch(() => {})
  }
}

const readOwnStartTime = (): number | null => (canSeeProcesses() ? (readProcess(process.pid)?.started ?? null) : null)
