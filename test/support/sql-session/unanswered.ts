/** Tests of locks that the server granted on a connection whose replies never arrive, for PostgreSQL and MySQL. */
import assert from 'node:assert/strict'
import { connect, Socket } from 'node:net'
import { describe, test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { createLeases } from '../../../src/index.js'
import { tcpProxy } from '../../../src/verification/faults/index.js'
import { plainClaim } from '../core/claims.js'
import { until } from '../waiting/until.js'
import { openSessionStore } from './stores.js'
import type { Database } from './takeover.js'

/** Longer than any of these tests, so that the server's idle timeout cannot explain a free key. */
const TTL_MS = 60_000
const call = { signal: new AbortController().signal }
const claimOf = (name, owner = name) => plainClaim(owner, { key: { namespace: 'default', name }, ttlMs: TTL_MS })

/** Opens a distant store and a nearby one. `loseReply` silences the former's connection once the server has granted. */
export async function unansweredFixture(t, database: Database, options = {}) {
  const proxy = await tcpProxy({ port: database.config.port, latencyMs: 60 })
  const given = { maxTtlMs: TTL_MS, connectTimeoutMs: 30_000, ...options }
  const sockets = []
  const stream = () => {
    sockets.push(database.kind === 'mysql' ? connect(proxy.port, '127.0.0.1') : new Socket())
    return sockets.at(-1)
  }
  const store = await openSessionStore({ ...database, config: { ...database.config, port: proxy.port, stream } }, given)
  const other = await openSessionStore(database, given)
  t.after(() => Promise.all([store.close(), other.close()]).then(() => proxy.close()))
  const warm = claimOf(`warm ${proxy.port}`)
  await store.acquire(warm, call)
  await store.release(warm, call)
  await store.probe(call)
  const isGranted = async (client, claim) => (await client.acquire(claim, call)).kind === 'granted'
  const loseReply = async (name, send) => {
    proxy.loseReplies()
    send().catch(() => {})
    await until('the reply is lost', async () => proxy.counts.lostReplyBytes > 0)
    // If the fault lasted longer, it could also silence the connection that replaces this one.
    proxy.heal()
    assert.ok(!(await isGranted(other, claimOf(name, 'witness'))), 'the server has not granted the lock')
  }
  /** Returns once the store has noticed that its connection is stalled. */
  const loseGrant = async (claim) => {
    await loseReply(claim.key.name, () => store.acquire(claim, call))
    await until('a second connection is opened', async () => {
      store.probe({ signal: AbortSignal.timeout(100) }).catch(() => {})
      return sockets.length > 1
    })
  }
  return { sockets, store, other, claimOf, isGranted, loseReply, loseGrant }
}

export function unansweredTests(database: Database): void {
  describe('a grant on a connection that has gone silent, at 60 ms', { concurrency: true }, () => {
    test('is free for other clients when its release resolves', async (t) => {
      const { store, other, isGranted, loseGrant } = await unansweredFixture(t, database)
      await loseGrant(claimOf('released'))
      await store.release(claimOf('released'), call)
      assert.ok(await isGranted(other, claimOf('released', 'next')))
    })

    test('is free for other clients after a release that comes before the silence is noticed', async (t) => {
      const { store, other, isGranted, loseReply } = await unansweredFixture(t, database)
      await loseReply('early', () => store.acquire(claimOf('early'), call))
      await store.release(claimOf('early'), { signal: AbortSignal.timeout(20_000) })
      assert.ok(await isGranted(other, claimOf('early', 'next')))
    })

    test('is granted again when its owner repeats the request', async (t) => {
      const { store, other, isGranted, loseGrant } = await unansweredFixture(t, database)
      await loseGrant(claimOf('repeated'))
      assert.ok(await isGranted(store, claimOf('repeated')))
      assert.ok(!(await isGranted(other, claimOf('repeated', 'next'))))
    })

    test('is freed for a new owner after a reset that only the client sees', async (t) => {
      const { sockets, store, isGranted, loseReply } = await unansweredFixture(t, database)
      await loseReply('reset', () => store.acquire(claimOf('reset'), call))
      sockets[0].destroy(new Error('reset'))
      await nextTurn()
      assert.ok(await isGranted(store, claimOf('reset', 'next')))
    })

    test('is reported as an error, and stays locked, if the connection also had a valid lease', async (t) => {
      const { sockets, store, other, isGranted, loseReply } = await unansweredFixture(t, database)
      assert.ok(await isGranted(store, claimOf('valid')))
      await loseReply('beside', () => store.acquire(claimOf('beside'), call))
      sockets[0].destroy(new Error('reset'))
      await nextTurn()
      await assert.rejects(store.acquire(claimOf('beside', 'next'), call), /still locked by a connection that this/)
      assert.ok(!(await isGranted(other, claimOf('valid', 'next'))))
      const waiter = await store.acquire({ ...claimOf('beside', 'waiter'), queue: true }, call)
      assert.deepEqual([waiter.kind, waiter.queued], ['held', true])
    })

    test('does not stop a recurring job for a TTL, or make it look held', async (t) => {
      const { store, loseReply } = await unansweredFixture(t, database)
      const leases = createLeases(store, { ttlMs: TTL_MS, callTimeoutMs: 2_500, label: 'job' })
      const outcomes = []
      const tick = () =>
        leases.tryAcquire('job').then(
          async (lease) => outcomes.push(lease ? 'ran' : 'held') && lease?.release(),
          () => outcomes.push('error'),
        )
      await tick()
      let failing = Promise.resolve()
      await loseReply('job', () => (failing = tick()))
      await failing
      await until('the job has run five more times', async () => {
        await tick()
        return outcomes.filter((outcome) => outcome === 'ran').length > 5
      })
      assert.ok(!outcomes.includes('held'), String(outcomes))
    })
  })
}
