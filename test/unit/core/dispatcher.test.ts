/**
 * The rules by which calls reach a store: the limit and order of each lane, timeouts, a backlog behind a silent store,
 * overload, yielding to the event loop, and a store that has to wake up. The test answers each call by hand.
 */
import assert from 'node:assert/strict'
import { AsyncLocalStorage } from 'node:async_hooks'
import { describe, test } from 'node:test'
import { Dispatcher, dispatcherFor } from '../../../src/core/dispatcher.js'
import { CallTimeoutError } from '../../../src/core/store-errors.js'
import { deferred } from '../../../src/util/async.js'
import { VirtualClock } from '../../../src/verification/simulation/clock.js'
import { Scheduler } from '../../../src/verification/simulation/scheduler.js'

const LANES = ['renewals', 'releases', 'others', 'acquisitions']
const CALL_MS = 50
const LONG_MS = 1_000_000
const RESET = new Error('reset')

/** Creates a dispatcher. By default, each lane has room for one call. */
function setUp(tuning = { maxCalls: 1, maxRenewals: 1 }, methods = {}) {
  const scheduler = new Scheduler()
  const clock = new VirtualClock(scheduler)
  const dispatcher = new Dispatcher({ tuning, ...methods }, clock)
  const advance = (ms) => scheduler.advance(ms)
  /** The calls that have reached the store, in order. */
  const sent = []
  /** Submits a request, and returns a record of what happens to it. `reply` and `reject` answer it. */
  function submit(lane, timeoutMs = CALL_MS, { onSend, ...overrides } = {}) {
    const { promise, resolve, reject } = deferred()
    const seen = { lane, sentAt: undefined, responses: [], errors: [], failedAt: undefined, failedAs: [] }
    const request = {
      keepAlive: true,
      send(call) {
        seen.sentAt = clock.now()
        sent.push(seen)
        onSend?.(call)
        return promise
      },
      onResponse: (response) => seen.responses.push(response),
      onError(error, call) {
        seen.errors.push(error)
        seen.failedAs.push(call.state)
        seen.failedAt ??= clock.now()
      },
      ...overrides,
    }
    const answer = (settle, value) => {
      settle(value)
      return advance(0)
    }
    seen.reply = (response = 'ok') => answer(resolve, response)
    seen.reject = (error = RESET) => answer(reject, error)
    seen.call = dispatcher.submit(dispatcher[lane], request, timeoutMs, clock.now())
    return seen
  }
  return { dispatcher, clock, sent, submit, advance }
}

const sendTimes = (...calls) => calls.map(({ sentAt }) => sentAt)
const failureTimes = (...calls) => calls.map(({ failedAt }) => failedAt)

describe('results', () => {
  test('a call is sent at once, and its response leaves no timer', async () => {
    const { submit, advance, clock } = setUp()
    await advance(7)
    const first = submit('acquisitions')
    assert.deepEqual([first.sentAt, first.call.sentAt, first.call.state], [7, 7, 'sent'])
    await first.reply('granted')
    assert.deepEqual([first.responses, first.errors, first.call.state], [['granted'], [], 'settled'])
    assert.equal(clock.pendingTimers, 0)
  })

  test('a rejection is passed on, and leaves no timer', async () => {
    const { submit, clock } = setUp()
    const first = submit('others')
    await first.reject()
    assert.deepEqual([first.responses, first.errors, first.failedAs], [[], [RESET], ['settled']])
    assert.equal(clock.pendingTimers, 0)
  })

  test('a store that throws or returns a plain value is reported only after submit() has returned', async () => {
    const { submit, advance } = setUp()
    const throwing = submit('others', CALL_MS, { send: () => assert.fail(RESET) })
    const plain = submit('releases', CALL_MS, { send: () => 'released' })
    assert.deepEqual([throwing.errors, plain.responses], [[], []])
    await advance(0)
    assert.deepEqual([throwing.errors, plain.responses], [[RESET], ['released']])
  })

  test('every response is counted, but that of a release does not show that the store was reached', async () => {
    const { dispatcher, submit } = setUp()
    const progress = () => [dispatcher.responses, dispatcher.wasReached]
    await submit('others').reject()
    assert.deepEqual(progress(), [0, false])
    await submit('releases').reply()
    assert.deepEqual(progress(), [1, false])
    await submit('acquisitions').reply()
    assert.deepEqual(progress(), [2, true])
    await submit('releases').reply()
    assert.deepEqual(progress(), [3, true])
  })

  test("the store is called outside the caller's async context, whether or not the call was queued", async () => {
    const { dispatcher, submit, advance } = setUp()
    const storage = new AsyncLocalStorage()
    const contexts = []
    const onSend = () => contexts.push(storage.getStore())
    storage.run('request', () => {
      const first = submit('others', CALL_MS, { onSend })
      submit('others', CALL_MS, { onSend })
      dispatcher.abandon(first.call)
    })
    await advance(0)
    storage.disable()
    assert.deepEqual(contexts, [undefined, undefined])
  })

  test('all users of one store and one clock share a dispatcher', () => {
    const [store, clock, otherClock] = [{}, setUp().clock, setUp().clock]
    const shared = dispatcherFor(store, clock)
    assert.notEqual(dispatcherFor(store, otherClock), shared)
    assert.notEqual(dispatcherFor({}, clock), shared)
    assert.equal(dispatcherFor(store, clock), shared)
  })
})

describe('lanes', () => {
  test("each lane has its own limit, which comes from the store's tuning", () => {
    const { submit, sent } = setUp({ maxCalls: 2, maxRenewals: 3 })
    for (const lane of LANES.toReversed()) for (let index = 0; index < 5; index++) submit(lane)
    assert.deepEqual(
      LANES.map((lane) => sent.filter((call) => call.lane === lane).length),
      [3, 2, 2, 2],
    )
  })

  test('a store without tuning gets the default limits', () => {
    const { dispatcher, submit } = setUp(null)
    assert.deepEqual(
      LANES.map((lane) => dispatcher[lane].limit),
      [2048, 256, 256, 256],
    )
    assert.equal(submit('acquisitions').sentAt, 0)
  })

  test('queued calls are sent in order as room appears, and a new call does not overtake them', async () => {
    for (const lane of LANES) {
      const { dispatcher, submit, sent, advance } = setUp()
      const [first, second] = [submit(lane), submit(lane)]
      dispatcher.abandon(first.call)
      const third = submit(lane)
      assert.deepEqual(sent, [first])
      await advance(0)
      assert.deepEqual(sent, [first, second])
      await second.reply()
      assert.deepEqual(sent, [first, second, third])
    }
  })

  test('when several lanes have room, renewals go first, then releases, other calls and acquisitions', async () => {
    const { dispatcher, submit, sent, advance } = setUp()
    const inFlight = LANES.toReversed().map((lane) => submit(lane))
    for (const lane of LANES.toReversed()) submit(lane)
    for (const { call } of inFlight) dispatcher.abandon(call)
    await advance(0)
    assert.deepEqual(
      sent.slice(4).map(({ lane }) => lane),
      LANES,
    )
  })

  test('only acquisitions wait while a renewal or a release is queued', async () => {
    for (const lane of ['renewals', 'releases']) {
      const { submit, advance } = setUp()
      const [first] = [submit(lane), submit(lane)]
      const [acquisition, other] = [submit('acquisitions'), submit('others')]
      await advance(10)
      await first.reply()
      assert.deepEqual(sendTimes(acquisition, other), [10, 0])
    }
  })

  test('acquisitions also wait while renewals are queued on the heartbeat thread', async () => {
    const { dispatcher, submit, advance } = setUp()
    dispatcher.setRemoteBacklog(true)
    const acquisition = submit('acquisitions')
    await advance(10)
    dispatcher.setRemoteBacklog(false)
    await advance(0)
    assert.equal(acquisition.sentAt, 10)
  })

  test('each backlog keeps the process running until its last call has been sent', async () => {
    const { submit, clock } = setUp()
    for (let round = 0; round < 2; round++) {
      const calls = [1, 2, 3].map(() => submit('others', CALL_MS, { keepAlive: false }))
      for (const call of calls) {
        assert.equal(clock.keptAliveBy, call === calls[2] ? 0 : 1)
        await call.reply()
      }
      assert.equal(clock.pendingTimers, 0)
    }
  })
})

describe('abandoned calls', () => {
  test('a queued call is never sent, even if room appears in the same batch of cancellations', async () => {
    const { dispatcher, submit, sent, advance, clock } = setUp()
    const [first, second] = [submit('others'), submit('others')]
    dispatcher.abandon(first.call)
    dispatcher.abandon(second.call)
    await advance(0)
    assert.deepEqual([sent, second.call.state, second.errors, clock.pendingTimers], [[first], 'dropped', [], 0])
  })

  test('a call in flight no longer times out, but still delivers its response', async () => {
    const { dispatcher, submit, advance } = setUp()
    const first = submit('others')
    dispatcher.abandon(first.call)
    await advance(1000)
    assert.deepEqual([first.call.state, first.errors], ['unanswered', []])
    await first.reply('late')
    dispatcher.abandon(first.call)
    assert.deepEqual([first.call.state, first.responses], ['settled', ['late']])
  })

  test('a call gives up its room only once', async () => {
    const { dispatcher, submit, sent } = setUp()
    const [first, second] = [submit('others'), submit('others'), submit('others')]
    dispatcher.abandon(first.call)
    dispatcher.abandon(first.call)
    await first.reply()
    assert.deepEqual(sent, [first, second])
  })

  test('a call that is abandoned while it is being sent gets no timeout', () => {
    const { dispatcher, submit, clock } = setUp()
    submit('others', CALL_MS, { onSend: (call) => dispatcher.abandon(call) })
    assert.equal(clock.pendingTimers, 0)
  })
})

describe('timeouts', () => {
  test("I8: a call without a response fails with an unknown outcome and the store's explanation", async () => {
    const { submit, advance } = setUp({}, { explainTimeout: () => 'the pool is full' })
    const calls = LANES.map((lane) => submit(lane))
    await advance(1000)
    for (const { errors, failedAt, failedAs, responses } of calls) {
      assert.deepEqual([failedAt, failedAs, responses], [CALL_MS, ['unanswered'], []])
      assert.ok(errors[0] instanceof CallTimeoutError)
      assert.deepEqual([errors[0].effect, errors[0].ms], ['unknown', CALL_MS])
      assert.match(errors[0].message, /the pool is full/)
    }
  })

  test('I11: a response or rejection that follows the timeout is still delivered', async () => {
    const { submit, advance } = setUp()
    const [granted, rejected] = [submit('acquisitions'), submit('others')]
    await advance(CALL_MS)
    await granted.reply('granted')
    await rejected.reject()
    assert.deepEqual([granted.responses, rejected.failedAs], [['granted'], ['unanswered', 'settled']])
  })

  test('the timeout starts when the call is sent, not when it is queued', async () => {
    const { submit, advance } = setUp()
    const [first, second] = [submit('others', LONG_MS), submit('others')]
    await advance(200)
    await first.reply()
    await advance(1000)
    assert.deepEqual([second.sentAt, second.call.sentAt, second.failedAt], [200, 200, 200 + CALL_MS])
  })

  test('I1: the send time is from before the store was called, however long the store blocks', () => {
    const { submit, clock } = setUp()
    assert.equal(submit('renewals', CALL_MS, { onSend: () => clock.block(30) }).call.sentAt, 0)
  })

  test('a request can shorten its timeout while it is sent', async () => {
    const { submit, advance } = setUp()
    const first = submit('others', CALL_MS, { onSend: (call) => Object.assign(call, { timeoutMs: 20 }) })
    await advance(1000)
    assert.equal(first.failedAt, 20)
  })

  test('progress doubles the timeout, but only once', async () => {
    const { submit, advance } = setUp()
    const first = submit('acquisitions', CALL_MS, { hasProgress: true })
    await advance(1000)
    assert.deepEqual([first.failedAt, first.errors[0].ms], [2 * CALL_MS, 2 * CALL_MS])
  })

  test('a timeout lets pending I/O go first, and keeps the process running only if the request asks', (t) => {
    for (const keepAlive of [true, false]) {
      const { submit, clock } = setUp()
      const timer = t.mock.method(clock, 'timer')
      submit('others', CALL_MS, { keepAlive })
      assert.deepEqual([timer.mock.calls[0].arguments[2].afterIo, clock.keptAliveBy], [true, keepAlive ? 1 : 0])
    }
  })

  test('when a renewal times out, all queued renewals are sent, since they may go to a healthy shard', async () => {
    const { submit, advance } = setUp()
    const [, ...queued] = [submit('renewals'), submit('renewals'), submit('renewals')]
    await advance(CALL_MS)
    assert.deepEqual(sendTimes(...queued), [CALL_MS, CALL_MS])
  })

  test('queued renewals are neither sent nor failed when another kind of call times out', async () => {
    const { submit, advance } = setUp()
    const [, queued] = [submit('renewals', LONG_MS), submit('renewals'), submit('others')]
    await advance(1000)
    assert.deepEqual([queued.sentAt, queued.errors], [undefined, []])
  })
})

describe('a backlog behind a silent store', () => {
  test('queued calls fail with the first call that times out, and are never sent', async () => {
    const { submit, sent, advance, clock } = setUp()
    const [first] = [submit('acquisitions'), submit('others', LONG_MS), submit('releases', LONG_MS)]
    const queued = ['releases', 'others', 'acquisitions', 'acquisitions'].map((lane) => submit(lane))
    await advance(CALL_MS)
    for (const { errors, failedAs } of queued) assert.deepEqual([errors, failedAs], [first.errors, ['dropped']])
    assert.equal(sent.length, 3)
    for (const call of sent) await call.reply()
    assert.equal(clock.pendingTimers, 0)
  })

  test('a queued call fails only if the backlog has seen no response for half of its timeout', async () => {
    const { submit, advance } = setUp()
    await advance(1000)
    const [first, short, long] = [submit('others', LONG_MS), submit('others', 40), submit('others', 42)]
    await advance(20)
    await first.reject()
    assert.deepEqual([short.errors, short.sentAt, long.errors, long.sentAt], [[RESET], undefined, [], 1020])
  })

  test('a response in any lane shows that the store is working', async () => {
    const { submit, advance } = setUp()
    const [renewal, , queued] = [submit('renewals'), submit('others'), submit('others')]
    await advance(40)
    await renewal.reply()
    await advance(10)
    assert.deepEqual([queued.errors, queued.sentAt], [[], CALL_MS])
  })

  test('rejections do not interrupt the silence, and neither do new calls', async () => {
    const { submit, advance } = setUp()
    const [first, second, third] = [submit('others'), submit('others'), submit('others')]
    await advance(20)
    await first.reject()
    const fourth = submit('others')
    await advance(5)
    await second.reject()
    assert.deepEqual(failureTimes(third, fourth), [25, 25])
  })

  test('once queued calls have failed, the silence counts anew for those that remain', async () => {
    const { submit, advance } = setUp()
    const [first, short, second, last] = [LONG_MS, 40, 60, 60].map((ms) => submit('others', ms))
    await advance(20)
    await first.reject()
    await advance(20)
    await second.reject()
    assert.deepEqual([short.failedAt, last.errors, last.sentAt], [20, [], 40])
  })
})

describe('overload', () => {
  /** Queues two acquisitions behind renewals. `step` lets time pass, and then replaces one renewal with another. */
  async function overload(acquisitionCount = 2) {
    const { submit, sent, advance } = setUp()
    const overloads = []
    const renew = () => submit('renewals', LONG_MS)
    const acquire = (name) => submit('acquisitions', LONG_MS, { onOverload: () => overloads.push(name) })
    const answerRenewal = () => sent.findLast(({ lane }) => lane === 'renewals').reply()
    const step = async (ms) => {
      await advance(ms)
      renew()
      await answerRenewal()
    }
    await advance(5000)
    submit('acquisitions', LONG_MS)
    renew()
    renew()
    for (const name of ['first', 'second'].slice(0, acquisitionCount)) acquire(name)
    await step(0)
    return { submit, overloads, step, renew, answerRenewal }
  }

  test('the first queued acquisition is told when renewals have been queued for ten seconds', async () => {
    const { overloads, step } = await overload()
    await step(9999)
    assert.deepEqual(overloads, [])
    await step(1)
    assert.deepEqual(overloads, ['first'])
  })

  test('the ten seconds start again when the queue of renewals empties', async () => {
    const { overloads, step, renew, answerRenewal } = await overload()
    await step(9000)
    await answerRenewal()
    renew()
    await step(0)
    await step(9000)
    assert.deepEqual(overloads, [])
  })

  test('an overload does no harm if no queued acquisition listens for it', async () => {
    const { submit, step } = await overload(0)
    await step(10_000)
    const deaf = submit('acquisitions', LONG_MS)
    await step(1)
    assert.deepEqual([deaf.sentAt, deaf.errors], [undefined, []])
  })
})

describe('yielding to the event loop', () => {
  /** `burst` submits acquisitions without letting a timer run, and returns how many were sent. */
  function setUpBursts() {
    const world = setUp({ maxCalls: 10_000 })
    const burst = (count) => {
      const before = world.sent.length
      for (let index = 0; index < count; index++) world.submit('acquisitions', LONG_MS)
      return world.sent.length - before
    }
    return { ...world, burst }
  }

  test('acquisitions pause within 128 calls once no timer has run for over 20 ms, and other calls do not', async () => {
    const { burst, submit, sent, clock, advance } = setUpBursts()
    // The clock is checked at every 128th call, and the first round ends three calls after a check.
    for (const untilCheck of [128, 125]) {
      await advance(100)
      assert.equal(burst(untilCheck), untilCheck)
      clock.block(21)
      assert.equal(burst(130), 128)
      assert.equal(submit('renewals').sentAt, clock.now())
      const before = sent.length
      await advance(0)
      assert.equal(sent.length, before + 2, 'the acquisitions continue when timers have run')
    }
  })

  test('a burst of up to 20 ms does not pause', async () => {
    const { burst, clock, advance } = setUpBursts()
    await advance(100)
    burst(128)
    clock.block(20)
    assert.equal(burst(130), 130)
  })

  test('calls do not pause if timers run in between', async () => {
    const { burst, clock, advance } = setUpBursts()
    burst(128)
    await advance(10)
    clock.block(100)
    assert.equal(burst(130), 130)
  })
})

describe('a store that has to wake up', () => {
  const CONNECT_MS = 1000
  const IDLE_MS = 60_000

  /** Creates a store with a connection timeout. `wake` answers its latest probe. */
  function setUpSleeper(ms = CONNECT_MS) {
    const probes = []
    const probe = (call) => new Promise((resolve) => probes.push({ call, resolve }))
    const world = setUp({ connectTimeout: { ms } }, { probe, explainTimeout: () => 'the server is paused' })
    const wake = (reply = {}) => {
      probes.at(-1).resolve(reply)
      return world.advance(0)
    }
    return { ...world, probes, wake }
  }

  test('acquisitions and other calls wait for one probe, but renewals and releases do not', async () => {
    const { dispatcher, submit, probes, wake, advance } = setUpSleeper()
    const calls = LANES.toReversed().map((lane) => submit(lane))
    await advance(20)
    assert.deepEqual([probes.length, probes[0].call.timeoutMs], [1, CALL_MS])
    const { waking } = dispatcher
    await wake()
    await waking
    assert.deepEqual([sendTimes(...calls), dispatcher.waking], [[20, 20, 0, 0], undefined])
    await advance(1000)
    assert.deepEqual(failureTimes(...calls), [20 + CALL_MS, 20 + CALL_MS, CALL_MS, CALL_MS])
  })

  test('a renewal or a release starts no probe', () => {
    for (const lane of ['renewals', 'releases']) {
      const { submit, probes } = setUpSleeper()
      assert.deepEqual([submit(lane).sentAt, probes], [0, []])
    }
  })

  test('nothing is probed unless the connection timeout is longer than the call timeout', () => {
    const { submit, probes } = setUpSleeper(CALL_MS)
    assert.deepEqual([submit('others').sentAt, probes], [0, []])
  })

  test('the store is probed again only after more than a minute without a call', async () => {
    const { submit, probes, wake, advance } = setUpSleeper()
    submit('others')
    await wake()
    await advance(IDLE_MS)
    submit('others')
    assert.equal(probes.length, 1)
    await advance(IDLE_MS + 1)
    submit('others')
    assert.equal(probes.length, 2)
  })

  test('if the store stays silent, the waiting calls fail at the connection timeout and are never sent', async () => {
    const { submit, sent, advance, clock } = setUpSleeper()
    const calls = [submit('acquisitions'), submit('others')]
    await advance(CONNECT_MS)
    for (const { errors, failedAt, failedAs } of calls) {
      assert.deepEqual([failedAt, failedAs, errors[0].ms], [CONNECT_MS, ['dropped'], CONNECT_MS])
      assert.match(errors[0].message, /the server is paused/)
    }
    assert.deepEqual([sent, clock.pendingTimers], [[], 0])
  })

  test('after a failed wake-up, the next call waits again only if the store has never been reached', async () => {
    for (const wasReached of [false, true]) {
      const { submit, advance } = setUpSleeper()
      if (wasReached) await submit('renewals').reply()
      await advance(IDLE_MS + 1)
      submit('others')
      await advance(CONNECT_MS)
      assert.equal(submit('others').call.state, wasReached ? 'sent' : 'queued')
    }
  })

  test('the time spent waking up does not count as silence for the calls that are still queued', async () => {
    const probe = deferred()
    const { submit, advance } = setUp(
      { maxCalls: 1, connectTimeout: { ms: CONNECT_MS } },
      { probe: () => probe.promise },
    )
    const [first, second] = [submit('others'), submit('others')]
    await advance(40)
    probe.resolve({})
    await advance(1)
    await first.reject()
    assert.deepEqual([second.errors, second.sentAt], [[], 41])
  })

  test('the probes stop when the last waiting call is abandoned', async () => {
    const { dispatcher, submit, probes, advance, clock } = setUpSleeper()
    dispatcher.abandon(submit('others').call)
    await advance(0)
    assert.deepEqual([probes[0].call.signal.aborted, dispatcher.waking, clock.pendingTimers], [true, undefined, 0])
  })

  test('the end of an abandoned wake-up does not end the next one', async () => {
    const { dispatcher, submit, wake, advance } = setUpSleeper()
    dispatcher.abandon(submit('others').call)
    await Promise.resolve()
    const next = submit('others')
    await advance(20)
    await wake()
    assert.equal(next.sentAt, 20)
  })

  test('while some shards are still silent, the calls that waited get the rest of the connection timeout', async () => {
    const { submit, wake, advance } = setUpSleeper()
    await advance(300)
    const waited = [submit('acquisitions'), submit('others', CALL_MS, { hasProgress: true })]
    await advance(20)
    await wake({ partial: true })
    const urgent = [submit('renewals'), submit('releases')]
    await advance(2 * CONNECT_MS)
    assert.deepEqual(failureTimes(...waited), [300 + CONNECT_MS, 300 + CONNECT_MS])
    assert.deepEqual(failureTimes(...urgent), [320 + CALL_MS, 320 + CALL_MS])
  })

  test('near the end of that time, a call gets what is left or its usual timeout, whichever is longer', async () => {
    const { submit, wake, advance } = setUpSleeper()
    submit('others')
    await wake({ partial: true })
    await advance(CONNECT_MS - 60)
    const calls = [submit('others', 50), submit('others', 70), submit('others', 50, { hasProgress: true })]
    await advance(CONNECT_MS)
    assert.deepEqual(failureTimes(...calls), [CONNECT_MS, CONNECT_MS + 10, CONNECT_MS + 40])
  })
})
