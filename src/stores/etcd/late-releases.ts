/**
 * Repeats releases that have failed. A follower loses the writes that it forwards to a dead leader, and the next leader
 * restarts every TTL, so a key whose release fell into an election would stay taken for a whole TTL after it.
 */
import { sleep } from '../../runtime/environment.js'
import type { ClaimRef } from '../../store.js'
import { LazyAbortController } from '../../util/cancellation.js'
import type { ClaimRegistry } from './claims.js'
import { release } from './renew-release.js'

/** The pause leaves the first retries to the caller, and lets a finished process exit. */
const RETRY = { pauseMs: 500, timeoutMs: 1_000, forMs: 60_000 }

interface Pending {
  readonly ref: ClaimRef
  /** The end of the minimum hold. */
  readonly keepUntil: number
  readonly giveUpAt: number
  attempt?: LazyAbortController
}

/** Sends one release at a time, so that a server which is merely overloaded gets little more to do. */
export class LateReleases {
  readonly #claims: ClaimRegistry
  /** By owner token, in the order of their next attempts. */
  readonly #pending = new Map<string, Pending>()
  #isRunning = false
  #isClosed = false

  constructor(claims: ClaimRegistry) {
    this.#claims = claims
  }

  /** Returns whether the release will be repeated. That happens only if the claim is known to have an entry. */
  add(ref: ClaimRef, keepMs: number): boolean {
    if (this.#isClosed || !this.#claims.get(ref)?.entry) return false
    const now = this.#claims.clock.now()
    this.cancel(ref)
    this.#pending.set(ref.owner, { ref, keepUntil: keepMs && now + keepMs, giveUpAt: now + RETRY.forMs })
    if (!this.#isRunning) void this.#run()
    return true
  }

  /** Call this before the owner token is used again, so that a late release cannot end a new grant. */
  cancel({ owner }: ClaimRef): void {
    this.#pending.get(owner)?.attempt?.abort()
    this.#pending.delete(owner)
  }

  close(): void {
    this.#isClosed = true
    for (const { ref } of this.#pending.values()) this.cancel(ref)
  }

  async #run(): Promise<void> {
    this.#isRunning = true
    while (this.#pending.size > 0) {
      await sleep(this.#claims.clock, RETRY.pauseMs)
      for (const pending of this.#pending.values()) {
        if (this.#claims.clock.now() > pending.giveUpAt) this.cancel(pending.ref)
        else if (!(await this.#attempt(pending))) break
      }
    }
    this.#isRunning = false
  }

  /** Returns false if the release has failed again. */
  async #attempt(pending: Pending): Promise<boolean> {
    const { clock } = this.#claims
    const { ref, keepUntil } = pending
    const attempt = new LazyAbortController()
    pending.attempt = attempt
    const timer = clock.timer(RETRY.timeoutMs, () => attempt.abort(), { afterIo: true })
    const keepMs = keepUntil && Math.max(Math.ceil(keepUntil - clock.now()), 0)
    const isDone = await release(this.#claims, ref, keepMs, attempt).then(Boolean, () => false)
    timer.cancel()
    if (this.#pending.get(ref.owner) !== pending) return isDone
    this.#pending.delete(ref.owner)
    if (!isDone) this.#pending.set(ref.owner, pending)
    return isDone
  }
}
