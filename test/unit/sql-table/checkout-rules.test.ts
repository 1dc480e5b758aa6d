/** The special cases of `Checkouts`, one by one. Logins are lost unless a test says otherwise. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { Checkouts, isLoginTimeout } from '../../../src/stores/sql-table/pool/checkouts.js'
import { modelPool } from '../../support/sql-table/model-pool.js'

const NEVER = Number.NEGATIVE_INFINITY

/** By default a statement has just gone unanswered, so a spare login follows a lost one after 750 ms. */
function setUp({ share = 4, replies: changes = {}, ...settings } = {}) {
  const environment = virtualEnvironment(0)
  const { clock, scheduler } = environment
  const start = clock.now()
  const seen = { loginsAt: [], closed: [], requests: 0 }
  const log = (event, id) =>
    event === 'login' ? seen.loginsAt.push(Math.round(clock.now() - start)) : seen.closed.push(id)
  const usual = { driver: 'pg', size: 10, lookupMs: 0, hookMs: 0, closeMs: 1 }
  const { pool, state, logins } = modelPool({ ...usual, ...settings }, clock, log)
  state.server = ['loses']
  const replies = { latencyMs: 1, repliedAt: start, unansweredAt: start, ...changes }
  const checkOut = (onLogin) => {
    seen.requests++
    return pool.checkOut(onLogin, () => {})
  }
  const checkouts = new Checkouts({ ...pool, checkOut }, share, replies, clock)
  const advance = (ms) => environment.advance(ms)
  return {
    ...{ seen, state, pool, checkouts, scheduler, advance },
    /** Returns an object that receives the outcome. */
    take(isRenewal = false, timeoutMs = undefined) {
      const work = {}
      checkouts.take(isRenewal, timeoutMs).then(
        (connection) => Object.assign(work, { connection }),
        (error) => Object.assign(work, { error }),
      )
      return work
    },
    /** Ends one of the pending logins, oldest first. */
    end(index, how) {
      ;[...logins][index][how]()
      return advance(1)
    },
    reply: () => Object.assign(replies, { repliedAt: clock.now() }),
    /** The application takes all the remaining places. */
    fill() {
      while (!pool.isFull()) void pool.checkOut()
    },
  }
}

describe('a full pool', () => {
  test('in a silence, the store replaces its own login instead of joining the queue', async () => {
    const { take, fill, advance, pool, seen } = setUp()
    take()
    await advance(800)
    fill()
    await advance(800)
    assert.deepEqual([seen.closed, seen.requests, pool.hasQueue()], [[1], 3, false])
  })

  test('it closes one login at a time, and waits for that place', async () => {
    const { take, fill, advance, seen } = setUp({ closeMs: 400 })
    take()
    await advance(1_600)
    fill()
    await advance(900)
    assert.deepEqual([seen.closed, seen.requests], [[1], 3])
  })

  test('if the server is replying, work joins the queue and closes no login', async () => {
    const { take, fill, advance, reply, pool, seen } = setUp()
    take()
    await advance(800)
    fill()
    reply()
    await advance(710)
    assert.deepEqual([seen.closed, pool.hasQueue()], [[], true])
  })

  test('work stays out of the queue while a login may still be on time', async () => {
    const { take, fill, advance, pool } = setUp()
    take()
    fill()
    take()
    await advance(700)
    assert.equal(pool.hasQueue(), false)
  })

  for (const [limit, settings] of Object.entries({ 'its share': { share: 2 }, 'the whole pool': { size: 2 } }))
    test(`work stays out of the queue if the store has ${limit}`, async () => {
      const { take, end, fill, advance, reply, seen } = setUp(settings)
      take()
      await end(0, 'answer')
      take()
      fill()
      await advance(100)
      reply()
      await advance(3_000)
      assert.equal(seen.requests, 2)
    })

  test('the queue is no way round the gap between logins while the pool has room', async () => {
    const { take, advance, reply, seen } = setUp({ replies: { unansweredAt: NEVER } })
    take()
    await advance(100)
    reply()
    await advance(3_000)
    assert.deepEqual(seen.loginsAt, [0])
  })
})

describe('overtaking', () => {
  test('a late login is closed once a later one has been answered, and no longer counts as a silence', async () => {
    const { take, end, advance, checkouts, seen } = setUp()
    take()
    await advance(800)
    assert.equal(checkouts.isSilent, true)
    await end(1, 'answer')
    assert.equal(checkouts.isSilent, false)
    await advance(130)
    assert.deepEqual(seen.closed, [0])
  })

  test('the answer to an earlier login does not overtake a later one', async () => {
    const { take, end, advance, seen } = setUp()
    take()
    take()
    await end(0, 'answer')
    await advance(2_000)
    assert.deepEqual(seen.closed, [])
  })
})

test('a login that began before any silence continues when its work has found another connection', async () => {
  const { take, end, advance, state, seen } = setUp()
  const [first, second] = [take(), take()]
  await end(0, 'answer')
  first.connection.release()
  await advance(3_000)
  assert.ok(second.connection)
  assert.deepEqual(seen.closed, [])
  await end(0, 'answer')
  assert.equal(state.idle, 1)
})

test("the driver's own timeout counts as a login timeout, even if it fires early", async () => {
  const { take, advance } = setUp({ timeoutMs: 2_000 })
  const work = take()
  await advance(2_000)
  assert.ok(isLoginTimeout(work.error), String(work.error))
})

describe('lateness', () => {
  for (const [when, settings, ms] of [
    ['on a nearby server', {}, 750],
    ['after a lookup of 2 s', { lookupMs: 2_010 }, 2_750],
    ['before the first reply', { replies: { repliedAt: undefined } }, 1_500],
    ['at a round trip of 125 ms', { replies: { latencyMs: 125 } }, 1_000],
    ['at a round trip of 1 s', { replies: { latencyMs: 1_000 } }, 1_750],
  ])
    test(`${when}, the second login begins after ${ms} ms`, async () => {
      const { take, advance, seen } = setUp(settings)
      take()
      await advance(ms + 1)
      assert.deepEqual(seen.loginsAt, [0, ms])
    })

  test('a pause of the process does not make a login late', async () => {
    const { take, advance, scheduler, seen } = setUp()
    take()
    scheduler.block(2_000)
    await advance(200)
    assert.deepEqual(seen.loginsAt, [0])
  })
})

describe('after a reset', () => {
  for (const [work, timeoutMs, ms] of [
    ['a renewal', 500, 1_000],
    ['a renewal', 833, 1_750],
    ['a renewal', 5_000, 3_500],
    ['other work', 500, 3_500],
  ])
    test(`${work} with a timeout of ${timeoutMs} ms gets a second login after ${ms} ms`, async () => {
      const { take, advance, seen } = setUp({ replies: { unansweredAt: NEVER } })
      take(work === 'a renewal', timeoutMs)
      await advance(ms + 1)
      assert.deepEqual(seen.loginsAt, [0, ms])
    })

  test('a renewal gets a second lookup, but no third', async () => {
    const { take, advance, seen } = setUp({ lookupMs: 10_000, replies: { unansweredAt: NEVER } })
    take(true, 1_666)
    await advance(9_000)
    assert.deepEqual(seen.loginsAt, [0, 3_375])
  })
})

describe("a listener's queries", () => {
  for (const [listenerMs, ms] of [
    [300, 300],
    [60_000, 5_000],
  ])
    test(`if they take ${listenerMs} ms, a used and an unneeded connection both go back after ${ms} ms`, async () => {
      const { take, end, advance, state, pool } = setUp({ listenerMs })
      const borrowed = pool.checkOut()
      await end(0, 'answer')
      const [, second] = [take(), take()]
      ;(await borrowed).release()
      await advance(130)
      await end(0, 'answer')
      await end(0, 'answer')
      second.connection.release()
      await advance(ms - 20)
      assert.deepEqual([state.places, state.idle], [3, 0])
      await advance(40)
      assert.deepEqual([state.places, state.idle], [3, 2])
    })

  test('further work takes such a connection at once, instead of logging in', async () => {
    const { take, end, advance, state } = setUp({ share: 2, listenerMs: 1_000 })
    for (const work of [take(), take()]) {
      await end(0, 'answer')
      work.connection.release()
    }
    const third = take()
    await advance(1)
    assert.ok(third.connection)
    assert.equal(state.places, 2)
  })
})
