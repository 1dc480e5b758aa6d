import { type Clock, nextEventLoopTurn, sleep } from '../../runtime/environment.js'
import { say } from '../output/output.js'
import { nameOf, type ProcessInfo } from './processes.js'
import { QUIET_LOOKS, type Tree } from './tree.js'

/** Polling intervals after TERM and after KILL. */
const ENDING_LOOK_MS = 20
const KILLED_LOOK_MS = 5
/** How long to wait after KILL before reporting survivors, such as processes in uninterruptible I/O or a fork loop. */
const UNKILLABLE_MS = 5_000

export interface EndingEvents {
  /** TERM is about to be sent; KILL follows after `killInMs`. */
  terminating(killInMs: number): void
  /** KILL is about to be sent. */
  killing(): void
}

export interface Ending {
  readonly clock: Clock
  readonly tree: Tree
  readonly events: EndingEvents
  /** Whether another process has already sent TERM, which must not be sent twice. */
  isTold(): boolean
  /** When KILL is due, on `clock`. It is read repeatedly because it can move earlier. */
  killAt(): number
  /** Whether the command has been reaped. Always true in a process that is not its parent. */
  isCommandOver(): boolean
}

/** Terminates a command and its descendants: TERM if there is time, then KILL. Resolves with any survivors. */
export async function endTree(ending: Ending): Promise<readonly ProcessInfo[]> {
  const { clock, tree, events } = ending
  if (clock.now() < ending.killAt()) {
    // After a pause, first read pending messages: the watchdog may have sent TERM already.
    await nextEventLoopTurn()
    if (!ending.isTold()) {
      events.terminating(ending.killAt() - clock.now())
      tree.terminate()
    }
    let quiet = 0
    while (clock.now() < ending.killAt()) {
      quiet = ending.isCommandOver() && tree.look().isGone ? quiet + 1 : 0
      if (quiet === QUIET_LOOKS) return []
      const leftMs = Math.max(ending.killAt() - clock.now(), 0)
      await sleep(clock, Math.min(ENDING_LOOK_MS, leftMs), { keepAlive: true })
    }
  }
  events.killing()
  tree.kill()
  return killed(ending)
}

/** Scans for survivors and kills them, until two consecutive scans find none or the time limit passes. */
async function killed({ clock, tree, isCommandOver }: Ending): Promise<readonly ProcessInfo[]> {
  const until = clock.now() + UNKILLABLE_MS
  let left: readonly ProcessInfo[] = []
  for (let quiet = 0; quiet < QUIET_LOOKS; ) {
    await sleep(clock, KILLED_LOOK_MS, { keepAlive: true })
    const { seen, isGone } = tree.look()
    if (seen.length > 0) left = seen
    if (!isGone) tree.kill()
    quiet = isCommandOver() && isGone ? quiet + 1 : 0
    // A single scan can miss processes that keep respawning, so report the last non-empty result.
    if (clock.now() >= until && quiet < QUIET_LOOKS) return left
  }
  return []
}

export function sayNotEnded(left: readonly ProcessInfo[]): void {
  if (left.length > 0)
    say(`could not kill ${left.map(nameOf).join(', ')} and possibly others; kill them manually, as they have no lease`)
}
