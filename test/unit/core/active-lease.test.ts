/**
 * Covers src/core/active-lease.ts: what a granted lease reports and sends until it is lost, released or detached, and
 * what it leaves behind. The test answers each call of the store by hand. The last group covers the rule of `run()`.
 */
import assert from 'node:assert/strict'
import { AsyncLocalStorage, AsyncResource } from 'node:async_hooks'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { describe, test } from 'node:test'
import { ActiveLease } from '../../../src/core/active-lease.js'
import { Owner } from '../../../src/core/attempt.js'
import { CallGate } from '../../../src/core/call-gate.js'
import { decodeToken } from '../../../src/core/detach-token.js'
import { PartObservers } from '../../../src/core/events.js'
import { Registry } from '../../../src/core/registry.js'
import { runWithLease } from '../../../src/core/run.js'
import { StoreError } from '../../../src/errors.js'
import { ABSENT, KEY, outcomeOf, RELEASED, RENEWED, scriptedStore } from '../../support/core/scripted-store.js'

const OPTIONS = {
  namespace: 'default',
  fenceScope: 'main',
  fenceFloor: 5n,
  ttlMs: 1000,
  requestedTtlMs: 1000,
  extraTtlMs: 0,
  driftRatio: 0.01,
  marginMs: 2,
  heartbeat: false,
  renewEveryMs: 300,
  callTimeoutMs: 200,
  lockDelayMs: 0,
  minHoldMs: 0,
}
const HELD = { key: KEY, owner: 'owner', ttlMs: 1000, lockDelayMs: 0, fence: 7n, fenceFloor: 5n }
const EVENT = { namespace: 'default', key: 'k', store: 'scripted', fence: 7n }
const REVOKED = { kind: 'lost', reason: 'revoked' }
const REFUSED = new StoreError('connection refused', 'none')
const RESET = new StoreError('connection reset', 'unknown')

/**
 * Creates a lease that was requested at time 1000 and granted at 1010, which is now. By default it has no heartbeat, it
 * expires at 1988, and a call times out after 200 ms. `store` and `shared` replace members of the store and of the
 * registry. `add` creates another lease on the same key.
 */
function hold({ keepAlive = false, store = {}, shared = {}, ...overrides } = {}) {
  const [events, warnings, watches, timers] = [[], [], [], []]
  const watch = async (ref, hint) => {
    const state = { ref, hint, isOpen: true }
    watches.push(state)
    return { close: () => Object.assign(state, { isOpen: false }) }
  }
  const script = scriptedStore({ watch, ...store })
  const { env, clock, calls } = script
  const setTimer = clock.timer.bind(clock)
  clock.timer = (ms, callback, options) => {
    timers.push({ ms, ...options })
    return setTimer(ms, callback, options)
  }
  const registry = Object.assign(new Registry(script.store, clock), shared)
  const observers = new Set([(event) => events.push(event)])
  const options = { ...OPTIONS, environment: env, observers, warn: (code) => warnings.push(code), ...overrides }
  const add = () => {
    const owner = new Owner(KEY, 'owner')
    const localKey = registry.reference('k')
    const origin = { registry, options, localKey, keepAlive, context: new AsyncResource('Caller') }
    const now = clock.now()
    const grant = { sentAt: now - 10, receivedAt: now, ttlMs: 1000, fence: 7n, waitedMs: 25, attempts: 2 }
    return { lease: new ActiveLease(origin, owner, grant), owner, localKey }
  }
  clock.block(1010)
  const first = add()
  return {
    ...script,
    ...first,
    add,
    registry,
    observers,
    events,
    warnings,
    watches,
    timers,
    renewals: calls.renew,
    releases: calls.release,
    types: () => events.map(({ type }) => type),
    /** Calls `release()`, gives the store's response, and returns the result. */
    async release(response = RELEASED) {
      const result = outcomeOf(first.lease.release())
      await calls.release.at(-1).reply(response)
      return result.value
    },
    /** Calls `release()`, fails each of its requests, and returns the result. */
    async failRelease(error) {
      const { release } = script.store
      script.store.release = () => Promise.reject(error)
      const result = await env.runUntil(first.lease.release())
      script.store.release = release
      return result
    },
  }
}

/** Returns the time for which a release at this moment keeps the key locked. */
function keepMsOfRelease({ lease, releases }) {
  void lease.release()
  return releases.at(-1).options.keepMs
}

describe('a held lease', () => {
  test('it describes its grant, is registered, and reports that it was acquired', () => {
    const { lease, registry, localKey, events } = hold({ extraTtlMs: 500 })
    const { key, owner, fence, scope, ttlMs, sentAt, lost, unconfirmed } = lease
    assert.deepEqual(
      { key, owner, fence, scope, ttlMs, sentAt, lost, unconfirmed },
      { key: 'k', owner: 'owner', fence: 7n, scope: 'main', ttlMs: 1500, sentAt: 1000, lost: null, unconfirmed: null },
    )
    assert.deepEqual([lease.isReserved, lease.isPart, lease.wasHeldUntilRelease], [false, false, false])
    assert.equal(registry.leases.first, lease)
    assert.equal(localKey.holder, lease)
    assert.deepEqual(events, [{ type: 'acquired', ...EVENT, waitedMs: 25, attempts: 2 }])
  })

  test('I1: its time counts from the request, and the extra part of a long TTL does not add to it', () => {
    const { lease } = hold({ extraTtlMs: 500 })
    assert.deepEqual([lease.deadline, lease.validUntil, lease.remainingMs()], [1988, 1988, 978])
  })

  test('it names its namespace', () => {
    assert.equal(hold({ namespace: 'billing' }).lease.namespace, 'billing')
  })

  test('renew() extends it, and asks the store to keep the key for the lock delay and the extra TTL', async () => {
    const { lease, renewals, events, advanceTo } = hold({ lockDelayMs: 300, extraTtlMs: 500 })
    const result = outcomeOf(lease.renew())
    await advanceTo(1050)
    await renewals[0].reply(RENEWED)
    assert.deepEqual(renewals[0].ref, { ...HELD, lockDelayMs: 800 })
    assert.deepEqual([result, lease.deadline], [{ value: undefined }, 1998])
    assert.deepEqual(events.at(-1), { type: 'renewed', ...EVENT, latencyMs: 40, ttlMs: 1000 })
  })

  test('I8: if the store fails, renew() rejects, and the lease is at risk but keeps its deadline', async () => {
    const { lease, renewals, events } = hold()
    const result = outcomeOf(lease.renew())
    await renewals[0].fail(RESET)
    assert.deepEqual([result.error.code, result.error.cause], ['ERR_LEASE_UNAVAILABLE', RESET])
    assert.deepEqual([lease.isHeld, lease.deadline], [true, 1988])
    assert.deepEqual(events.at(-1), { type: 'at-risk', ...EVENT, remainingMs: 978, error: RESET })
  })

  test('renew() rejects with the loss if the store refuses', async () => {
    const { lease, renewals } = hold()
    const result = outcomeOf(lease.renew())
    await renewals[0].reply(REVOKED)
    assert.equal(result.error.reason, 'revoked')
    assert.equal(result.error, lease.lost)
  })

  test('setLife() renews with the new life, unless a lock delay must outlast the process', () => {
    const life = { pids: [42] }
    for (const [lockDelayMs, expected] of [
      [0, life],
      [1, 'outlives-process'],
    ]) {
      const { lease, renewals } = hold({ lockDelayMs })
      void lease.setLife(life)
      assert.deepEqual(renewals[0].ref.life, expected)
    }
  })

  test('its release is up to the caller, unless it runs work or its signal was taken', () => {
    assert.equal(hold({ keepAlive: true }).lease.awaitsReleaseBy, 'work')
    const { lease } = hold()
    assert.deepEqual([lease.awaitsReleaseBy, lease.isSignalUsed], ['caller', false])
    assert.equal(lease.signal, lease.signal)
    assert.deepEqual([lease.awaitsReleaseBy, lease.isSignalUsed], ['work', true])
    void lease.release()
    assert.equal(lease.awaitsReleaseBy, undefined)
  })

  test('interrupt() aborts the signal as a revocation would, but the lease is still held', () => {
    for (const takesSignalFirst of [true, false]) {
      const { lease } = hold()
      const signal = takesSignalFirst ? lease.signal : undefined
      assert.equal(lease.noticeStop(), undefined)
      const error = lease.interrupt('stop')
      assert.deepEqual([error.message, error.reason, error.heldForMs], ['stop', 'revoked', 10])
      assert.equal(lease.noticeStop(), error)
      assert.equal((signal ?? lease.signal).reason, error)
      assert.deepEqual([lease.isHeld, lease.lost], [true, null])
    }
  })
})

describe('a loss', () => {
  test('I2: at its deadline the lease is not held, even if no timer has fired and no listener has run', () => {
    const { lease, clock } = hold()
    clock.block(977)
    assert.equal(lease.isHeld, true)
    clock.block(1)
    assert.deepEqual([lease.isHeld, lease.remainingMs()], [false, 0])
    clock.block(1)
    assert.deepEqual([lease.remainingMs(), lease.lost], [0, null])
  })

  test('I2: an expired lease is never renewed, and its error says how late the expiry was detected', async () => {
    const { lease, renewals, events, clock } = hold()
    clock.block(1028)
    const result = outcomeOf(lease.renew())
    assert.deepEqual(renewals, [])
    await null
    assert.equal(result.error, lease.lost)
    assert.equal(lease.signal.reason, lease.lost)
    assert.deepEqual(events.at(-1), { type: 'lost', ...EVENT, reason: 'expired', heldForMs: 988, lateByMs: 50 })
  })

  test('end() stops the renewals at once and sends nothing, and the first reason stands', async () => {
    const { lease, events, advanceTo, sent } = hold({ heartbeat: true })
    const { signal } = lease
    lease.end('closed')
    lease.end('revoked')
    assert.deepEqual([lease.isHeld, lease.remainingMs(), signal.reason.reason], [false, 0, 'closed'])
    await advanceTo(1999)
    assert.deepEqual([sent('renew'), sent('release')], [[], []])
    assert.deepEqual(events.slice(1), [{ type: 'lost', ...EVENT, reason: 'closed', heldForMs: 10, lateByMs: 0 }])
  })

  test('the error has the failure of the last renewal as its cause, unless a later one succeeded', async () => {
    for (const recovers of [false, true]) {
      const { lease, renewals, advanceTo } = hold()
      outcomeOf(lease.renew())
      await renewals[0].fail(RESET)
      if (recovers) await Promise.all([lease.renew(), renewals[1].reply(RENEWED)])
      await advanceTo(1999)
      assert.equal(lease.lost.cause, recovers ? undefined : RESET)
    }
  })

  test("observers, end listeners and abort listeners run in that order, in the acquirer's async context", (t) => {
    const storage = new AsyncLocalStorage()
    t.after(() => storage.disable())
    const { lease, observers } = storage.run('acquirer', hold)
    const seen = []
    const note = (name) => () => seen.push(`${name} in ${storage.getStore()}`)
    lease.signal.addEventListener('abort', note('abort'))
    lease.addEndListener(note('end'))
    observers.add(note('event'))
    storage.run('other', () => lease.end('closed'))
    assert.deepEqual(seen, ['event in acquirer', 'end in acquirer', 'abort in acquirer'])
  })

  test('an end listener is called once, at the loss or the release, or at once if it is added later', () => {
    for (const end of [(lease) => lease.end('closed'), (lease) => lease.release()]) {
      const { lease } = hold()
      const seen = []
      const [first, second, removed, late] = [1, 2, 3, 4].map((id) => (ended) => seen.push(ended === lease && id))
      lease.removeEndListener(removed)
      for (const listener of [first, second, removed]) lease.addEndListener(listener)
      lease.removeEndListener(removed)
      assert.deepEqual(seen, [])
      end(lease)
      lease.addEndListener(late)
      void lease.release()
      assert.deepEqual(seen, [1, 2, 4])
    }
  })

  test('a lost lease that nobody releases is released once its whole TTL and lock delay have passed', async () => {
    const { lease, releases, timers, clock, advanceTo, sent } = hold({ lockDelayMs: 300, extraTtlMs: 500 })
    lease.end('revoked')
    assert.deepEqual(timers.at(-1), { ms: 1790, prompt: true })
    assert.equal(lease.hasLapsed, false)
    await advanceTo(2800)
    assert.deepEqual([sent('release'), lease.hasLapsed], [[1000 + 1000 + 300 + 500], true])
    assert.equal('isAfterLoss' in releases[0].options, false, 'the work may still be running')
    await releases[0].reply(RELEASED)
    assert.equal(clock.pendingTimers, 0)
  })

  test('the release of a lease that is still held is not marked as following a loss', async () => {
    const { releases, release } = hold()
    assert.equal(await release(), 'released')
    assert.equal('isAfterLoss' in releases[0].options, false)
  })

  test('a release after a loss keeps the key for the rest of the lock delay, and reports the loss', async () => {
    const { lease, releases, release, events, types, advanceTo } = hold({ lockDelayMs: 300 })
    lease.end('revoked')
    await advanceTo(1110)
    assert.equal(await release(), 'lost')
    assert.equal(releases[0].options.keepMs, 200)
    assert.equal(releases[0].options.isAfterLoss, true)
    assert.equal(lease.wasHeldUntilRelease, false)
    assert.deepEqual(types(), ['acquired', 'lost', 'released'])
    assert.deepEqual(events.at(-1), { type: 'released', ...EVENT, outcome: 'lost', heldForMs: 10 })
  })

  test('I2: a release after the deadline finds the lease expired, and the lock delay counts from the deadline', () => {
    const here = hold({ lockDelayMs: 300 })
    here.clock.block(1078)
    assert.equal(keepMsOfRelease(here), 200)
    assert.equal(here.lease.lost.reason, 'expired')
  })

  test('without a lock delay, the release of a lost lease frees the key, even before the local deadline', () => {
    const here = hold()
    here.lease.end('expired')
    assert.equal(keepMsOfRelease(here), 0)
  })

  test('time that an abort listener takes does not count against the timeout of the release', async () => {
    const { lease, clock, advanceTo, sent } = hold()
    lease.signal.addEventListener('abort', () => clock.block(100))
    clock.block(980)
    void lease.release()
    await advanceTo(2400)
    assert.deepEqual(sent('release'), [2090, 2310])
  })

  test('I12: a listener that releases the lost lease causes one release, and leaves no timer', async () => {
    const { lease, observers, releases, release, clock } = hold()
    observers.add(({ type }) => type === 'lost' && lease.release())
    lease.signal.addEventListener('abort', () => lease.release())
    clock.block(980)
    assert.equal(await release(), 'lost')
    assert.deepEqual([releases.length, clock.pendingTimers], [1, 0])
  })

  test('releaseInBackground() unregisters the lease at once, and close() waits for the store', async () => {
    const { lease, registry, localKey, releases, env } = hold()
    lease.end('revoked')
    lease.releaseInBackground()
    assert.deepEqual([registry.leases.size, localKey.references], [0, 0])
    void registry.close()
    await env.advance(0)
    assert.equal(registry.isClosed, false)
    await releases[0].reply(RELEASED)
    assert.deepEqual([registry.isClosed, localKey.references], [true, 0])
  })
})

describe('a lease that close() has ended', () => {
  const stateOf = ({ isClosing, isFinishing }) => ({ isClosing, isFinishing })
  const NEITHER = { isClosing: false, isFinishing: false }

  test('it is closing until its deadline, or until its release begins', () => {
    const { lease, clock } = hold()
    lease.end('closed')
    clock.block(977)
    assert.deepEqual(stateOf(lease), { isClosing: true, isFinishing: true })
    clock.block(1)
    assert.deepEqual(stateOf(lease), NEITHER)

    const { lease: released } = hold()
    released.end('closed')
    void released.release()
    assert.deepEqual(stateOf(released), NEITHER)
  })

  test('it is not finishing if its work will be retried', () => {
    const { lease } = hold()
    lease.isRetried = true
    lease.end('closed')
    assert.deepEqual(stateOf(lease), { isClosing: true, isFinishing: false })
  })

  test('a lease that is held, or that was lost in another way, is not closing', () => {
    const { lease } = hold()
    assert.deepEqual(stateOf(lease), NEITHER)
    lease.end('revoked')
    assert.deepEqual(stateOf(lease), NEITHER)
  })

  test('close() can enter the async context of the call that acquired it', () => {
    const storage = new AsyncLocalStorage()
    const { lease } = storage.run('job', hold)
    assert.equal(
      lease.context.runInAsyncScope(() => storage.getStore()),
      'job',
    )
  })
})

describe('work that has rejected', () => {
  test('the signal aborts once with its first error, and the lease stays valid without an event', () => {
    const { lease, events } = hold()
    const [{ signal }, cause, before] = [lease, new Error('declined'), events.length]
    lease.fail(cause)
    lease.fail(new Error('another'))
    assert.equal(signal.reason, lease.failure)
    const { reason, key, fence, heldForMs } = signal.reason
    assert.deepEqual([reason, key, fence, heldForMs, signal.reason.cause], ['work-failed', 'k', 7n, 10, cause])
    assert.deepEqual([lease.lost, lease.isHeld, events.length], [null, true, before])
  })

  test('an expiry that nobody has noticed comes first', () => {
    const { lease, clock } = hold()
    clock.block(1000)
    lease.fail(new Error('declined'))
    assert.deepEqual([lease.failure, lease.signal.reason.reason], [undefined, 'expired'])
  })
})

describe('a release', () => {
  test('I4: the owner token is retired before its release is sent, and is never renewed again', async () => {
    const seen = []
    const release = async (ref) => {
      seen.push({ owner: ref.owner, retired: ref.retired })
      return RELEASED
    }
    const { lease, owner, renewals, advanceTo } = hold({ heartbeat: true, store: { release } })
    assert.equal(owner.retired, false)
    void lease.release()
    assert.deepEqual(seen, [{ owner: 'owner', retired: true }])
    await assert.rejects(lease.renew(), { code: 'ERR_LEASE_LOST', message: /was released/ })
    await advanceTo(3000)
    assert.deepEqual(renewals, [])
  })

  test('I4: it waits for a renewal in flight, which could otherwise arrive after it', async () => {
    const { lease, renewals, advanceTo, sent } = hold({ heartbeat: true })
    await advanceTo(1300)
    void lease.release()
    await advanceTo(1350)
    await renewals[0].reply(RENEWED)
    assert.deepEqual(sent('release'), [1350])
  })

  test('it ends the lease at once, does not abort the signal, and frees the key despite a lock delay', async () => {
    const { lease, releases, events, advanceTo } = hold({ lockDelayMs: 300 })
    await advanceTo(1100)
    const result = outcomeOf(lease.release())
    assert.deepEqual([lease.isHeld, lease.remainingMs()], [false, 0])
    lease.end('closed')
    await advanceTo(1150)
    await releases[0].reply(RELEASED)
    assert.deepEqual([result.value, releases[0].options.keepMs], ['released', 0])
    assert.deepEqual([lease.signal.aborted, lease.lost, lease.wasHeldUntilRelease], [false, null, true])
    assert.deepEqual(events.slice(1), [{ type: 'released', ...EVENT, outcome: 'released', heldForMs: 100 }])
  })

  test('repeated calls share one request and its result', async () => {
    const { lease, releases, release } = hold()
    const first = lease.release()
    assert.equal(await release(), 'released')
    assert.equal(lease.release(), first)
    assert.equal(releases.length, 1)
  })

  test('releaseStarted resolves when it begins, and not at a loss', async () => {
    const { lease, env } = hold()
    const before = [lease.releaseStarted, lease.releaseStarted].map(outcomeOf)
    lease.end('revoked')
    await env.advance(0)
    assert.deepEqual(before, [{}, {}])
    void lease.release()
    const other = hold().lease
    void other.release()
    const after = outcomeOf(other.releaseStarted)
    await env.advance(0)
    assert.deepEqual([...before, after], Array(3).fill({ value: undefined }))
  })

  test('if the store no longer had the lease, it reports a loss', async () => {
    const { lease, release, events } = hold()
    assert.equal(await release(ABSENT), 'lost')
    assert.deepEqual(events.slice(1), [
      { type: 'lost', ...EVENT, reason: 'missing', heldForMs: 10, lateByMs: 0 },
      { type: 'released', ...EVENT, outcome: 'lost', heldForMs: 10 },
    ])
    assert.deepEqual([lease.missingError().reason, lease.wasHeldUntilRelease], ['missing', false])
  })

  test('a release that is only presumed does not prove that the lease was held until then', async () => {
    const { lease, releases, release, advanceTo } = hold()
    void lease.release()
    await releases[0].fail(RESET)
    await advanceTo(1030)
    assert.deepEqual([await release(ABSENT), lease.wasHeldUntilRelease], ['released', false])
  })

  test('it hands the key to a waiter in this process, and leaves the next holder registered', async () => {
    const { localKey, add, release } = hold()
    const granted = []
    localKey.addSuccessor({ isIdle: true, attemptNow: () => granted.push(add().lease) })
    await release()
    assert.equal(granted.length, 1)
    assert.equal(localKey.holder, granted[0])
  })

  test('I12: it leaves no timer, watch, call or registration', async () => {
    const here = hold({ heartbeat: true, maxHoldMs: 5000 })
    await here.advanceTo(1300)
    void here.lease.release()
    await here.advanceTo(1500)
    await here.releases[0].reply(RELEASED)
    assert.deepEqual([here.clock.pendingTimers, here.watches[0].isOpen], [0, false])
    assert.equal(here.renewals[0].options.aborted, true)
    assert.deepEqual([here.registry.leases.size, here.localKey.references], [0, 0])
    assert.equal(here.localKey.holder, undefined)
  })
})

describe('a release that the store does not confirm', () => {
  test('I8: the result is unknown, with the error of the store', async () => {
    const { lease, failRelease, events } = hold()
    assert.equal(await failRelease(RESET), 'unknown')
    assert.deepEqual(lease.unconfirmed, { kind: 'unknown', error: RESET, mayHaveExecuted: true })
    assert.deepEqual(events.slice(1), [{ type: 'released', ...EVENT, outcome: 'unknown', heldForMs: 10, error: RESET }])
  })

  test('release() tries again, once for concurrent calls, with no second event, and close() waits', async () => {
    const { lease, registry, releases, failRelease, types, env } = hold()
    await failRelease(REFUSED)
    const results = [lease.release(), lease.release(), lease.releaseOnce()].map(outcomeOf)
    void registry.close()
    await env.advance(0)
    assert.deepEqual([releases.length, registry.isClosed], [1, false])
    await releases[0].reply(RELEASED)
    assert.deepEqual(results, [{ value: 'released' }, { value: 'released' }, { value: 'unknown' }])
    assert.deepEqual([lease.unconfirmed, types()], [null, ['acquired', 'released']])
  })

  test('a later try that finds no lease reports a loss only if no earlier try may have been executed', async () => {
    for (const [errors, expected] of [
      [[REFUSED, REFUSED], 'lost'],
      [[RESET, REFUSED], 'released'],
      [[REFUSED, RESET], 'released'],
    ]) {
      const { lease, release, failRelease } = hold()
      for (const error of errors) assert.equal(await failRelease(error), 'unknown')
      assert.equal(lease.unconfirmed.error, errors[1])
      assert.equal(await release(ABSENT), expected)
    }
  })

  test('release() does not try again after a loss, or after close()', async () => {
    for (const isLost of [true, false]) {
      const { lease, registry, releases, failRelease } = hold()
      if (isLost) lease.end('revoked')
      assert.equal(await failRelease(RESET), isLost ? 'lost' : 'unknown')
      if (!isLost) await registry.close()
      assert.equal(lease.release(), lease.releaseOnce())
      assert.deepEqual(releases, [])
    }
  })
})

describe('the maximum hold', () => {
  test('it counts from the request, and its timer keeps the process running only if the lease does', async () => {
    for (const keepAlive of [true, false]) {
      const { lease, timers, advanceTo } = hold({ maxHoldMs: 500, keepAlive })
      assert.deepEqual([lease.validUntil, timers.at(-1)], [1500, { ms: 490, keepAlive, prompt: true }])
      await advanceTo(1500)
      assert.deepEqual([lease.lost.reason, lease.lost.heldForMs], ['max-hold', 500])
    }
  })

  test('reading the clock detects it before the timer has fired', () => {
    const { lease, clock } = hold({ maxHoldMs: 500 })
    clock.block(489)
    lease.checkExpiry()
    assert.equal(lease.isHeld, true)
    clock.block(1)
    assert.deepEqual([lease.isHeld, lease.lost], [false, null])
    lease.checkExpiry()
    assert.equal(lease.lost.reason, 'max-hold')
  })

  test('its timer ends the lease even if the clock is just short of the limit', async () => {
    const { lease, clock, advanceTo } = hold({ maxHoldMs: 500 })
    const now = clock.now.bind(clock)
    clock.now = () => Math.min(now(), 1499.999)
    await advanceTo(1600)
    assert.equal(lease.lost.reason, 'max-hold')
  })

  test('I2: if the deadline has passed too, the reason is the expiry', async () => {
    const { lease, clock, env } = hold({ maxHoldMs: 500 })
    clock.block(980)
    await env.advance(0)
    assert.equal(lease.lost.reason, 'expired')
  })

  test('liftMaxHold() removes the limit, and resumeHoldLimits() does not bring it back', async () => {
    const { lease, advanceTo } = hold({ maxHoldMs: 500 })
    lease.liftMaxHold()
    lease.resumeHoldLimits()
    await advanceTo(1900)
    assert.deepEqual([lease.isHeld, lease.validUntil], [true, 1988])
  })

  test('a reserved lease has no limit, and the limit counts from the beginning of its use', async () => {
    const { lease, advanceTo } = hold({ maxHoldMs: 200 })
    lease.reserve()
    await advanceTo(1500)
    assert.deepEqual([lease.isReserved, lease.isHeld], [true, true])
    lease.beginUse()
    assert.deepEqual([lease.isReserved, lease.validUntil], [false, 1700])
    await advanceTo(1700)
    assert.equal(lease.lost.reason, 'max-hold')
  })

  test('I12: changing the limits of a lost lease neither cancels its cleanup nor sets a timer', async () => {
    const { lease, clock, advanceTo, sent } = hold({ maxHoldMs: 200 })
    lease.end('revoked')
    lease.suspendHoldLimits()
    lease.resumeHoldLimits()
    assert.equal(clock.pendingTimers, 1)
    await advanceTo(2000)
    assert.deepEqual(sent('release'), [2000])
  })
})

describe('the minimum hold', () => {
  test('a release keeps the key for the rest of it, counted from the response, even after a loss', async () => {
    for (const lockDelayMs of [0, 100]) {
      const here = hold({ minHoldMs: 500, lockDelayMs })
      await here.advanceTo(1100)
      if (lockDelayMs > 0) here.lease.end('revoked')
      assert.equal(keepMsOfRelease(here), 410)
    }
  })

  test('it does not apply to a reserved lease, and counts from the beginning of its use', async () => {
    for (const isUsed of [false, true]) {
      const here = hold({ minHoldMs: 500 })
      here.lease.reserve()
      await here.advanceTo(1100)
      if (isUsed) here.lease.beginUse()
      assert.equal(keepMsOfRelease(here), isUsed ? 500 : 0)
    }
  })

  test('secureMinHold() sends nothing without a minimum hold, or if the store already keeps the key that long', () => {
    const plain = hold().lease
    plain.beginUse()
    assert.equal(plain.secureMinHold(9000), undefined)
    assert.equal(hold({ minHoldMs: 5000 }).lease.secureMinHold(1010), undefined)
    assert.equal(hold({ minHoldMs: 500, lockDelayMs: 100 }).lease.secureMinHold(1588), undefined)
  })

  test('otherwise it renews with a lock delay that covers the hold, and is never shorter than usual', async () => {
    for (const [options, from, lockDelayMs] of [
      [{ minHoldMs: 5000 }, 1011, 4000],
      [{ minHoldMs: 500, lockDelayMs: 100 }, 1589, 100],
    ]) {
      const { lease, renewals, warnings } = hold(options)
      const result = outcomeOf(lease.secureMinHold(from))
      assert.deepEqual(renewals[0].ref, { ...HELD, lockDelayMs })
      await renewals[0].reply(RENEWED)
      assert.deepEqual(['value' in result, lease.isHeld, warnings], [true, true, []])
    }
  })

  test('if the store refuses that renewal, the lease ends', async () => {
    const { lease, renewals } = hold({ minHoldMs: 5000 })
    void lease.secureMinHold(1500)
    await renewals[0].reply(REVOKED)
    assert.equal(lease.lost.reason, 'revoked')
  })

  test('if that renewal fails twice, there is a warning, and the lease is still held', async () => {
    const { lease, renewals, warnings, env } = hold({ minHoldMs: 5000 })
    await env.runUntil(lease.secureMinHold(1500))
    assert.deepEqual([renewals.length, warnings, lease.isHeld], [2, ['HOLDFAST_MIN_HOLD'], true])
  })

  test('I4: after a release, that renewal is neither sent nor retried, and there is no warning', async () => {
    const { lease, renewals, warnings, env } = hold({ minHoldMs: 5000 })
    const first = lease.secureMinHold(1500)
    void lease.release()
    await env.runUntil(Promise.all([first, lease.secureMinHold(1500)]))
    assert.deepEqual([renewals.length, warnings], [1, []])
  })
})

describe('records', () => {
  const RECORD = { value: 'done' }
  const OPERATIONS = [
    { method: 'readRecord', start: (lease) => lease.readRecord(), success: { kind: 'read', values: ['a'] } },
    { method: 'writeRecord', start: (lease) => lease.writeRecord(RECORD), success: { kind: 'written' } },
  ]

  test('a read names the grant, and resolves with the values', async () => {
    const { lease, calls } = hold()
    const result = outcomeOf(lease.readRecord())
    const [call] = calls.readRecord
    assert.deepEqual([call.ref, call.options.sinceGrantTo, call.options.timeoutMs], [HELD, 'owner', 200])
    await call.reply({ kind: 'read', values: ['a'] })
    assert.deepEqual(result, { value: ['a'] })
  })

  test('a write names the grant and the record, and resolves once the store has confirmed it', async () => {
    const { lease, calls } = hold()
    const result = outcomeOf(lease.writeRecord(RECORD))
    assert.deepEqual(calls.writeRecord[0].args.slice(0, 2), [HELD, RECORD])
    await calls.writeRecord[0].reply({ kind: 'written' })
    assert.deepEqual(result, { value: undefined })
  })

  test('I2: an operation fails if the lease has expired when the store confirms it', async () => {
    for (const { method, start, success } of OPERATIONS) {
      const { lease, calls, clock } = hold()
      const result = outcomeOf(start(lease))
      clock.block(978)
      await calls[method][0].reply(success)
      assert.equal(result.error?.reason, 'expired')
    }
  })

  test('I4: after a release, an operation is neither retried nor sent', async () => {
    for (const { method, start } of OPERATIONS) {
      const { lease, calls, advanceTo } = hold()
      const first = outcomeOf(start(lease))
      void lease.release()
      const second = outcomeOf(start(lease))
      await advanceTo(1300)
      assert.deepEqual([first.error.code, second.error.code], ['ERR_LEASE_UNAVAILABLE', 'ERR_LEASE_LOST'])
      assert.equal(calls[method].length, 1)
    }
  })

  test('if the store refuses an operation, the lease ends', async () => {
    const { lease, calls } = hold()
    const result = outcomeOf(lease.readRecord())
    await calls.readRecord[0].reply(REVOKED)
    assert.deepEqual([result.error.reason, lease.isHeld], ['revoked', false])
  })

  test('a failed operation is tried three times, unless the caller forbids retries', async () => {
    const { lease, calls, env } = hold()
    const results = [lease.readRecord(), lease.writeRecord(RECORD, 0)]
    await env.runUntil(Promise.all(results.map((result) => assert.rejects(result, { code: 'ERR_LEASE_UNAVAILABLE' }))))
    assert.deepEqual([calls.readRecord.length, calls.writeRecord.length], [3, 1])
  })

  test('I8: an invalid response is a failure', async () => {
    for (const { method, start } of OPERATIONS) {
      const { lease, calls } = hold()
      const result = outcomeOf(start(lease))
      await calls[method][0].reply(undefined)
      assert.match(result.error.message, new RegExp(`invalid response to ${method}`))
      assert.equal(lease.isHeld, true)
    }
  })

  test('a store without records is reported as unsupported', async () => {
    const { lease } = hold({ store: { readRecord: undefined, writeRecord: undefined } })
    for (const { start } of OPERATIONS) await assert.rejects(start(lease), { code: 'ERR_LEASE_UNSUPPORTED' })
  })
})

describe('detach()', () => {
  test('I12: it makes the lease outlive the process, ends it here without a release, and returns a token', async () => {
    const { lease, calls, registry, events, clock } = hold({ heartbeat: true })
    const token = outcomeOf(lease.detach())
    assert.equal(calls.renew[0].ref.life, 'outlives-process')
    await calls.renew[0].reply(RENEWED)
    assert.equal(lease.isHeld, false)
    await calls.detach[0].reply('state')
    const { fenceFloor, ...fields } = HELD
    assert.deepEqual(decodeToken(token.value), { ...fields, state: 'state' })
    assert.equal(await lease.release(), 'released')
    assert.deepEqual([calls.release, registry.leases.size, clock.pendingTimers], [[], 0, 0])
    assert.equal(events.at(-1).outcome, 'released')
  })

  test('it waits for a renewal in flight before the store forgets the lease', async () => {
    const { lease, calls } = hold()
    void lease.detach()
    outcomeOf(lease.renew())
    await calls.renew[0].reply(RENEWED)
    assert.deepEqual([calls.renew.length, calls.detach.length], [2, 0])
    await calls.renew[1].reply(RENEWED)
    assert.equal(calls.detach.length, 1)
  })

  test('if no token can be made, it releases the lease and then rejects', async () => {
    const { lease, calls } = hold()
    const token = outcomeOf(lease.detach())
    await calls.renew[0].reply(RENEWED)
    await calls.detach[0].fail(RESET)
    assert.deepEqual(token, {})
    await calls.release[0].reply(RELEASED)
    assert.equal(token.error.cause, RESET)
  })

  test('I4: whenever a release begins, the lease is either released or detached, never both', async () => {
    for (let ticks = 0; ticks < 12; ticks++) {
      const { lease, calls, env } = hold({ store: { renew: async () => RENEWED, detach: undefined } })
      const token = outcomeOf(lease.detach())
      for (let tick = 0; tick < ticks; tick++) await null
      void lease.release()
      await env.advance(0)
      assert.equal(calls.release.length, token.value ? 0 : 1, `after ${ticks} microtasks`)
    }
  })

  test('it refuses a lease with a minimum hold, which stays held', async () => {
    const { lease, renewals } = hold({ minHoldMs: 500 })
    const result = lease.detach()
    assert.deepEqual(renewals, [])
    await assert.rejects(result, RangeError)
    assert.equal(lease.isHeld, true)
  })
})

describe('the watch', () => {
  const REPLAYS = { heartbeat: true, store: { tuning: { replaysHints: true } } }

  test('I12: a hint causes a renewal, and a loss closes the watch', async () => {
    const { watches, renewals, advanceTo } = hold({ heartbeat: true })
    assert.deepEqual(watches[0].ref, HELD)
    watches[0].hint()
    await advanceTo(1010)
    await renewals[0].reply(REVOKED)
    assert.equal(watches[0].isOpen, false)
  })

  test('a lease without a heartbeat has none', () => {
    assert.deepEqual(hold().watches, [])
  })

  test('within 40 ms of another grant, it starts 40 ms late, or up to 10 ms sooner to share a timer', async () => {
    const { watches, add, advanceTo } = hold(REPLAYS)
    for (const time of [1020, 1030, 1031]) {
      await advanceTo(time)
      add()
    }
    for (const [time, count] of [
      [1059, 1],
      [1060, 3],
      [1071, 4],
    ]) {
      await advanceTo(time)
      assert.equal(watches.length, count, `at ${time}`)
    }
    add()
    assert.equal(watches.length, 5)
  })

  test('I12: a lease that is released before its watch starts never has one', async () => {
    const { watches, add, advanceTo } = hold(REPLAYS)
    void add().lease.release()
    await advanceTo(1100)
    assert.equal(watches.length, 1)
  })

  test('it starts at once if the store does not replay the hints that it would miss', () => {
    const { watches, add } = hold({ heartbeat: true })
    add()
    assert.equal(watches.length, 2)
  })
})

describe('a heartbeat on another thread', () => {
  function holdWithThread(options = {}) {
    const told = []
    const tell = (name) => (value) => void told.push([name, value])
    const renewer = {
      deadline: 1988,
      remainingMs: () => 123,
      checkExpiry() {},
      waitForRenewal: () => null,
      ...Object.fromEntries(['setMaxHold', 'endWith', 'stop', 'dispose'].map((name) => [name, tell(name)])),
    }
    return { ...hold({ ...options, shared: { remoteHeartbeat: { createRenewer: () => renewer } } }), told }
  }

  test('I21: the thread decides how much time remains, and watches the lease itself', () => {
    const { lease, watches, events } = holdWithThread({ heartbeat: true })
    assert.deepEqual([lease.remainingMs(), watches], [123, []])
    lease.onAtRisk(RESET, 456)
    assert.equal(events.at(-1).remainingMs, 456)
  })

  test('if the thread supplies no renewer, renew() sends its own request', () => {
    const { lease, renewals } = hold({ shared: { remoteHeartbeat: {} } })
    void lease.renew()
    assert.equal(renewals.length, 1)
  })

  test('it is told of the maximum hold, if there is one, and of the group', () => {
    const limited = holdWithThread({ maxHoldMs: 500 })
    const unlimited = holdWithThread()
    for (const { lease } of [limited, unlimited, hold()]) {
      lease.liftMaxHold()
      lease.endWith('group')
    }
    assert.deepEqual(limited.told.flat(), ['setMaxHold', 1500, 'setMaxHold', undefined, 'endWith', 'group'])
    assert.deepEqual(unlimited.told.flat(), ['endWith', 'group'])
  })

  test('I12: it is stopped when the release begins, and disposed of when the release ends', async () => {
    const { lease, releases, told } = holdWithThread()
    void lease.release()
    assert.deepEqual(told.flat(), ['stop', undefined])
    await releases[0].reply(RELEASED)
    assert.deepEqual(told.flat(), ['stop', undefined, 'dispose', undefined])
  })
})

describe('diagnostics', () => {
  function holdTraced(options = {}) {
    const log = []
    const startHold = (key, store, { fence }) => {
      log.push(`start ${key.name} ${store} ${fence}`)
      return {
        atRisk: ({ message }) => log.push(message),
        lost: ({ reason }) => log.push(reason),
        end: (outcome) => log.push(`end ${outcome}`),
      }
    }
    return { ...hold({ ...options, shared: { tracer: { startHold } } }), log }
  }

  function holdMonitored() {
    const log = []
    const ttlMonitor = {
      checkPauses: (_options, ttlMs, since) => log.push(`pauses since ${since} of ${ttlMs}`),
      checkLatency: (_options, ttlMs, latencyMs, now) => log.push(`latency ${latencyMs} of ${ttlMs} at ${now}`),
      pauseBeforeExpiry: () => 700,
    }
    return { ...hold({ shared: { ttlMonitor } }), log }
  }

  test('without an observer, each event still reaches its diagnostics channel', async (t) => {
    const types = ['acquired', 'renewed', 'at-risk', 'lost', 'released']
    const seen = []
    const listener = ({ type }) => seen.push(type)
    for (const type of types) {
      subscribe(`holdfast:${type}`, listener)
      t.after(() => unsubscribe(`holdfast:${type}`, listener))
    }
    const { lease, renewals, release } = hold({ observers: new Set() })
    outcomeOf(Promise.all([lease.renew(), lease.renew()]))
    await renewals[0].reply(RENEWED)
    await renewals[1].fail(RESET)
    await release(ABSENT)
    assert.deepEqual(seen, types)
  })

  test('the trace gets each failed renewal, the loss and one end', async () => {
    const { lease, renewals, releases, log } = holdTraced()
    outcomeOf(lease.renew())
    await renewals[0].fail(RESET)
    lease.end('revoked')
    lease.releaseInBackground()
    await releases[0].reply(RELEASED)
    assert.deepEqual(log, ['start k scripted 7', 'connection reset', 'revoked', 'end lost'])
  })

  test('the trace gets a loss that only the release finds', async () => {
    const { release, log } = holdTraced()
    await release(ABSENT)
    assert.deepEqual(log.slice(1), ['missing', 'end lost'])
  })

  test('a part of a read or write lease has no trace of its own', () => {
    const { lease, log } = holdTraced({ observers: new PartObservers() })
    assert.deepEqual([lease.isPart, log], [true, []])
  })

  test('each renewal checks its latency, and the pauses since the previous one was sent', async () => {
    const { lease, renewals, release, log, advanceTo } = holdMonitored()
    void lease.renew()
    await advanceTo(1200)
    await renewals[0].reply(RENEWED)
    await release()
    assert.deepEqual(log, ['pauses since 1000 of 1000', 'latency 190 of 1000 at 1200', 'pauses since 1010 of 1000'])
  })

  test('a lease that was too short for a measurable pause checks none', async () => {
    const { release, log, advanceTo } = holdMonitored()
    await advanceTo(1199)
    await release()
    assert.deepEqual(log, [])
  })

  test('a pause can explain an expiry, but no other loss', async () => {
    const [expired, revoked] = [holdMonitored(), holdMonitored()]
    await expired.advanceTo(1988)
    revoked.lease.end('revoked')
    assert.deepEqual([expired.lease.lost.blockedMs, revoked.lease.lost.blockedMs], [700, undefined])
  })
})

describe('running work under the lease', () => {
  /** The ways in which a lease can be lost while its work runs, with the response to the release that follows. */
  const LOSSES = {
    revoked: [({ lease }) => lease.end('revoked'), RELEASED],
    expired: [({ clock }) => clock.block(978), RELEASED],
    missing: [() => {}, ABSENT],
  }

  async function runAndLose([lose, response], finish) {
    const here = hold()
    const result = outcomeOf(
      runWithLease(new CallGate(), here.lease, () => {
        lose(here)
        return finish()
      }),
    )
    await here.env.advance(0)
    await here.releases[0].reply(response)
    return result
  }

  test('I13: work that returns after a loss is not reported as a success', async () => {
    for (const [reason, loss] of Object.entries(LOSSES)) {
      const { error } = await runAndLose(loss, () => 'result')
      assert.deepEqual([error?.code, error?.reason, error?.result], ['ERR_LEASE_LOST', reason, 'result'])
    }
  })

  test("I13: a loss never replaces the work's own error", async () => {
    for (const [reason, loss] of Object.entries(LOSSES)) {
      const thrown = new Error('the work failed')
      const { error } = await runAndLose(loss, () => Promise.reject(thrown))
      assert.equal(error, thrown)
      assert.equal(error.releaseError.reason, reason)
    }
  })
})
