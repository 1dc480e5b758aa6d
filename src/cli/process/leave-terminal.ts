import { closeSync } from 'node:fs'
import { constants } from 'node:os'
import { isatty } from 'node:tty'
import { exitOfSignal } from '../exit.js'
import { controllingTerminal } from './terminal.js'

/** Adjusts how holdfast exits when it has a controlling terminal. Call this immediately before exiting. */
export function leaveTerminal(exitCode: number): void {
  const terminal = controllingTerminal()
  if (!terminal) return
  if (!terminal.isForeground()) return keepModes()
  if (exitCode === exitOfSignal(constants.signals.SIGINT)) endByCtrlC()
}

/**
 * Node.js restores the initial terminal modes on exit. That helps after a command was killed in raw mode, but in a
 * background job it would disturb the foreground program. Closing the descriptors prevents it.
 */
function keepModes(): void {
  for (const fd of [0, 1, 2]) if (isatty(fd)) closeSync(fd)
}

/** Re-raises SIGINT. A shell breaks out of a loop if a command dies of SIGINT, but not if it exits with 130. */
function endByCtrlC(): void {
  process.removeAllListeners('SIGINT')
  process.kill(process.pid, 'SIGINT')
}
