import type { ActiveLease } from '../../core/active-lease.js'
import type { PatternHost } from '../../core/host.js'
import { warnIfLazy } from '../../core/lazy-result.js'
import { SharedLease } from '../../core/reentrancy.js'
import { callWork, type Work } from '../../core/run.js'
import { LeaseLostError } from '../../errors.js'
import type { Timer } from '../../runtime/environment.js'
import { deferred } from '../../util/async.js'
import { formatMs } from '../../util/message-style.js'
import { CallMarker } from './call-marker.js'

/** Why a term ended. `returned` includes a callback that threw, or that released the lease itself. */
export type TermEnd = 'returned' | 'resigned' | 'lost'

/** One period of leadership, from the grant to the release. */
export class Term {
  readonly #host: PatternHost
  readonly #lease: ActiveLease
  readonly #drainMs: number
  readonly #startedAt: number
  readonly #controller = new AbortController()
  readonly #marker = new CallMarker()
  readonly #drained = deferred()
  readonly #released = deferred()
  #end: TermEnd | undefined
  #drainTimer: Timer | undefined

  constructor(host: PatternHost, lease: ActiveLease, drainMs: number) {
    this.#host = host
    this.#lease = lease
    this.#drainMs = drainMs
    this.#startedAt = host.settings.environment.clock.now()
  }

  get isLeading(): boolean {
    return this.#end === undefined && this.#lease.isHeld
  }

  get durationMs(): number {
    return this.#host.settings.environment.clock.now() - this.#startedAt
  }

  /** Calls `lead` and resolves after the release. Never rejects. */
  async run(lead: Work<unknown>, onError: (error: unknown) => void): Promise<TermEnd> {
    const lease = this.#lease
    lease.signal.addEventListener('abort', () => this.#stepDown('lost'))
    void lease.releaseStarted.then(() => this.#stepDown('returned'))
    void this.#lead(lead, onError).then(this.#drained.resolve)
    await this.#drained.promise
    this.#drainTimer?.cancel()
    await lease.releaseOnce()
    this.#released.resolve()
    return this.#end ?? 'returned'
  }

  /** Resolves after the release, or immediately if the callback is the caller, because it would wait for itself. */
  async resign(): Promise<void> {
    this.#stepDown('resigned')
    if (!this.#marker.isOnStack) await this.#released.promise
  }

  /** Ends the term for `close()`, which releases the lease after its own drain period at the latest. */
  close(drainMs: number): void {
    this.#stepDown('resigned', drainMs)
    void this.#lease.releaseStarted.then(this.#drained.resolve)
  }

  async #lead(lead: Work<unknown>, onError: (error: unknown) => void): Promise<void> {
    const { runner } = this.#host
    const lease = this.#lease
    const { signal } = this.#controller
    const use = runner.use(lease, signal)
    // Unlike that of `use`, this handle's release ends the term even if nested calls are running.
    const handle = new SharedLease(lease, () => lease.release(), signal)
    try {
      let result: unknown
      if (handle.held)
        result = await runner.enter([lease], () => this.#marker.call(() => callWork(lease, lead, handle)))
      else lease.suspendHoldLimits()
      if (!warnIfLazy(lease, result) && this.isLeading) this.#warnOfReturn()
    } catch (error) {
      if (!this.#isAbortError(error)) onError(error)
    }
    this.#stepDown('returned')
    void use.leave()
    // Reentrant calls may still be using the lease.
    await lease.releaseStarted
  }

  #warnOfReturn(): void {
    const { key } = this.#lease
    this.#host.settings.warn(
      'HOLDFAST_ELECTION_RETURNED',
      `The leader callback for ${JSON.stringify(key)} returned, which ends its term. Timers and listeners that it ` +
        'started now run alongside the next leader. Keep it running until lease.signal aborts, and stop them then. ' +
        'To end a term on purpose, call lease.release() before returning.',
      key,
    )
  }

  /** Returns whether the error only reports the end of this term. */
  #isAbortError(error: unknown): boolean {
    if (this.#end === undefined) return false
    if (error instanceof LeaseLostError) return error.key === this.#lease.key
    const { name, cause } = Object(error) as Partial<Error>
    return name === 'AbortError' || cause === this.#controller.signal.reason
  }

  #stepDown(end: TermEnd, drainMs = this.#drainMs): void {
    if (this.#end !== undefined) return
    this.#end = end
    const { clock } = this.#host.settings.environment
    this.#drainTimer = clock.timer(drainMs, () => this.#abandonCallback(drainMs), { keepAlive: true })
    const { key, fence, lost } = this.#lease
    const details = { key, fence, reason: 'closed', heldForMs: this.durationMs, lateByMs: 0 } as const
    const message = `the term as leader of ${JSON.stringify(key)} (fence ${fence}) has ended`
    this.#controller.abort(lost ?? new LeaseLostError(message, details))
  }

  #abandonCallback(drainMs: number): void {
    const { key } = this.#lease
    this.#host.settings.warn(
      'HOLDFAST_ELECTION_DRAIN',
      `The leader callback for ${JSON.stringify(key)} was still running ${formatMs(drainMs)} after its term ended, ` +
        'and may overlap the next leader. Make it return when lease.signal aborts, or increase drainMs. ' +
        'Do not make it wait for election.stopped, stop() or resign(), because it may then be waiting for itself.',
      key,
    )
    // Unlike a plain release, a loss applies the lock delay.
    this.#lease.end('closed')
    void this.#lease.abandon()
    this.#drained.resolve()
  }
}
