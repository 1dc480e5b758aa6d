import assert from 'node:assert/strict'
import test from 'node:test'
import { createLeases } from '../../../src/index.js'
import { delayRequest, pass } from '../../../src/verification/faults/index.js'
import { fixture } from '../../support/core/fixture.js'

for (const taken of [true, false]) {
  test(`B037: a heartbeat that arrives after expiry does not reacquire the key (other holder: ${taken})`, async () => {
    const here = fixture({ ttlMs: 200 })
    here.store.plan((operation) => (operation === 'renew' ? delayRequest(400) : pass))
    const lease = await here.runUntil(here.leases.acquire('k'))
    await here.advance(250)
    let between = lease.fence
    if (taken) {
      const other = await here.runUntil(here.others.acquire('k'))
      between = other.fence
      assert.equal(await here.runUntil(other.release()), 'released')
    }
    assert.ok(here.store.open > 0, 'a heartbeat must still be in flight')
    await here.advance(1000)
    assert.deepEqual([lease.signal.aborted, lease.held, here.ownerOf('k')], [true, false, null])
    const next = await here.runUntil(here.leases.acquire('k'))
    assert.ok(next.fence > between && between >= lease.fence)
    await here.end()
  })
}

test('B037: a manual renewal that arrives after expiry does not reacquire the key', async () => {
  const here = fixture({ ttlMs: 200 })
  const lease = await here.runUntil(here.leases.acquire('k', { heartbeat: false }))
  await here.advance(100)
  here.store.delayRequests(300)
  await assert.rejects(here.runUntil(lease.renew()), { code: 'ERR_LEASE_UNAVAILABLE' })
  await here.advance(1000)
  assert.deepEqual([lease.held, here.ownerOf('k')], [false, null])
  await assert.rejects(here.runUntil(lease.renew()), { code: 'ERR_LEASE_LOST', reason: 'expired' })
  await here.end()
})

test('I2: a response that is read after the deadline, but before its timer, does not revive the lease', async () => {
  const here = fixture()
  const store = here.server.connect()
  // The renewal is sent at 333 ms and would last until 1,321 ms. The deadline is at 988 ms.
  const renew: typeof store.renew = (held, call) => store.renew(held, call).finally(() => here.env.clock.block(700))
  const leases = createLeases({ ...store, renew }, { ttlMs: 1000, environment: here.env })
  const lease = await here.runUntil(leases.acquire('k', { heartbeat: false }))
  await here.advance(333)
  await assert.rejects(here.runUntil(lease.renew()), { code: 'ERR_LEASE_LOST', reason: 'expired' })
  assert.deepEqual([lease.held, lease.signal.aborted], [false, true])
  await here.runUntil(leases.close())
  await here.end()
})
