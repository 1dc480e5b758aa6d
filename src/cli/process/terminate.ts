import { type Clock, nextLoopIteration, sleep } from '../../runtime/environment.js'
import { say } from '../output/output.js'
import { formatProcess, type ProcessInfo } from './processes.js'
import { type ProcessTree, QUIET_SCANS } from './tree.js'

/** Polling intervals after TERM and after KILL. */
const TERM_POLL_MS = 20
const KILL_POLL_MS = 5
/** How long to wait after KILL before reporting survivors, such as processes in uninterruptible I/O or a fork loop. */
const UNKILLABLE_MS = 5_000

export interface TerminationEvents {
  /** Learns whether another process has sent TERM. Must resolve promptly once `isUrgent` holds. */
  readNotices?(isUrgent: () => boolean): Promise<void>
  /** TERM is about to be sent; KILL follows after `killInMs`. */
  terminating(killInMs: number): void
  /** KILL is about to be sent. */
  killing(): void
}

export interface Termination {
  readonly clock: Clock
  readonly tree: ProcessTree
  readonly events: TerminationEvents
  /** Whether another process has already sent TERM, which must not be sent twice. */
  wasTermSent(): boolean
  /** When KILL is due, on `clock`. It is read repeatedly because it can move earlier. */
  killAt(): number
  /** Whether the command has been reaped. Always true in a process that is not its parent. */
  hasCommandExited(): boolean
}

/** Terminates a command and its descendants: TERM if there is time, then KILL. Resolves with any survivors. */
export async function terminateTree(termination: Termination): Promise<readonly ProcessInfo[]> {
  const { clock, tree, events } = termination
  if (clock.now() < termination.killAt()) {
    // After a pause, first read pending messages: the watchdog may have sent TERM already.
    await (events.readNotices?.(() => clock.now() >= termination.killAt()) ?? nextLoopIteration())
    if (!termination.wasTermSent()) {
      events.terminating(Math.max(termination.killAt() - clock.now(), 0))
      tree.terminate()
    }
    let quiet = 0
    while (clock.now() < termination.killAt()) {
      quiet = termination.hasCommandExited() && tree.scan().isGone ? quiet + 1 : 0
      if (quiet === QUIET_SCANS) return []
      const leftMs = Math.max(termination.killAt() - clock.now(), 0)
      await sleep(clock, Math.min(TERM_POLL_MS, leftMs), { keepAlive: true })
    }
  }
  events.killing()
  tree.kill()
  return killSurvivors(termination)
}

/** Scans for survivors and kills them, until two consecutive scans find none or the time limit passes. */
async function killSurvivors({ clock, tree, hasCommandExited }: Termination): Promise<readonly ProcessInfo[]> {
  const until = clock.now() + UNKILLABLE_MS
  let survivors: readonly ProcessInfo[] = []
  for (let quiet = 0; quiet < QUIET_SCANS;) {
    await sleep(clock, KILL_POLL_MS, { keepAlive: true })
    const { seen, isGone } = tree.scan()
    if (seen.length > 0) survivors = seen
    if (!isGone) tree.kill()
    quiet = hasCommandExited() && isGone ? quiet + 1 : 0
    // A single scan can miss processes that keep respawning, so report the last non-empty result.
    if (clock.now() >= until && quiet < QUIET_SCANS) return survivors
  }
  return []
}

export function reportSurvivors(survivors: readonly ProcessInfo[], tell = say): void {
  if (survivors.length > 0)
    tell(
      `could not kill ${survivors.map(formatProcess).join(', ')} and possibly others; ` +
        'kill them manually, as they have no lease',
    )
}
