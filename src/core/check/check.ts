/** `leases.check()`: repeats the examination within a time limit, and turns it into a result or an error. */

import { StoreUnsafeError } from '../../errors.js'
import { sleep } from '../../runtime/environment.js'
import type { Finding, Store } from '../../store.js'
import type { AllowUndefined } from '../../util/allow-undefined.js'
import { LazyAbortController, unlessAborted } from '../../util/cancellation.js'
import { errorMessage } from '../../util/error-message.js'
import { isPermanent } from '../../util/permanent-error.js'
import { isStarting } from '../../util/trial.js'
import * as validate from '../../util/validate.js'
import { onCancel, type PatternHost } from '../host.js'
import { unavailableError } from '../messages.js'
import { checkCallOptions, MAX_MS } from '../options.js'
import { effectOf } from '../store-errors.js'
import { classifySilence } from '../wake-up.js'
import { ask, type Examination, probeStore, runTrial, unsafeFindings } from './examine.js'
import { findingsWithMembers } from './members.js'
import { describeDelay, finalError, reportFindings } from './report.js'

/** The options of `leases.check()`. */
export interface CheckOptions {
  /** How long the check may take. Default 30,000, or 10,000 more than the store's connection timeout if that is set. */
  readonly timeoutMs?: number
  /** Cancels the check, which then rejects with `signal.reason`. `close()` cancels it too. */
  readonly signal?: AbortSignal
}

/** The result of a check that found nothing to prevent leases. */
export interface CheckResult {
  /** Each has the level `info` or `warning`. */
  readonly findings: readonly Finding[]
  /** What remains of a restart grace period, or 0. */
  readonly readyInMs: number
}

export const CHECK_OPTIONS = ['timeoutMs', 'signal']

/** A serverless database can need about 15 s to resume. */
const LIMIT_MS = { default: 30_000, afterConnecting: 10_000 }
/** The first timeout of a call, which may include the login. It doubles with each round. */
export const CALL_TIMEOUT_MS = 5_000
const MEMBER_TIMEOUT_MS = 5_000
const WARN_AFTER_MS = 3_000
const PAUSE_MS = { first: 100, max: 1_000 }
/** How many rounds may fail in a way that a dropped connection would explain. */
const MAX_UNCERTAIN_ROUNDS = 3
/** How servers and custom stores say that they will soon be ready. The built-in stores use `markStarting`. */
const STARTING = /retry later|starting up|no leader/

interface Progress {
  /** The error of the latest round. */
  failure?: unknown
  /** Set once the trial has succeeded. */
  isUsable: boolean
}

export function defaultLimitMs({ tuning }: Store): number {
  const connectMs = tuning?.connectTimeout?.ms
  return connectMs ? Math.min(connectMs + LIMIT_MS.afterConnecting, MAX_MS) : LIMIT_MS.default
}

export async function checkStore(
  host: PatternHost,
  store: Store,
  options: AllowUndefined<CheckOptions>,
): Promise<CheckResult> {
  checkCallOptions('check', options, CHECK_OPTIONS)
  const { timeoutMs: limitMs = defaultLimitMs(store), signal } = options
  validate.positiveDuration('timeoutMs', limitMs, MAX_MS)
  if (signal !== undefined) validate.abortSignal('signal', signal)
  host.assertOpen()
  signal?.throwIfAborted()
  const { environment, warn } = host.settings
  const ended = new LazyAbortController()
  const progress: Progress = { isUsable: false }
  const giveUp = () => ended.abort(finalError(store, progress.failure, limitMs))
  const warnOfDelay = () =>
    progress.isUsable || warn('HOLDFAST_STORE_UNREACHABLE', describeDelay(store, progress.failure, limitMs), 'check')
  const timers = [
    environment.clock.timer(limitMs, giveUp, { keepAlive: true, afterIo: true }),
    ...(limitMs > WARN_AFTER_MS ? [environment.clock.timer(WARN_AFTER_MS, warnOfDelay, { afterIo: true })] : []),
  ]
  const stopListening = onCancel(host, signal, (reason) => ended.abort(reason))
  const rounds = repeat(host, store, limitMs, ended, progress)
  // The store must stay open for the release of the trial lease.
  host.track(rounds)
  try {
    return await unlessAborted(rounds, ended)
  } catch (error) {
    throw ended.aborted ? ended.reason : error
  } finally {
    stopListening()
    for (const timer of timers) timer.cancel()
  }
}

/** Examines the store until it passes, or fails in a way that waiting will not fix. */
async function repeat(
  host: PatternHost,
  store: Store,
  limitMs: number,
  signal: LazyAbortController,
  progress: Progress,
): Promise<CheckResult> {
  const { environment, namespace, label, waitForStore } = host.settings
  const { ttlMs, lockDelayMs, extraTtlMs, fenceFloor, life, callTimeoutMs } = host.options.resolve('try').options
  const endsAt = environment.clock.now() + limitMs
  for (let round = 0, uncertain = 0; ; round++) {
    // The suffix keeps the trial from locking another program's plain key, and lets Kubernetes delete its Lease later.
    const key = { namespace, name: `trial-${environment.random.id().slice(0, 16)}#holdfast-check` }
    const terms = { key, ttlMs, lockDelayMs: lockDelayMs + extraTtlMs, fenceFloor, label, life }
    const timeoutMs = Math.min(CALL_TIMEOUT_MS * 2 ** round, Math.max(limitMs, CALL_TIMEOUT_MS))
    const examination = { store, environment, terms, timeoutMs, leaseCallTimeoutMs: callTimeoutMs, signal }
    try {
      return await examine(host, examination, endsAt, progress)
    } catch (error) {
      const { cause = error, code } = error as { cause?: unknown; code?: string }
      const mayPass =
        waitForStore ||
        code === 'ERR_LEASE_NOT_READY' ||
        classifySilence(cause) !== undefined ||
        isStarting(cause) ||
        STARTING.test(errorMessage(cause)) ||
        (effectOf(cause) !== 'none' && ++uncertain < MAX_UNCERTAIN_ROUNDS)
      if (signal.aborted || error instanceof StoreUnsafeError || isPermanent(cause) || !mayPass)
        throw finalError(store, error)
      progress.failure = error
    }
    const pauseMs = Math.min(PAUSE_MS.first * 2 ** round, PAUSE_MS.max)
    await sleep(environment.clock, pauseMs, { signal, keepAlive: true })
  }
}

async function examine(
  host: PatternHost,
  examination: Examination,
  endsAt: number,
  progress: Progress,
): Promise<CheckResult> {
  const { store, environment } = examination
  const probe = await probeStore(examination).catch((error) => {
    throw error instanceof StoreUnsafeError ? error : unavailableError(store, 'be checked', error)
  })
  assertSafe(probe.findings)
  const startedAt = environment.clock.now()
  const trial = await runTrial(examination)
  if (trial.kind !== 'granted' && (trial.kind !== 'not-ready' || !trial.graceWarning)) throw trial.error
  progress.isUsable = true
  // A majority works, so a member that hangs must not use up the time limit.
  const leftMs = endsAt - environment.clock.now()
  const timeoutMs = Math.max(Math.min(MEMBER_TIMEOUT_MS, leftMs / 3), 1)
  const brief = { ...examination, timeoutMs, leaseCallTimeoutMs: undefined }
  const found = await Promise.all([findingsWithMembers(brief, probe), trial.findings, checkPlainKeys(brief)])
  if (examination.signal.aborted) throw examination.signal.reason
  assertSafe(found[0])
  const grace = trial.kind === 'not-ready' ? trial : undefined
  const elapsedMs = environment.clock.now() - startedAt
  const readyInMs = grace ? Math.max(Math.ceil(grace.retryAfterMs - elapsedMs), 1) : 0
  return { findings: reportFindings(store, host.settings.warn, found.flat(), grace), readyInMs }
}

function assertSafe(findings: readonly Finding[]): void {
  const unsafe = unsafeFindings({ findings }).map(({ message }) => message)
  if (unsafe.length > 0) throw new StoreUnsafeError(unsafe.join('; '))
}

/**
 * Other programs use the plain keys, so one is only read. A failure is only a warning, because the user may have access
 * to just those that the application locks.
 */
async function checkPlainKeys(examination: Examination): Promise<Finding[]> {
  const { store, terms } = examination
  const key = { ...terms.key, name: 'holdfast-check' }
  let plainKey: string | undefined
  try {
    plainKey = store.plainKeyOf?.(key)
    if (plainKey !== undefined) await ask(examination, (call) => store.inspect(key, call))
    return []
  } catch (error) {
    // A mapping may refuse every key that it does not know.
    if (plainKey === undefined) return []
    const problem = `could not read the plain key ${JSON.stringify(plainKey)}, so leases on mapped keys may fail`
    return [{ level: 'warning', message: `${problem}: ${errorMessage(error)}` }]
  }
}
