/**
 * Covers src/core/release.ts: what a release sends, when it is retried, and what it reports if the store does not
 * confirm it. The test answers each call of the store by hand.
 */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { Dispatcher } from '../../../src/core/dispatcher.js'
import { LocalKey } from '../../../src/core/local-key.js'
import { Release } from '../../../src/core/release.js'
import { StoreError } from '../../../src/errors.js'
import { PRESUMED_RELEASED } from '../../../src/util/presumed-release.js'
import { ABSENT, KEY, outcomeOf, RELEASED, scriptedStore } from '../../support/core/scripted-store.js'

const REF = { key: KEY, owner: 'owner' }
const REFUSED = new StoreError('connection refused', 'none')
const RESET = new StoreError('connection reset', 'unknown')

/** Creates a release at time 1000, with a call timeout of 200 ms. `add` creates another one on the same store. */
function prepare({ keepUntil = 1000, tuning = {} } = {}) {
  const script = scriptedStore({ tuning })
  const { clock } = script
  const dispatcher = new Dispatcher(script.store, clock)
  clock.block(1000)
  const add = (callTimeoutMs = 200) => {
    const results = []
    const release = new Release(dispatcher, REF, callTimeoutMs, clock.now(), keepUntil, (result) => {
      results.push(result)
      return `${result.kind} at ${clock.now()}`
    })
    return { release, results, done: outcomeOf(release.done) }
  }
  return { ...script, ...add(), add, releases: script.calls.release }
}

function submit(options = {}) {
  const here = prepare(options)
  here.release.submit(1000)
  return here
}

describe('a release that the store answers', () => {
  test('it names the owner, and resolves with what the listener makes of the response', async () => {
    for (const response of [RELEASED, ABSENT]) {
      const { releases, results, done, clock } = submit()
      assert.equal(releases[0].ref, REF)
      assert.equal(releases[0].options.timeoutMs, 200)
      await releases[0].reply(response)
      assert.deepEqual([results, done], [[response], { value: `${response.kind} at 1000` }])
      assert.equal(clock.pendingTimers, 0)
    }
  })

  test('each request keeps the key locked for the time that remains, rounded up', async () => {
    const { releases, advanceTo } = submit({ keepUntil: 1030.25 })
    await releases[0].fail(REFUSED)
    await advanceTo(1020)
    await releases[1].fail(REFUSED)
    await advanceTo(1060)
    assert.deepEqual(
      releases.map(({ options }) => options.keepMs),
      [31, 11, 0],
    )
  })
})

describe('retries', () => {
  test('each request tells the store if the lease is already lost, and otherwise says nothing', async () => {
    for (const isLost of [true, undefined]) {
      const { release, releases, advanceTo } = prepare()
      if (isLost) release.isAfterLoss = true
      release.submit(1000)
      await releases[0].fail(REFUSED)
      await advanceTo(1020)
      assert.deepEqual(
        releases.map(({ options }) => options.isAfterLoss),
        [isLost, isLost],
      )
    }
  })

  test('I8: the pauses double up to a limit, and after two call timeouts the result is unknown', async () => {
    const { releases, results, done, advanceTo, sent } = submit()
    const times = [1000, 1020, 1060, 1110, 1160, 1210, 1260, 1310, 1360]
    for (const time of times) {
      await advanceTo(time)
      await releases.at(-1).fail(REFUSED)
    }
    assert.deepEqual(sent('release'), times)
    assert.deepEqual(results, [{ kind: 'unknown', error: REFUSED, mayHaveExecuted: false }])
    assert.deepEqual(done, { value: 'unknown at 1360' })
  })

  test('I8: if the store hangs, each call is cancelled at its timeout, and the result is unknown', async () => {
    const { releases, results, done, clock, advanceTo, sent } = submit()
    await advanceTo(1400)
    assert.deepEqual(sent('release'), [1000, 1220])
    assert.ok(releases.every(({ options }) => options.aborted))
    assert.deepEqual(done, { value: 'unknown at 1400' })
    assert.equal(results[0].mayHaveExecuted, true)
    assert.equal(clock.pendingTimers, 0)
  })

  test('I8: an invalid response counts as a failure that may have been executed', async () => {
    for (const response of [undefined, { kind: 'renewed' }]) {
      const { release, releases, results } = submit()
      release.mayRetry = false
      await releases[0].reply(response)
      assert.deepEqual([results[0].kind, results[0].mayHaveExecuted], ['unknown', true])
      assert.match(results[0].error.message, /invalid response to release/)
    }
  })

  test('a call that has failed is not cancelled, and the process stays alive for it and its retry', async () => {
    const { releases, clock } = submit()
    assert.equal(clock.keptAliveBy, 1)
    await releases[0].fail(RESET)
    assert.equal(releases[0].options.aborted, false)
    assert.equal(clock.keptAliveBy, 1)
  })

  test('no retry is made if its pause would use up the remaining time', async () => {
    const { release, releases, done, advanceTo } = prepare()
    await advanceTo(1380)
    release.submit(1380)
    await releases[0].fail(REFUSED)
    assert.deepEqual(done, { value: 'unknown at 1380' })
  })

  test('once a call has timed out, its response or failure is ignored', async () => {
    for (const answerAt of [1210, 1230]) {
      for (const answer of [(call) => call.reply(ABSENT), (call) => call.fail(RESET)]) {
        const { releases, results, advanceTo, sent } = submit()
        await advanceTo(answerAt)
        await answer(releases[0])
        await advanceTo(1390)
        await releases[1].reply(RELEASED)
        assert.deepEqual([results, sent('release')], [[RELEASED], [1000, 1220]])
      }
    }
  })
})

describe('a retry that finds no lease', () => {
  async function resultAfter(errors, response) {
    const { env, releases, results } = submit()
    for (const error of errors) {
      await releases.at(-1).fail(error)
      await env.advance(50)
    }
    await releases.at(-1).reply(response)
    return results[0]
  }

  test('the lease is presumed released if any earlier call may have been executed', async () => {
    assert.equal(await resultAfter([RESET, REFUSED], ABSENT), PRESUMED_RELEASED)
    assert.equal(await resultAfter([RESET], RELEASED), RELEASED)
  })

  test('the lease is absent if no earlier call had an effect', async () => {
    assert.equal(await resultAfter([REFUSED], ABSENT), ABSENT)
  })

  test('a call that failed while it was still queued had no effect', async () => {
    const { release, releases, add, advanceTo } = submit({ tuning: { maxCalls: 1 } })
    release.mayRetry = false
    const queued = add()
    queued.release.submit(1000)
    await advanceTo(1220)
    await releases[1].reply(ABSENT)
    assert.deepEqual(queued.results, [ABSENT])
  })
})

describe('the time limit', () => {
  test('submitAfter() waits for the event, and that wait counts', async () => {
    const { release, done, clock, advanceTo, sent } = prepare()
    release.submitAfter(new Promise((resolve) => clock.timer(300, resolve)))
    await advanceTo(2000)
    assert.deepEqual([sent('release'), done], [[1300], { value: 'unknown at 1400' }])
  })

  test('a release whose time has run out is still sent once', async () => {
    const { release, done, advanceTo, sent } = prepare()
    await advanceTo(1500)
    release.submit(1500)
    await advanceTo(2000)
    assert.deepEqual([sent('release'), done], [[1500], { value: 'unknown at 1501' }])
  })

  test('time in the queue of a store that responds does not count', async () => {
    const { releases, add, advanceTo } = submit({ tuning: { maxCalls: 1 } })
    const queued = add()
    queued.release.submit(1000)
    await advanceTo(1150)
    await releases[0].reply(RELEASED)
    await advanceTo(2000)
    assert.deepEqual(queued.done, { value: 'unknown at 1550' })
  })
})

describe('handing the key to a waiter in this process', () => {
  /** `attempts` has the number of releases that had been sent before each attempt of the waiter. */
  function submitWithWaiter({ isIdle = true, keepUntil = 1000, onRelease = () => {} } = {}) {
    const here = prepare({ keepUntil })
    const attempts = []
    const waiter = { isIdle, attemptNow: () => attempts.push(here.releases.length) }
    const { release } = here.store
    here.store.release = (...args) => {
      onRelease(waiter)
      return release(...args)
    }
    here.release.localKey = new LocalKey('k', 1)
    here.release.localKey.addSuccessor(waiter)
    here.release.submit(1000)
    return { ...here, attempts, announced: () => here.releases.map(({ options }) => options.hasSuccessor ?? false) }
  }

  test("the waiter's attempt directly follows the first request, which announces it, and no retry", async () => {
    const { releases, attempts, announced, advanceTo } = submitWithWaiter()
    assert.deepEqual(attempts, [1])
    await releases[0].fail(REFUSED)
    await advanceTo(1020)
    assert.deepEqual([attempts, announced()], [[1], [true, false]])
  })

  test('there is no handover if the waiter is busy, or if the key stays locked', () => {
    for (const options of [{ isIdle: false }, { keepUntil: 1001 }]) {
      const { attempts, announced } = submitWithWaiter(options)
      assert.deepEqual([attempts, announced()], [[], [false]])
    }
  })

  test('a waiter that the store wakes during the release makes no second attempt', () => {
    const { attempts } = submitWithWaiter({ onRelease: (waiter) => Object.assign(waiter, { isIdle: false }) })
    assert.deepEqual(attempts, [])
  })
})

describe('a release that finds no lease around its deadline', () => {
  for (const [name, isRetry, deadline, response, expected] of [
    ['a retry that is answered at the deadline is presumed', true, 1100, ABSENT, PRESUMED_RELEASED],
    ['a late retry that finds the lease is confirmed', true, 1100, RELEASED, RELEASED],
    ['I13: a retry that is answered before the deadline shows a loss', true, 1101, ABSENT, ABSENT],
    ['I13: a first call shows a loss, however late its response is read', false, 1050, ABSENT, ABSENT],
  ])
    test(name, async () => {
      const { release, releases, results, advanceTo } = submit()
      release.validity = { deadline }
      if (isRetry) await releases[0].fail(REFUSED)
      await advanceTo(1100)
      await releases.at(-1).reply(response)
      assert.deepEqual(results, [expected])
    })
})
