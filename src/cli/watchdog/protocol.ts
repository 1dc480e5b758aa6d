import type { TreeRoot } from '../process/tree.js'
import type { Plan } from '../run/plan.js'

/**
 * The watchdog's complete state, sent as one line on every change. A replacement watchdog needs only the last line.
 *
 * Keep the field names stable, including those of `TreeRoot` and `Plan`: if the package is upgraded during a run, a
 * replacement watchdog is of the new version.
 */
export interface WatchdogOrders {
  readonly key: string
  /** The pid of holdfast. */
  readonly holdfast: number
  readonly root: TreeRoot
  readonly plan: Plan
  /** The lease deadline on the host's monotonic clock, which all processes share. */
  readonly deadline: number
  /** When holdfast will send KILL, or `null` if it is not terminating the command. */
  readonly killAt: number | null
}

/** The line that the watchdog sends to holdfast before it signals the command. */
export const ACTING = 'acting'
/** The watchdog's descriptor for the backup's stdin. The backup waits while holdfast or the watchdog has it open. */
export const BACKUP_PIPE = 3
/** Written to {@link BACKUP_PIPE} when the watchdog has finished, so that the backup exits without acting. */
export const BACKUP_DONE = '- done\n'

/** Prefixes the JSON with the process group ID (0 if none), because the backup is a shell and cannot parse JSON. */
export function encodeOrders(orders: WatchdogOrders): string {
  const { pid, ownGroup } = orders.root
  return `${ownGroup && pid !== null ? pid : 0} ${JSON.stringify(orders)}\n`
}

export const decodeOrders = (line: string): WatchdogOrders => JSON.parse(line.slice(line.indexOf(' ') + 1))
