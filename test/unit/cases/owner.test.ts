import assert from 'node:assert/strict'
import test from 'node:test'
import { createLeases, type Lease } from '../../../src/index.js'
import { delayReply, pass } from '../../../src/verification/faults/index.js'
import { fixture, onFixture, settling } from '../../support/core/fixture.js'

onFixture('B025: a late release response does not affect a newer lease of the same process', async (here) => {
  const first = await here.runUntil(here.leases.acquire('k'))
  here.store.plan((operation, nth) => (operation === 'release' && nth === 1 ? delayReply(120) : pass))
  const releasing = settling(first.release())
  const second = await here.runUntil(here.leases.acquire('k'))
  assert.equal(releasing.state, 'pending')
  await here.advance(2000)
  assert.deepEqual([releasing.value, second.held, here.ownerOf('k')], ['released', true, second.owner])
  assert.equal(await here.runUntil(second.release()), 'released')
})

onFixture('B025: releasing an expired lease does not affect a newer lease of the same process', async (here) => {
  const first = await here.runUntil(here.leases.acquire('k', { heartbeat: false }))
  await here.advance(1001)
  const second = await here.runUntil(here.leases.acquire('k'))
  assert.equal(await here.runUntil(first.release()), 'lost')
  await here.advance(2000)
  assert.deepEqual([second.held, here.ownerOf('k')], [true, second.owner])
})

onFixture('B039: two clients with the same label are different owners', async (here) => {
  const sameLabel = createLeases(here.server.connect(), { label: 'we', environment: here.env })
  const lease = await here.runUntil(here.leases.acquire('k'))
  assert.equal(await here.runUntil(sameLabel.tryAcquire('k')), null)
  const other = await here.runUntil(sameLabel.acquire('j'))
  assert.notEqual(lease.owner, other.owner)
  await here.runUntil(sameLabel.close())
  assert.deepEqual([lease.held, here.ownerOf('k')], [true, lease.owner])
})

onFixture('B073: a lease can be released from another function or from its abort listener', async (here) => {
  const queue: Lease[] = [await here.runUntil(here.leases.acquire('k'))]
  const consumer = async () => queue.shift()?.release()
  assert.equal(await here.runUntil(consumer()), 'released')

  const lease = await here.runUntil(here.leases.acquire('k', { heartbeat: false }))
  const released = new Promise((resolve) => lease.signal.addEventListener('abort', () => resolve(lease.release())))
  assert.equal(await here.runUntil(released), 'lost')
  assert.equal(await here.runUntil(lease.release()), 'lost')
})

onFixture('B090: unsuccessful attempts do not extend the lease of a dead holder', async (here) => {
  await here.runUntil(here.leases.acquire('k', { heartbeat: false }))
  const winners: number[] = []
  const contend = async () => {
    while (here.env.clock.now() < 1100) {
      if (await here.others.tryAcquire('k')) winners.push(here.env.clock.now())
      await new Promise<void>((resolve) => here.env.clock.timer(50, resolve))
    }
  }
  await here.runUntil(Promise.all(Array.from({ length: 20 }, contend)))
  assert.deepEqual(winners, [1000])
})

test('B092: sweeping expired leases under load does not affect valid ones', async () => {
  const here = fixture()
  const living = await here.runUntil(
    Promise.all(Array.from({ length: 700 }, (_, n) => here.leases.acquire(`living ${n}`))),
  )
  for (let round = 0; round < 6; round++) {
    const dying = Array.from({ length: 700 }, (_, n) =>
      here.leases.tryAcquire(`dying ${round} ${n}`, { heartbeat: false }),
    )
    await here.runUntil(Promise.all(dying))
    await here.advance(700)
  }
  const lost = living.filter((lease) => !lease.held || here.ownerOf(lease.key) !== lease.owner)
  assert.deepEqual(
    lost.map((lease) => lease.key),
    [],
  )
  await here.end()
})

onFixture('B096: exactly one of 100 simultaneous attempts succeeds', async (here) => {
  for (let round = 0; round < 5; round++) {
    const results = await here.runUntil(
      Promise.all(Array.from({ length: 100 }, (_, n) => (n % 2 ? here.leases : here.others).tryAcquire('k'))),
    )
    const got = results.filter((lease) => lease !== null)
    assert.equal(got.length, 1)
    await here.runUntil(Promise.all(got.map((lease) => lease.release())))
  }
})

onFixture('B188: expiry depends on the TTL of the holder, not that of the waiter', async (here) => {
  await here.runUntil(here.leases.acquire('k', { ttlMs: 30_000, heartbeat: false }))
  const waiter = settling(here.others.acquire('k', { ttlMs: 1000 }))
  await here.advance(29_999)
  assert.equal(waiter.state, 'pending')
  await here.advance(500)
  assert.equal(waiter.state, 'resolved')
})

test('B224: a release after expiry does not free the lease of the next holder', async () => {
  const here = fixture({ ttlMs: 100 })
  const late = await here.runUntil(here.leases.acquire('k', { heartbeat: false }))
  await here.advance(100)
  const next = await here.runUntil(here.others.acquire('k'))
  assert.equal(await here.runUntil(late.release()), 'lost')
  await here.advance(500)
  assert.deepEqual([next.held, here.ownerOf('k')], [true, next.owner])
  await here.end()
})

onFixture('B226: none of 50 waiters acquires the key during renewals', async (here) => {
  const lease = await here.runUntil(here.leases.acquire('k', { heartbeat: false }))
  const contenders = Array.from({ length: 50 }, () => settling(here.others.acquire('k')))
  for (let i = 0; i < 200; i++) {
    await here.runUntil(lease.renew())
    await here.advance(7)
  }
  assert.ok(contenders.every(({ state }) => state === 'pending'))
  assert.equal(lease.held, true)
})
