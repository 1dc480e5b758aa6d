/** The end of a command that was asked to stop. A shell exits at once on TERM, while its programs still clean up. */
import { constants } from 'node:os'
import type { SlotRun } from '../../jobs/run/finish.js'
import { type Environment, nextLoopIteration, sleep } from '../../runtime/environment.js'
import { signalExitCode } from '../exit.js'
import type { CommandResult } from '../process/child.js'
import { formatProcess } from '../process/processes.js'
import { SIGNAL_LAG_MS, type Signals, STOP_SIGNALS } from '../process/signals.js'
import type { ProcessTree } from '../process/tree.js'
import type { CommandDeadline } from './command-deadline.js'

interface StopScope {
  readonly mode: string
  readonly run?: SlotRun
  readonly signals: Signals
  readonly environment: Environment
  say(message: string): void
}

const POLL_MS = 50
const ANNOUNCE_AFTER_MS = 1_000
/** A command that exits this soon after an INT or HUP is taken to have stopped because of it. */
const REACTION_MS = 1_000

/**
 * Once the command has exited, waits until the processes that got TERM or INT have ended, or termination begins. A
 * command that has died of a forwarded HUP took it for a request to stop, so its processes now get HUP as well.
 */
export async function waitForStopping(
  scope: StopScope,
  tree: ProcessTree,
  deadline: CommandDeadline,
  ended: CommandResult,
): Promise<void> {
  if (deadline.isWatching && diedOfHup(scope, tree, ended)) scope.signals.hangUp(tree)
  if (deadline.isWatching) await waitForOwnSignal(scope, tree, ended)
  const { clock } = scope.environment
  // On a terminal, `kill -INT` looks like Ctrl-C, but reaches only holdfast. The command's end tells them apart.
  const wasInterrupted = ended.exitCode === signalExitCode(constants.signals.SIGINT)
  tree.confirmStop(wasInterrupted ? Number.NEGATIVE_INFINITY : clock.now() - SIGNAL_LAG_MS - REACTION_MS)
  let announceAt = clock.now() + ANNOUNCE_AFTER_MS
  while (deadline.isWatching) {
    const left = tree.stillStopping()
    // The other runs look first, because each process that is found to have exited makes the latest scan useless.
    if (left.length === 0) return tree.hasSiblings ? nextLoopIteration() : undefined
    if (clock.now() >= announceAt) {
      announceAt = Number.POSITIVE_INFINITY
      scope.say(`keeping the lease until these processes have stopped: ${left.map(formatProcess).join(', ')}`)
    }
    // All runs wake together, and so share the scan that follows.
    await sleep(clock, POLL_MS - (clock.now() % POLL_MS), { keepAlive: true })
  }
}

/** A script with `trap 'exit 1' HUP` has its own exit code. `elect` ends what such a script leaves in any case. */
function diedOfHup({ mode, signals, environment }: StopScope, tree: ProcessTree, { exitCode }: CommandResult): boolean {
  const sentAt = signals.reloadedAt(tree)
  if (sentAt === undefined) return false
  if (exitCode === signalExitCode(constants.signals.SIGHUP)) return true
  return mode === 'run' && environment.clock.now() - sentAt <= REACTION_MS
}

const diedOfStopSignal = ({ exitCode }: CommandResult): boolean =>
  STOP_SIGNALS.some((name) => signalExitCode(constants.signals[name]) === exitCode)

/** During a drain, holdfast forwards no signal, but a service manager may have signalled the command too. */
export const endedByShutdown = ({ interrupted, stopping }: Signals, ended: CommandResult): boolean =>
  stopping.aborted || (interrupted.aborted && diedOfStopSignal(ended))

/** A service manager can signal every process in turn, so the command may die before holdfast has its own signal. */
async function waitForOwnSignal(
  { run, signals: { interrupted }, environment }: StopScope,
  tree: ProcessTree,
  ended: CommandResult,
): Promise<void> {
  const hasRetries = (run?.maxAttempts ?? 1) > 1
  if (diedOfStopSignal(ended) && !interrupted.aborted && (hasRetries || tree.leftBehind().length > 0))
    await sleep(environment.clock, SIGNAL_LAG_MS, { signal: interrupted, keepAlive: true })
}
