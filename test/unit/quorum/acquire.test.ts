/**
 * The rules of one acquire attempt on a quorum: what it asks of the members, when it wins, which fencing token it
 * returns, how long it waits, and what it releases. The arbiter is member a, and the member timeout is 100 ms unless a
 * test sets another. The end of a timeout is acted on 1 ms late, so that unread replies count.
 */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { StoreError, StoreUnsafeError } from '../../../src/errors.js'
import { shortFormOf, withShortForm } from '../../../src/util/short-form.js'
import {
  claimOf,
  failure,
  granted,
  HELD,
  holding,
  key,
  type ScriptedQuorum,
  scriptedQuorum,
  TTL_MS,
} from './scripted.js'

const ASK_ALL = ['acquire a', 'acquire b', 'acquire c']
const RELEASE_ALL = ['release a', 'release b', 'release c']
const NOT_READY = { kind: 'not-ready', why: 'it has just restarted', retryAfterMs: 700 }

/** Creates a quorum and starts an attempt, whose first requests are left out of `sent()`. */
async function started(options = {}, claim = {}, call = {}) {
  const quorum = await scriptedQuorum(options)
  const attempt = quorum.acquire(claim, call)
  quorum.sent()
  return { ...quorum, attempt }
}

/** Starts an attempt that may queue, for a key that already has waiters in this process. */
function wait(quorum: ScriptedQuorum, call = {}) {
  quorum.context.contention.addWaiter(key, quorum.clock.now())
  return quorum.acquire({ queue: true }, call)
}

function assertFails({ error }, effect: StoreError['effect'], message = /no majority/) {
  assert.ok(error instanceof StoreError, `expected a StoreError, but got ${error}`)
  assert.match(error.message, message)
  assert.equal(error.effect, effect)
}

describe('the requests', () => {
  test('every member gets the claim at once, with the time that the caller can wait', async () => {
    const { acquire, sent, all } = await scriptedQuorum()
    acquire({ label: 'worker', fenceFloor: 3n }, { waitMs: 700 })
    assert.deepEqual(sent(), ASK_ALL)
    for (const member of all) {
      assert.deepEqual(member.last('acquire').argument, claimOf({ label: 'worker', fenceFloor: 3n }))
      assert.equal(member.last('acquire').call.waitMs, 700)
    }
  })

  test("the claim proposes a token ahead of the members' clocks, unless the caller's floor is higher", async () => {
    const { acquire, a, clock } = await started({ hasClocks: true })
    assert.equal(a.last('acquire').argument.fenceFloor, BigInt(clock.wall() + 200) * 1000n)
    acquire({ owner: 'other', fenceFloor: 2n ** 60n })
    assert.equal(a.last('acquire').argument.fenceFloor, 2n ** 60n)
  })

  test('a quorum without fencing proposes no token', async () => {
    const { a } = await started({ hasClocks: true, isFenced: false })
    assert.equal(a.last('acquire').argument.fenceFloor, 0n)
  })

  test('the caller can cancel the requests until the attempt has ended', async () => {
    for (const hasEnded of [false, true]) {
      const controller = new AbortController()
      const { a, b, c } = await started({}, {}, { signal: controller.signal })
      await a.grant()
      if (hasEnded) await b.grant()
      controller.abort()
      assert.equal(c.last('acquire').call.signal.aborted, !hasEnded)
    }
  })
})

describe('winning', () => {
  test('I18: an attempt wins as soon as a majority has granted, and no sooner', async () => {
    const { attempt, sent, clock, b, c, e } = await started({ size: 5 })
    await b.grant()
    await c.grant()
    assert.ok(attempt.isPending)
    await e.grant()
    assert.deepEqual(attempt.outcome, granted(5n))
    assert.deepEqual(sent(), [])
    assert.equal(clock.pendingTimers, 0)
  })

  test('I18: the grant of a member that is excluded for its clock does not count', async () => {
    const { attempt, a, b, c } = await started()
    a.member.exclusionReason = 'its clock is ahead'
    await a.grant(9n)
    await b.grant()
    assert.ok(attempt.isPending)
    await c.grant()
    assert.deepEqual(attempt.outcome, granted(5n))
  })

  test('the lease has the shortest TTL that its majority granted', async () => {
    const { attempt, a, b, c } = await started({ size: 5 })
    await a.grant(5n, 9_000)
    await b.grant(5n, 7_000)
    await c.grant(5n, 8_000)
    assert.deepEqual(attempt.outcome, granted(5n, 7_000))
  })

  test('I18: an attempt wins only if its TTL, counted from its start, has not passed', async () => {
    for (const elapsedMs of [TTL_MS - 1, TTL_MS]) {
      const { attempt, sent, clock, a, b } = await started()
      await a.grant()
      clock.block(elapsedMs)
      await b.grant()
      if (elapsedMs < TTL_MS) assert.deepEqual(attempt.outcome, granted(5n))
      else assertFails(attempt, 'released', /no majority in time/)
      assert.deepEqual(sent(), elapsedMs < TTL_MS ? [] : RELEASE_ALL)
    }
  })

  test('a grant that arrives after the win is kept and renewed', async () => {
    const { sent, renew, all } = await started()
    for (const member of all) await member.grant()
    renew()
    assert.deepEqual(sent(), ['renew a', 'renew b', 'renew c'])
  })

  test('a lease is remembered for its TTL and lock delay, or for its minimum hold if that is longer', async () => {
    for (const [minHoldMs, keptMs] of [
      [0, TTL_MS + 500],
      [60_000, 60_000],
    ]) {
      const { state, clock, a, b } = await started({}, { lockDelayMs: 500, minHoldMs })
      await a.grant()
      await b.grant()
      assert.equal(state().hasExpired(clock.now() + keptMs - 1), false)
      assert.equal(state().hasExpired(clock.now() + keptMs), true)
    }
  })
})

describe('the fencing token', () => {
  test('I18: the highest token is returned only after a majority has stored it', async () => {
    const { attempt, sent, a, b } = await started({}, { lockDelayMs: 500 })
    await a.grant(7n)
    await b.grant(5n)
    assert.deepEqual(sent(), ['renew b'])
    const writeBack = { key, owner: 'owner', ttlMs: TTL_MS, lockDelayMs: 500, fence: 5n, fenceFloor: 7n }
    assert.deepEqual(b.last('renew').argument, writeBack)
    assert.ok(attempt.isPending)
    await b.confirm(5n)
    assert.deepEqual(attempt.outcome, granted(7n))
  })

  test('I18: every member that is needed for a majority must confirm the write-back', async () => {
    const { attempt, sent, a, b, c } = await started({ size: 5 })
    await a.grant(5n)
    await b.grant(6n)
    await c.grant(7n)
    assert.deepEqual(sent(), ['renew a', 'renew b'])
    await a.confirm(5n)
    assert.ok(attempt.isPending)
    await b.confirm(6n)
    assert.deepEqual(attempt.outcome, granted(7n))
  })

  test('the write-back waits for no more members than a majority needs', async () => {
    const { attempt, sent, a, b, c } = await started({}, { queue: true })
    await b.grant(5n)
    await c.grant(6n)
    await a.grant(7n)
    assert.deepEqual(sent(), ['renew b', 'renew c'])
    await c.confirm(6n)
    assert.deepEqual(attempt.outcome, granted(7n))
  })

  test('nothing is written back if a majority has granted the highest token', async () => {
    const { attempt, sent, a, b, c } = await started({}, { queue: true })
    await b.grant(5n)
    await c.grant(7n)
    await a.grant(7n)
    assert.deepEqual(attempt.outcome, granted(7n))
    assert.deepEqual(sent(), [])
  })

  test('a vote that arrives during the write-back changes nothing', async () => {
    const { attempt, sent, a, b, c } = await started()
    await a.grant(7n)
    await b.grant(5n)
    await c.grant(9n)
    await b.confirm(5n)
    assert.deepEqual(sent(), ['renew b'])
    assert.deepEqual(attempt.outcome, granted(7n))
  })

  for (const [what, answer, endedAt] of [
    ['has lost its grant', (member) => member.deny(), 0],
    ['has made a new grant since', (member) => member.confirm(8n), 0],
    ['fails', (member) => member.reply('renew', failure()), 0],
    ['is silent for two member timeouts', () => {}, 200],
  ] as const)
    test(`I18: an attempt loses and releases its votes if the member that must store the token ${what}`, async () => {
      const { attempt, sent, a, b } = await started()
      await a.grant(7n)
      await b.grant(5n)
      await answer(b)
      assertFails(await attempt.end(), 'released')
      assert.equal(attempt.endedAt, endedAt)
      assert.deepEqual(sent(), ['renew b', ...RELEASE_ALL])
    })

  test('I18: the time that the write-back takes counts against the TTL', async () => {
    const { attempt, advance, a, b } = await started()
    await a.grant(7n, 60)
    await b.grant(5n)
    await advance(60)
    await b.confirm(5n)
    assertFails(attempt, 'released', /no majority in time/)
  })

  test('a quorum without fencing returns the token 0 and writes nothing back', async () => {
    const { attempt, sent, a, b } = await started({ isFenced: false })
    await a.grant(7n)
    await b.grant(5n)
    assert.deepEqual(attempt.outcome, granted(0n))
    assert.deepEqual(sent(), [])
  })
})

describe('losing', () => {
  test('I18: a loser releases at every member that granted or may have granted', async () => {
    const { attempt, sent, clock, a, b, c, d, e } = await started({ size: 5 })
    await d.grant()
    await e.fail('unknown')
    for (const member of [a, b, c]) await member.refuse({ holder: 'rival' })
    assert.deepEqual(attempt.outcome, { ...HELD, holder: 'rival' })
    assert.deepEqual(sent(), ['release d', 'release e'])
    assert.equal(clock.pendingTimers, 0)
  })

  test('I18: a refusal by a minority is an error, and not a report that the key is held', async () => {
    const { attempt, a, b, c } = await started()
    await a.refuse()
    await b.fail()
    await c.fail()
    assertFails(attempt, 'released')
  })

  test('an attempt that reached no member releases nothing, and says that it had no effect', async () => {
    const { attempt, sent, all } = await started()
    for (const member of all) await member.fail('none')
    assertFails(attempt, 'none')
    assert.deepEqual(sent(), [])
  })

  test('a grant that arrives after the defeat is released again', async () => {
    const { sent, a, b, c } = await started()
    await a.refuse()
    await b.refuse()
    assert.deepEqual(sent(), ['release c'])
    await c.grant()
    assert.deepEqual(sent(), ['release c'])
  })

  test('a loser gives a healthy member one more timeout to reply before it cancels the request', async () => {
    const { advance, a, b, c } = await started()
    await a.refuse()
    await b.refuse()
    await advance(99)
    assert.equal(c.last('acquire').call.signal.aborted, false)
    await advance(1)
    assert.equal(c.last('acquire').call.signal.aborted, true)
  })

  test('a loser cancels its request to an unresponsive member at once', async () => {
    const { a, b, c } = await started()
    c.member.isUnresponsive = true
    await a.refuse()
    await b.refuse()
    assert.equal(c.last('acquire').call.signal.aborted, true)
  })

  test('the caller learns when too few members are ready', async () => {
    const { attempt, a, b } = await started()
    for (const member of [a, b]) await member.reply('acquire', NOT_READY)
    assert.deepEqual([attempt.outcome.kind, attempt.outcome.retryAfterMs], ['not-ready', 700])
  })
})

describe('the member timeout', () => {
  test('an attempt ends after one timeout if a majority has responded, and marks the others unresponsive', async () => {
    const { attempt, all, a, b, c } = await started()
    delete c.always.release
    await a.grant()
    await b.reply('acquire', NOT_READY)
    assert.equal((await attempt.end()).endedAt, 101)
    assert.deepEqual(
      all.map(({ member }) => member.isUnresponsive),
      [false, false, true],
    )
  })

  test('it gets a second timeout if no majority has responded, because this process may be slow', async () => {
    const { attempt, sent, a } = await started()
    await a.grant()
    assertFails(await attempt.end(), 'released')
    assert.equal(attempt.endedAt, 202)
    assert.deepEqual(sent(), RELEASE_ALL)
  })

  test('a reply that is read just after the timeout still counts', async () => {
    const { attempt, advance, clock, a, b, c } = await started()
    await a.grant()
    await b.fail()
    await advance(100)
    await c.grant()
    assert.deepEqual(attempt.outcome, granted(5n))
    assert.equal(clock.pendingTimers, 0)
  })
})

describe('a vote that the attempt can end without', () => {
  /** Members b and c refuse after 20 ms. Only the arbiter's grant could still start a split vote. */
  async function refusedAt({ waitMs = undefined, pendingLatencyMs = 0, otherLatencyMs = 0 }) {
    const { attempt, advance, a, b, c } = await started({ timeoutMs: 2_000 }, {}, { waitMs })
    await advance(20)
    await b.refuse()
    a.member.latencyMs = pendingLatencyMs
    b.member.latencyMs = otherLatencyMs
    await c.refuse()
    assert.deepEqual((await attempt.end()).outcome, HELD)
    return attempt.endedAt
  }

  test('it is awaited for half a member timeout, and for at most 500 ms if the member is near', async () => {
    assert.equal(await refusedAt({}), 20 + 500)
    assert.equal(await refusedAt({ otherLatencyMs: 200 }), 20 + 500)
  })

  test('a distant member gets four round trips, up to half a member timeout', async () => {
    assert.equal(await refusedAt({ pendingLatencyMs: 200 }), 20 + 800)
    assert.equal(await refusedAt({ pendingLatencyMs: 400 }), 20 + 1_000)
  })

  test("after a refusal, the grace period ends with the caller's wait, but lasts at least 50 ms", async () => {
    assert.equal(await refusedAt({ waitMs: 200 }), 200)
    assert.equal(await refusedAt({ waitMs: 30 }), 20 + 50)
  })

  test('further votes do not extend the grace period', async () => {
    const { attempt, advance, clock, b, c, d, e } = await started({ size: 5 })
    for (const member of [b, c, d]) await member.refuse()
    await advance(20)
    await e.refuse()
    assert.equal((await attempt.end()).endedAt, 50)
    assert.equal(clock.pendingTimers, 0)
  })

  test('the grace period ends with the attempt', async () => {
    const { attempt, clock, a, b, c, d, e } = await started({ size: 5 })
    for (const member of [b, c, d, e, a]) await member.refuse()
    assert.deepEqual(attempt.outcome, HELD)
    assert.equal(clock.pendingTimers, 0)
  })
})

describe('a majority without the arbiter', () => {
  async function overtaking({ afterMs = 0, arbiterLatencyMs = 0 } = {}) {
    const quorum = await started({}, { queue: true })
    quorum.a.member.latencyMs = arbiterLatencyMs
    await quorum.advance(afterMs)
    await quorum.b.grant()
    await quorum.c.grant()
    return quorum
  }

  test('a caller that may queue waits for the arbiter, and wins when it grants', async () => {
    const { attempt, clock, a, b, c, d, e } = await started({ size: 5 }, { queue: true })
    for (const member of [b, c, d, e]) await member.grant()
    assert.ok(attempt.isPending)
    await a.grant()
    assert.deepEqual(attempt.outcome, granted(5n))
    assert.equal(clock.pendingTimers, 0)
  })

  test('so does any caller in a process that has just overtaken the queue', async () => {
    const { acquire, context, clock, b, c } = await scriptedQuorum()
    context.contention.recordOvertaking(key, clock.now() + 1)
    const attempt = acquire()
    await b.grant()
    await c.grant()
    assert.ok(attempt.isPending)
  })

  // The end of this wait is rounded up to a multiple of 8 ms.
  for (const [rule, options, endedAt] of [
    ['10 ms', {}, 16],
    ['20 times as long again as the majority took', { afterMs: 1 }, 32],
    ['four of its round trips', { arbiterLatencyMs: 10 }, 40],
    ['no more than half a member timeout', { afterMs: 5 }, 55],
  ] as const)
    test(`a silent arbiter gets ${rule}, and then counts as unresponsive`, async () => {
      const { attempt, a } = await overtaking(options)
      assert.deepEqual((await attempt.end()).outcome, granted(5n))
      assert.equal(attempt.endedAt, endedAt)
      assert.ok(a.member.isUnresponsive)
    })

  test('further grants do not extend the wait for the arbiter', async () => {
    const { attempt, advance, clock, b, c, d, e } = await started({ size: 5 }, { queue: true })
    for (const member of [b, c, d]) await member.grant()
    await advance(5)
    await e.grant()
    assert.equal((await attempt.end()).endedAt, 16)
    assert.equal(clock.pendingTimers, 0)
  })

  for (const [what, reply] of [
    ['is recent', holding(3n, { heldForMs: 100 })],
    ['cannot be inspected', failure()],
  ] as const)
    test(`the attempt gives way if the arbiter refuses for a lease that ${what}`, async () => {
      const { attempt, sent, a } = await overtaking()
      await a.refuse()
      await a.reply('inspect', reply)
      assert.deepEqual(attempt.outcome, HELD)
      assert.deepEqual(sent(), ['inspect a', 'release b', 'release c'])
    })

  test("it wins if the arbiter's lease is older than a member timeout, and so a leftover", async () => {
    const { attempt, a } = await overtaking()
    await a.refuse()
    await a.reply('inspect', holding(3n, { heldForMs: 101 }))
    assert.deepEqual(attempt.outcome, granted(5n))
  })

  test('it inspects the arbiter once, and gives way if that takes until the timeout', async () => {
    const { attempt, sent, a } = await overtaking()
    await a.refuse()
    assert.deepEqual((await attempt.end()).outcome, HELD)
    assert.equal(attempt.endedAt, 101)
    assert.deepEqual(sent(), ['inspect a', 'release b', 'release c'])
    assert.equal(a.member.isUnresponsive, false)
  })
})

describe('a waiter', () => {
  test('the first caller that may queue asks every member, and joins no queue', async () => {
    const { acquire, sent, all } = await scriptedQuorum()
    acquire({ queue: true })
    assert.deepEqual(sent(), ASK_ALL)
    for (const member of all) assert.equal(member.last('acquire').argument.queue, false)
  })

  test('a caller that does not queue asks every member, even if the key has waiters', async () => {
    const { acquire, sent, context, clock } = await scriptedQuorum()
    context.contention.addWaiter(key, clock.now())
    acquire()
    assert.deepEqual(sent(), ASK_ALL)
  })

  test('a waiter queues at the arbiter, and asks the others only after the arbiter has granted', async () => {
    const quorum = await scriptedQuorum()
    const { sent, all, a, b } = quorum
    const attempt = wait(quorum)
    assert.deepEqual(sent(), ['acquire a'])
    await a.grant()
    assert.deepEqual(sent(), ['acquire b', 'acquire c'])
    assert.deepEqual(
      all.map((member) => member.last('acquire').argument.queue),
      [true, false, false],
    )
    await b.grant()
    assert.deepEqual(attempt.outcome, granted(5n))
    assert.equal(quorum.clock.pendingTimers, 0)
  })

  test('a queued waiter keeps its place, and asks again within 2 s', async () => {
    for (const [hint, retryAfterMs] of [
      [undefined, 2_000],
      [300, 300],
      [9_000, 2_000],
    ]) {
      const quorum = await scriptedQuorum()
      const attempt = wait(quorum)
      await quorum.a.refuse({ queued: true, holder: 'rival', retryAfterMs: hint })
      assert.deepEqual(attempt.outcome, { kind: 'held', queued: true, holder: 'rival', retryAfterMs })
      assert.deepEqual(quorum.sent(), ['acquire a'])
    }
  })

  test('a waiter that the arbiter refuses without a place is not told that it has one', async () => {
    const quorum = await scriptedQuorum()
    const attempt = wait(quorum)
    await quorum.a.refuse()
    assert.deepEqual(attempt.outcome, HELD)
  })

  test('a refusal without a place releases what an earlier request may have left at the arbiter', async () => {
    const quorum = await scriptedQuorum()
    wait(quorum)
    await quorum.a.grant()
    const retry = wait(quorum)
    for (const member of [quorum.b, quorum.c]) await member.refuse()
    quorum.sent()
    await quorum.a.refuse()
    assert.deepEqual(retry.outcome, HELD)
    assert.deepEqual(quorum.sent(), ['release a'])
  })

  test('a waiter returns to the member where it is queued until it wins', async () => {
    const quorum = await scriptedQuorum()
    const { acquire, sent, context, clock, a, b } = quorum
    const stopWaiting = context.contention.addWaiter(key, clock.now())
    a.member.isUnresponsive = true
    acquire({ queue: true })
    await b.refuse({ queued: true })
    a.member.isUnresponsive = false
    stopWaiting()
    acquire({ queue: true })
    assert.deepEqual(sent(), ['acquire b', 'acquire b'])
    await b.grant()
    await a.grant()
    sent()
    acquire({ queue: true })
    assert.deepEqual(sent(), ASK_ALL)
  })

  test('it asks the others once the arbiter is silent for the grace period, however short its wait is', async () => {
    const quorum = await scriptedQuorum({ timeoutMs: 400 })
    wait(quorum, { waitMs: 10 })
    await quorum.advance(199)
    assert.deepEqual(quorum.sent(), ['acquire a'])
    await quorum.advance(1)
    assert.deepEqual(quorum.sent(), ['acquire b', 'acquire c'])
  })

  test('it asks them at once if the member where it is queued has become unresponsive', async () => {
    const quorum = await scriptedQuorum()
    wait(quorum)
    await quorum.a.refuse({ queued: true })
    quorum.a.member.isUnresponsive = true
    quorum.sent()
    wait(quorum)
    assert.deepEqual(quorum.sent(), ASK_ALL)
  })

  test('the other members get their full timeouts, whatever the arbiter took', async () => {
    const quorum = await scriptedQuorum()
    const attempt = wait(quorum)
    await quorum.advance(30)
    await quorum.a.grant()
    await quorum.advance(200)
    assert.equal(quorum.b.member.isUnresponsive, false)
    assert.equal((await attempt.end()).endedAt, 30 + 202)
  })

  test('they also get a grace period of their own', async () => {
    const quorum = await scriptedQuorum()
    wait(quorum)
    await quorum.advance(30)
    await quorum.a.grant()
    await quorum.b.refuse()
    await quorum.advance(49)
    assert.equal(quorum.c.member.isUnresponsive, false)
    await quorum.advance(1)
    assert.equal(quorum.c.member.isUnresponsive, true)
  })

  test('I4: a waiter that must release a vote elsewhere gives up its place too', async () => {
    const quorum = await scriptedQuorum()
    const { advance, sent, a, b, c } = quorum
    const attempt = wait(quorum)
    await advance(50)
    await b.grant()
    sent()
    await a.refuse({ queued: true })
    await c.refuse()
    assert.deepEqual(attempt.outcome, HELD)
    assert.deepEqual(sent(), ['release a', 'release b'])
  })

  test('I4: a queued waiter gets an error instead of not-ready, because its owner token was released', async () => {
    const quorum = await scriptedQuorum()
    wait(quorum)
    await quorum.a.refuse({ queued: true })
    const attempt = wait(quorum)
    for (const member of [quorum.a, quorum.b]) await member.reply('acquire', NOT_READY)
    assertFails(attempt, 'released', /too few members are ready/)
  })

  test('a queued waiter that later loses its place is told that the key is held', async () => {
    const quorum = await scriptedQuorum()
    wait(quorum)
    await quorum.a.refuse({ queued: true })
    const attempt = wait(quorum)
    await quorum.a.refuse()
    assert.deepEqual(attempt.outcome, HELD)
  })
})

describe('a waiter that the arbiter has notified', () => {
  /** Queues a waiter, notifies it, and starts its next attempt. */
  async function notified(claim = {}, prepare = (_: ScriptedQuorum) => {}) {
    const quorum = await scriptedQuorum()
    wait(quorum)
    await quorum.a.refuse({ queued: true })
    quorum.state().markNotified()
    prepare(quorum)
    quorum.sent()
    return { ...quorum, attempt: quorum.acquire({ queue: true, ...claim }) }
  }

  test('it asks every member at once, and queues only at the arbiter', async () => {
    const { attempt, sent, all, a, b } = await notified()
    assert.deepEqual(sent(), ASK_ALL)
    assert.deepEqual(
      all.map((member) => member.last('acquire').argument.queue),
      [true, false, false],
    )
    for (const member of [a, b]) await member.grant()
    assert.deepEqual(attempt.outcome, granted(5n))
  })

  test('it asks only the arbiter if it has a minimum hold', async () => {
    assert.deepEqual((await notified({ minHoldMs: 1 })).sent(), ['acquire a'])
  })

  test('it asks only the arbiter while a member is down', async () => {
    const { sent } = await notified({}, ({ c }) => {
      c.member.isUnresponsive = true
    })
    assert.deepEqual(sent(), ['acquire a'])
  })

  test('it keeps its place if every member refuses, and then asks only the arbiter again', async () => {
    const { attempt, acquire, sent, all } = await notified()
    for (const member of all) {
      assert.ok(attempt.isPending)
      await member.refuse({ queued: member === all[0] })
    }
    assert.equal(attempt.outcome.queued, true)
    acquire({ queue: true })
    assert.deepEqual(sent(), [...ASK_ALL, 'acquire a'])
  })

  test('it gives up its place and its owner token if the last member stays silent for the grace period', async () => {
    const { attempt, sent, a, b } = await notified()
    await a.refuse({ queued: true })
    await b.refuse()
    const { outcome, endedAt } = await attempt.end()
    assert.deepEqual([outcome, endedAt], [HELD, 50])
    assert.deepEqual(sent(), [...ASK_ALL, 'release a', 'release c'])
  })

  test('its process remembers a place that the waiter had to give up, but no other defeat', async () => {
    for (const queued of [true, false]) {
      const { attempt, context, a, b, c } = await notified()
      await b.grant()
      await a.refuse({ queued })
      await c.refuse()
      assert.equal((await attempt.end()).outcome.kind, 'held')
      assert.equal(context.contention.hasLostPlace(key), queued)
    }
  })

  test('it asks only the arbiter if its process has lost a place', async () => {
    const { sent } = await notified({}, ({ context }) => context.contention.recordLostPlace(key))
    assert.deepEqual(sent(), ['acquire a'])
  })

  test('it does not wait for the last member if the arbiter has not kept its place', async () => {
    const { attempt, a, b } = await notified()
    for (const member of [a, b]) await member.refuse()
    assert.deepEqual(attempt.outcome, HELD)
  })

  test('it releases a vote at once if a majority refuses, because the next holder may need it', async () => {
    const quorum = await scriptedQuorum({ size: 5 })
    const { acquire, state, a, b, c, d } = quorum
    wait(quorum)
    await a.refuse({ queued: true })
    state().markNotified()
    const attempt = acquire({ queue: true })
    await b.grant()
    await a.refuse({ queued: true })
    quorum.sent()
    for (const member of [c, d]) await member.refuse()
    assert.deepEqual(attempt.outcome, HELD)
    assert.deepEqual(quorum.sent(), ['release a', 'release b', 'release e'])
  })

  test('it does not overtake the waiter for which the arbiter has reserved the key', async () => {
    const { attempt, sent, a, b, c } = await notified()
    for (const member of [b, c]) await member.grant()
    await a.refuse({ queued: true })
    await a.reply('inspect', null)
    assert.deepEqual(attempt.outcome, HELD)
    assert.deepEqual(sent(), [...ASK_ALL, 'inspect a', ...RELEASE_ALL])
  })

  test('it keeps the vote of the arbiter if the release has yet to reach the other members', async () => {
    const { attempt, advance, a, b, c } = await notified()
    await a.grant()
    for (const member of [b, c]) await member.refuse()
    await advance(1)
    await b.grant()
    assert.deepEqual(attempt.outcome, granted(5n))
  })
})

describe("a waiter's check of the other members", () => {
  const CHECK = ['acquire a', 'inspect a', 'inspect b', 'inspect c']

  /** Starts a waiter whose turn it is to check. */
  async function checking() {
    const quorum = await scriptedQuorum()
    quorum.context.contention.addWaiter(key, quorum.clock.now() - 100)
    const attempt = wait(quorum)
    assert.deepEqual(quorum.sent(), CHECK)
    return { ...quorum, attempt }
  }

  test('one waiter checks in each member timeout, and every waiter while no majority responds', async () => {
    const { acquire, sent, b, c } = await checking()
    acquire({ owner: 'second', queue: true })
    assert.deepEqual(sent(), ['acquire a'])
    b.member.isUnresponsive = c.member.isUnresponsive = true
    acquire({ owner: 'third', queue: true })
    assert.deepEqual(sent(), CHECK)
  })

  test('the waiter stays in the queue if the other members have the lease too', async () => {
    const { attempt, a, b } = await checking()
    await a.refuse({ queued: true })
    assert.ok(attempt.isPending)
    for (const member of [a, b]) await member.reply('inspect', holding(3n, { heldForMs: 5_000 }))
    assert.equal(attempt.outcome.queued, true)
  })

  test('it asks the others if only the arbiter has an old lease', async () => {
    const { attempt, a, b, c } = await checking()
    await a.refuse({ queued: true })
    await a.reply('inspect', holding(3n, { heldForMs: 5_000 }))
    for (const member of [b, c]) await member.reply('inspect', null)
    for (const member of [b, c]) await member.grant()
    assert.deepEqual(attempt.outcome, granted(5n))
  })

  test("I18: it leaves the queue and reports the members' errors if no majority responds", async () => {
    const { attempt, sent, a, b, c } = await checking()
    await a.refuse({ queued: true })
    await a.reply('inspect', holding(3n))
    for (const member of [b, c])
      await member.reply('inspect', withShortForm(failure(), { message: 'down', cause: 'outage' }))
    assertFails(attempt, 'released')
    assert.equal(attempt.error.errors.length, 3)
    assert.equal(shortFormOf(attempt.error).cause, 'outage')
    assert.deepEqual(sent(), ['release a'])
  })

  test('I22: the error does not claim a release if a later attempt has the owner token', async () => {
    const { attempt, acquire, sent, all, a } = await checking()
    acquire({ queue: true })
    await a.refuse({ queued: true })
    for (const member of all) await member.reply('inspect', failure())
    assertFails(attempt, 'unknown')
    assert.deepEqual(sent(), ['acquire a'])
  })

  test('unsafe members are reported as unsafe', async () => {
    const { attempt, all, a } = await checking()
    await a.refuse({ queued: true })
    for (const member of all) await member.reply('inspect', new StoreUnsafeError('it can evict keys'))
    assert.ok(attempt.error instanceof StoreUnsafeError)
  })

  test("after a failed check, the arbiter's refusal stands even against a majority", async () => {
    const { attempt, advance, all, a, b, c } = await checking()
    await advance(50)
    await a.refuse({ queued: true })
    for (const member of [b, c]) await member.grant()
    for (const member of all) await member.reply('inspect', failure())
    assert.deepEqual(attempt.outcome, HELD)
  })

  test('a failed check is ignored once the other members have voted', async () => {
    const { attempt, all, a, b, c } = await checking()
    for (const member of all) await member.reply('inspect', failure())
    await a.fail()
    for (const member of [b, c]) await member.refuse()
    assert.deepEqual(attempt.outcome, HELD)
  })
})

describe('a split vote', () => {
  /** Makes a member refuse now and whenever it is asked again, for the lease that `rival` returns. */
  function occupy(member, rival: () => unknown) {
    member.always.acquire = () => HELD
    member.always.inspect = rival
    return member.refuse()
  }

  /** The attempt has the token 5 at a, a rival has b, and c is down. */
  async function split(rival: () => unknown, claim = {}, call = {}) {
    const quorum = await started({}, claim, call)
    await quorum.a.grant(5n)
    await quorum.c.fail('none')
    await occupy(quorum.b, rival)
    return quorum
  }

  /** Other contenders take turns at the member, so that no lease there lasts. */
  function takingTurns() {
    let fence = 10n
    return () => holding(fence++)
  }

  test('the attempt keeps its vote, asks again, and wins when the rival leaves', async () => {
    const { attempt, advance, sent, clock, b } = await split(takingTurns())
    await advance(3)
    assert.deepEqual(sent(), ['acquire b', 'inspect b', 'acquire b'])
    b.always.acquire = () => granted(5n)
    assert.deepEqual((await attempt.end()).outcome, granted(5n))
    assert.equal(clock.pendingTimers, 0)
  })

  test('it tells the caller once that it needs more time', async () => {
    let reports = 0
    const { advance } = await split(takingTurns(), {}, { reportProgress: () => reports++ })
    await advance(10)
    assert.equal(reports, 1)
  })

  test('if every member has voted, it needs timers only for its next request and its time limit', async () => {
    const { clock } = await split(takingTurns())
    assert.equal(clock.pendingTimers, 2)
  })

  test('it stops asking when the write-back begins', async () => {
    const { advance, sent, a, b, c } = await started()
    await a.grant(5n)
    await b.refuse()
    await occupy(c, takingTurns())
    await advance(1)
    sent()
    await b.grant(7n)
    await advance(50)
    assert.deepEqual(sent(), ['renew a'])
  })

  test('it gives way to a lasting lease with a lower token, and asks the caller to pause', async () => {
    const { attempt, sent } = await split(() => holding(3n, { heldForMs: 1_000 }))
    assert.deepEqual((await attempt.end()).outcome, { ...HELD, pauseMs: 64, uncertain: false })
    assert.equal(sent().at(-1), 'release a')
  })

  test('the refusal is uncertain if a rival that should have given way stays', async () => {
    const { attempt } = await split(() => holding(9n))
    assert.deepEqual((await attempt.end()).outcome, { ...HELD, pauseMs: 64, uncertain: true })
    assert.ok(attempt.endedAt < 300)
  })

  test('it is also uncertain if the split is unresolved when its time is up', async () => {
    const { attempt } = await split(takingTurns())
    assert.deepEqual((await attempt.end()).outcome, { ...HELD, pauseMs: 64, uncertain: true })
    assert.equal(attempt.endedAt, 399)
  })

  test('a waiter leaves an unresolved split sooner, with a plain refusal, because it will try again', async () => {
    const { attempt } = await split(takingTurns(), { queue: true })
    assert.deepEqual((await attempt.end()).outcome, HELD)
    assert.equal(attempt.endedAt, 199)
  })

  test("the split ends with the caller's wait", async () => {
    const { attempt } = await split(takingTurns(), {}, { waitMs: 90 })
    assert.ok((await attempt.end()).endedAt <= 90)
  })

  test('a split that begins as the member timeout ends gets its full time', async () => {
    const { attempt, advance, a, b, c } = await started()
    await a.grant()
    await c.fail()
    await advance(100)
    await occupy(b, takingTurns())
    await advance(399)
    assert.ok(attempt.isPending)
  })

  test('a split that ends with too few ready members asks for no pause', async () => {
    const { attempt, a, b } = await started()
    await a.grant()
    await b.refuse()
    b.always.acquire = () => NOT_READY
    assert.deepEqual(Object.keys((await attempt.end()).outcome), ['kind', 'why', 'retryAfterMs'])
  })

  test("one lease on a majority that includes everyone's arbiter is a holder, so the attempt ends", async () => {
    const { attempt, a, b, c } = await started()
    await b.grant()
    for (const member of [a, c]) await occupy(member, () => holding(9n))
    assert.deepEqual((await attempt.end()).outcome, HELD)
    assert.ok(attempt.endedAt < 1)
  })

  test('that does not apply if a member was down, because rivals may have selected another arbiter', async () => {
    const { acquire, advance, a, b, c } = await scriptedQuorum()
    c.member.isUnresponsive = true
    const attempt = acquire()
    await b.grant()
    for (const member of [a, c]) await occupy(member, () => holding(9n))
    await advance(10)
    assert.ok(attempt.isPending)
  })

  test('the attempt leaves when the arbiter and its deputies refuse, unless rivals may have given way', async () => {
    for (const isLate of [false, true]) {
      const { attempt, advance, a, b, c, d, e } = await started({ size: 5 })
      await e.grant()
      for (const member of [a, b, d]) await member.refuse()
      await advance(isLate ? 120 : 10)
      await c.refuse()
      assert.deepEqual(attempt.outcome, isLate ? undefined : HELD)
    }
  })

  describe('with a queue at another member', () => {
    /** Loses a split vote to a queue at b, and returns the request with which the next waiter starts. */
    async function nextRequest({ random = 0.49, queue = true, isDown = true, staysDown = true, waiters = ['w'] }) {
      const quorum = await scriptedQuorum({ random })
      const { a, b, c } = quorum
      c.member.isUnresponsive = isDown
      const attempt = quorum.acquire({ owner: 'first', queue })
      await a.grant()
      await c.fail('none')
      await occupy(b, () => holding(3n, { heldForMs: 1_000, waiters }))
      await attempt.end()
      c.member.isUnresponsive = staysDown
      quorum.sent()
      wait(quorum)
      return quorum.sent().join()
    }

    test("while a member is down, a waiter's process moves to that queue half of the time", async () => {
      assert.equal(await nextRequest({ random: 0.49 }), 'acquire b')
      assert.equal(await nextRequest({ random: 0.5 }), 'acquire a')
    })

    test('it returns to the common arbiter when all members respond', async () => {
      assert.equal(await nextRequest({ staysDown: false }), 'acquire a')
    })

    test('it does not move for a caller that does not queue, from the common arbiter, or to no queue', async () => {
      assert.equal(await nextRequest({ queue: false }), 'acquire a')
      assert.equal(await nextRequest({ isDown: false }), 'acquire a')
      assert.equal(await nextRequest({ waiters: [] }), 'acquire a')
    })
  })
})

describe('a retry after a win', () => {
  /** Wins the token 5 at a and b, and repeats the request, as a caller does that has missed the result. */
  async function retried() {
    const quorum = await started()
    await quorum.a.grant(5n)
    await quorum.b.grant(5n)
    await quorum.c.refuse()
    const retry = quorum.acquire()
    quorum.sent()
    return { ...quorum, retry }
  }

  test('it returns the same token', async () => {
    const { retry, sent, a, b } = await retried()
    await a.grant(5n)
    await b.grant(5n)
    assert.deepEqual(retry.outcome, granted(5n))
    assert.deepEqual(sent(), [])
  })

  test("I18: a higher grant does not count, because it may follow another owner's lease", async () => {
    const { retry, sent, clock, a, b } = await retried()
    await a.grant(5n)
    await b.grant(9n)
    assertFails(retry, 'unknown', /no majority confirmed the lease/)
    assert.deepEqual(sent(), [])
    assert.equal(clock.pendingTimers, 0)
  })

  test('I18: a member that has yet to answer counts only after it confirms its earlier grant', async () => {
    const { retry, sent, a, b, c } = await retried()
    await a.grant(5n)
    await c.grant(9n)
    assert.deepEqual(sent(), ['renew b'])
    assert.ok(retry.isPending)
    await b.confirm(5n)
    assert.deepEqual(retry.outcome, granted(5n))
  })

  test('I18: the earlier grant of a member that now refuses does not count', async () => {
    const { retry, sent, a, b, c } = await retried()
    await a.grant(5n)
    await b.refuse()
    await c.grant(9n)
    assertFails(retry, 'unknown', /no majority confirmed the lease/)
    assert.deepEqual(sent(), [])
  })

  test('I22: a retry that fails leaves the lease alone', async () => {
    const { retry, renew, sent, all, a, b } = await retried()
    for (const member of all) await member.fail()
    assertFails(retry, 'unknown')
    assert.deepEqual(sent(), [])
    const renewal = renew()
    await a.confirm()
    await b.confirm()
    assert.equal(renewal.outcome.kind, 'renewed')
  })
})

describe('two attempts with one owner token', () => {
  async function overlapping(options = {}) {
    const quorum = await started(options)
    const later = quorum.acquire()
    quorum.sent()
    const answerLater = (member, reply: unknown) => member.reply('acquire', reply, 1)
    return { ...quorum, earlier: quorum.attempt, later, answerLater }
  }

  test('I22: the earlier one releases nothing when it fails, so the later one can win', async () => {
    const { earlier, later, sent, a, b, c } = await overlapping()
    await a.grant()
    await b.fail()
    await c.fail()
    assertFails(earlier, 'unknown')
    await a.grant()
    await b.grant()
    assert.deepEqual(later.outcome, granted(5n))
    assert.deepEqual(sent(), [])
  })

  test('I22: the earlier one cannot win with grants that the later one has released', async () => {
    for (const isFenced of [true, false]) {
      const { earlier, later, answerLater, all, a, b } = await overlapping({ isFenced })
      for (const member of all) await answerLater(member, failure())
      assertFails(later, 'released')
      await a.grant()
      await b.grant()
      assert.ok(earlier.error instanceof StoreError)
    }
  })

  test('I22: nor can it win if the release was sent during its write-back', async () => {
    const { earlier, later, answerLater, a, b, c } = await overlapping()
    await a.grant(7n)
    await b.grant(5n)
    await a.fail()
    await b.fail()
    await answerLater(c, failure())
    assertFails(later, 'released')
    await b.confirm(5n)
    assert.ok(earlier.error instanceof StoreError)
  })

  test('I22: a grant does not count if its member has released the owner token since', async () => {
    const { earlier, a, b } = await overlapping({ isFenced: false })
    await a.grant()
    await a.fail('released')
    await b.grant()
    assert.ok(earlier.error instanceof StoreError)
  })

  test("I18: a later, higher grant cannot replace it, because that may follow another owner's lease", async () => {
    const { earlier, a, b, c } = await overlapping()
    await a.grant(7n)
    await b.grant(5n)
    await a.fail('released')
    // Another owner now takes a and c with the token 8, and releases them.
    await c.grant(9n)
    await b.confirm(5n)
    assert.ok(earlier.error instanceof StoreError)
  })

  test('I18: nor can a late grant from an excluded member, or one with a shorter TTL', async () => {
    for (const isExcluded of [true, false]) {
      const { earlier, a, b, c } = await overlapping()
      await a.grant(7n)
      await b.grant(5n)
      await a.fail('released')
      if (isExcluded) c.member.exclusionReason = 'its clock is ahead'
      await c.reply('acquire', granted(7n, isExcluded ? TTL_MS : TTL_MS / 2))
      await b.confirm(5n)
      assert.ok(earlier.error instanceof StoreError)
    }
  })

  test('I18: a member that was counted no longer counts once it has made a higher grant', async () => {
    const { earlier, a, b, c } = await overlapping()
    await c.fail('released')
    await a.grant(7n)
    await b.grant(5n)
    await a.grant(9n)
    await b.confirm(5n)
    assert.ok(earlier.error instanceof StoreError)
  })

  test('I8: the earlier one does not report that it had no effect while it leaves a grant behind', async () => {
    const { earlier, sent, a, b, c } = await overlapping()
    await a.grant()
    await b.fail('none')
    await c.fail('none')
    assertFails(earlier, 'unknown')
    assert.deepEqual(sent(), [])
  })

  test('a release by one member does not prevent a win at the others', async () => {
    for (const isFenced of [true, false]) {
      const { earlier, a, b, c } = await overlapping({ isFenced })
      await a.fail('released')
      await b.grant()
      await c.grant()
      assert.deepEqual(earlier.outcome, granted(isFenced ? 5n : 0n))
    }
  })
})
