import { LeaseLostError } from '../../errors.js'
import type { Clock, Timer } from '../../runtime/environment.js'
import type { ProcessInfo } from '../process/processes.js'
import { type TerminationEvents, terminateTree } from '../process/terminate.js'
import type { ProcessTree } from '../process/tree.js'
import { type Plan, stepAt } from './plan.js'

const DEADLINE_STEP_MS = 1
/** The share of the grace period that a slow kill may take. */
const MAX_LEAD_SHARE = 0.75

/** The part of a lease that `CommandDeadline` uses. The watchdog implements it from the orders it receives. */
export interface DeadlineLease {
  /** Reading this aborts the signal if the deadline has passed. */
  readonly remainingMs: number
  readonly signal: AbortSignal
}

export interface DeadlineEvents extends TerminationEvents {
  /** Called when a renewal has extended the deadline, which is on the given clock. */
  deadlineMoved(deadline: number): void
}

/**
 * Terminates the command and its descendants before another process can acquire the lease.
 *
 * If the deadline approaches without a renewal, it sends TERM and then KILL. It does the same after a revocation or the
 * maximum hold time, since the key stays held while the command cleans up. After any other loss it sends KILL at once.
 */
export class CommandDeadline {
  readonly #lease: DeadlineLease
  readonly #clock: Clock
  readonly #plan: Plan
  readonly #tree: ProcessTree
  readonly #events: DeadlineEvents
  #state: 'watching' | 'ending' | 'done' = 'watching'
  /** The last known deadline, kept here because a lost lease no longer reports one. */
  #deadline = Number.NEGATIVE_INFINITY
  #killAt = Number.POSITIVE_INFINITY
  #timer: Timer | undefined
  #commandEnded: boolean
  #wasTermSent = false
  #finish: (survivors: readonly ProcessInfo[]) => void = () => {}
  readonly #onAbort = () => this.#handleLoss()
  /** Resolves with any surviving processes once this has terminated the command. */
  readonly terminated: Promise<readonly ProcessInfo[]>

  /** Set `waitsForCommand` if the caller will call {@link commandEnded}. Otherwise only scans detect the exit. */
  constructor(
    lease: DeadlineLease,
    clock: Clock,
    plan: Plan,
    tree: ProcessTree,
    events: DeadlineEvents,
    { waitsForCommand }: { readonly waitsForCommand: boolean },
  ) {
    this.#lease = lease
    this.#clock = clock
    this.#plan = plan
    this.#tree = tree
    this.#events = events
    this.#commandEnded = !waitsForCommand
    this.terminated = new Promise((resolve) => {
      this.#finish = resolve
    })
    lease.signal.addEventListener('abort', this.#onAbort)
    this.check()
  }

  /** True until termination begins or {@link stop} is called. */
  get isWatching(): boolean {
    return this.#state === 'watching'
  }

  /** Checks the lease, then begins termination or schedules the next check. Safe to call at any time. */
  check(): void {
    this.#timer?.cancel()
    if (this.#state !== 'watching') return
    const now = this.#clock.now()
    // If the deadline has passed, this read aborts the signal and runs the abort listener synchronously.
    const remaining = this.#lease.remainingMs
    if (this.#lease.signal.aborted) this.#handleLoss()
    if (this.#state !== 'watching') return
    // Ignore tiny differences, which come from the clock advancing between the two reads above.
    if (now + remaining > this.#deadline + DEADLINE_STEP_MS) {
      this.#deadline = now + remaining
      this.#events.deadlineMoved(this.#deadline)
    }
    const step = stepAt(now, this.#deadline, this.#plan)
    if (step === 'kill') return this.#terminate(now)
    if (step === 'terminate') return this.#terminate(this.#deadline - this.#plan.marginMs)
    const due = this.#deadline - this.#plan.marginMs - this.#plan.graceMs - now
    this.#timer = this.#clock.timer(Math.min(due, this.#plan.lookEveryMs), () => this.check(), { keepAlive: true })
  }

  /** Records that the command has exited. Returns true if it did so on its own while the lease was held. */
  commandEnded(): boolean {
    this.#commandEnded = true
    this.check()
    if (this.#state !== 'watching') return false
    this.stop()
    return true
  }

  /** Terminates the processes that are left after {@link commandEnded} has returned true. */
  terminateLeftovers(): Promise<readonly ProcessInfo[]> {
    this.#terminate(this.#endOfGrace())
    if (this.#lease.signal.aborted) this.#handleLoss()
    return this.terminated
  }

  /** Terminates the command although the lease is valid. Returns false if it has ended or is being terminated. */
  interrupt(): boolean {
    this.check()
    if (this.#state !== 'watching') return false
    this.#terminate(this.#endOfGrace())
    return true
  }

  /** Completes a termination that the watchdog began, without sending TERM again. */
  finish(): void {
    this.#wasTermSent = true
    if (this.#state === 'watching') this.#terminate(this.#deadline - this.#plan.marginMs)
  }

  /** Stops watching the lease. A termination in progress continues. */
  stop(): void {
    this.#state = 'done'
    this.#timer?.cancel()
    this.#lease.signal.removeEventListener('abort', this.#onAbort)
  }

  #endOfGrace(): number {
    return Math.min(this.#clock.now() + this.#plan.graceMs, this.#deadline - this.#plan.marginMs)
  }

  #latestKill(): number {
    const { marginMs, graceMs } = this.#plan
    return this.#deadline - marginMs - Math.min(this.#tree.killLeadMs, graceMs * MAX_LEAD_SHARE)
  }

  #handleLoss(): void {
    const reason: unknown = this.#lease.signal.reason
    const isStillLocked = reason instanceof LeaseLostError && ['revoked', 'max-hold'].includes(reason.reason)
    const killAt = isStillLocked ? this.#endOfGrace() : this.#clock.now()
    if (this.#state === 'watching') this.#terminate(killAt)
    else this.#killAt = Math.min(this.#killAt, killAt)
  }

  #terminate(killAt: number): void {
    this.stop()
    this.#state = 'ending'
    this.#killAt = killAt
    // Keep listening: a loss during the grace period brings KILL forward.
    if (!this.#lease.signal.aborted) this.#lease.signal.addEventListener('abort', this.#onAbort)
    const [clock, tree, events] = [this.#clock, this.#tree, this.#events]
    const [killAtNow, hasCommandExited, wasTermSent] = [
      () => Math.min(this.#killAt, this.#latestKill()),
      () => this.#commandEnded,
      () => this.#wasTermSent,
    ]
    void terminateTree({ clock, tree, events, killAt: killAtNow, hasCommandExited, wasTermSent }).then(this.#finish)
  }
}
