import assert from 'node:assert/strict'
import test from 'node:test'
import { sleep } from '../../../src/index.js'
import { breakOff, delayReply, delayRequest, loseReply, pass } from '../../../src/verification/faults/index.js'
import { fixture, settling } from '../../support/core/fixture.js'

test('B060: a grant whose response was lost is released long before its TTL ends', async () => {
  const here = fixture({ ttlMs: 30_000, callTimeoutMs: 50 })
  here.store.plan((operation, nth) => (operation === 'acquire' && nth === 1 ? loseReply : pass))
  const lease = await here.runUntil(here.leases.acquire('k', { waitMs: 0 }).catch(() => null))
  assert.equal(lease, null, 'the only attempt must time out')
  const began = here.env.clock.now()
  assert.ok(await here.runUntil(here.others.acquire('k')))
  assert.ok(here.env.clock.now() - began <= 1000, `${here.env.clock.now() - began} ms`)
  await here.end()
})

test('B060: a retry with the same owner token recovers a grant whose response was lost', async () => {
  const here = fixture({ ttlMs: 30_000, callTimeoutMs: 50 })
  here.store.plan((operation, nth) => (operation === 'acquire' && nth === 1 ? loseReply : pass))
  const lease = await here.runUntil(here.leases.acquire('k', { waitMs: 1000 }))
  assert.deepEqual([here.store.count('acquire'), here.store.count('release'), here.ownerOf('k')], [2, 0, lease.owner])
  assert.equal(lease.remainingMs, 30_000 * 0.99 - 2, 'the TTL counts from the retry')
  await here.end()
})

test('B131 B173: a wait that times out or is cancelled at any moment leaves the key free', async () => {
  for (let loop = 0; loop < 200; loop++) {
    const here = fixture({}, `B131/${loop}`)
    const random = here.env.random.fork('plan')
    here.store.plan(() => (random.chance(0.5) ? delayReply(random.below(8)) : delayRequest(random.below(8))))
    const holder = await here.runUntil(here.others.acquire('k'))
    const cancel = new AbortController()
    const waiting = settling(here.leases.acquire('k', { waitMs: loop % 2 ? 100 : 5000, signal: cancel.signal }))
    here.env.clock.timer(100 + random.below(7) - 3, () => void holder.release())
    if (loop % 2 === 0) here.env.clock.timer(100 + random.below(7) - 3, () => cancel.abort())
    await here.advance(400)
    assert.notEqual(waiting.state, 'pending')
    if (waiting.state === 'rejected') {
      const next = await here.runUntil(here.others.tryAcquire('k'))
      assert.ok(next, `loop ${loop}: after a failed wait the key is still taken`)
    } else {
      assert.equal(here.ownerOf('k'), waiting.value?.owner)
    }
    await here.end()
  }
})

test('B173: a request that reaches the store after cancellation is released', async () => {
  const here = fixture()
  here.store.delayRequests(700, 'acquire')
  const cancel = new AbortController()
  const waiting = settling(here.leases.acquire('k', { signal: cancel.signal }))
  await here.advance(50)
  cancel.abort()
  await here.advance(0)
  assert.equal(waiting.state, 'rejected')
  await here.advance(649)
  assert.equal(here.ownerOf('k'), null)
  await here.advance(2)
  assert.equal(here.ownerOf('k'), null, 'the late grant must be released immediately')
  await here.end()
})

test('B198: a lost renewal response does not end the lease', async () => {
  for (const fault of [loseReply, breakOff(true)]) {
    const here = fixture()
    here.store.plan((operation, nth) => (operation === 'renew' && nth % 2 === 1 ? fault : pass))
    const lease = await here.runUntil(here.leases.acquire('k'))
    await here.advance(20_000)
    assert.equal(lease.held, true)
    await here.end()
  }
})

test('B198: run() still returns its result if a release response is lost', async () => {
  for (const fault of [loseReply, breakOff(true)]) {
    const here = fixture()
    here.store.plan((operation, nth) => (operation === 'release' && nth === 1 ? fault : pass))
    const work = here.leases.run('k', () => sleep(here.env.clock, 100).then(() => 'the result'))
    assert.equal(await here.runUntil(work), 'the result', fault.kind)
    await here.end()
  }
})
