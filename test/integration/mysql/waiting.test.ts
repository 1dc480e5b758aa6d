/** The MySQL wait queue, fencing tokens and lock names. */
import assert from 'node:assert/strict'
import { randomBytes } from 'node:crypto'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { createConnection } from 'mysql2/promise'
import { createLeases } from '../../../src/index.js'
import { lockOf } from '../../../src/stores/mysql/keys.js'
import { mysqlStore } from '../../../src/stores/mysql.js'
import { deferred } from '../../../src/util/async.js'
import { plainClaim } from '../../support/core/claims.js'
import { mysqlFixture } from '../../support/mysql/fixture.js'
import { assertFencesIncrease, assertFifoAcrossProcesses, cancelWaits } from '../../support/sql-session/contention.js'
import { SessionWorker } from '../../support/sql-session/workers.js'
import { until } from '../../support/waiting/until.js'

const fixture = await mysqlFixture()

describe('waiting on MySQL', () => {
  test('waiters in several processes are served in arrival order', async (t) => {
    const first = await fixture.leases(t).acquire('k', { ttlMs: 30_000 })
    await assertFifoAcrossProcesses(t, fixture.server.database, first, () => fixture.waiting())
  })

  test('B128: a cancelled or timed-out wait never leaves the lock held', async (t) => {
    await cancelWaits(t, (options) => fixture.leases(t, options))
    await until(
      'the lock is free and has no waiters',
      async () => (await fixture.holderOf('k')) === null && (await fixture.waiting()) === 0,
    )
  })

  test('a lease that a retry obtains outlasts the queue entry of its cancelled first request', async (t) => {
    const proxy = await fixture.proxy(t)
    const store = fixture.store(t, {}, { port: proxy.port, multipleStatements: false })
    const call = { signal: new AbortController().signal }
    const claim = plainClaim('retried', { key: { namespace: 'default', name: 'retried' }, ttlMs: 4_000, queue: true })
    const earlier = await fixture.leases(t).acquire('retried')
    assert.equal((await store.acquire(claim, call)).kind, 'held')
    const turn = deferred()
    await store.watch?.(claim, turn.resolve, call)
    await until('the waiter is blocked', async () => (await fixture.waiting()) === 1)
    await earlier.release()
    await turn.promise
    proxy.hang()
    await assert.rejects(store.acquire(claim, { signal: AbortSignal.timeout(50) }), { effect: 'unknown' })
    proxy.heal()
    await store.inspect(claim.key, call)
    const outcome = await store.acquire(claim, call)
    assert.ok(outcome.kind === 'granted')
    const held = { ...claim, fence: outcome.fence, ttlMs: 30_000 }
    assert.equal((await store.renew(held, call)).kind, 'renewed')
    await sleep(claim.ttlMs + 500)
    assert.notEqual(await fixture.holderOf('retried'), null)
  })

  test('if the first waiter is cancelled during its grant, the second still gets an exclusive lock', async (t) => {
    let cancel = new AbortController()
    let isArmed = false
    // Cancels the first waiter when its fencing token is requested.
    const watched = async () => {
      const connection = await createConnection(fixture.server.config)
      const { connection: core } = connection as unknown as {
        connection: { query(request: { sql: string }, done: unknown): void }
      }
      const query = core.query.bind(core)
      core.query = (request, done) => {
        if (isArmed && /holdfast_lease_fences/.test(request.sql)) {
          isArmed = false
          queueMicrotask(() => cancel.abort())
        }
        query(request, done)
      }
      return connection
    }
    const [holder, both] = [
      fixture.leases(t),
      createLeases(mysqlStore(watched, { trustRestart: true }), { ttlMs: 10_000 }),
    ]
    t.after(() => both.close())
    for (let round = 0; round < 5; round++) {
      cancel = new AbortController()
      const held = await holder.acquire('two')
      const first = both.acquire('two', { signal: cancel.signal }).catch(() => null)
      await until('the first waiter is queued', async () => (await fixture.waiting()) === 1)
      const second = both.acquire('two')
      await sleep(50)
      isArmed = true
      await held.release()
      const [one, two] = [await first, await second]
      assert.equal(await holder.tryAcquire('two'), null, 'two holders')
      await two.renew()
      await Promise.all([one?.release(), two.release()])
    }
  })

  test('waiters rejoin the queue after their connection is killed', async (t) => {
    const [holder, waiters] = [fixture.leases(t), fixture.leases(t)]
    const lease = await holder.acquire('k')
    const waits = Array.from({ length: 4 }, () => waiters.run('k', async ({ fence }) => fence))
    await until('one connection is queued', async () => (await fixture.waiting()) === 1)
    const [id] = await fixture.server.sql("SELECT id FROM information_schema.processlist WHERE state = 'User lock'")
    await fixture.server.sql(`KILL ${id}`)
    await until('another connection waits', async () => {
      const ids = await fixture.server.sql("SELECT id FROM information_schema.processlist WHERE state = 'User lock'")
      return ids.length === 1 && ids[0] !== id
    })
    await lease.release()
    for (const fence of await Promise.all(waits)) assert.ok(fence > lease.fence)
  })

  test('a killed waiter leaves the queue, and 100 local waiters share one connection', async (t) => {
    const leases = fixture.leases(t)
    const lease = await leases.acquire('k', { ttlMs: 30_000 })
    const killed = new SessionWorker(fixture.server.database)
    t.after(() => killed.kill())
    await until('the worker is queued', async () => (await fixture.waiting()) === 1)
    let served = 0
    const waits = Array.from({ length: 100 }, () => leases.run('k', async () => void served++))
    await until('both processes are queued', async () => (await fixture.waiting()) === 2)
    await killed.kill()
    await lease.release()
    await Promise.all(waits)
    assert.equal(served, 100)
  })
})

describe('fencing tokens on MySQL', () => {
  test('tokens increase across server crashes', async (t) => {
    let last = 0n
    for (let restarts = 0; restarts < 3; restarts++) {
      if (restarts > 0) await fixture.server.kill().then(() => fixture.server.start())
      const leases = fixture.leases(t)
      for (let round = 0; round < 5; round++) {
        const lease = await leases.acquire('k', { heartbeat: false })
        assert.ok(lease.fence > last, `${lease.fence} follows ${last} after ${restarts} restarts`)
        last = lease.fence
        await lease.release()
      }
    }
  })

  test('tokens increase for each key with 24 concurrent clients', async (t) => {
    await assertFencesIncrease(
      Array.from({ length: 24 }, () => fixture.leases(t, { ttlMs: 30_000, callTimeoutMs: 15_000 })),
    )
  })

  test('a floor above 2^53 is stored exactly', async (t) => {
    const floor = 2n ** 61n + 1n
    const first = await fixture.leases(t, { fenceFloor: floor }).acquire('high')
    assert.equal(first.fence, floor)
    await first.release()
    const next = await fixture.leases(t).acquire('high')
    assert.equal(next.fence, floor + 1n)
    await next.release()
  })

  test('a user who cannot create the table gets instructions, or can disable fencing', async (t) => {
    await fixture.server.sql(
      'DROP TABLE holdfast_lease_fences',
      "CREATE USER guest@'%'",
      "GRANT SELECT ON test.* TO guest@'%'",
    )
    const user = { user: 'guest' }
    await assert.rejects(
      fixture.leases(t, {}, {}, user).acquire('k', { waitMs: 0 }),
      /Ask an administrator to run: USE `test`; CREATE TABLE/,
    )
    const lease = await fixture.leases(t, {}, { fencing: 'none' }, user).acquire('k', { waitMs: 0 })
    assert.equal(lease.fence, 0n)
    await lease.release()
  })
})

test('B136 B137: 10,000 unusual and random keys have distinct lock names of at most 64 characters', () => {
  const parts = ['', ' ', '\0', '/', '..', ':', "'", '"', 'a', 'A', 'é', 'é', '🔒', '%', '\n', '0', 'x'.repeat(50)]
  const names = new Set<string>()
  for (const a of parts) for (const b of parts) for (const c of parts) names.add(`${a}${b}${c}`)
  while (names.size < 10_000) names.add(randomBytes(1 + (names.size % 40)).toString('latin1'))
  const locks = new Set<string>()
  for (const name of names) for (const namespace of ['a', 'ab']) locks.add(lockOf({ namespace, name }).id.toLowerCase())
  assert.equal(locks.size, 2 * names.size)
  for (const lock of locks) assert.match(lock, /^hf:[0-9a-f]{60}$/)
  assert.equal(
    lockOf({ namespace: 'default', name: 'k' }).id,
    'hf:392837af92d780c6c672989724e52440419c77b036f329dd219c05ce9474',
    'part of the wire format',
  )
})
