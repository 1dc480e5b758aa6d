import type { Observe } from '../../core/events.js'
import type { Lease } from '../../core/lease.js'
import { createLeases, type Leases } from '../../core/leases.js'
import { type AcquireOptions, DEFAULTS, type LeasesOptions } from '../../core/options.js'
import { AcquireTimeoutError, LeaseLostError } from '../../errors.js'
import { sleep, systemEnvironment } from '../../runtime/environment.js'
import type { Store, StoreTraits, WarningListener } from '../../store.js'
import { asUsage, CliError, EXIT, exitCodeOf, signalExitCode, signalName } from '../exit.js'
import type { MetricsFile } from '../metrics/metrics-file.js'
import { formatDuration } from '../output/duration.js'
import { describeHolding } from '../output/holdings.js'
import { detachStderr, say } from '../output/output.js'
import { getOption, has, type Parsed } from '../parser/args.js'
import { Cgroup } from '../process/cgroup.js'
import { assertSupportedPlatform, assertUtf8Arguments } from '../process/child.js'
import { InterruptedError, Signals } from '../process/signals.js'
import type { JsonLog } from '../run/json-log.js'
import { assertStoreSupports, createPlanner, type Plan } from '../run/plan.js'
import { formatStore, Progress } from '../run/progress.js'
import { Report } from '../run/report.js'
import { parseRequest, type Request } from '../run/request.js'
import { superviseCommand } from '../run/supervise.js'
import { maxTtlAdvice, openStore, revokeAdvice, suggestCommand } from '../stores/target.js'
import { checkInitProcess, checkNestedNamespace, describesWait, printWarning } from '../warnings.js'
import { closeWithTimeout, parseKey } from './common.js'

const TRUST_RESTART_NOTICE =
  '--trust-restart skips the restart grace period: if the server lost its leases in a restart, ' +
  'a key can have two holders; for development only'
const SHORT_TTL_MS = 6_000
const PRECONNECT_TIMEOUT_MS = 2_000

/** `holdfast run`: acquires the lease, holds it while the command runs, and returns the exit code. */
export async function run(parsed: Parsed): Promise<number> {
  const report = new Report(await openLog(parsed), systemEnvironment().clock, parsed.positionals[0] ?? null)
  let exitCode: number = EXIT.software
  let metrics: MetricsFile | undefined
  try {
    metrics = await openMetrics(parsed)
    exitCode = await runOnce(parsed, report, metrics)
    return exitCode
  } catch (error) {
    const known = exitCodeOf(error)
    exitCode = known ?? EXIT.software
    report.failed(error, known)
    throw error
  } finally {
    metrics?.write(report.outcome, exitCode)
    await report.conclude(exitCode)
  }
}

/** Opens the log before other options are validated, so that it records usage errors too. */
async function openLog(parsed: Parsed): Promise<JsonLog | null> {
  const path = getOption(parsed, 'json-log')
  return path === undefined ? null : (await import('../run/json-log.js')).openJsonLog(path)
}

async function openMetrics(parsed: Parsed): Promise<MetricsFile | undefined> {
  const path = getOption(parsed, 'metrics-file')
  return path === undefined
    ? undefined
    : (await import('../metrics/metrics-file.js')).openMetricsFile(path, parseKey(parsed))
}

async function runOnce(parsed: Parsed, report: Report, metrics: MetricsFile | undefined): Promise<number> {
  assertSupportedPlatform()
  assertUtf8Arguments(process.argv)
  const request = parseRequest(parsed)
  const { key, target, durations, waitMs, quiet } = request
  const namespace = target.namespace ?? DEFAULTS.namespace
  report.setSubject({ namespace, key, store: target.location }, waitMs > 0)
  const signals = new Signals()
  detachStderr()
  const onWarning: WarningListener = (warning) => {
    // Progress reports the wait unless it is quiet, and a single attempt ends with an error that gives the reason.
    if (describesWait(warning) && (!quiet || waitMs === 0)) return
    printWarning(warning)
    report.warning(warning)
  }
  checkNestedNamespace(target.namespace, onWarning)
  checkInitProcess(onWarning)
  const newGroup = () => (has(parsed, 'cgroup') ? new Cgroup(systemEnvironment().random.id()) : null)
  // Fail before waiting if control groups are unavailable. The real group is created once the lease is held.
  newGroup()?.remove()
  const store = await openStore(target, { trustRestart: request.trustRestart })
  assertStoreSupports(durations, store, maxTtlAdvice(target))
  const planFor = createPlanner(durations, store.traits, maxTtlAdvice(target))
  if (request.trustRestart && !quiet) say(TRUST_RESTART_NOTICE)
  const progress = new Progress(target, key, () => leases.inspect(key), { quiet, waitMs })
  const observe: Observe = (event) => {
    report.observe(event)
    metrics?.observe(event)
    progress.observe(event)
  }
  const leases: Leases = asUsage(() => createLeases(store, { ...leasesOptions(request), observe, onWarning }))
  // A failed release has already been reported, and the lease expires after its TTL.
  const close = () => leases.close().catch(() => {})
  await preconnect(store, durations.ttlMs, signals.interrupted)
  let cgroup: Cgroup | null = null
  try {
    const lease = await acquire(leases, request, signals, { progress, report, traits: store.traits })
    if (typeof lease === 'number') return lease
    cgroup = newGroup()
    const env = {
      HOLDFAST_KEY: key,
      HOLDFAST_FENCE: String(lease.fence),
      HOLDFAST_STORE: request.inheritStore ? target.url : 'refuse:',
      HOLDFAST_PARENT_NAMESPACE: namespace,
    }
    return await superviseCommand({
      lease,
      cgroup,
      command: parsed.command,
      env,
      plan: await fitPlanOrRelease(lease, planFor),
      signals,
      progress,
      report,
      environment: systemEnvironment(),
      carrier: () =>
        store.carrier?.({
          key: { namespace, name: key },
          owner: lease.owner,
        }) ?? null,
      close,
      expiry: store.traits.expiry,
    })
  } finally {
    await closeWithTimeout(leases)
    cgroup?.remove()
  }
}

/**
 * Connects in advance if the TTL is short, because the call timeout is then too short to connect, authenticate and
 * check the server as well. Errors are left for the first acquire attempt to report.
 */
async function preconnect(store: Store, ttlMs: number, signal: AbortSignal): Promise<void> {
  if (store.traits.scope !== 'network' || ttlMs >= SHORT_TTL_MS) return
  const { clock } = systemEnvironment()
  await Promise.race([
    store.probe({ signal }).catch(() => {}),
    sleep(clock, PRECONNECT_TIMEOUT_MS, { signal, keepAlive: true }),
  ])
}

/** Adapts the plan to the granted TTL. Releases the lease and throws if that TTL is too short. */
async function fitPlanOrRelease(lease: Lease, planFor: (grantedMs: number) => Plan): Promise<Plan> {
  try {
    return planFor(lease.ttlMs)
  } catch (error) {
    await lease.release()
    throw error
  }
}

/** Returns the lease, or an exit code if the run ends without a further message. */
async function acquire(
  leases: Leases,
  request: Request,
  signals: Signals,
  { progress, report, traits }: { readonly progress: Progress; readonly report: Report; readonly traits: StoreTraits },
): Promise<Lease | number> {
  const interrupted = ({ number }: InterruptedError): number => {
    const signal = signalName(number)
    report.interrupted(signal)
    progress.interrupted(signal)
    return signalExitCode(number)
  }
  try {
    const lease = await leases.acquire(request.key, acquireOptions(request, signals.interrupted, traits))
    await progress.endWait()
    // Treat a signal that coincides with the grant as having cancelled the wait.
    if (!signals.interrupted.aborted) return lease
    await lease.release()
    return interrupted(signals.interrupted.reason as InterruptedError)
  } catch (error) {
    await progress.endWait()
    if (error instanceof InterruptedError) return interrupted(error)
    if (error instanceof LeaseLostError || exitCodeOf(error) !== EXIT.held) throw error
    if (!(error instanceof AcquireTimeoutError)) throw notReadyError(error as Error, request)
    const { quiet, conflictExitCode } = request
    // With `--quiet -E 0`, a held key is expected. Any output would make cron send mail for every skipped run.
    if (quiet && conflictExitCode === 0) {
      report.failed(error, conflictExitCode)
      return EXIT.ok
    }
    throw new CliError(await describeConflict(error, leases, request), { exitCode: conflictExitCode, cause: error })
  }
}

const waitAdvice = (waitMs: number): string => (waitMs === 0 ? 'wait for it with --wait 5m' : 'wait longer with --wait')

/** Unlike a conflict, this does not mean that another host runs the job, so `--quiet` never hides it. */
function notReadyError(error: Error, { waitMs, conflictExitCode, notReadyExitCode }: Request): CliError {
  const exitCode = notReadyExitCode ?? conflictExitCode
  const flag =
    notReadyExitCode === undefined
      ? `as for a held key; use --not-ready-exit-code ${EXIT.unavailable} to distinguish the two`
      : 'set by --not-ready-exit-code'
  const advice = `try again, or ${waitAdvice(waitMs)}. The command did not run (exit ${exitCode}, ${flag})`
  return new CliError(`${error.message}; ${advice}`, { exitCode, cause: error })
}

async function describeConflict(
  error: AcquireTimeoutError,
  leases: Leases,
  { key, target, waitMs }: Request,
): Promise<string> {
  const holding = await leases.inspect(key).catch(() => null)
  const by = error.holder === undefined ? '' : ` by ${error.holder}`
  // The key may have changed hands since the last attempt. Report the holder that the attempt saw.
  const status =
    holding && holding.label === error.holder ? describeHolding(holding) : `${JSON.stringify(key)} was held${by}`
  const waited = waitMs > 0 ? `; waited ${formatDuration(error.waitedMs)}` : ''
  const isKept = holding?.state === 'kept'
  const revokeHint = isKept
    ? `free it at your own risk: ${suggestCommand(target, 'revoke', key, '--force')}`
    : revokeAdvice(target, key)
  return `${status}${waited} (${formatStore(target)}); ${waitAdvice(waitMs)}, or ${revokeHint}`
}

function leasesOptions({ target, durations, label, fenceFloor, waitForStore }: Request): LeasesOptions {
  const { ttlMs, lockDelayMs } = durations
  const { namespace } = target
  return {
    ttlMs,
    lockDelayMs,
    fenceFloor,
    waitForStore,
    ...(namespace !== undefined && { namespace }),
    ...(label !== undefined && { label }),
  }
}

// The lease must not be freed when holdfast alone dies. WatchdogLink later ties it to the command and the watchdogs.
const acquireOptions = (
  { waitMs, durations }: Request,
  signal: AbortSignal,
  { detachable }: StoreTraits,
): AcquireOptions => ({
  waitMs,
  minHoldMs: durations.minHoldMs,
  ...(detachable && { life: 'outlives-process' }),
  signal,
})
