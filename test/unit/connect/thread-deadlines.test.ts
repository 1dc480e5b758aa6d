/** Deadlines that cross between the application and its heartbeat thread, while either is late or silent. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StandInRenewer } from '../../../src/connect/thread/stand-in.js'
import { FollowerClock } from '../../../src/connect/thread/worker/follower-clock.js'
import { SharedState } from '../../../src/connect/thread-common/shared-state.js'
import { Registry, remoteHeartbeats } from '../../../src/core/registry.js'
import { SeededRandom } from '../../../src/verification/simulation/random.js'
import { plainClaim } from '../../support/core/claims.js'
import { settling } from '../../support/core/fixture.js'
import { SteppedTime } from '../../support/core/stepped-time.js'
import { TTL_MS, VALID_MS, virtualThread } from '../../support/thread/virtual-thread.js'

const FOREVER = 3_600_000
const POLICY = { driftRatio: 0.01, marginMs: 2, renewEveryMs: 300, callTimeoutMs: 200 }

/** The lease is requested at time 0, and it is now 100. The store takes 50 ms to reply. */
async function holding(options = {}, threadOptions = {}) {
  const world = await virtualThread(threadOptions)
  world.delays.store = () => 50
  const call = settling(world.leases.acquire('k', options))
  await world.time.advance(100)
  assert.equal(call.state, 'resolved')
  return { ...world, lease: call.value, signal: call.value.signal }
}

/** The application is blocked for `blockMs` from just after its request. */
async function unread(blockMs: number, options = {}) {
  const world = await virtualThread()
  world.delays.store = () => 50
  const call = settling(world.leases.tryAcquire('k', options))
  await world.time.advance(1)
  assert.deepEqual([call, world.lastRequest()], [{ state: 'pending' }, 0])
  world.app.clock.pause(blockMs)
  return { ...world, call }
}

test('I1, I2: however messages are delayed, a lease counts from a confirmed request, and a loss is final', async () => {
  const endings = { held: 0, lost: 0 }
  for (let seed = 0; seed < 40; seed++) {
    const random = new SeededRandom(seed)
    const { time, app, thread, delays, leases, lastRequest } = await virtualThread({ isPrivate: seed % 4 === 0 })
    for (const name of Object.keys(delays)) delays[name] = () => random.below(random.chance(0.1) ? 700 : 50)
    const call = settling(leases.acquire('k', { waitMs: FOREVER }))
    let wasLost = false
    for (let step = 0; step < 20; step++) {
      await time.advance(random.below(step === 0 ? 20 : 300))
      const ms = random.below(900)
      if (random.chance(step === 0 ? 0.5 : 0.1)) app.clock.pause(2 * ms)
      else if (random.chance(0.05)) thread.clock.pause(ms)
      else if (random.chance(0.06)) for (const { clock } of [app, thread]) clock.suspend(ms)
      const remainingMs = call.value?.remainingMs
      wasLost ||= remainingMs === 0
      const allowedMs = wasLost ? 0 : lastRequest() + VALID_MS - time.now
      assert.ok(!(remainingMs > allowedMs), `seed ${seed} at ${time.now}: ${remainingMs} ms, not ${allowedMs}`)
    }
    if (call.value) endings[wasLost ? 'lost' : 'held']++
  }
  assert.ok(endings.held >= 5 && endings.lost >= 5, JSON.stringify(endings))
})

for (const [when, afterMs] of Object.entries({ 'before its first renewal': 0, 'after some renewals': 1_500 }))
  for (const isBlocked of [false, true])
    test(`I2: a thread falls silent ${when}, and ${isBlocked ? 'a check' : 'a timer'} ends the lease`, async () => {
      const { time, app, thread, delays, lease, signal, lastRequest } = await holding({ ttlMs: 3 * TTL_MS })
      delays.report = () => 200
      if (isBlocked) app.clock.pause(FOREVER)
      await time.advance(afterMs)
      thread.clock.stop()
      const isHeld = () => (isBlocked ? lease.held : !signal.aborted)
      await time.advance(lastRequest() + VALID_MS - 1 - time.now)
      assert.equal(isHeld(), true)
      await time.advance(1)
      assert.deepEqual([isHeld(), signal.reason?.reason], [false, 'expired'])
    })

test('I2: a report of a renewal that arrives after the lease was found expired does not revive it', async () => {
  const { time, app, delays, lease, lastRequest } = await holding()
  delays.report = () => 700
  app.clock.pause(FOREVER)
  await time.advance(VALID_MS - time.now)
  assert.equal(lease.held, false)
  await time.advance(200)
  assert.deepEqual([lease.held, lease.remainingMs], [false, 0])
  await time.advance(TTL_MS)
  assert.ok(lastRequest() <= VALID_MS, 'the renewals have stopped')
})

const LOSSES = {
  revoked: ({ rival }) => void rival.revoke('k'),
  session: ({ crash }) => crash(),
}

for (const [reason, lose] of Object.entries(LOSSES)) {
  test(`a blocked application learns of a loss at its next check: ${reason}`, async () => {
    const world = await holding()
    world.app.clock.pause(FOREVER)
    // A check just before the report is posted must not hide it.
    world.delays.report = () => (world.lease.held ? 0 : assert.fail())
    lose(world)
    await world.time.advance(100)
    assert.deepEqual([world.lease.held, world.signal.reason?.reason], [false, reason])
  })

  test(`a grant that is lost before it is read is never held: ${reason}`, async () => {
    const world = await unread(800)
    await world.time.advance(400)
    lose(world)
    world.delays.request = () => FOREVER
    await world.time.advance(401)
    assert.ok(reason === 'session' ? !world.call.value?.held : !world.call.value)
  })
}

test('an idle application is told of a revocation, and of a thread that ends without notice', async () => {
  for (const [reason, lose] of Object.entries({ ...LOSSES, session: ({ worker }) => worker.emit('exit', 1) })) {
    const world = await holding()
    lose(world)
    await world.time.advance(400)
    assert.equal(world.signal.reason?.reason, reason)
  }
})

test('a grant that is read late has the deadline of its last renewal', async () => {
  for (const silentFrom of [100, 1_200]) {
    const { time, thread, call, lastRequest } = await unread(silentFrom + 500, { ttlMs: 3 * TTL_MS })
    await time.advance(silentFrom)
    thread.clock.stop()
    await time.advance(501)
    assert.ok(Math.abs(time.now + call.value.remainingMs - lastRequest() - VALID_MS) <= 1)
  }
})

for (const [name, start] of Object.entries({
  maxBlockedMs: () => holding({}, { maxBlockedMs: 2_000 }),
  maxHoldMs: () => holding({ maxHoldMs: 2_000 }),
  'the maxHoldMs of an unread grant': () => unread(FOREVER, { maxHoldMs: 2_000 }),
}))
  test(`while the application is silent, the thread renews only until ${name}`, async () => {
    const { time, app, lease, lastRequest } = await start()
    app.clock.pause(FOREVER)
    // Checking a lease is no sign of life.
    for (let step = 0; step < 20; step++) await time.advance(200).then(() => name === 'maxBlockedMs' && lease.held)
    assert.ok(lastRequest() > 1_600 && lastRequest() < 2_500, `${lastRequest()}`)
  })

test("I21: a pause between two readings never puts the thread's clock ahead", () => {
  for (const isPrivate of [false, true])
    for (const [appPauseMs, threadPauseMs] of [
      [0, 0],
      [100, 0],
      [0, 100],
    ]) {
      const time = new SteppedTime()
      const [app, thread] = [5_000.0004, 90_000].map((offsetMs) => time.environment({ offsetMs, isPrivate }))
      const shared = new SharedState()
      const follower = new FollowerClock(thread, shared)
      time.preempting(app, appPauseMs, () => shared.publishClock(app))
      time.preempting(thread, threadPauseMs, () => follower.now())
      assert.ok(follower.now() <= app.clock.now(), `${[isPrivate, appPauseMs, threadPauseMs]}`)
    }
})

test('I21: a reading that is published while the thread reads its own clock does not put it ahead', () => {
  const time = new SteppedTime()
  const app = time.environment({ isPrivate: true })
  const shared = new SharedState()
  const now = () => {
    time.block(100)
    shared.publishClock(app)
    return time.now - 100
  }
  assert.ok(shared.clockOffsetMs({ isPrivate: true, now }) <= 0)
})

test('I21: the thread learns of a suspend from the next request, or else from the next pulse', async () => {
  for (const isAsked of [true, false]) {
    const { time, app, thread, lease, lastRequest } = await holding()
    for (const { clock } of [app, thread]) clock.suspend(50)
    await time.advance(50)
    if (isAsked) void lease.renew()
    await time.advance(isAsked ? 60 : 400)
    assert.ok(lastRequest() > 0 && Math.abs(time.now + lease.remainingMs - lastRequest() - VALID_MS) <= 1)
  }
})

test('I2: a thread that wakes after the deadline does not renew for a silent application', async () => {
  for (const start of [holding, (options) => unread(FOREVER, options)]) {
    const { time, app, thread, lastRequest } = await start({ ttlMs: 3 * TTL_MS })
    app.clock.pause(FOREVER)
    await time.advance(100)
    thread.clock.pause(VALID_MS + 1 - time.now)
    await time.advance(2 * TTL_MS)
    assert.equal(lastRequest(), 0)
  }
})

test('I2: a deadline that has been read as past stays so, and so does the reason', () => {
  const time = new SteppedTime()
  const thread = { unread: { deadlineOf: (_, granted) => granted }, keep() {}, poll() {}, forget() {} }
  const grant = { sentAt: 0, receivedAt: 0, ttlMs: TTL_MS }
  const reasons = []
  const events = { onLost: (reason) => reasons.push(reason) }
  const renewer = new StandInRenewer(thread, new Registry({}, time.environment().clock), grant, POLICY, grant, events)
  time.block(VALID_MS)
  assert.equal(renewer.deadline, VALID_MS)
  renewer.record({ type: 'renewed', deadline: FOREVER })
  renewer.record({ type: 'lost', reason: 'revoked' })
  renewer.deliver({ type: 'lost' })
  assert.deepEqual([renewer.deadline, reasons], [VALID_MS, ['expired']])
})

test('a loss counts if the thread has yet to hear that the grant was read', async () => {
  const { time, delays, rival, call } = await unread(500)
  delays.request = () => FOREVER
  await time.advance(510)
  void rival.revoke('k')
  await time.advance(100)
  assert.equal(call.value.signal.reason?.reason, 'revoked')
})

test('a blocked application that checks one lease is told of the loss of another', async () => {
  const { time, app, leases, rival, signal } = await holding()
  const other = settling(leases.acquire('other'))
  await time.advance(100)
  app.clock.pause(FOREVER)
  void rival.revoke('k')
  await time.advance(100)
  assert.deepEqual([other.value.held, signal.aborted], [true, true])
})

test('the thread posts its last reports before it blocks at maxBlockedMs', async (t) => {
  const { time, app, rival, lease } = await holding({}, { maxBlockedMs: 200 })
  app.clock.pause(FOREVER)
  // The thread never reaches the next iteration of its event loop.
  t.mock.method(globalThis, 'setImmediate', () => {})
  void rival.revoke('k')
  await time.advance(400)
  assert.equal(lease.held, false)
})

test('a grant that is read but becomes no lease is not renewed for long', async () => {
  const { time, forwarding, lastRequest } = await virtualThread()
  const claim = plainClaim('k')
  remoteHeartbeats.get(forwarding).expectGrant(claim, POLICY)
  void forwarding.acquire(claim, { signal: new AbortController().signal })
  await time.advance(3 * TTL_MS)
  assert.ok(lastRequest(claim.key.name) < TTL_MS)
})

test('renew() fails if the renewal on the thread does', async () => {
  const { time, store, lease } = await holding()
  store.renew = () => Promise.reject(new Error('refused'))
  const renewal = settling(lease.renew())
  await time.advance(100)
  assert.equal(renewal.state, 'rejected')
})

test('a call whose reply dies with the thread has an unknown effect', async () => {
  const { time, delays, forwarding, worker } = await virtualThread()
  delays.report = () => FOREVER
  const call = settling(forwarding.acquire(plainClaim('k'), { signal: new AbortController().signal }))
  await time.advance(10)
  worker.emit('exit', 1)
  await time.advance(0)
  assert.equal(call.error?.effect, 'unknown')
})

test('the processes that a lease is tied to reach the store', async (t) => {
  const { time, store, lease } = await holding()
  const renew = t.mock.method(store, 'renew')
  void lease.setLife({ pids: [7] })
  await time.advance(400)
  assert.deepEqual(renew.mock.calls[0].arguments[0].life, { pids: [7] })
})
