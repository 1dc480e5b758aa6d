import { constants } from 'node:os'
import { systemEnvironment, type Timer } from '../../runtime/environment.js'
import { type ControllingTerminal, controllingTerminal } from './terminal.js'
import type { ProcessTree } from './tree.js'

/** These signals cancel the wait for the lease. Once the command runs, they go to all its processes. */
const TERMINATING_SIGNALS = ['SIGTERM', 'SIGINT', 'SIGHUP', 'SIGQUIT'] as const
/** These signals go only to the command itself, because they could kill children that have no handler. */
const COMMAND_ONLY_SIGNALS = ['SIGUSR1', 'SIGUSR2', 'SIGWINCH'] as const
/** The terminal sends these signals to the whole foreground process group. */
const TERMINAL_SIGNALS: readonly NodeJS.Signals[] = ['SIGINT', 'SIGQUIT', 'SIGWINCH']
/** How long the command's TSTP handler may run before STOP is sent. */
const STOP_HANDLER_MS = 200

export class InterruptedError extends Error {
  readonly number: number
  constructor(signal: NodeJS.Signals) {
    super(`interrupted by ${signal}`)
    this.number = constants.signals[signal]
  }
}

/**
 * Handles signals sent to holdfast. Before the command starts they cancel the wait; afterwards they are forwarded.
 *
 * Each should arrive once. On a terminal the command shares holdfast's process group and receives terminal signals
 * directly. Node.js does not expose a signal's sender, so one that could have come from the terminal is not forwarded.
 */
export class Signals {
  readonly #abort = new AbortController()
  readonly #terminal: ControllingTerminal | null = controllingTerminal()
  #tree: ProcessTree | null = null
  #stopTimer: Timer | undefined
  #resumed: () => void = () => {}

  constructor() {
    for (const signal of TERMINATING_SIGNALS) process.on(signal, () => this.#interruptOrForward(signal))
    for (const signal of COMMAND_ONLY_SIGNALS)
      process.on(signal, () => this.#reachedCommand(signal) || this.#tree?.signalCommand(signal))
    process.on('SIGCONT', () => {
      this.#stopTimer?.cancel()
      // Check the lease first: the command must not resume if the lease expired while it was stopped.
      this.#resumed()
      if (!this.#terminal) this.#tree?.signal('SIGCONT')
    })
    // On a terminal no handler is needed, because the kernel or the shell stops the command too.
    if (!this.#terminal) process.on('SIGTSTP', () => this.#suspend())
  }

  /** Aborts with an {@link InterruptedError} on the first terminating signal, even if that is forwarded. */
  get interrupted(): AbortSignal {
    return this.#abort.signal
  }

  forwardTo(tree: ProcessTree, resumed: () => void): void {
    this.#tree = tree
    this.#resumed = resumed
  }

  /** Stops forwarding, once the command has exited. */
  stop(): void {
    this.#tree = null
    this.#stopTimer?.cancel()
    this.#resumed = () => {}
  }

  #interruptOrForward(signal: NodeJS.Signals): void {
    this.#abort.abort(new InterruptedError(signal))
    if (this.#tree && !this.#reachedCommand(signal)) this.#tree.signal(signal)
  }

  /**
   * Suspends the command, then holdfast. The command's process group is orphaned, so the kernel discards TSTP for
   * processes without a handler (POSIX). Handlers get a short time to run, then STOP follows.
   */
  #suspend(): void {
    const stop = () => {
      this.#tree?.signal('SIGSTOP')
      process.kill(process.pid, 'SIGSTOP')
    }
    if (!this.#tree) return stop()
    this.#tree.signal('SIGTSTP')
    this.#stopTimer?.cancel()
    this.#stopTimer = systemEnvironment().clock.timer(STOP_HANDLER_MS, stop)
  }

  #reachedCommand(signal: NodeJS.Signals): boolean {
    const terminal = this.#terminal
    if (!terminal) return false
    if (TERMINAL_SIGNALS.includes(signal)) return terminal.isForeground()
    // A hangup detaches the terminal from the whole session, but only the session leader gets SIGHUP. If the leader is
    // a shell, it forwards the signal to the command as well.
    return signal === 'SIGHUP' && !terminal.isSessionLeader && controllingTerminal() === null
  }
}
