/** One command, inside the watchdog process. */
import { sleep, systemEnvironment } from '../../runtime/environment.js'
import { formatDuration } from '../../util/format-duration.js'
import { say } from '../output/output.js'
import { removeGroup } from '../process/cgroup.js'
import { reportSurvivors } from '../process/terminate.js'
import { ProcessTree } from '../process/tree.js'
import { CommandDeadline, type DeadlineEvents } from '../run/command-deadline.js'
import type { Plan } from '../run/plan.js'
import { actingLine, MIN_RENEWAL_MS, senderTime, type WatchdogOrders } from './protocol.js'

/** Delay before a final scan. A command that was being spawned when holdfast died briefly has no cookie. */
const FINAL_SCAN_DELAY_MS = 50
const environment = systemEnvironment()
const { clock } = environment

/** The state of the lease as last reported by holdfast. */
class ReportedLease {
  readonly #abort = new AbortController()
  deadline = Number.POSITIVE_INFINITY

  get signal(): AbortSignal {
    return this.#abort.signal
  }

  get remainingMs(): number {
    return Math.max(this.deadline - clock.now(), 0)
  }

  abandon(): void {
    this.#abort.abort()
  }
}

/**
 * Delays the plan so that holdfast acts first: TERM, which must not be sent twice, by a quarter of the margin and KILL
 * by an eighth. If holdfast is already terminating the command, there is no TERM and KILL is delayed by half the
 * margin.
 */
function delayPlan({ plan, killAt }: WatchdogOrders): Plan {
  if (killAt !== null) return { ...plan, marginMs: plan.marginMs / 2, graceMs: 0 }
  return { ...plan, marginMs: (plan.marginMs * 7) / 8, graceMs: Math.max(plan.graceMs - plan.marginMs / 8, 0) }
}

const IGNORE_EVENTS: DeadlineEvents = { deadlineMoved: () => {}, terminating: () => {}, killing: () => {} }

export class WatchedCommand {
  readonly #lease = new ReportedLease()
  readonly #notify: (line: string) => void
  #orders: WatchdogOrders
  #tree: ProcessTree
  #stopSharing: () => void
  #commandDeadline: CommandDeadline | undefined
  #isActing = false

  /** Supervision begins with the first {@link update}. `notify` sends a line to holdfast. */
  constructor(orders: WatchdogOrders, notify: (line: string) => void) {
    this.#orders = orders
    this.#notify = notify
    this.#tree = new ProcessTree(orders.root)
    this.#stopSharing = this.#tree.shareScans()
  }

  update(orders: WatchdogOrders): void {
    const before = this.#orders
    const isSameRoot = before.root.pid === orders.root.pid
    // A command that started just as its time ran out still needs a deadline that knows its process.
    if (this.#commandDeadline?.isWatching === false && isSameRoot) return
    this.#orders = orders
    const { deadline, killAt, plan } = orders
    const end = killAt === null ? deadline : killAt + plan.marginMs
    this.#lease.deadline = clock.now() + end - senderTime(orders, environment)
    if (this.#commandDeadline && before.killAt === killAt && isSameRoot) {
      this.#commandDeadline.check()
      if (!this.#isActing && deadline > before.deadline + MIN_RENEWAL_MS) this.#tree.remember()
      return
    }
    this.#commandDeadline?.stop()
    if (!isSameRoot) {
      this.#stopSharing()
      this.#tree = new ProcessTree(orders.root)
      this.#stopSharing = this.#tree.shareScans()
    }
    this.#commandDeadline = this.#watch(this.#events(orders))
    const tree = this.#tree
    void this.#commandDeadline.terminated.then((survivors) => {
      // The ID of an empty group can be reused while holdfast stays stopped.
      if (survivors.length === 0) tree.commandEnded()
      if (!this.#isOrphaned) reportSurvivors(survivors)
    })
  }

  forget(): void {
    if (this.#commandDeadline?.isWatching === false)
      return void this.#commandDeadline.terminated.then(this.#stopSharing)
    this.#commandDeadline?.stop()
    this.#stopSharing()
  }

  /** Kills the command, because holdfast has exited. */
  async abandon(orders = this.#orders): Promise<void> {
    // `update` replaces a deadline that does not know the command's process yet.
    if (orders.root.pid !== this.#orders.root.pid) this.#commandDeadline?.stop()
    this.#lease.abandon()
    this.update(orders)
    await this.#commandDeadline?.terminated
    await sleep(clock, FINAL_SCAN_DELAY_MS, { keepAlive: true })
    reportSurvivors(await this.#watch(IGNORE_EVENTS).terminated)
    if (this.#orders.root.cgroup !== null) removeGroup(this.#orders.root.cgroup)
  }

  get #isOrphaned(): boolean {
    return this.#lease.signal.aborted
  }

  #watch(events: DeadlineEvents): CommandDeadline {
    return new CommandDeadline(this.#lease, clock, delayPlan(this.#orders), this.#tree, events, {
      waitsForCommand: false,
    })
  }

  #events({ key, holdfast, killAt }: WatchdogOrders): DeadlineEvents {
    return {
      deadlineMoved: () => {},
      terminating: (killInMs) => {
        this.#announceAction()
        say(
          `holdfast (pid ${holdfast}) is not responding and the lease on ${JSON.stringify(key)} is about to expire; ` +
            `sent SIGTERM to the command, SIGKILL follows in ${formatDuration(killInMs)}`,
        )
      },
      killing: () => {
        const shouldReport = this.#isOrphaned || (!this.#isActing && killAt === null)
        this.#announceAction()
        const why = this.#isOrphaned ? 'exited unexpectedly' : 'is not responding'
        if (shouldReport)
          say(
            `holdfast (pid ${holdfast}) ${why}; ` +
              `sent SIGKILL to its command, which must not run without the lease on ${JSON.stringify(key)}`,
          )
      },
    }
  }

  /** Notifies holdfast before any signal is sent, so that it does not mistake the termination for a normal exit. */
  #announceAction(): void {
    if (!this.#isActing && !this.#isOrphaned) this.#notify(actingLine(this.#orders))
    this.#isActing = true
  }
}
