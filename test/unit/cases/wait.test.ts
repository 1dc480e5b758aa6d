import assert from 'node:assert/strict'
import test from 'node:test'
import { createLeases, sleep } from '../../../src/index.js'
import { delayReply, loseReply, loseRequest, pass } from '../../../src/verification/faults/index.js'
import { fixture, onFixture, settling } from '../../support/core/fixture.js'

test('B040: if a client disappears after any call, its key becomes available within one TTL', async () => {
  for (const fault of [loseRequest, loseReply]) {
    for (let calls = 0; calls < 6; calls++) {
      const here = fixture()
      let left = calls
      here.store.plan((operation) => (operation === 'hint' || left-- > 0 ? pass : fault))
      // Without a fault, the client acquires, renews, releases and acquires again.
      const vanishing = here.leases.run('k', () => sleep(here.env.clock, 400)).then(() => here.leases.acquire('k'))
      vanishing.catch(() => {})
      for (let step = 0; step < 10; step++) {
        await here.advance(100)
        if (left < 0) break
      }
      left = -1
      const cutAt = here.env.clock.now()
      await here.runUntil(here.others.acquire('k'))
      assert.ok(
        here.env.clock.now() - cutAt <= 1000 + 250,
        `${fault.kind} after ${calls} calls: ${here.env.clock.now() - cutAt} ms`,
      )
      await here.end()
    }
  }
})

for (const lossy of [false, true]) {
  const name = lossy ? 'by polling if hints are lost' : 'immediately'
  test(`B051: a release that races with the start of a wait is detected ${name}`, async () => {
    const here = fixture()
    const random = here.env.random.fork('offsets')
    here.store.plan((operation, nth) => {
      if (operation === 'hint') return lossy && nth % 2 ? loseRequest : pass
      return delayReply(random.below(6))
    })
    let slowest = 0
    for (let loop = 0; loop < 250; loop++) {
      const holder = await here.runUntil(here.others.acquire('k'))
      const waiting = here.leases.acquire('k', { waitMs: 500 })
      const releaseAt = here.env.clock.now() + random.below(21)
      here.env.clock.timer(releaseAt - here.env.clock.now(), () => void holder.release())
      const lease = await here.runUntil(waiting)
      slowest = Math.max(slowest, here.env.clock.now() - releaseAt)
      await here.runUntil(lease.release())
    }
    assert.ok(slowest <= (lossy ? 500 : 20), `${slowest} ms`)
    await here.end()
  })
}

onFixture(
  'B082: without hints, a waiter takes over from a dead holder within one TTL plus a poll interval',
  async (here) => {
    await here.runUntil(here.others.acquire('k', { heartbeat: false }))
    here.store.loseRequests('hint')
    const lease = await here.runUntil(here.leases.acquire('k'))
    assert.ok(lease.held)
    assert.ok(here.env.clock.now() >= 1000 && here.env.clock.now() <= 1250, `${here.env.clock.now()} ms`)
  },
)

onFixture('B088: a waiter that is woken but loses the race keeps waiting', async (here) => {
  const holder = await here.runUntil(here.others.acquire('k'))
  const served: number[] = []
  const waiter = async (n: number) => {
    const lease = await (n % 2 ? here.leases : here.others).acquire('k', { waitMs: 5000 })
    served.push(n)
    await sleep(here.env.clock, 100)
    await lease.release()
  }
  const all = Promise.all(Array.from({ length: 10 }, (_, n) => waiter(n)))
  await here.advance(100)
  await here.runUntil(holder.release())
  await here.runUntil(all)
  assert.equal(new Set(served).size, 10)
})

onFixture('B129: waiting for a key that the same instance holds times out with an explanation', async (here) => {
  const second = createLeases(here.store, { environment: here.env, label: 'we' })
  await here.runUntil(here.leases.acquire('k'))
  await assert.rejects(here.runUntil(here.leases.acquire('k', { waitMs: 100 })), {
    code: 'ERR_LEASE_HELD',
    message: /another call in this process holds the key/,
  })
  await assert.rejects(here.runUntil(second.acquire('k', { waitMs: 100 })), {
    code: 'ERR_LEASE_HELD',
    message: /is held by we/,
  })
  await assert.rejects(
    here.runUntil(here.others.acquire('k', { waitMs: 100 })),
    (error: Error) => !/already holds/.test(error.message),
  )
  await here.runUntil(second.close())
})

test('B154: a grant that expired while the waiter was paused is not returned', async () => {
  const here = fixture()
  const server = createLeases(here.server.connect(), { ttlMs: 1000, environment: here.env })
  const holder = await here.runUntil(server.acquire('k'))
  const waiting = here.leases.acquire('k')
  await here.advance(100)
  // Pause the process for longer than the TTL while the grant is in flight.
  here.store.delayReplies(50, 'acquire')
  await here.runUntil(holder.release())
  await here.advance(10)
  here.env.clock.pause(6000)
  const lease = await here.runUntil(waiting)
  assert.ok(lease.held && lease.remainingMs > 900, `${lease.remainingMs} ms`)
  assert.equal(here.ownerOf('k'), lease.owner)
  await here.runUntil(server.close())
  await here.end()
})

onFixture('B158: cancelling 48 of 50 waiters does not affect the other two and leaves nothing behind', async (here) => {
  const holder = await here.runUntil(here.others.acquire('k'))
  const cancel = new AbortController()
  const cancelled = Array.from({ length: 48 }, () => settling(here.leases.acquire('k', { signal: cancel.signal })))
  const left = [0, 1].map(() => here.leases.acquire('k').then((lease) => lease.release()))
  await here.advance(100)
  cancel.abort()
  await here.advance(0)
  assert.ok(cancelled.every(({ state }) => state === 'rejected'))
  await here.runUntil(holder.release())
  assert.deepEqual(await here.runUntil(Promise.all(left)), ['released', 'released'])
  await here.advance(1)
  assert.deepEqual([here.ownerOf('k'), here.env.clock.pendingTimers], [null, 0])
})

onFixture('B168: neither renewal nor revocation extends the remaining time beyond the TTL', async (here) => {
  const left = async () => (await here.runUntil(here.others.inspect('k')))?.remainingMs ?? 0
  const bounded = async () => assert.ok((await left()) <= 1000, `${await left()} ms`)
  const lease = await here.runUntil(here.leases.acquire('k', { heartbeat: false }))
  await bounded()
  for (let i = 0; i < 5; i++) {
    await here.advance(300)
    await here.runUntil(lease.renew())
    await bounded()
  }
  await here.runUntil(here.others.revoke('k'))
  await bounded()
  await assert.rejects(here.runUntil(lease.renew()), { reason: 'revoked' })
  await here.advance(1000)
  assert.equal(await left(), 0)
})

test('B176: a tryAcquire() that fails during an outage cannot lock the key later', async () => {
  for (const fault of [loseReply, loseRequest]) {
    const here = fixture()
    const holder = await here.runUntil(here.others.acquire('k'))
    here.store.plan((operation) => (operation === 'acquire' || operation === 'release' ? fault : pass))
    await assert.rejects(here.runUntil(here.leases.tryAcquire('k')), { code: 'ERR_LEASE_UNAVAILABLE' })
    here.store.heal()
    await here.runUntil(holder.release())
    assert.ok(await here.runUntil(here.others.tryAcquire('k')))
    await here.end()
  }
})

onFixture('B223: waiters that timed out do not delay the next acquisition', async (here) => {
  const holder = await here.runUntil(here.others.acquire('k'))
  const waiters = [
    settling(here.leases.acquire('k', { waitMs: 50 })),
    settling(here.others.acquire('k', { waitMs: 50 })),
  ]
  await here.advance(60)
  assert.ok(waiters.every(({ state }) => state === 'rejected'))
  const released = holder.release()
  const [seen, lease] = await here.runUntil(Promise.all([here.leases.inspect('k'), here.leases.tryAcquire('k')]))
  assert.equal(seen, null)
  assert.ok(lease?.held)
  assert.equal(await here.runUntil(released), 'released')
})
