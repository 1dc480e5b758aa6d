/**
 * The rules of one acquire attempt: which requests it sends, which response decides its result, and when the owner
 * token must be released. The test answers each request by hand. `attempt-interleavings.test.ts` tries every order.
 */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Attempt, Owner } from '../../../src/core/attempt.js'
import { Dispatcher } from '../../../src/core/dispatcher.js'
import { CallTimeoutError } from '../../../src/core/store-errors.js'
import { StoreError, StoreUnsafeError } from '../../../src/errors.js'
import { deferred } from '../../../src/util/async.js'
import { VirtualClock } from '../../../src/verification/simulation/clock.js'
import { Scheduler } from '../../../src/verification/simulation/scheduler.js'
import { plainClaim } from '../../support/core/claims.js'

const CALL_MS = 50
const GRANTED = { kind: 'granted', fence: 7n, ttlMs: 1000 }
const HELD = { kind: 'held', queued: false }
const QUEUED = { kind: 'held', queued: true }
const NOT_READY = { kind: 'not-ready', why: 'restarted', retryAfterMs: 5 }
const NOT_EXECUTED = new StoreError('refused', 'none')
const UNKNOWN = new StoreError('reset', 'unknown')
const RELEASED = new StoreError('no majority', 'released')

const response = (sentAt, outcome) => ({ kind: 'response', sentAt, outcome })
const failure = (error, needsRelease) => ({ kind: 'unavailable', error, needsRelease })

/** Creates an attempt. Each lane has room for one call, and `onRequest` runs inside the store's `acquire`. */
function prepare({ budgetMs = 10_000, timeoutMs = CALL_MS, claim: overrides = {}, onRequest = () => {} } = {}) {
  const scheduler = new Scheduler()
  const clock = new VirtualClock(scheduler)
  const requests = []
  const acquire = (claim, call) => {
    const { promise, resolve, reject } = deferred()
    requests.push({ sentAt: clock.now(), claim, call, resolve, reject })
    onRequest(requests.length)
    return promise
  }
  const dispatcher = new Dispatcher({ acquire, tuning: { maxCalls: 1 } }, clock)
  const claim = plainClaim('token', overrides)
  const owner = new Owner(claim.key, claim.owner)
  const heard = { sent: [], results: [], lateGrants: [], lateReleases: [], overloads: 0 }
  const attempt = new Attempt(dispatcher, claim, owner, {
    remainingWaitMs: (now) => 5000 - now,
    onAttemptSent(sentAt) {
      heard.sent.push(sentAt)
      return budgetMs
    },
    onAttemptEnded: (result) => heard.results.push(result),
    onLateGrant: (late) => heard.lateGrants.push(late),
    onLateRelease: (error) => heard.lateReleases.push(error),
    onOverload: () => heard.overloads++,
  })
  return {
    attempt,
    claim,
    clock,
    dispatcher,
    heard,
    owner,
    requests,
    sendTimes: () => requests.map(({ sentAt }) => sentAt),
    isCancelled: () => requests[0].call.signal.aborted,
    advance: (ms) => scheduler.advance(ms),
    submit: () => attempt.submit(dispatcher.acquisitions, timeoutMs, clock.now()),
    /** Fills a lane with a call that never gets a response. */
    occupy(lane, ms) {
      const request = { keepAlive: false, send: () => new Promise(() => {}), onError() {} }
      return dispatcher.submit(dispatcher[lane], request, ms, clock.now())
    },
    /** Answers a request, with a rejection if `reply` is an error. */
    answer(index, reply) {
      requests[index][reply instanceof Error ? 'reject' : 'resolve'](reply)
      return scheduler.advance(0)
    },
  }
}

function start(options) {
  const run = prepare(options)
  run.submit()
  return run
}

/** Returns an attempt whose first request has timed out, so that both requests are pending. */
async function startRetry(options) {
  const run = start(options)
  await run.advance(CALL_MS)
  assert.deepEqual(run.sendTimes(), [0, CALL_MS])
  return run
}

describe('the owner token', () => {
  test('a new token refers to its claim, is usable and needs no release', () => {
    const { owner, claim } = prepare()
    assert.deepEqual([owner.key, owner.owner, owner.retired, owner.needsRelease], [claim.key, 'token', false, false])
  })

  test('a store cannot take the token for a holder, because it never has a property named "fence"', async () => {
    const run = start()
    await run.answer(0, GRANTED)
    assert.equal('fence' in run.owner, false)
  })
})

describe('the first request', () => {
  test('the store receives the claim, the call timeout and what is left of the wait', async () => {
    const run = prepare()
    await run.advance(20)
    run.submit()
    const [{ claim, call }] = run.requests
    assert.equal(claim, run.claim)
    assert.deepEqual([call.timeoutMs, call.waitMs, run.heard.sent], [CALL_MS, 4980, [20]])
    assert.equal(run.clock.keptAliveBy, 1, 'the process must keep running until the response')
  })

  test('its response is the result, and leaves no timer and nothing to release or cancel', async () => {
    for (const outcome of [GRANTED, HELD, QUEUED, NOT_READY]) {
      const run = start()
      await run.advance(10)
      await run.answer(0, outcome)
      assert.deepEqual([run.heard.results, run.sendTimes()], [[response(0, outcome)], [0]])
      assert.deepEqual([run.clock.pendingTimers, run.owner.needsRelease, run.isCancelled()], [0, false, false])
    }
  })

  test('a request that waits for room counts from when it is sent', async () => {
    const run = prepare()
    const other = run.occupy('acquisitions', 1000)
    run.submit()
    await run.advance(200)
    assert.deepEqual([run.attempt.wasSent, run.attempt.hasProgress, run.heard.sent], [false, false, []])
    run.dispatcher.abandon(other)
    await run.advance(10)
    assert.equal(run.attempt.wasSent, true)
    await run.answer(0, GRANTED)
    assert.deepEqual([run.heard.sent, run.heard.results], [[200], [response(200, GRANTED)]])
  })

  test('a store that reports progress gets twice the timeout before the retry', async () => {
    const run = start()
    run.requests[0].call.reportProgress()
    await run.advance(2 * CALL_MS)
    assert.deepEqual(run.sendTimes(), [0, 2 * CALL_MS])
  })

  test('the listener hears of an overload that keeps the request in the queue', async () => {
    const run = prepare()
    run.dispatcher.setRemoteBacklog(true)
    run.submit()
    await run.advance(10_000)
    run.dispatcher.setRemoteBacklog(true)
    await run.advance(0)
    assert.deepEqual([run.heard.overloads, run.requests], [1, []])
  })

  test('after a release, the releasing caller continues before the result is reported, and otherwise not', async () => {
    for (const followsRelease of [true, false]) {
      const run = prepare()
      if (followsRelease) run.attempt.followsRelease = true
      run.submit()
      await run.advance(0)
      run.requests[0].resolve(GRANTED)
      for (let step = 0; step < 20; step++) await Promise.resolve()
      assert.equal(run.heard.results.length, followsRelease ? 0 : 1)
      await run.advance(0)
      assert.deepEqual(run.heard.results, [response(0, GRANTED)])
    }
  })
})

describe('failures', () => {
  test('a request that was certainly not executed is neither retried nor released', async () => {
    for (const error of [NOT_EXECUTED, new StoreUnsafeError('eviction')]) {
      const run = start()
      await run.answer(0, error)
      assert.deepEqual([run.heard.results, run.sendTimes()], [[failure(error, false)], [0]])
      assert.deepEqual([run.owner.needsRelease, run.isCancelled(), run.clock.pendingTimers], [false, false, 0])
    }
  })

  test('a request that fails in the queue needs no release, whatever the error says', async () => {
    const run = prepare()
    run.occupy('acquisitions', CALL_MS)
    run.submit()
    await run.advance(1000)
    const [{ error }] = run.heard.results
    assert.equal(error.effect, 'unknown')
    assert.deepEqual([run.heard.results, run.requests, run.owner.needsRelease], [[failure(error, false)], [], false])
  })

  test('I8: two requests with unknown outcomes yield no lease, and the token must be released', async () => {
    const run = start()
    const last = new StoreError('reset again', 'unknown')
    await run.answer(0, UNKNOWN)
    await run.answer(1, last)
    await run.advance(1000)
    assert.deepEqual([run.heard.results, run.sendTimes()], [[failure(last, true)], [0, 0]])
    assert.equal(run.owner.needsRelease, true)
  })

  test('I8: a store that throws synchronously has failed with an unknown outcome', async () => {
    const bug = new TypeError('a bug in the store')
    const run = start({
      onRequest(count) {
        if (count <= 2) throw bug
      },
    })
    await run.advance(0)
    assert.deepEqual([run.heard.results, run.sendTimes()], [[failure(bug, true)], [0, 0]])
  })

  test('I8: an invalid response yields no lease, and its outcome is unknown', async () => {
    const invalid = [undefined, { ...GRANTED, kind: 'ok' }, { ...GRANTED, fence: 7 }, { ...GRANTED, ttlMs: Infinity }]
    for (const reply of invalid) {
      const run = start()
      await run.answer(0, reply)
      await run.answer(1, reply)
      const [{ error }] = run.heard.results
      assert.match(error.message, /invalid response to acquire/)
      assert.deepEqual([run.heard.results, run.clock.pendingTimers], [[failure(error, true)], 0])
    }
  })

  test('I4: a token that the store has released is not sent again, and must be released once more', async () => {
    const run = start()
    await run.answer(0, RELEASED)
    await run.advance(1000)
    assert.deepEqual([run.heard.results, run.sendTimes()], [[failure(RELEASED, true)], [0]])
    assert.deepEqual([run.owner.needsRelease, run.heard.lateReleases], [true, []])
  })

  test('I4: a failed attempt cancels its pending requests, since the token is about to be released', async () => {
    const run = await startRetry()
    assert.equal(run.isCancelled(), false)
    await run.answer(1, UNKNOWN)
    assert.equal(run.isCancelled(), true)
  })

  test('fail() ends the attempt at once, and a grant that follows is not accepted', async () => {
    const run = start()
    run.attempt.fail(RELEASED)
    assert.deepEqual([run.owner.needsRelease, run.isCancelled()], [true, true])
    await run.answer(0, GRANTED)
    assert.deepEqual(run.heard.results, [failure(RELEASED, true)])
  })
})

describe('the retry', () => {
  test('an unknown outcome is retried at once with the same claim, as part of the same attempt', async () => {
    for (const error of [UNKNOWN, new TypeError('a bug in the store')]) {
      const run = start()
      await run.advance(10)
      await run.answer(0, error)
      assert.deepEqual([run.sendTimes(), run.heard.sent, run.heard.results], [[0, 10], [0], []])
      assert.equal(run.requests[1].claim, run.claim)
      await run.answer(1, GRANTED)
      assert.deepEqual(run.heard.results, [response(10, GRANTED)])
    }
  })

  test('the retry does not wait behind other acquisitions', async () => {
    const run = start()
    run.occupy('acquisitions', 1000)
    await run.advance(CALL_MS)
    assert.deepEqual(run.sendTimes(), [0, CALL_MS])
  })

  test('I8: a refusal of the retry does not show that the first request had no effect', async () => {
    for (const [reply, result] of [
      [HELD, response(CALL_MS, HELD)],
      [NOT_EXECUTED, failure(NOT_EXECUTED, true)],
    ]) {
      const run = await startRetry()
      await run.answer(1, reply)
      assert.deepEqual([run.heard.results, run.owner.needsRelease], [[result], true])
    }
  })

  test('I1: a late grant for the first request counts from when that request was sent', async () => {
    const run = await startRetry()
    await run.advance(30)
    await run.answer(0, GRANTED)
    assert.deepEqual([run.heard.results, run.clock.keptAliveBy], [[response(0, GRANTED)], 0])
  })

  test('a retry that is still queued is dropped when the first request is granted', async () => {
    const run = start()
    run.occupy('others', 1000)
    await run.advance(CALL_MS)
    await run.answer(0, GRANTED)
    await run.advance(2000)
    assert.deepEqual([run.heard.results, run.sendTimes()], [[response(0, GRANTED)], [0]])
  })

  test('any other late reply to the first request leaves the decision to the retry', async () => {
    for (const reply of [HELD, QUEUED, NOT_READY, NOT_EXECUTED, UNKNOWN]) {
      const run = await startRetry()
      await run.answer(0, reply)
      await run.answer(1, GRANTED)
      assert.deepEqual(run.heard.results, [response(CALL_MS, GRANTED)])
      assert.deepEqual([run.heard.lateGrants, run.heard.lateReleases, run.clock.pendingTimers], [[], [], 0])
    }
  })
})

describe('the time limit', () => {
  /** Asserts that the attempt times out after exactly `ms` more, and returns its error. */
  async function timesOutAfter(run, ms) {
    await run.advance(ms - 1)
    assert.deepEqual(run.heard.results, [])
    await run.advance(1)
    const [{ error }] = run.heard.results
    assert.ok(error instanceof CallTimeoutError)
    assert.deepEqual(run.heard.results, [failure(error, true)])
    return error
  }

  test('a limit below the call timeout shortens the request, and leaves no time for a retry', async () => {
    const run = start({ budgetMs: 30 })
    await timesOutAfter(run, 30)
    assert.deepEqual(run.sendTimes(), [0])
  })

  test('the retry gets what is left of the limit, and the error names the full timeout', async () => {
    const error = await timesOutAfter(await startRetry({ budgetMs: 70 }), 20)
    assert.equal(error.ms, CALL_MS)
  })

  test('a request that is rejected uses up only the time that it took', async () => {
    const run = prepare({ budgetMs: 55 })
    await run.advance(100)
    run.submit()
    await run.advance(10)
    await run.answer(0, UNKNOWN)
    await timesOutAfter(run, 45)
  })

  test('a shared timeout that fires early still uses up the whole limit', async () => {
    const run = prepare({ budgetMs: 1000, timeoutMs: 1000 })
    run.dispatcher.submit(
      run.dispatcher.renewals,
      { keepAlive: true, send: () => new Promise(() => {}), onError() {} },
      1000,
      0,
    )
    await run.advance(5)
    run.submit()
    await timesOutAfter(run, 995)
    assert.deepEqual(run.sendTimes(), [5])
  })

  test('a retry that is rejected reports its own error rather than the earlier timeout', async () => {
    const run = await startRetry()
    await run.answer(1, UNKNOWN)
    assert.deepEqual(run.heard.results, [failure(UNKNOWN, true)])
  })
})

describe('cancellation', () => {
  test('a request that is cancelled in the queue is never sent, and needs no release', async () => {
    const run = prepare()
    run.occupy('acquisitions', 10)
    run.submit()
    run.attempt.cancel()
    await run.advance(1000)
    assert.deepEqual([run.requests, run.heard.results, run.owner.needsRelease], [[], [], false])
  })

  test('an attempt can be cancelled before it is submitted', () => {
    const run = prepare()
    run.attempt.cancel()
    assert.deepEqual([run.owner.needsRelease, run.clock.pendingTimers], [false, 0])
  })

  test('I4: a request that was sent is cancelled and never retried, and its token must be released', async () => {
    const run = start()
    run.attempt.cancel()
    assert.deepEqual([run.isCancelled(), run.owner.needsRelease, run.clock.keptAliveBy], [true, true, 0])
    await run.answer(0, UNKNOWN)
    assert.deepEqual([run.sendTimes(), run.heard.results, run.clock.pendingTimers], [[0], [], 0])
  })

  test('a cancellation from within the store call frees the lane and starts no timeout', () => {
    const run = prepare({ onRequest: () => run.attempt.cancel() })
    run.submit()
    assert.deepEqual([run.isCancelled(), run.clock.keptAliveBy], [true, 0])
    assert.equal(run.occupy('acquisitions', 10).state, 'sent')
  })
})

describe('replies after the attempt has ended', () => {
  /** Returns an attempt whose caller has given up, and has released and retired the token. */
  function giveUp() {
    const run = start()
    run.attempt.cancel()
    Object.assign(run.owner, { retired: true, needsRelease: false })
    return run
  }

  test('I11: a grant or queue entry that arrives after the caller gave up is released', async () => {
    for (const outcome of [GRANTED, { ...GRANTED, fence: 0n }, QUEUED]) {
      const run = giveUp()
      await run.answer(0, outcome)
      assert.deepEqual([run.heard.lateGrants, run.owner.needsRelease, run.heard.results], [[run.owner], true, []])
    }
  })

  test('a refusal or an error leaves nothing to release', async () => {
    for (const reply of [HELD, NOT_READY, { ...NOT_READY, queued: true }, UNKNOWN, RELEASED]) {
      const run = giveUp()
      await run.answer(0, reply)
      const { lateGrants, lateReleases, results } = run.heard
      assert.deepEqual([lateGrants, lateReleases, results, run.owner.needsRelease], [[], [], [], false])
    }
  })

  test('I4: a late grant for a token that is still in use is released only when the token is retired', async () => {
    const run = await startRetry()
    await run.answer(1, QUEUED)
    run.owner.needsRelease = false
    await run.answer(0, GRANTED)
    assert.deepEqual([run.heard.results, run.heard.lateGrants], [[response(CALL_MS, QUEUED)], []])
    assert.equal(run.owner.needsRelease, true)
  })

  /** Returns whether a late reply to the first request is released, after the retry's grant was used and released. */
  async function isReleasedAgain(accepted, late) {
    const run = await startRetry()
    await run.answer(1, accepted)
    run.owner.retired = true
    await run.answer(0, late)
    assert.deepEqual(run.heard.results, [response(CALL_MS, accepted)])
    return run.heard.lateGrants.length > 0
  }

  test("a copy of the accepted grant is not released, since that could overtake the lease's own release", async () => {
    assert.equal(await isReleasedAgain(GRANTED, { ...GRANTED }), false)
  })

  test('I11: a second grant is released if its fencing token differs, or if the store has no tokens', async () => {
    assert.equal(await isReleasedAgain(GRANTED, { ...GRANTED, fence: 8n }), true)
    assert.equal(await isReleasedAgain({ ...GRANTED, fence: 0n }, { ...GRANTED, fence: 0n }), true)
  })

  test('I11: a refusal that carries a fencing token is not mistaken for an accepted grant', async () => {
    assert.equal(await isReleasedAgain({ ...HELD, fence: GRANTED.fence }, GRANTED), true)
  })

  test("I4: the listener hears if the first request released the token, even after the retry's grant", async () => {
    for (const isGranted of [false, true]) {
      const run = await startRetry()
      if (isGranted) await run.answer(1, GRANTED)
      await run.answer(0, RELEASED)
      assert.deepEqual(run.heard.lateReleases, [RELEASED])
    }
  })

  test('I11: a pending request is awaited for as long as its lease could last, and then cancelled', async () => {
    const run = await startRetry({ claim: { ttlMs: 1000, lockDelayMs: 200, minHoldMs: 30 } })
    await run.answer(1, HELD)
    await run.advance(1229)
    assert.deepEqual([run.isCancelled(), run.clock.keptAliveBy], [false, 0])
    await run.advance(1)
    assert.equal(run.isCancelled(), true)
  })

  test('that wait ends with the last pending request', async () => {
    const run = await startRetry()
    run.attempt.cancel()
    await run.answer(0, HELD)
    assert.equal(run.clock.pendingTimers, 1)
    await run.answer(1, UNKNOWN)
    assert.equal(run.clock.pendingTimers, 0)
  })
})
