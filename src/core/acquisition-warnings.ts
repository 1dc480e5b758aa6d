/** Emits the warnings of an acquisition. A listener may cancel the call, but nothing else here affects its outcome. */
import { StoreUnsafeError } from '../errors.js'
import type { Timer } from '../runtime/environment.js'
import { shortMessage } from '../util/short-form.js'
import { failureError } from './acquisition-reports.js'
import type { AcquisitionView } from './acquisition-view.js'
import type { Failure } from './attempt.js'
import { FailureStreak } from './failure-streak.js'
import type { LocalKey } from './local-key.js'
import { describeRestartGrace, describeSelfDeadlock, describeUnreachable, RENEWAL_OVERLOAD } from './messages.js'
import { runningJob, warnIfOwnJob } from './running-jobs.js'

/** A call that is granted at once needs no instance of this class. */
export class AcquisitionWarnings {
  readonly #call: AcquisitionView
  #failures: FailureStreak | undefined
  /** The lease that refused the call, if it is that of a job in this process. */
  #refusingJob: LocalKey['holder']
  #deadlockCheck: { readonly holder: object; readonly timer: Timer } | undefined

  constructor(call: AcquisitionView) {
    this.#call = call
  }

  onOverload(): void {
    this.#call.options.warn('HOLDFAST_RENEWAL_OVERLOAD', RENEWAL_OVERLOAD)
  }

  onAttemptFailed(failure: Failure): void {
    const { options, store } = this.#call
    if (failure.kind === 'not-ready' && failure.restartGrace)
      options.warn('HOLDFAST_RESTART_GRACE', describeRestartGrace(store, failure))
  }

  /** The condition may pass, as in a failover. If it does not, an unlimited wait would otherwise hide it. */
  onErrorRetried(error: unknown): void {
    const { options, store } = this.#call
    if (error instanceof StoreUnsafeError)
      options.warn('HOLDFAST_STORE_UNSAFE', `Waiting for the store to become safe to use again: ${shortMessage(error)}`)
    else if (this.#awaitsFirstResponse) options.warn('HOLDFAST_STORE_UNREACHABLE', describeUnreachable(store, error))
  }

  /** Starts the timers that warn if the wait goes on in the same way for long. `stop()` cancels them. */
  onWaiting(failure: Failure): void {
    const call = this.#call
    if (failure.kind === 'held') {
      this.#failures?.end()
      this.#noteHolder(failure.holder)
      return this.#watchForDeadlock()
    }
    const hasOwnWarning =
      failure.kind === 'not-ready' ? failure.restartGrace || failure.waitOut : this.#awaitsFirstResponse
    if (hasOwnWarning) return this.#failures?.end()
    this.#failures ??= new FailureStreak(call.options)
    this.#failures.onFailure(call.attemptedAt, () => failureError(call, failure))
  }

  /** The call is ending because the holder with this label has the key. */
  onBusy(label: string | undefined): void {
    this.#noteHolder(label)
    this.#warnIfOwnJob()
  }

  onAborted(): void {
    this.#warnIfOwnJob()
  }

  stop(): void {
    this.#failures?.end()
    this.#deadlockCheck?.timer.cancel()
  }

  /** Warns after waiting for one TTL on the same lease of this `Leases` instance, or of a job in this process. */
  #watchForDeadlock(): void {
    const holder = this.#holder
    if (!holder || holder === this.#deadlockCheck?.holder) return
    const { options, key, localKey } = this.#call
    this.#deadlockCheck?.timer.cancel()
    const timer = options.environment.clock.timer(options.ttlMs, () => {
      if (!holder.isHeld || this.#warnIfOwnJob() || holder !== localKey.holder) return
      options.warn('HOLDFAST_SELF_DEADLOCK', describeSelfDeadlock(this.#call.store, key.name, options.ttlMs))
    })
    this.#deadlockCheck = { holder, timer }
  }

  #noteHolder(label: string | undefined): void {
    const { options, key } = this.#call
    this.#refusingJob = runningJob(options.environment.clock, key.name, label)
  }

  #warnIfOwnJob(): boolean {
    return warnIfOwnJob(this.#holder, this.#call.key.name, this.#call.request)
  }

  get #holder(): LocalKey['holder'] {
    return this.#call.localKey.holder ?? this.#refusingJob
  }

  get #awaitsFirstResponse(): boolean {
    return this.#call.options.waitForStore && !this.#call.registry.storeHasResponded
  }
}
