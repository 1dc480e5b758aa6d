/** The PostgreSQL wait queue: ordered, on one connection, without blocking statements or abandoned entries. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import type { Claim } from '../../../src/store.js'
import { plainClaim } from '../../support/core/claims.js'
import { postgresFixture } from '../../support/postgres/fixture.js'
import { assertFifoAcrossProcesses, cancelWaits } from '../../support/sql-session/contention.js'
import { SessionWorker } from '../../support/sql-session/workers.js'
import { until } from '../../support/waiting/until.js'

const fixture = await postgresFixture()
const ADVISORY = `select count(*) from pg_locks where locktype = 'advisory'`

describe('waiting on PostgreSQL', () => {
  test('100 waiters for 10 keys take one connection, and do not block CREATE INDEX CONCURRENTLY', async (t) => {
    const holder = fixture.leases(t)
    const held = await Promise.all(
      Array.from({ length: 10 }, (_, number) => holder.acquire(`key ${number}`, { ttlMs: 30_000 })),
    )
    const leases = fixture.leases(t, {}, {}, { application_name: 'waiters' })
    let served = 0
    const waits = Array.from({ length: 100 }, (_, number) =>
      leases.run(`key ${number % 10}`, async () => void served++),
    )
    // Waiters that join in the same millisecond share a ticket, and therefore a lock.
    await until('the waiters are queued', async () => (await fixture.number(`${ADVISORY} and objsubid = 2`)) >= 10)
    await fixture.server.sql('drop table if exists t; create table t (n int)')
    await fixture.server.sql('create index concurrently on t (n)')
    const connections = await fixture.number(`select count(*) from pg_stat_activity where application_name = 'waiters'`)
    assert.equal(connections, 1)
    await Promise.all(held.map((lease) => lease.release()))
    await Promise.all(waits)
    assert.equal(served, 100)
  })

  test('a batch of refusals names the holder of each key', async (t) => {
    const keys = Array.from({ length: 6 }, (_, index) => `named ${index}`)
    const held = await Promise.all(keys.map((key) => fixture.leases(t, { label: `holder of ${key}` }).acquire(key)))
    const leases = fixture.leases(t)
    const holders = await Promise.all(
      keys.map((key) => leases.acquire(key, { waitMs: 0 }).catch(({ holder }) => holder)),
    )
    await Promise.all(held.map((lease) => lease.release()))
    assert.deepEqual(
      holders,
      keys.map((key) => `holder of ${key}`),
    )
  })

  test('waiters in several processes are served in arrival order', async (t) => {
    const first = await fixture.leases(t).acquire('k', { ttlMs: 30_000 })
    await assertFifoAcrossProcesses(t, fixture.server.database, first, () =>
      fixture.number(`${ADVISORY} and objsubid = 2`),
    )
  })

  test('waiters that share a ticket are still served in order', async (t) => {
    const store = fixture.store(t)
    const call = { signal: new AbortController().signal }
    for (let round = 0; round < 10; round++) {
      const claim = (owner: string) =>
        plainClaim(owner, {
          key: { namespace: 'default', name: `at once ${round}` },
          queue: true,
          ttlMs: 10_000,
          life: { pids: [process.pid] },
        })
      const [holder, ...waiting] = ['holder', 'first', 'second', 'third', 'fourth'].map(claim) as [Claim, ...Claim[]]
      assert.equal((await store.acquire(holder, call)).kind, 'granted')
      await Promise.all(waiting.map((each) => store.acquire(each, call)))
      await store.release(holder, call)
      const [first, ...others] = waiting as [Claim, ...Claim[]]
      const kinds = await Promise.all(others.map(async (each) => (await store.acquire(each, call)).kind))
      assert.deepEqual(kinds, ['held', 'held', 'held'], 'no waiter overtakes the first')
      assert.equal((await store.acquire(first, call)).kind, 'granted')
      for (const each of waiting) await store.release(each, call)
    }
  })

  test('a waiter that leaves a free key passes its turn on', async (t) => {
    // With this clock, no store polls.
    const [leaving, staying] = [1, 2].map(() => fixture.store(t, { environment: virtualEnvironment('still') }))
    const call = { signal: new AbortController().signal }
    const key = { namespace: 'default', name: 'passed on' }
    const [holder, first, second] = ['a', 'b', 'c'].map((owner) =>
      plainClaim(owner, { key, queue: true, ttlMs: 30_000 }),
    )
    assert.equal((await leaving.acquire(holder, call)).kind, 'granted')
    await leaving.acquire(first, call)
    await staying.acquire(second, call)
    let isWoken = false
    await staying.watch(second, () => (isWoken = true), call)
    await leaving.release(holder, call)
    assert.equal(isWoken, false)
    await leaving.release(first, call)
    await until('the second waiter is woken', async () => isWoken)
    assert.equal((await staying.acquire(second, call)).kind, 'granted')
    await staying.release(second, call)
  })

  test('B128: a cancelled or timed-out wait never leaves the lock held', async (t) => {
    await cancelWaits(t, (options) => fixture.leases(t, options))
    await until(
      'no lease or queue entry remains',
      async () => (await fixture.number(`${ADVISORY} and (objsubid = 2 or objid::bigint % 2 = 0)`)) === 0,
    )
  })

  test('a killed waiter leaves the queue, and a paused waiter is skipped', async (t) => {
    const config = { host: '127.0.0.1', port: fixture.server.port, user: 'postgres', database: 'postgres' }
    const leases = fixture.leases(t)
    const lease = await leases.acquire('k', { ttlMs: 30_000 })
    const workers = [
      new SessionWorker({ config, ttlMs: 30_000 }),
      new SessionWorker({ config, ttlMs: 30_000 }),
    ] as const
    t.after(() => Promise.all(workers.map((worker) => worker.kill())))
    await until('both workers are queued', async () => (await fixture.number(`${ADVISORY} and objsubid = 2`)) === 2)
    const [killed, paused] = workers
    const waiting = leases.acquire('k')
    await until('all waiters are queued', async () => (await fixture.number(`${ADVISORY} and objsubid = 2`)) === 3)
    await killed.kill()
    paused.pause()
    await lease.release()
    const next = await waiting
    await until(
      'only the paused waiter is queued',
      async () => (await fixture.number(`${ADVISORY} and objsubid = 2`)) === 1,
    )
    await next.release()
  })

  test('B123: callers in one process exclude each other, whether or not they share a store', async (t) => {
    const store = fixture.store(t)
    const { createLeases } = await import('../../../src/index.js')
    const managers = [createLeases(store, { ttlMs: 30_000 }), createLeases(store, { ttlMs: 30_000 }), fixture.leases(t)]
    let [inside, most] = [0, 0]
    const work = async () => {
      most = Math.max(most, ++inside)
      await sleep(1)
      inside--
    }
    await Promise.all(Array.from({ length: 60 }, (_, number) => managers[number % 3]?.run('k', work)))
    assert.equal(most, 1)
  })
})

test('a waiter that joins just as the tickets wrap around leaves nothing behind', async (t) => {
  await fixture.server.sql(`create schema wrapped; grant usage on schema wrapped to public;
    create function wrapped.clock_timestamp() returns timestamptz return to_timestamp(800 * 2147483.648)`)
  await using held = await fixture.leases(t).acquire('wrapped')
  const leases = fixture.leases(t, {}, {}, { options: '-c search_path=public,wrapped,pg_catalog' })
  await using _keepsSessionOpen = await leases.acquire('other')
  const tickets = () => fixture.number(`${ADVISORY} and objsubid = 2 and objid <= 1`)
  const timedOut = assert.rejects(leases.acquire('wrapped', { waitMs: 4_000 }), { code: 'ERR_LEASE_HELD' })
  await until('the waiter has the lowest ticket', async () => (await tickets()) === 1)
  await timedOut
  await held.release()
  await until('the ticket is gone', async () => (await tickets()) === 0)
  assert.equal((await fixture.leases(t).tryRun('wrapped', () => {})).ran, true)
})
