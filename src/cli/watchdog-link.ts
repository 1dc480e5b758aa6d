import type { Lease } from '../core/lease.js'
import type { Environment, Timer } from '../runtime/environment.js'
import { canSeeProcesses, readProcess } from './process/processes.js'
import type { Tree, TreeRoot } from './process/tree.js'
import type { Plan } from './run/plan.js'
import { Watchdog } from './watchdog.js'

/** Delay before process IDs are registered with the store, which costs a renewal. Very short commands avoid it. */
const SHARE_AFTER_MS = 20
/** Interval between health checks of the watchdog. */
const LOOK_EVERY_MS = 1_000

/** Sends the lease deadline to the watchdog, and registers the processes that the lease is tied to with the store. */
export class WatchdogLink {
  readonly #lease: Lease
  readonly #plan: Plan
  readonly #environment: Environment
  readonly #watchdog: Watchdog
  #root: TreeRoot
  /** On the host's monotonic clock, which all processes share. */
  #deadline = 0
  #killAt: number | null = null
  #sharing: Timer | undefined
  #looking: Timer | undefined
  onActing: () => void = () => {}

  /** Starts the watchdog before the command, so that any process with the cookie is supervised from its start. */
  constructor(
    lease: Lease,
    plan: Plan,
    cookie: string,
    cgroup: string | null,
    environment: Environment,
    carrier: () => number | null,
  ) {
    this.#lease = lease
    this.#plan = plan
    this.#environment = environment
    this.#root = { pid: null, started: ownStart(), cookie, ownGroup: false, cgroup }
    this.#watchdog = new Watchdog(environment.clock, carrier)
    this.#watchdog.onActing = () => this.onActing()
    this.#watchdog.onReplaced = () => this.#share()
    this.renewed()
    this.#look()
  }

  begin(tree: Tree): void {
    this.#root = tree.root
    this.#tell()
    this.#sharing = this.#environment.clock.timer(SHARE_AFTER_MS, () => this.#share())
  }

  renewed(): void {
    this.#deadline = this.#environment.host.now() + this.#lease.remainingMs
    this.#tell()
  }

  /** Informs the watchdog that holdfast has begun to terminate the command. */
  ending(killInMs: number): void {
    this.#killAt = this.#environment.host.now() + killInMs
    this.#tell()
  }

  stop(): Promise<void> {
    this.#sharing?.cancel()
    this.#looking?.cancel()
    return this.#watchdog.stop()
  }

  /** Each check also resends the deadline, because the shared clock stops while the host is suspended. */
  #look(): void {
    this.#looking = this.#environment.clock.timer(LOOK_EVERY_MS, () => {
      if (this.#killAt === null) this.renewed()
      this.#watchdog.look()
      this.#look()
    })
  }

  #tell(): void {
    this.#watchdog.tell({
      key: this.#lease.key,
      holdfast: process.pid,
      root: this.#root,
      plan: this.#plan,
      deadline: this.#deadline,
      killAt: this.#killAt,
    })
  }

  /**
   * Ties the lease to holdfast, both watchdogs and the command. A store that frees a dead holder's key early then waits
   * until all of them have exited. If this fails, the lease expires after its TTL instead.
   */
  #share(): void {
    const { pid } = this.#root
    if (pid === null || this.#killAt !== null) return
    this.#lease.setLife({ pids: [process.pid, ...this.#watchdog.pids, pid] }).catch(() => {})
  }
}

const ownStart = (): number | null => (canSeeProcesses() ? (readProcess(process.pid)?.started ?? null) : null)
