import assert from 'node:assert/strict'
import test from 'node:test'
import { type AcquireOptions, createLeases, type Lease } from '../../../src/index.js'
import { breakOff, delayReply, hang, pass, refuse } from '../../../src/verification/faults/index.js'
import { fixture, onFixture } from '../../support/core/fixture.js'

test('B010: signal, held and assertHeld() detect expiry synchronously after a blocked event loop', async () => {
  const here = fixture({ ttlMs: 300 })
  await here.runUntil(
    here.leases
      .run('k', (lease) => {
        here.env.clock.block(500)
        assert.equal(lease.signal.aborted, true)
        assert.throws(() => lease.signal.throwIfAborted(), { code: 'ERR_LEASE_LOST' })
        assert.throws(() => lease.assertHeld(), { code: 'ERR_LEASE_LOST' })
        assert.deepEqual([lease.held, lease.remainingMs], [false, 0])
      })
      .catch(() => {}),
  )
  await here.end()
})

onFixture(
  'B034: a holder that is paused for three TTLs loses its lease and does not affect its successor',
  async (here) => {
    const lease = await here.runUntil(here.leases.acquire('k'))
    here.env.clock.pause(3000)
    const otherEnv = here.env.machine('other host')
    const other = createLeases(here.server.connect(), { ttlMs: 1000, environment: otherEnv })
    const next = await here.runUntil(other.acquire('k'))
    assert.equal(lease.held, false)
    await here.advance(5000)
    assert.deepEqual([lease.signal.aborted, next.held, here.ownerOf('k')], [true, true, next.owner])
    assert.ok(next.fence > lease.fence)
    await here.runUntil(other.close())
  },
)

onFixture('B042: after a loss, the next lease on the same key is renewed normally', async (here) => {
  for (let round = 0; round < 3; round++) {
    const lease = await here.runUntil(here.leases.acquire('k'))
    await here.advance(5000)
    assert.equal(lease.held, true, `round ${round}`)
    here.store.hang()
    await here.advance(2000)
    assert.equal(lease.held, false)
    here.store.heal()
  }
})

test('B045: 500 leases are renewed at least every half TTL despite jitter, and report their latency', async () => {
  const here = fixture({ ttlMs: 3000 })
  const jitter = here.env.random.fork('jitter')
  here.store.plan((operation) => (operation === 'renew' ? delayReply(jitter.below(400)) : pass))
  const leases = await here.runUntil(Promise.all(Array.from({ length: 500 }, (_, n) => here.leases.acquire(`k${n}`))))
  const last = new Map(leases.map((lease) => [lease.key, 0]))
  let worstGap = 0
  let maxLatency = 0
  for (let step = 0; step < 300; step++) {
    await here.advance(50)
    for (const event of here.events.splice(0)) {
      assert.notEqual(event.type, 'lost')
      if (event.type !== 'renewed') continue
      maxLatency = Math.max(maxLatency, event.latencyMs)
      worstGap = Math.max(worstGap, here.env.clock.now() - event.latencyMs - (last.get(event.key) ?? 0))
      last.set(event.key, here.env.clock.now() - event.latencyMs)
    }
  }
  assert.ok(worstGap <= 1500, `a gap of ${worstGap} ms`)
  assert.ok(maxLatency > 350 && maxLatency < 400, `the highest reported latency was ${maxLatency} ms`)
  assert.ok(leases.every((lease) => lease.held))
  await here.end()
})

onFixture('B046: a failed renewal emits at-risk, and expiry then emits lost with a reason', async (here) => {
  const lease = await here.runUntil(here.leases.acquire('k'))
  here.store.fail('none', 'renew')
  await here.advance(340)
  const risk = here.events.find((event) => event.type === 'at-risk')
  assert.ok(risk && risk.remainingMs > 600 && /renew failed/.test(String(risk.error)), String(risk?.error))
  assert.deepEqual([lease.held, lease.signal.aborted], [true, false])
  await here.advance(700)
  const lost = here.events.filter((event) => event.type === 'lost')
  assert.deepEqual(
    lost.map((event) => event.reason),
    ['expired'],
  )
  assert.equal(lease.signal.aborted, true)
})

onFixture(
  'B047 B153: a partitioned holder is notified before its successor gets a higher fencing token',
  async (here) => {
    const lease = await here.runUntil(here.leases.acquire('k'))
    let abortedAt = Number.NaN
    lease.signal.addEventListener('abort', () => {
      abortedAt = here.env.clock.now()
    })
    await here.advance(2500)
    here.store.loseRequests()
    const next = await here.runUntil(here.others.acquire('k'))
    assert.ok(abortedAt < here.env.clock.now(), `aborted at ${abortedAt}, reacquired at ${here.env.clock.now()}`)
    assert.ok(next.fence > lease.fence)
  },
)

onFixture('B153: fencing tokens increase across forced revocation, release and expiry', async (here) => {
  let last = 0n
  for (let round = 0; round < 12; round++) {
    const lease = await here.runUntil(here.leases.acquire('k', { heartbeat: false }))
    assert.ok(lease.fence > last)
    last = lease.fence
    if (round % 3 === 0) await here.runUntil(here.others.revoke('k', { force: true }))
    else if (round % 3 === 1) await here.runUntil(lease.release())
    else await here.advance(1001)
  }
})

test('B054: a lease with a TTL of 5 s survives an outage of 2 s', async () => {
  for (const how of ['none', 'unknown'] as const) {
    const here = fixture({ ttlMs: 5000 })
    const lease = await here.runUntil(here.leases.acquire('k'))
    await here.advance(1000)
    here.store.fail(how)
    await here.advance(2000)
    here.store.heal()
    await here.advance(20_000)
    assert.equal(lease.held, true, how)
    await here.end()
  }
})

test('B160: heartbeats continue after one renewal fails or hangs', async () => {
  for (const fault of [refuse, breakOff(true), breakOff(false), hang]) {
    const here = fixture({ ttlMs: 5000 })
    here.store.plan((operation, nth) => (operation === 'renew' && nth === 2 ? fault : pass))
    const lease = await here.runUntil(here.leases.acquire('k'))
    await here.advance(30_000)
    assert.equal(lease.held, true, fault.kind)
    assert.ok(here.events.filter((event) => event.type === 'renewed').length >= 17, fault.kind)
    await here.end()
  }
})

test('B165: a pause of two TTLs reports one loss, and release() does not throw', async () => {
  const here = fixture({ ttlMs: 5000 })
  const lease = await here.runUntil(here.leases.acquire('k'))
  let aborts = 0
  lease.signal.addEventListener('abort', () => aborts++)
  here.env.clock.pause(10_000)
  await here.advance(10_000)
  assert.deepEqual(
    [aborts, await here.runUntil(lease.release()), await here.runUntil(lease.release())],
    [1, 'lost', 'lost'],
  )
  assert.equal(here.events.filter((event) => event.type === 'lost').length, 1)
  await here.end()
})

test('B202: a lease with a TTL of 1 s and a heartbeat of 100 ms lasts for ten minutes', async () => {
  const here = fixture({ renewEveryMs: 100 })
  const jitter = here.env.random.fork('jitter')
  here.store.plan(() => delayReply(jitter.below(60)))
  const lease = await here.runUntil(here.leases.acquire('k'))
  await here.advance(600_000)
  assert.equal(lease.held, true)
  const renewed = here.events.filter((event) => event.type === 'renewed').length
  assert.ok(renewed > 5_900 && renewed < 6_010, String(renewed))
  await here.end()
})

test('B205: the heartbeat works with every combination of options', async () => {
  const onOff = <T>(value: T) => [undefined, value]
  for (const lockDelayMs of onOff(500))
    for (const fenceFloor of onOff(1n << 61n))
      for (const minHoldMs of onOff(700))
        for (const maxHoldMs of onOff(60_000))
          for (const label of onOff('worker'))
            for (const driftRatio of onOff(0)) {
              const settings = Object.entries({ lockDelayMs, fenceFloor, driftRatio }).filter(
                ([, value]) => value !== undefined,
              )
              const overrides = Object.entries({ minHoldMs, maxHoldMs, label }).filter(
                ([, value]) => value !== undefined,
              )
              const what = String([...settings, ...overrides])
              const here = fixture(Object.fromEntries(settings))
              const lease = await here.runUntil(
                here.leases.acquire('k', Object.fromEntries(overrides) as AcquireOptions),
              )
              await here.advance(3500)
              assert.equal(lease.held, true, what)
              assert.equal(here.ownerOf('k'), lease.owner, what)
              assert.equal(await here.runUntil(lease.release()), 'released', what)
              await here.end()
            }
})

onFixture('B206: a stalled store does not delay renewals on another store', async (here) => {
  const stalled: Lease[] = []
  const healthy: Lease[] = []
  for (let n = 0; n < 50; n++) {
    stalled.push(await here.runUntil(here.leases.acquire(`stalled ${n}`)))
    healthy.push(await here.runUntil(here.others.acquire(`healthy ${n}`)))
  }
  here.store.hang()
  await here.advance(2000)
  assert.deepEqual(
    [stalled.filter((lease) => lease.held).length, healthy.filter((lease) => lease.held).length],
    [0, 50],
  )
})
