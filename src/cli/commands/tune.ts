import type { Lease } from '../../core/lease.js'
import { MIN_P99_SAMPLES } from '../../core/ttl-rule.js'
import { createLeases } from '../../leases.js'
import { systemEnvironment } from '../../runtime/environment.js'
import type { Store, WarningListener } from '../../store.js'
import type { TrialClaim } from '../../util/trial.js'
import { asUsage, EXIT, signalExitCode, usageError } from '../exit.js'
import { detachStderr, flushMessages, print } from '../output/output.js'
import { has, type Parsed } from '../parser/args.js'
import { readFlags } from '../parser/flags.js'
import { assertUtf8Arguments, assertUtf8Variables } from '../process/child.js'
import { InterruptedError, Signals } from '../process/signals.js'
import { TUNE_FLAGS } from '../specs/tune.js'
import { assertNamespaceConfirmed, namingOf, openStore, resolveTarget, type Target } from '../stores/target.js'
import { MeasuredProgram } from '../tune/program.js'
import { showProgress } from '../tune/progress.js'
import { Renewals } from '../tune/renewals.js'
import { createReport, formatReport, type Measurement } from '../tune/report.js'
import { printWarning } from '../warnings.js'
import { closeWithTimeout } from './common.js'

const DEFAULT_DURATION_MS = 10_000
/** The trial lease has a long TTL and call timeout, so that a slow store can be measured too. */
const TRIAL_TTL_MS = 30_000
const callTimeoutFor = (ttlMs: number): number => Math.floor(ttlMs / 3)
/** Covers the default restart grace period. */
const WAIT_MS = 60_000
const FLUSH_MS = 1_000

interface Request {
  readonly target: Target
  readonly durationMs: number
  readonly failoverMs?: number
  readonly command: readonly string[]
  readonly trustRestart: boolean
}

/** `holdfast tune`: measures renewals and pauses, and recommends a TTL. */
export async function tune(parsed: Parsed): Promise<number> {
  const request = parseRequest(parsed)
  detachStderr()
  const signal = new Signals().interrupted
  try {
    const report = createReport(request.target.location, await measureStore(request, signal), request.failoverMs)
    await flushMessages(FLUSH_MS)
    await print(has(parsed, 'json') ? `${JSON.stringify(report, roundNumbers, 2)}\n` : formatReport(report))
    signal.throwIfAborted()
    return report.commandFailure || report.failover?.met === false ? EXIT.no : EXIT.ok
  } catch (error) {
    if (error instanceof InterruptedError) return signalExitCode(error.number)
    throw error
  }
}

const roundNumbers = (_name: string, value: unknown) => (typeof value === 'number' ? Number(value.toFixed(3)) : value)

function parseRequest(parsed: Parsed): Request {
  const { command } = parsed
  assertUtf8Arguments(process.argv)
  if (command.length > 0) assertUtf8Variables()
  if (command.length > 0 && process.platform === 'win32')
    throw usageError('tune cannot run a command on Windows; omit the command, or use WSL')
  const flags = readFlags(parsed, TUNE_FLAGS)
  return { durationMs: DEFAULT_DURATION_MS, trustRestart: false, ...flags, target: resolveTarget(parsed), command }
}

/** A warning about the trial lease's TTL would compete with the report. */
const onWarning: WarningListener = (warning) => {
  if (warning.code !== 'HOLDFAST_SLOW_HEARTBEAT') printWarning(warning)
}

/** Otherwise, measuring one member of a Redis quorum would count as a use of another layout, and stop new clients. */
function markAsTrial(store: Store): void {
  const acquire = store.acquire.bind(store)
  store.acquire = (claim, call) => {
    const trial: TrialClaim = { ...claim, purpose: 'trial' }
    return acquire(trial, call)
  }
}

async function measureStore(request: Request, signal: AbortSignal): Promise<Measurement> {
  const { target, trustRestart } = request
  assertNamespaceConfirmed(target)
  const store = await openStore(target, { trustRestart })
  markAsTrial(store)
  const { ttlAdvice = {}, tuning = {} } = store
  const { traits } = ttlAdvice.limit?.isSessionTimeout ? await store.probe({ signal }) : store
  const ttlMs = Math.min(TRIAL_TTL_MS, traits.ttlMaxMs)
  const options = { ttlMs, callTimeoutMs: callTimeoutFor(ttlMs), onWarning }
  const leases = asUsage(() => createLeases(store, { ...options, ...namingOf(target) }))
  let lease: Lease | undefined
  try {
    const key = `tune-trial-${systemEnvironment().random.id().slice(0, 8)}`
    lease = await leases.acquire(key, { heartbeat: false, waitMs: WAIT_MS, signal })
    return { store: { traits, ttlAdvice, tuning }, ...(await measureLease(lease, request, signal)) }
  } finally {
    void lease?.release()
    await closeWithTimeout(leases)
  }
}

async function measureLease(lease: Lease, request: Request, signal: AbortSignal): Promise<Omit<Measurement, 'store'>> {
  const { clock } = systemEnvironment()
  const program = request.command.length > 0 ? await MeasuredProgram.start(request.command) : undefined
  const renewals = new Renewals()
  const hideProgress = showProgress(request.durationMs, () => renewals.latencies.length)
  const startedAt = clock.now()
  const isDone = () =>
    signal.aborted ||
    clock.now() - startedAt >= request.durationMs ||
    (program?.result !== undefined && renewals.latencies.length >= MIN_P99_SAMPLES)
  try {
    await renewals.measure(lease, callTimeoutFor(lease.ttlMs), isDone).finally(hideProgress)
    const durationMs = clock.now() - startedAt
    const pauses = await program?.finish(signal)
    return { durationMs, renewals, pauses, commandResult: signal.aborted ? undefined : program?.result }
  } finally {
    await program?.stop()
  }
}
