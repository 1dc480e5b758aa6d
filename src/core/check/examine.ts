/**
 * One examination of a store, for `check()` and `holdfast doctor`: a probe, and then a trial lease. It calls the store
 * directly, so that the trial does not appear in events, metrics, traces or `heldKeys()`.
 */

import { StoreError, StoreUnsafeError } from '../../errors.js'
import { inRootContext } from '../../runtime/async-context.js'
import type { Environment } from '../../runtime/environment.js'
import type { AcquireOutcome, Cancellation, Claim, ClaimRef, Finding, Probe, Store } from '../../store.js'
import { CallContext, unlessAborted } from '../../util/cancellation.js'
import { explainTimeout } from '../../util/timeout-error.js'
import { GRACE_TRIAL_OWNER, type TrialClaim } from '../../util/trial.js'
import { within } from '../../util/within.js'
import { describeRestartGrace, lateResponseError, notReadyError, unavailableError } from '../messages.js'
import { CallTimeoutError, effectOf, invalidResponseError, isValidGrant } from '../store-errors.js'

/** How long a trial that has already failed waits for its release. The lease expires otherwise. */
const CLEANUP_MS = 1_000
/** A slow renewal is repeated, because this process may only have been busy. */
const MAX_RENEWALS = 3

export interface Examination {
  readonly store: Store
  readonly environment: Environment
  /** Describes the trial lease. Its key is random, so that concurrent examinations do not contend. */
  readonly terms: Pick<Claim, 'key' | 'ttlMs' | 'lockDelayMs' | 'fenceFloor' | 'label' | 'life'>
  /** The timeout of each call. */
  readonly timeoutMs: number
  /** The timeout of the calls of an ordinary lease. A store that is slower causes a finding. */
  readonly leaseCallTimeoutMs?: number | undefined
  readonly signal: Cancellation
}

export type Trial =
  | { readonly kind: 'granted'; readonly findings: readonly Finding[] }
  | {
      readonly kind: 'not-ready'
      readonly findings: readonly Finding[]
      readonly retryAfterMs: number
      /** Set in a restart grace period. */
      readonly graceWarning: string | undefined
      /** Whether the store granted the trial lease all the same. Otherwise, the wait may hide other problems. */
      readonly wasTried: boolean
      readonly error: Error
    }
  /** The `cause` of an `unavailable` error is the store's own. */
  | { readonly kind: 'unavailable' | 'unsafe'; readonly error: Error }

export const unsafeFindings = ({ findings }: Pick<Probe, 'findings'>): Finding[] =>
  findings.filter(({ level }) => level === 'unsafe')

/** Rejects with the store's own error. */
export async function probeStore(examination: Examination): Promise<Probe> {
  const { store, terms } = examination
  const probe = await ask(examination, (call) => store.probe(Object.assign(call, { namespace: terms.key.namespace })))
  if (!Array.isArray(probe?.findings)) throw invalidResponseError('probe', probe)
  return probe
}

/** Detects problems that a probe misses, such as full memory, missing privileges or exhausted fencing tokens. */
export async function runTrial(examination: Examination): Promise<Trial> {
  const { store, terms } = examination
  const findings: Finding[] = []
  try {
    const refusal = await tryLease(examination, 'trial', findings)
    if (!refusal) return { kind: 'granted', findings }
    const { retryAfterMs, restartGrace } = refusal
    const graceWarning = restartGrace ? describeRestartGrace(store, refusal) : undefined
    const wasTried = restartGrace === true && !(await tryLease(examination, 'grace-trial', findings))
    const error = notReadyError(store, terms.key.name, refusal)
    return { kind: 'not-ready', findings, retryAfterMs, graceWarning, wasTried, error }
  } catch (error) {
    return { kind: error instanceof StoreUnsafeError ? 'unsafe' : 'unavailable', error: error as Error }
  }
}

type NotReady = Extract<AcquireOutcome, { kind: 'not-ready' }>

/** Keeps the usual length, on which a custom store may rely. */
function newOwner({ random }: Environment, purpose: TrialClaim['purpose']): string {
  const id = random.id()
  return purpose === 'grace-trial' ? GRACE_TRIAL_OWNER + id.slice(GRACE_TRIAL_OWNER.length) : id
}

/** Acquires, renews and releases the trial lease. Each step can need a privilege of its own. */
async function tryLease(
  examination: Examination,
  purpose: NonNullable<TrialClaim['purpose']>,
  findings: Finding[],
): Promise<NotReady | undefined> {
  const { store, environment, terms, leaseCallTimeoutMs } = examination
  const owner = newOwner(environment, purpose)
  const claim: TrialClaim = { ...terms, owner, minHoldMs: 0, queue: false, purpose }
  const { key, ttlMs, lockDelayMs, fenceFloor } = claim
  let extendedAt = environment.clock.now()
  const mayHaveExpired = () => environment.clock.now() - extendedAt >= ttlMs
  const lost = (reason: string) =>
    mayHaveExpired()
      ? lateResponseError()
      : new Error(`the store lost it at once (${reason}); check that every request reaches the same server`)
  let step = 'acquire'
  try {
    const outcome = await acquire(examination, claim)
    if (outcome?.kind === 'not-ready') return outcome
    if (outcome?.kind === 'held') throw new Error("the store reported an unused key as held; check the store's servers")
    if (outcome?.kind !== 'granted' || !isValidGrant(outcome)) throw invalidResponseError(step, outcome)
    step = 'renew'
    const held = { key, owner, ttlMs, lockDelayMs, fenceFloor, fence: outcome.fence }
    let fastestMs = Number.POSITIVE_INFINITY
    const isSlow = () => fastestMs > (leaseCallTimeoutMs ?? Number.MAX_VALUE)
    for (let count = 0; count < MAX_RENEWALS && isSlow(); count++) {
      const sentAt = environment.clock.now()
      const renewal = await ask(examination, (call) => store.renew(held, call))
      if (renewal?.kind !== 'renewed')
        throw renewal?.kind === 'lost' ? lost(renewal.reason) : invalidResponseError(step, renewal)
      extendedAt = sentAt
      fastestMs = Math.min(fastestMs, environment.clock.now() - sentAt)
    }
    if (isSlow()) findings.push(slowFinding(examination, fastestMs))
    findings.push(...(await tryQueue(examination, claim)))
    step = 'release'
    const release = await ask(examination, (call) => store.release({ key, owner }, call))
    // The trial lease has no heartbeat, so a short one can expire while the wait queue is tried.
    if (release?.kind !== 'released' && !(release?.kind === 'absent' && mayHaveExpired()))
      throw release?.kind === 'absent' ? lost('missing') : invalidResponseError(step, release)
    return undefined
  } catch (error) {
    if (step !== 'acquire' || effectOf(error) !== 'none') await cleanUp(examination, claim)
    throw error instanceof StoreUnsafeError ? error : unavailableError(store, `${step} a trial lease`, error)
  }
}

const slowFinding = ({ store, leaseCallTimeoutMs }: Examination, tookMs: number): Finding => ({
  level: 'warning',
  message:
    `${store.location ?? store.name}: a renewal takes at least ${Math.ceil(tookMs)} ms, but a lease waits only ` +
    `${leaseCallTimeoutMs} ms for each response, so leases can fail. Raise ttlMs, and callTimeoutMs if you set it`,
})

/**
 * Joins the wait queue of the held trial lease, which can need further privileges. A failure is only a warning, because
 * an application may never wait. Session stores need none, and their waiters can take a connection each.
 */
async function tryQueue(examination: Examination, held: TrialClaim): Promise<Finding[]> {
  const { store, environment } = examination
  if (store.traits.order !== 'fifo' || store.traits.expiry === 'session') return []
  const waiter = { ...held, owner: newOwner(environment, held.purpose), queue: true }
  try {
    await acquire(examination, waiter)
    return []
  } catch (error) {
    return [{ level: 'warning', message: unavailableError(store, 'wait for a key that is held', error).message }]
  } finally {
    await cleanUp(examination, waiter)
  }
}

/** Releases a grant that arrives too late, because a session lock would otherwise last as long as its session. */
function acquire(examination: Examination, claim: Claim): Promise<AcquireOutcome> {
  return ask(examination, async (call) => {
    const outcome = await examination.store.acquire(claim, call)
    if (call.aborted && outcome?.kind === 'granted') await cleanUp(examination, claim)
    return outcome
  })
}

/** Releases the trial lease even if the examination was cancelled. Never rejects. */
async function cleanUp(examination: Examination, { key, owner }: ClaimRef): Promise<void> {
  const { store, environment, timeoutMs } = examination
  const call = new CallContext(0, timeoutMs)
  const release = inRootContext(async () => store.release({ key, owner }, call))
  await within(environment.clock, Math.min(CLEANUP_MS, timeoutMs), release).catch(() => {})
}

/** Makes one call, and cancels it when its time is up or the examination is cancelled. */
export async function ask<T>(examination: Examination, send: (call: CallContext) => Promise<T>): Promise<T> {
  const { store, environment, timeoutMs, signal } = examination
  if (signal.aborted) throw new StoreError('the check was cancelled', 'none')
  const call = new CallContext(0, timeoutMs)
  const cancel = () => call.abort(new CallTimeoutError(timeoutMs, explainTimeout(store)))
  const timer = environment.clock.timer(timeoutMs, cancel, { keepAlive: true, afterIo: true })
  signal.addEventListener('abort', cancel)
  try {
    const response = inRootContext(async () => send(call))
    return await unlessAborted(response, call)
  } catch (error) {
    throw call.aborted ? call.reason : error
  } finally {
    timer.cancel()
    signal.removeEventListener('abort', cancel)
  }
}
