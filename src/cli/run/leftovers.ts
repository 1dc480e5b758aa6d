/** The processes that a command leaves running when it exits. */
import { type Environment, sleep } from '../../runtime/environment.js'
import type { Signals } from '../process/signals.js'
import type { ProcessTree } from '../process/tree.js'
import type { CommandDeadline } from './command-deadline.js'
import type { Grant } from './grant.js'
import type { Plan } from './plan.js'

export type Leftovers = 'wait' | 'kill' | 'leave'

export interface LeftoverPolicy {
  readonly action: Leftovers
  /** Returns when the work must make way for the next run, if the command exited at `wall`. Both are wall times. */
  deadline(wall: number, graceMs: number): number
  /** Called when the wait begins, with the longest time that it can take. */
  onWait(limitMs: number): void
}

export interface WaitScope extends Grant {
  /** Only `cron` has a choice. */
  readonly leftovers?: LeftoverPolicy
  /** When `--max-hold` passes, on the environment's clock. */
  readonly maxHoldAt: number
  readonly plan: Plan
  readonly signals: Signals
  readonly environment: Environment
}

const POLL_MS = 200
export const STOPPED = 'when holdfast was stopped'

/**
 * With `wait`, waits until the session of a command that has exited is empty, or termination begins. If the work has
 * to be cut short, resolves with words that say when.
 */
export async function waitForBackground(
  context: WaitScope,
  tree: ProcessTree,
  deadline: CommandDeadline,
): Promise<string | null> {
  const { leftovers, run, signals, maxHoldAt, plan, environment } = context
  if (leftovers?.action !== 'wait' || !deadline.isWatching) return null
  if (!tree.hasBackgroundWork()) return null
  const { clock } = environment
  if (signals.stopping.aborted) {
    // Processes that got the signal together with the command need a moment to exit.
    await sleep(clock, POLL_MS, { keepAlive: true })
    return tree.hasBackgroundWork() ? STOPPED : null
  }
  const endsAt = leftovers.deadline(clock.wall(), plan.graceMs)
  leftovers.onWait(Math.max(0, Math.min(endsAt - clock.wall(), maxHoldAt - clock.now())))
  // The limit is enforced below, because only a valid lease can record that the run must not be retried.
  run?.liftMaxHold()
  do {
    if (clock.now() >= maxHoldAt) return 'at max-hold'
    if (clock.wall() >= endsAt) return 'for the next run'
    // All runs wake together, and so share a scan.
    await sleep(clock, POLL_MS - (clock.now() % POLL_MS), { keepAlive: true })
    if (signals.stopping.aborted) return STOPPED
  } while (deadline.isWatching && tree.hasBackgroundWork())
  return null
}
