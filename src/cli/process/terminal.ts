import { isatty } from 'node:tty'
import { canSeeProcesses, readProcess } from './processes.js'

export interface ControllingTerminal {
  /** Whether this process is in the terminal's foreground process group. */
  isForeground(): boolean
  /** Whether this process is the session leader, which alone receives SIGHUP on a hangup. */
  readonly weLeadSession: boolean
}

/**
 * Returns the controlling terminal (`/dev/tty`), regardless of stdin, or `null` if there is none. Without `/proc`, a
 * terminal on stdin is assumed to be the controlling one.
 */
export function controllingTerminal(): ControllingTerminal | null {
  const own = canSeeProcesses() ? readProcess(process.pid) : null
  // Avoid `process.stdin`: accessing it makes a pipe non-blocking, for the command too.
  if (!own) return isatty(0) ? { isForeground: () => true, weLeadSession: false } : null
  if (own.terminal === 0) return null
  const isForeground = () => readProcess(process.pid)?.foreground === own.group
  return { isForeground, weLeadSession: own.session === process.pid }
}
