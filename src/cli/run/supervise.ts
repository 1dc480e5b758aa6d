import { coreOf, type ReleaseResult } from '../../core/lease.js'
import type { Loss } from '../../core/messages.js'
import type { RunnableLease } from '../../core/run.js'
import { LeaseLostError } from '../../errors.js'
import { type Environment, sleep, systemEnvironment, type Timer } from '../../runtime/environment.js'
import type { StoreTraits } from '../../store.js'
import { onAbort } from '../../util/cancellation.js'
import { errorMessage } from '../../util/error-message.js'
import { formatDuration } from '../../util/format-duration.js'
import { StoreTimeoutError } from '../../util/timeout-error.js'
import { CliError, EXIT, signalExitCode } from '../exit.js'
import type { Cgroup } from '../process/cgroup.js'
import { type CommandResult, type LaunchOptions, startCommand } from '../process/child.js'
import { formatProcess, type ProcessInfo } from '../process/processes.js'
import type { InterruptedError, Signals } from '../process/signals.js'
import { reportSurvivors } from '../process/terminate.js'
import { type ProcessTree, QUIET_SCANS } from '../process/tree.js'
import { WatchdogLink } from '../watchdog/link.js'
import { describeSpawnError } from '../watchdog/watchdog.js'
import { CommandDeadline } from './command-deadline.js'
import { releaseEnded, releaseUnstarted } from './grant.js'
import { STOPPED, type WaitScope, waitForBackground } from './leftovers.js'
import type { Progress } from './progress.js'
import type { Report } from './report.js'
import { endedByShutdown, waitForStopping } from './stopping.js'

/** `elect` and `cron` continue afterwards, so they keep the store open and terminate the processes left behind. */
export type RunMode = 'run' | 'elect' | 'cron'

export interface RunContext extends WaitScope {
  readonly mode: RunMode
  readonly command: readonly string[]
  readonly env: Readonly<Record<string, string>>
  readonly launch?: LaunchOptions
  /** Prints a message about the command. */
  say(message: string): void
  /** The command's control group, with `--cgroup`. */
  readonly cgroup: Cgroup | null
  readonly signals: Signals
  readonly progress: Progress
  readonly report: Report
  readonly environment: Environment
  /** Returns the descriptors of the connections that the lease is tied to, for the watchdogs to keep open. */
  carriers(): readonly number[]
  /** How the store frees the key if the release fails. */
  readonly expiry: StoreTraits['expiry']
  /** Closes the store. Runs concurrently with stopping the watchdog, to exit sooner. */
  close(): Promise<void>
}

/** The running commands, which must be killed if holdfast crashes. */
const running = new Map<ProcessTree, WatchdogLink>()
let isCrashing = false
/** How long to keep scanning for the command's processes after a crash. */
const CRASH_CLEANUP_MS = 1_000
const CRASH_POLL_MS = 5
/** A run that was stopped, or whose background work was terminated, ends like a command that got TERM. */
const UNFINISHED_EXIT_CODE = 143

/** Whether {@link killEverything} was called. */
export const hasCrashed = (): boolean => isCrashing

/** Kills all running commands after an internal error. Their runs never resolve afterwards; the caller must exit. */
export async function killEverything(): Promise<void> {
  isCrashing = true
  const trees = [...running.keys()]
  for (const tree of trees) tree.kill()
  const { clock } = systemEnvironment()
  const until = clock.now() + CRASH_CLEANUP_MS
  let survivors: readonly ProcessInfo[] = []
  let isGone = false
  for (let quiet = 0; trees.length > 0 && quiet < QUIET_SCANS && clock.now() < until;) {
    await sleep(clock, CRASH_POLL_MS, { keepAlive: true })
    const scans = trees.map((tree) => tree.scan())
    survivors = scans.flatMap(({ seen }) => seen)
    isGone = scans.every((scan) => scan.isGone)
    quiet = isGone ? quiet + 1 : 0
    if (!isGone) for (const tree of trees) tree.kill()
  }
  reportSurvivors(survivors)
  // If any process survives, leave the watchdog running to deal with it.
  if (isGone) await Promise.all([...running.values()].map((watchdog) => watchdog.stop()))
}

/**
 * Runs the command and returns the exit code. The lease is released only after the command has exited or been killed.
 */
export async function superviseCommand(context: RunContext): Promise<number> {
  const { lease, plan, cgroup, signals, environment } = context
  const cookie = environment.random.id()
  let watchdog: WatchdogLink
  try {
    watchdog = new WatchdogLink(lease, plan, cookie, cgroup?.directory ?? null, environment, context.carriers)
  } catch (error) {
    return reportNotStarted(context, null, noWatchdog(error))
  }
  if (!(await watchdog.ready()) && lease.held)
    return reportNotStarted(context, watchdog, noWatchdog(watchdog.spawnError))
  if (isCrashing) return new Promise(() => {})
  // The lease may have expired if this process was paused after acquiring it.
  if (!lease.held) {
    await watchdog.stop()
    return reportLoss(context, null, [], await releaseUnstarted(context, 'the lease had ended'))
  }
  // A signal that arrived during that wait would never reach the command.
  if (signals.stopping.aborted) {
    const { message, number } = signals.stopping.reason as InterruptedError
    return reportNotStarted(context, watchdog, { kind: 'not-started', exitCode: signalExitCode(number), why: message })
  }
  const started = startCommand(context.command, { ...process.env, ...context.env }, cookie, cgroup, context.launch)
  const { tree } = started
  if (!tree) return reportNotStarted(context, watchdog, await started.ended)

  running.set(tree, watchdog)
  const stopSharing = tree.shareScans()
  try {
    return await watchCommand(context, started.ended, tree, watchdog)
  } catch (error) {
    // After an internal error, kill the command before the lease is released.
    await killEverything()
    throw error
  } finally {
    stopSharing()
  }
}

async function watchCommand(
  context: RunContext,
  commandEnded: Promise<CommandResult>,
  tree: ProcessTree,
  watchdog: WatchdogLink,
): Promise<number> {
  const { mode, lease, plan, signals, progress, report, environment, leftovers, say } = context
  watchdog.attach(tree)
  report.started(tree.root.pid)
  const name = JSON.stringify(lease.key)
  let hasLeftovers = false
  const deadline = new CommandDeadline(
    lease,
    environment.clock,
    plan,
    tree,
    {
      deadlineMoved: () => watchdog.updateDeadline(),
      readNotices: (isUrgent) => watchdog.readNotices(isUrgent),
      terminating: (killInMs) => {
        watchdog.announceTermination(killInMs)
        report.terminating(killInMs)
        const next = `SIGKILL follows in ${formatDuration(killInMs)}`
        const advice = leftovers ? `; see the setting leftovers=wait|kill|leave (now ${leftovers.action})` : ''
        if (hasLeftovers) return say(`sent SIGTERM to the processes that the command left running, ${next}${advice}`)
        const by = context.run?.stoppedBy
        if (by !== undefined) return say(`${by} has asked to stop the run; sent SIGTERM to the command, ${next}`)
        const why = lease.signal.aborted
          ? ''
          : `the lease on ${name} could not be renewed in time${formatRenewalError(progress)}; `
        say(`${why}sent SIGTERM to the command, ${next}`)
      },
      killing: () => {
        watchdog.announceTermination(0)
        report.killing()
        say('sent SIGKILL to the command and all descendants that were found')
      },
    },
    { waitsForCommand: true },
  )
  watchdog.onActing = () => {
    // Do not log this if the watchdog merely joins a termination that holdfast began.
    if (deadline.isWatching) report.watchdogActing()
    deadline.finish()
  }
  const stopForwarding = signals.forwardTo(tree, () => deadline.check())
  let wasKilledAfterDrain = false
  const cancelKill = killAfterDrain(context, () => {
    wasKilledAfterDrain = true
    tree.kill()
  })
  progress.onRenewed = () => deadline.check()
  let isStopped = false
  context.run?.onStop(() => {
    isStopped = deadline.interrupt()
  })

  const exited = commandEnded.then(async (ended) => {
    // The watchdog may be what ended the command or, below, its other processes.
    const readNotices = () => watchdog.readNotices(() => !deadline.isWatching)
    await readNotices()
    report.ended(ended)
    await waitForStopping(context, tree, deadline, ended)
    const isShutdown = endedByShutdown(signals, ended)
    const awaitsBackground = leftovers?.action === 'wait'
    const wasBackgroundKilled = awaitsBackground && wasKilledAfterDrain && ended.exitCode === 0
    const cutShort = wasBackgroundKilled ? STOPPED : await waitForBackground(context, tree, deadline)
    if (awaitsBackground || signals.interrupted.aborted || signals.reloadedAt(tree) !== undefined) await readNotices()
    return { ended, cutShort, isShutdown, wasProtected: deadline.commandEnded() }
  })
  // Do not wait forever for a command that cannot be killed; report it along with the loss.
  const end = await Promise.race([exited, deadline.terminated.then(() => null)])
  cancelKill()
  if (isCrashing) return new Promise(() => {})
  const mayLeave = leftovers?.action === 'leave'
  hasLeftovers = mode !== 'run' && !mayLeave && end?.wasProtected === true && !tree.scan().isGone
  if (hasLeftovers) await deadline.terminateLeftovers()
  const survivors = end?.wasProtected ? tree.leftBehind() : await deadline.terminated
  stopForwarding()
  running.delete(tree)
  const watchdogStopped = watchdog.stop()
  const unfinished = end?.cutShort ? `background work was terminated ${end.cutShort} (leftovers=wait)` : undefined
  const rewriting = { onStart: (error: unknown) => progress.rewritingSlot(error), signal: signals.cancelled }
  const ended = end?.wasProtected ? end.ended : null
  const { outcome, slotError } = await releaseEnded(context, ended, unfinished, rewriting, end?.isShutdown)
  await Promise.all([watchdogStopped, mode === 'run' && context.close()])
  if (!end?.wasProtected && tree.missesDescendants) say(DESCENDANTS_UNKNOWN)
  if (isStopped && outcome !== 'lost' && survivors.length === 0) return reportStop(context, outcome)
  if (!end?.wasProtected) return reportLoss(context, end?.ended ?? null, survivors, outcome)

  if (survivors.length > 0 && !mayLeave)
    say(
      `the command left processes running without the lease: ${survivors.map(formatProcess).join(', ')}; ` +
        'make it wait for them',
    )
  if (outcome === 'lost') return reportLoss(context, end.ended, [], outcome)
  if (outcome === 'unknown') reportUnconfirmedRelease(context)
  if (unfinished) {
    say(unfinished)
    return end.ended.exitCode || UNFINISHED_EXIT_CODE
  }
  return slotError === undefined ? end.ended.exitCode : reportUnrecordedSlot(context, slotError)
}

/** A drain has a time limit even if the command ignores the signal. Returns a function that cancels the KILL. */
function killAfterDrain({ signals, plan, report, environment, say }: RunContext, kill: () => void): () => void {
  let timer: Timer | undefined
  const unsubscribe = onAbort(signals.drained, () => {
    timer = environment.clock.timer(plan.graceMs, () => {
      report.killing()
      say(`sent SIGKILL to the command, which was still running ${formatDuration(plan.graceMs)} after the drain`)
      kill()
    })
  })
  return () => {
    unsubscribe()
    timer?.cancel()
  }
}

function reportStop(context: RunContext, outcome: ReleaseResult): number {
  context.report.interrupted('SIGTERM')
  if (outcome === 'unknown') reportUnconfirmedRelease(context)
  return UNFINISHED_EXIT_CODE
}

function reportUnconfirmedRelease({ expiry, lease, say }: RunContext): void {
  const until = expiry === 'session' ? 'until the server ends the session' : `for up to ${formatDuration(lease.ttlMs)}`
  say(`the store did not confirm the release of ${JSON.stringify(lease.key)}; the key may remain held ${until}`)
}

function reportUnrecordedSlot({ report, say }: RunContext, error: unknown): number {
  const message = `the command succeeded, but may run again because its slot was not recorded: ${errorMessage(error)}`
  report.failed(new CliError(message, { exitCode: EXIT.unavailable }), EXIT.unavailable)
  say(message)
  return EXIT.unavailable
}

const DESCENDANTS_UNKNOWN =
  'neither /proc nor ps lists processes here, so only the command was signalled; its children may still be running'

const noWatchdog = (error: unknown): CommandResult => ({
  kind: 'not-started',
  exitCode: EXIT.notExecutable,
  why: error
    ? `the command did not run because its watchdog could not be started: ${describeSpawnError(error)}`
    : 'the command did not run because its watchdog was not ready in time; check whether this host is overloaded',
})

async function reportNotStarted(
  context: RunContext,
  watchdog: WatchdogLink | null,
  ended: CommandResult,
): Promise<number> {
  context.report.ended(ended)
  const isShutdown = endedByShutdown(context.signals, ended)
  await Promise.all([watchdog?.stop(), releaseUnstarted(context, `exit status ${ended.exitCode}`, isShutdown)])
  if (ended.kind === 'not-started') context.say(ended.why)
  return ended.exitCode
}

function reportLoss(
  { mode, lease, progress, report, say }: RunContext,
  ended: CommandResult | null,
  survivors: readonly ProcessInfo[],
  outcome: ReleaseResult,
): number {
  // The release can be the first call to find that the store no longer has the lease.
  const isMissing = outcome === 'lost' && !(lease.signal.reason instanceof LeaseLostError)
  const reason: unknown = isMissing ? (coreOf(lease) as RunnableLease).missingError() : lease.signal.reason
  const what =
    reason instanceof LeaseLostError
      ? reason.message
      : `the lease on ${JSON.stringify(lease.key)} could not be renewed in time${formatRenewalError(progress)}`
  const how = ended?.kind === 'ended' ? `; the command ${ended.description}` : ''
  report.lost(reason instanceof LeaseLostError ? (reason as Loss).reason : 'expired', what)
  const advice = mode === 'run' ? `; exit ${EXIT.lost}: ${lossAdvice(reason, progress.renewalError)}` : ''
  say(`${what}${how}${advice}`)
  reportSurvivors(survivors, say)
  return EXIT.lost
}

function lossAdvice(reason: unknown, renewalError: unknown): string {
  const why = reason instanceof LeaseLostError ? reason.reason : 'expired'
  if (why === 'max-hold') return 'find out why the command took so long, or raise --max-hold'
  if (why === 'revoked') return 'find out who revoked the lease before you run the command again'
  if (why === 'expired' && renewalError !== null && !(renewalError instanceof StoreTimeoutError))
    return 'check the store, then run the command again'
  if (why === 'expired')
    return (
      'check the store and whether this host was paused or overloaded, then retry, ' +
      'possibly with a longer --ttl (and max-ttl, if the store has one)'
    )
  if (why === 'missing')
    return "check whether the lease was revoked with --force or the store's data was deleted or replaced, then retry"
  if (why === 'taken') return 'the lease may have been revoked with --force; check who holds it now, then retry'
  return "the command's work may be incomplete; run it again"
}

const formatRenewalError = (progress: Progress): string =>
  progress.renewalError === null ? '' : ` (${errorMessage(progress.renewalError)})`
