import assert from 'node:assert/strict'
import test from 'node:test'
import { createLeases, type Store } from '../../../src/index.js'
import { fixture, onFixture, settling } from '../../support/core/fixture.js'

test('list() and revoke() report ERR_LEASE_UNSUPPORTED if the store lacks them', async () => {
  const here = fixture()
  const { list: _list, revoke: _revoke, watch: _watch, ...bare } = here.server.connect()
  const leases = createLeases(bare as Store, { environment: here.env, ttlMs: 1000 })
  await assert.rejects(leases.revoke('k'), { code: 'ERR_LEASE_UNSUPPORTED' })
  await assert.rejects(leases.list().next(), { code: 'ERR_LEASE_UNSUPPORTED' })
  // Without hints, the waiter falls back to polling.
  const holder = await here.runUntil(here.others.acquire('k'))
  const waiting = leases.acquire('k')
  await here.advance(1000)
  await here.runUntil(holder.release())
  const began = here.env.clock.now()
  await here.runUntil(waiting)
  assert.ok(here.env.clock.now() - began <= 250)
  await here.runUntil(leases.close())
  await here.end()
})

test('a waiter retries a store that is not ready, and reports the reason if the wait ends first', async () => {
  const here = fixture()
  const readyAt = 3000
  const restarted: Store = {
    ...here.store,
    traits: here.store.traits,
    acquire: async (claim, call) => {
      const retryAfterMs = readyAt - here.env.clock.now()
      return retryAfterMs > 0 ? { kind: 'not-ready', why: 'restarted', retryAfterMs } : here.store.acquire(claim, call)
    },
  }
  const leases = createLeases(restarted, { environment: here.env, ttlMs: 1000 })
  const error = await here.runUntil(
    leases.acquire('k', { waitMs: 500 }).then(
      () => assert.fail(),
      (reason) => reason,
    ),
  )
  assert.deepEqual([error.code, error.why, error.retryAfterMs], ['ERR_LEASE_NOT_READY', 'restarted', 2500])
  await assert.rejects(here.runUntil(leases.tryAcquire('k')), { code: 'ERR_LEASE_NOT_READY' })
  await here.runUntil(leases.acquire('k'))
  assert.ok(here.env.clock.now() >= 3000 && here.env.clock.now() <= 3010, `${here.env.clock.now()} ms`)
  await here.runUntil(leases.close())
  await here.end()
})

onFixture('acquire() waits through an outage only if the store has responded before', async (here) => {
  here.store.fail('none')
  const began = here.env.clock.now()
  await assert.rejects(here.runUntil(here.leases.acquire('k')), { code: 'ERR_LEASE_UNAVAILABLE' })
  assert.equal(here.env.clock.now(), began)
  here.store.heal()
  const holder = await here.runUntil(here.others.acquire('k'))
  assert.equal(await here.runUntil(here.leases.tryAcquire('k')), null)
  here.store.fail('none')
  const waiting = settling(here.leases.acquire('k', { waitMs: 10_000 }))
  await here.advance(5000)
  assert.equal(waiting.state, 'pending')
  here.store.heal()
  await here.runUntil(holder.release())
  await here.advance(1100)
  assert.equal(waiting.state, 'resolved')
  here.store.fail('none')
  await assert.rejects(here.runUntil(here.leases.tryAcquire('j')), { code: 'ERR_LEASE_UNAVAILABLE' })
})

onFixture('timeouts are retried for a few seconds before the first response', async (here) => {
  here.store.hang()
  const began = here.env.clock.now()
  const late = settling(here.leases.acquire('k'))
  await assert.rejects(here.runUntil(here.leases.acquire('other', { waitMs: 500 })), { code: 'ERR_LEASE_UNAVAILABLE' })
  assert.ok(here.env.clock.now() < began + 1000)
  await here.advance(2000 - (here.env.clock.now() - began))
  here.store.heal()
  await here.advance(500)
  assert.equal(late.state, 'resolved')
})

onFixture('acquire() fails after a few seconds if the store never responds', async (here) => {
  here.store.hang()
  const began = here.env.clock.now()
  await assert.rejects(here.runUntil(here.leases.acquire('k')), { code: 'ERR_LEASE_UNAVAILABLE' })
  const tookMs = here.env.clock.now() - began
  assert.ok(tookMs >= 3000 && tookMs < 4500, `${tookMs} ms`)
})

test('fenceFloor: fencing tokens start at the floor and increase from there', async () => {
  const floor = 2n ** 61n
  const here = fixture({ fenceFloor: floor })
  const first = await here.runUntil(here.leases.acquire('k'))
  const second = await here.runUntil(here.leases.acquire('j'))
  assert.ok(first.fence >= floor && second.fence > first.fence)
  await here.end()
})

test('I5: a renewal that returns a different fencing token ends the lease', async () => {
  const here = fixture()
  const store: Store = { ...here.store, traits: here.store.traits }
  store.renew = async (held, call) => {
    const response = await here.store.renew(held, call)
    return response.kind === 'renewed' ? { ...response, fence: response.fence + 1n } : response
  }
  const leases = createLeases(store, { environment: here.env, ttlMs: 1000 })
  const lease = await here.runUntil(leases.acquire('k'))
  await here.advance(400)
  assert.deepEqual([lease.held, lease.signal.reason?.reason], [false, 'taken'])
  await here.runUntil(leases.close())
  await here.end()
})

onFixture('a lost lease is released automatically when its TTL ends', async (here) => {
  await here.runUntil(here.leases.acquire('k', { heartbeat: false }))
  await here.advance(999)
  assert.equal(here.store.count('release'), 0)
  await here.advance(2)
  assert.equal(here.store.count('release'), 1)
})

test('close() is idempotent, and the last instance to close also closes the store', async () => {
  const here = fixture()
  let closed = 0
  const store: Store = { ...here.store, traits: here.store.traits, close: async () => void closed++ }
  const first = createLeases(store, { environment: here.env })
  const second = createLeases(store, { environment: here.env })
  assert.equal(first.close(), first.close())
  await here.runUntil(first.close())
  assert.equal(closed, 0)
  await here.runUntil(second[Symbol.asyncDispose]())
  assert.equal(closed, 1)
  for (const call of [
    first.acquire('k'),
    first.tryAcquire('k'),
    first.inspect('k'),
    first.revoke('k'),
    first.list().next(),
    first.run('k', () => 1),
  ]) {
    await assert.rejects(call, { code: 'ERR_LEASE_CLOSED' })
  }
  await here.end()
})

test('a manual renewal in flight when release is called is not reported as a loss', async () => {
  const here = fixture()
  const lease = await here.runUntil(here.leases.acquire('k', { heartbeat: false }))
  here.store.delayReplies(100, 'renew')
  const renewing = settling(lease.renew())
  await here.advance(50)
  assert.equal(await here.runUntil(lease.release()), 'released')
  await here.advance(200)
  assert.ok(renewing.state !== 'pending')
  if (renewing.state === 'rejected') assert.doesNotMatch(String(renewing.error), /lost the lease|was closed/)
  assert.equal(lease.signal.aborted, false)
  await here.end()
})

test('a refused attempt does not examine the other held leases', async (t) => {
  const here = fixture()
  const clockReads = async () => {
    const { mock } = t.mock.method(here.env.clock, 'now')
    assert.equal(await here.runUntil(here.leases.tryAcquire('k')), null)
    mock.restore()
    return mock.callCount()
  }
  await here.runUntil(here.leases.acquire('k'))
  const withOne = await clockReads()
  await here.runUntil(Promise.all(Array.from({ length: 100 }, (_, n) => here.leases.acquire(`k${n}`))))
  assert.equal(await clockReads(), withOne)
  await here.end()
})

onFixture('heldKeys() respects maxHoldMs before its timer has fired', async ({ env, server }) => {
  let blockedMs = 0
  const clock = {
    now: () => env.clock.now() + blockedMs,
    wall: () => env.clock.wall(),
    timer: env.clock.timer.bind(env.clock),
  }
  await using leases = createLeases(server.connect(), { environment: { clock, host: env.host, random: env.random } })
  const lease = await leases.acquire('k', { maxHoldMs: 100 })
  assert.deepEqual(leases.heldKeys(), [lease.key])
  blockedMs = 100
  assert.deepEqual(leases.heldKeys(), [])
  assert.equal(await lease.release(), 'lost')
})
