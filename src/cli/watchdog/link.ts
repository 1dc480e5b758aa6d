import type { Lease } from '../../core/lease.js'
import { ENGINE } from '../../runtime/engine.js'
import { type Environment, nextLoopIteration, sleep, type Timer } from '../../runtime/environment.js'
import { canSeeProcesses, readProcess } from '../process/processes.js'
import type { ProcessTree, TreeRoot } from '../process/tree.js'
import type { Plan } from '../run/plan.js'
import { MIN_RENEWAL_MS, type WatchdogOrders } from './protocol.js'
import { Watchdog, type Watched } from './watchdog.js'

/** Delay before process IDs are registered with the store, which costs a renewal. Very short commands avoid it. */
const REGISTER_AFTER_MS = 20
/** How long a command waits for its helpers. This leaves time to replace one that is stopped. */
const READY_TIMEOUT_MS = 30_000
const READY_POLL_MS = 10

/** Commands that had to wait start one by one, because spawning blocks the renewals. */
let lastWait: Promise<unknown> = Promise.resolve()

/** Sends the lease deadline to the watchdog, and registers the processes that the lease is tied to with the store. */
export class WatchdogLink {
  readonly #lease: Lease
  readonly #plan: Plan
  readonly #environment: Environment
  readonly #watchdog: Watchdog
  readonly #command: Watched
  #root: TreeRoot
  /** On the host clock. */
  #deadline: number
  #killAt: number | null = null
  #registerTimer: Timer | undefined
  onActing: () => void = () => {}

  /** Informs the watchdog before the command starts, so that any process with the cookie is supervised. */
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
    this.#deadline = this.#currentDeadline()
    this.#command = {
      cookie,
      carriers,
      orders: () => this.#orders(),
      onActing: () => {
        // A replacement must not send TERM again.
        this.#killAt ??= this.#deadline - plan.marginMs
        this.onActing()
      },
      onReplaced: () => this.#registerProcesses(),
      onHealthCheck: () => this.#correctDeadline(),
    }
    this.#watchdog = Watchdog.watch(this.#command, environment.clock)
  }

  /** Resolves with true once the command may start, or with false if the helpers cannot protect it. */
  async ready(): Promise<boolean> {
    // Bun buffers writes to a pipe until the end of the tick.
    if (ENGINE !== 'node') await nextLoopIteration()
    const isReady = () => this.#watchdog.isReadyFor(this.#command)
    if (!isReady()) {
      const { clock } = this.#environment
      const until = clock.now() + READY_TIMEOUT_MS
      lastWait = lastWait.then(nextLoopIteration).then(async () => {
        while (!isReady() && this.#lease.held && clock.now() < until)
          await sleep(clock, READY_POLL_MS, { keepAlive: true })
      })
      await lastWait
    }
    return isReady() && this.#killAt === null
  }

  /** The error that keeps a helper from starting, if any. */
  get spawnError(): Error | undefined {
    return this.#watchdog.spawnError
  }

  attach(tree: ProcessTree): void {
    this.#root = tree.root
    this.#deadline = this.#currentDeadline()
    this.#watchdog.sendRoot(this.#command)
    this.#registerTimer = this.#environment.clock.timer(REGISTER_AFTER_MS, () => this.#registerProcesses())
  }

  /** Resolves once {@link onActing} has been called for any signal that the watchdog has sent, or `isUrgent` holds. */
  async readNotices(isUrgent: () => boolean = () => false): Promise<void> {
    await nextLoopIteration()
    while (this.#watchdog.owesNotices && !isUrgent())
      await sleep(this.#environment.clock, READY_POLL_MS, { keepAlive: true })
  }

  updateDeadline(): void {
    this.#deadline = this.#currentDeadline()
    this.#watchdog.send(this.#command)
  }

  /** Informs the watchdog that holdfast has begun to terminate the command. */
  announceTermination(killInMs: number): void {
    this.#killAt = this.#environment.host.now() + killInMs
    this.#watchdog.send(this.#command)
  }

  stop(): Promise<void> {
    this.#registerTimer?.cancel()
    return this.#watchdog.forget(this.#command)
  }

  #currentDeadline(): number {
    return this.#environment.host.now() + this.#lease.remainingMs
  }

  /** The shared clock stops while the host is suspended, and a private one relies on a wall clock that can step. */
  #correctDeadline(): void {
    if (this.#killAt !== null) return
    const hasMoved = Math.abs(this.#currentDeadline() - this.#deadline) > MIN_RENEWAL_MS
    if (hasMoved || this.#environment.host.isPrivate) this.updateDeadline()
  }

  #orders(): WatchdogOrders {
    const { clock, host } = this.#environment
    return {
      key: this.#lease.key,
      holdfast: process.pid,
      root: this.#root,
      plan: this.#plan,
      deadline: this.#deadline,
      killAt: this.#killAt,
      sent: { wall: clock.wall(), host: host.now(), isPrivate: host.isPrivate === true },
    }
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
