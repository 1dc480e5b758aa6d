/** A lease with several parts follows the rules of a plain one, however long it has waited for its last part. */
import assert from 'node:assert/strict'
import { createLeases, sleep } from '../../../src/index.js'
import { onFixture, settling } from '../../support/core/fixture.js'

const pool = (leases) => leases.semaphore('pool', { limit: 2 })
/** `block` takes the last part, and `rival` needs only an early one. */
const PATTERNS = {
  acquireAll: {
    acquire: (leases, options) => leases.acquireAll(['a', 'b'], options),
    block: (leases, work) => leases.run('b', work),
    rival: (leases) => leases.tryRun('a', () => {}),
  },
  acquireMany: {
    acquire: (leases, options) => pool(leases).acquireMany(2, options),
    block: (leases, work) => pool(leases).run(work),
    rival: (leases) => pool(leases).tryRun(() => {}),
  },
  write: {
    acquire: (leases, options) => leases.readWrite('doc').write.acquire(options),
    block: (leases, work) => leases.readWrite('doc').read.run(work),
    rival: (leases) => leases.readWrite('doc').read.tryRun(() => {}),
  },
}

/** The ways in which a holder learns of a loss. */
const CHECKS = {
  held: (lease) => !lease.held,
  signal: (lease) => lease.signal.aborted,
  'assertHeld()'(lease) {
    try {
      lease.assertHeld()
      return false
    } catch (error) {
      return error.reason === 'expired'
    }
  },
}

for (const [name, { acquire, block, rival }] of Object.entries(PATTERNS)) {
  const blockFor = ({ others, env }, ms) => {
    void block(others, ({ signal }) => sleep(env.clock, ms, { signal })).catch(() => {})
    return env.advance(1)
  }

  for (const end of ['release', 'crash'])
    onFixture(`${name}: the minimum hold counts from the complete grant, after a ${end}`, async (f) => {
      await blockFor(f, 4_000)
      const lease = await f.runUntil(acquire(f.leases, { minHoldMs: 3_000 }))
      if (end === 'release') await f.runUntil(lease.release())
      else f.store.fail('none')
      await f.advance(2_990)
      assert.equal((await f.runUntil(rival(f.others))).ran, false)
      await f.advance(20)
      assert.equal((await f.runUntil(rival(f.others))).ran, true)
    })

  for (const [check, isLost] of Object.entries(CHECKS))
    onFixture(`${name}: ${check} shows that a later part has expired, even before its timer fires`, async (f) => {
      const store = f.server.connect()
      let grants = 0
      const shorten = (claim, call) => store.acquire(++grants === 2 ? { ...claim, ttlMs: 300 } : claim, call)
      const leases = createLeases({ ...store, acquire: shorten }, { environment: f.env })
      const lease = await f.runUntil(acquire(leases, {}))
      assert.equal(isLost(lease), false)
      f.env.clock.block(300)
      assert.equal(isLost(lease), true)
      assert.equal(await f.runUntil(lease.release()), 'lost')
      await f.runUntil(leases.close())
    })

  onFixture(`${name}: close() with acceptCalls does not wait for a call that is only waiting`, async (f) => {
    await blockFor(f, 9_000)
    const call = settling(acquire(f.leases, { minHoldMs: 3_000 }))
    await f.advance(500)
    const closed = settling(f.leases.close({ drainMs: 3_000, acceptCalls: true }))
    await f.advance(1)
    assert.deepEqual([closed.state, call.error?.code], ['resolved', 'ERR_LEASE_CLOSED'])
    assert.equal((await f.runUntil(rival(f.others))).ran, true)
  })

  onFixture(`${name}: close() with acceptCalls accepts calls while the complete lease is held`, async (f) => {
    const lease = await f.runUntil(acquire(f.leases, {}))
    const closed = f.leases.close({ drainMs: 3_000, acceptCalls: true })
    await f.advance(1_000)
    await f.runUntil(f.leases.run('more', () => {}))
    assert.equal(await f.runUntil(lease.release()), 'released')
    await f.runUntil(closed)
  })
}

onFixture('a minimum hold that the store could not extend causes a warning', async (f) => {
  const codes = []
  const onWarning = ({ code }) => codes.push(code)
  const leases = createLeases(f.store, { environment: f.env, onWarning })
  void f.others.run('b', () => sleep(f.env.clock, 200))
  f.store.fail('none', 'renew')
  await f.runUntil(leases.runAll(['a', 'b'], { minHoldMs: 60_000 }, () => {}))
  assert.deepEqual(codes, ['HOLDFAST_MIN_HOLD'])
  await leases.close()
})

onFixture('acquireAll fails if an early key has expired by the last grant, even before its timer fires', async (f) => {
  const store = f.server.connect()
  // Each grant arrives in time for its own lease.
  const acquire = (claim, call) => store.acquire(claim, call).finally(() => f.env.clock.block(100))
  const shorten = (claim, call) => acquire({ ...claim, ttlMs: claim.key.name === 'a' ? 350 : claim.ttlMs }, call)
  const leases = createLeases({ ...store, acquire: shorten }, { environment: f.env })
  await assert.rejects(f.runUntil(leases.acquireAll(['a', 'b', 'c', 'd'])), { key: 'a', reason: 'expired' })
  assert.equal(f.ownerOf('d'), null)
  await f.runUntil(leases.close())
})

for (const [name, parts] of [
  ['acquireMany', 2],
  ['write', 65],
] as const)
  onFixture(
    `${name} starts again if an early part has expired by the last grant, before its timer fires`,
    async (f) => {
      const store = f.server.connect()
      let grants = 0
      const acquire = async (claim, call) => {
        const position = ++grants
        const outcome = await store.acquire(position === 1 ? { ...claim, ttlMs: 300 } : claim, call)
        if (position === parts) await sleep(f.env.clock, 1).then(() => f.env.clock.block(300))
        return outcome
      }
      const leases = createLeases({ ...store, acquire }, { environment: f.env })
      const lease = await f.runUntil(PATTERNS[name].acquire(leases, {}))
      assert.deepEqual([lease.held, await f.runUntil(lease.release())], [true, 'released'])
      await f.runUntil(leases.close())
    },
  )

onFixture('a write lease has the remaining time of the part that expires first', async (f) => {
  const store = f.server.connect()
  const names = []
  for (const position of [0, -1]) {
    const acquire = (claim, call) => store.acquire(claim, call).finally(() => names.push(claim.key.name))
    const renew = (held, call) => (held.key.name === names.at(position) ? Promise.reject() : store.renew(held, call))
    const leases = createLeases({ ...store, acquire, renew }, { ttlMs: 1_000, environment: f.env })
    const lease = await f.runUntil(leases.readWrite('doc').write.acquire())
    await f.advance(900)
    assert.equal(lease.remainingMs, 88)
    await f.runUntil(lease.release())
  }
})

onFixture('renew() extends every part of a write lease', async ({ leases, others, advance, runUntil }) => {
  await using lease = await runUntil(leases.readWrite('doc').write.acquire({ heartbeat: false }))
  await advance(900)
  await lease.renew()
  await advance(900)
  assert.deepEqual([lease.held, await runUntil(others.readWrite('doc').read.tryAcquire())], [true, null])
})

onFixture('acquireMany has only the permits that it asked for, also after a wait', async (f) => {
  const rival = await pool(f.others).acquire()
  f.env.clock.timer(500, () => void rival.release())
  await using group = await f.runUntil(pool(f.leases).acquireMany(2))
  assert.deepEqual(group.permits.map(({ key }) => key).sort(), ['pool', 'pool#holdfast-permit-1'])
})
