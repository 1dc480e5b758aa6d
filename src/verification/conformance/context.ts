import assert from 'node:assert/strict'
import { setMaxListeners } from 'node:events'
import { StoreError } from '../../errors.js'
import { type Environment, systemEnvironment } from '../../runtime/environment.js'
import type { AcquireOutcome, CallOptions, Claim, HeldRef, Key, Store, StoreTraits } from '../../store.js'
import { errorMessage } from '../../util/error-message.js'
import type { Harness } from './harness.js'

const MIN_LONG_TTL_MS = 15_000
/** The most that one poll counts towards a time limit, so that a stall of this process does not use the limit up. */
const MAX_POLL_CHARGE_MS = 50
/** How long a store gets to do harm with a release that it sends in the background. */
const CLEANUP_MS = 50

/** An observation was made so late that a correct store could have produced it. */
export class InconclusiveError extends Error {
  constructor(lateByMs: number, cause: Error) {
    const delay = `Inconclusive: the check ran ${Math.round(lateByMs)} ms too late to judge the store`
    super(`${delay}. Raise the harness's ttlMs or reduce the load. Observed: ${cause.message}`, { cause })
  }
}

/** A lease that was granted to a check. */
export interface Hold extends HeldRef {
  readonly grantedTtlMs: number
}

/** The clients, keys, claims and clock of one check. */
export class CheckContext {
  readonly harness: Harness
  readonly traits: StoreTraits
  readonly environment: Environment
  readonly ttlMs: number
  readonly slackMs: number
  readonly call: CallOptions = { signal: new AbortController().signal }
  /** A remark for the test runner's output, which is shown if the check passes. */
  note: string | undefined
  readonly #opened: Store[] = []
  readonly #namespace: string
  #keys = 0
  #connectedCount = 0
  /** The time until which the store must accept each key's owner, counted from when the request was sent. */
  readonly #validUntil = new Map<Key, number>()
  /** The time until which the store must refuse each key to other owners. */
  readonly #takenUntil = new Map<Key, number>()
  #otherClient: Store | undefined

  constructor(harness: Harness, traits: StoreTraits, ttlFactor = 1) {
    this.harness = harness
    this.traits = traits
    this.environment = harness.environment ?? systemEnvironment()
    const ttlMs = harness.ttlMs ?? Math.max(400, traits.ttlMinMs)
    // Checks keep a key for up to two TTLs, or three with a lock delay, which must stay within the store's limit.
    const maxFactor = Math.floor(traits.ttlMaxMs / ((traits.lockDelay ? 3 : 2) * ttlMs))
    this.ttlMs = ttlMs * Math.max(1, Math.min(ttlFactor, maxFactor))
    this.slackMs = harness.slackMs ?? 100
    // Many concurrent calls listen to this signal, which would cause a MaxListenersExceededWarning.
    setMaxListeners(0, this.call.signal)
    this.#namespace = `conformance-${this.environment.random.id()}`
  }

  /** The default TTL of a claim: long enough that the lease outlasts the check. */
  get longTtlMs(): number {
    return Math.min(Math.max(this.ttlMs * 20, MIN_LONG_TTL_MS), this.traits.ttlMaxMs)
  }

  /** How long to wait for an asynchronous effect. Too short for the expiry of a default claim to explain it. */
  get asyncLimitMs(): number {
    return Math.max(this.longTtlMs / 3, this.ttlMs + this.slackMs)
  }

  async open(): Promise<Store> {
    const store = await this.harness.open()
    this.closeLater(store)
    return store
  }

  closeLater(store: Store): void {
    this.#opened.push(store)
  }

  async close(): Promise<void> {
    for (const store of this.#opened) await store.close()
  }

  wait(ms: number): Promise<void> {
    return this.harness.wait(ms)
  }

  /** Runs assertions that only hold until `deadline`. A failure before it is final; a later one is inconclusive. */
  async before<T>(deadline: number, assertions: () => Promise<T>): Promise<T> {
    try {
      return await assertions()
    } catch (error) {
      const lateByMs = this.environment.clock.now() - deadline
      throw lateByMs >= 0 && error instanceof Error ? new InconclusiveError(lateByMs, error) : error
    }
  }

  /** Runs assertions that hold until the TTL of the key's lease ends. */
  whileValid<T>(key: Key, assertions: () => Promise<T>): Promise<T> {
    return this.before(this.#validUntil.get(key) ?? Number.POSITIVE_INFINITY, assertions)
  }

  /** Runs assertions that hold until the first of these leases ends. */
  whileAllValid<T>(holds: readonly Hold[], assertions: () => Promise<T>): Promise<T> {
    const ends = holds.map(({ key }) => this.#validUntil.get(key) ?? Number.POSITIVE_INFINITY)
    return this.before(Math.min(...ends), assertions)
  }

  /** Runs assertions that hold until the key may be free, allowing for the lock delay, minimum hold and `keepMs`. */
  whileTaken(key: Key, assertions: () => Promise<void>): Promise<void> {
    return this.before(this.#takenUntil.get(key) ?? Number.POSITIVE_INFINITY, assertions)
  }

  /** Returns an unused key, or the key with the given name, in this check's namespace. */
  key(name?: string): Key {
    return { namespace: this.#namespace, name: name ?? `key-${++this.#keys}` }
  }

  claim(key: Key, overrides: Partial<Claim> = {}): Claim {
    const owner = this.environment.random.id()
    const defaults = { ttlMs: this.longTtlMs, lockDelayMs: 0, minHoldMs: 0, fenceFloor: 0n, queue: false }
    return { key, owner, ...defaults, label: 'conformance', life: { pids: [process.pid] }, ...overrides }
  }

  /** Acquires a key and asserts that it is granted. */
  async hold(store: Store, key: Key, overrides: Partial<Claim> = {}): Promise<Hold> {
    const claim = this.claim(key, overrides)
    const sentAt = this.environment.clock.now()
    const outcome = await store.acquire(claim, this.call).catch((error: unknown) => {
      if (!(error instanceof StoreError)) throw error
      // A store may give up on a lease that is nearly over, and lose track of one that is over.
      const lateByMs = this.environment.clock.now() - sentAt - claim.ttlMs * (error.effect === 'unknown' ? 1 : 0.5)
      throw lateByMs >= 0 ? new InconclusiveError(lateByMs, error) : error
    })
    const hold = this.held(claim, outcome)
    this.#validUntil.set(key, sentAt + hold.grantedTtlMs)
    this.#takenUntil.set(key, sentAt + Math.max(hold.grantedTtlMs + claim.lockDelayMs, claim.minHoldMs))
    return hold
  }

  /** Acquires a lease with the harness's short TTL, for checks of expiry. */
  async holdBriefly(store: Store, key: Key, overrides: Partial<Claim> = {}): Promise<Hold> {
    // Clients connect and log in on first use, which must not use up the lease.
    this.#otherClient ??= await this.open()
    for (const client of this.#opened.slice(this.#connectedCount)) await client.inspect(key, this.call)
    this.#connectedCount = this.#opened.length
    return this.hold(store, key, { ttlMs: this.ttlMs, ...overrides })
  }

  held(claim: Claim, outcome: AcquireOutcome): Hold {
    assert.ok(outcome.kind === 'granted', `a free key must be granted, but got ${formatValue(outcome)}`)
    const { key, owner, ttlMs, lockDelayMs } = claim
    return { key, owner, ttlMs, lockDelayMs, fence: outcome.fence, fenceFloor: 0n, grantedTtlMs: outcome.ttlMs }
  }

  async renew(store: Store, hold: HeldRef, overrides: Partial<HeldRef> = {}) {
    const { key, owner, ttlMs, lockDelayMs, fence, fenceFloor } = { ...hold, ...overrides }
    const sentAt = this.environment.clock.now()
    const outcome = await store.renew({ key, owner, ttlMs, lockDelayMs, fence, fenceFloor }, this.call)
    if (outcome.kind === 'renewed') {
      const end = sentAt + outcome.ttlMs
      this.#validUntil.set(key, Math.max(this.#validUntil.get(key) ?? end, end))
      this.#takenUntil.set(key, Math.max(this.#takenUntil.get(key) ?? end, end + lockDelayMs))
    }
    return outcome
  }

  assertRenewed(store: Store, hold: HeldRef, overrides: Partial<HeldRef> = {}): Promise<void> {
    return this.whileValid(hold.key, async () => {
      const outcome = await this.renew(store, hold, overrides)
      assert.equal(outcome.kind, 'renewed', `the holder must be renewed, but got ${formatValue(outcome)}`)
    })
  }

  async release(store: Store, { key, owner }: HeldRef, keepMs = 0) {
    if (keepMs > 0) this.#takenUntil.set(key, this.environment.clock.now() + keepMs)
    return store.release({ key, owner }, { ...this.call, keepMs })
  }

  /** Returns whether another client can acquire the key now. Releases it again if so. */
  async isFree(key: Key): Promise<boolean> {
    this.#otherClient ??= await this.open()
    const claim = this.claim(key)
    const outcome = await this.#otherClient.acquire(claim, this.call)
    if (outcome.kind !== 'granted') return false
    await this.#otherClient.release(claim, this.call)
    return true
  }

  async assertFree(key: Key, when: string): Promise<void> {
    const truth = await this.harness.truth?.(key)
    if (truth !== undefined) assert.equal(truth && 'taken', null, `the backend still has the key ${when}`)
    assert.ok(await this.isFree(key), `the key must be free ${when}, but an acquire is refused`)
  }

  async assertTaken(key: Key, when: string): Promise<void> {
    await this.whileTaken(key, async () => {
      const truth = await this.harness.truth?.(key)
      assert.notEqual(truth, null, `the backend no longer has the key ${when}`)
      assert.ok(!(await this.isFree(key)), `the key must be taken ${when}, but another client acquired it`)
    })
  }

  /** Asserts that the lease survives any cleanup that the store has started in the background. */
  async assertKept(store: Store, hold: Hold, when: string): Promise<void> {
    await this.wait(CLEANUP_MS)
    await this.assertTaken(hold.key, when)
    await this.assertRenewed(store, hold)
  }

  /** Waits long enough for a lease that was just granted or renewed to expire. */
  waitForExpiry(hold: Hold): Promise<void> {
    return this.wait(hold.grantedTtlMs + hold.lockDelayMs + this.slackMs)
  }

  /** Lets time pass until the promise settles. */
  async during<T>(work: Promise<T>): Promise<T> {
    let settled = false
    const end = () => {
      settled = true
    }
    work.then(end, end)
    for (let stepMs = 10; !settled; stepMs = Math.min(stepMs + 2, 500)) await this.wait(stepMs)
    return work
  }

  /** Polls until the condition is true or `withinMs` has passed, and returns its last result. */
  async eventually(condition: () => boolean | Promise<boolean>, withinMs: number): Promise<boolean> {
    const { clock } = this.environment
    for (let remainingMs = withinMs; ;) {
      const polledAt = clock.now()
      if (await condition()) return true
      if (remainingMs <= 0) return false
      await this.wait(Math.min(10, withinMs))
      remainingMs -= Math.min(clock.now() - polledAt, MAX_POLL_CHARGE_MS)
    }
  }
}

/** Asserts that a call rejects with a `StoreError`, and returns the error. */
export async function expectStoreError(call: Promise<unknown> | undefined, what: string): Promise<StoreError> {
  const result = await Promise.resolve(call).then(
    (value) => ({ value }),
    (reason: unknown) => ({ reason }),
  )
  assert.ok('reason' in result, `${what} must reject, but got ${formatValue(result)}`)
  const { reason } = result
  assert.ok(
    reason instanceof StoreError,
    `${what} must reject with a StoreError, but it is ${reason instanceof Error ? reason : errorMessage(reason)}`,
  )
  return reason
}

/** Formats a value as JSON, with support for bigint. */
export function formatValue(value: unknown): string {
  return JSON.stringify(value, (_, part) => (typeof part === 'bigint' ? `${part}n` : part)) ?? String(value)
}
