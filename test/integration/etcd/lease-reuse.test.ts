/** An etcd lease belongs to one claim at a time, even if requests overtake each other. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Client } from '../../../src/stores/etcd/client/client.js'
import { plainClaim } from '../../support/claims.js'
import { etcdFixture } from '../../support/etcd/fixture.js'
import { grpcProxy } from '../../support/etcd/proxy.js'
import { lockstep } from '../../support/lockstep.js'
import { until } from '../../support/until.js'

const fixture = await etcdFixture()

test('a slow release does not revoke the etcd lease of a later claim', async (t) => {
  const proxy = await grpcProxy(t, fixture.cluster.port)
  const store = fixture.store(t, { endpoints: proxy.endpoints })
  const call = { signal: new AbortController().signal }
  const claimOf = (name: string) => plainClaim(name, { key: { namespace: 'reuse', name }, ttlMs: 30_000 })
  Object.assign(proxy.rules, { Txn: { delayMs: 300 }, LeaseRevoke: { delayMs: 1_500 } })
  const acquiring = store.acquire(claimOf('slow'), call)
  await until('the transaction is in flight', async () => proxy.count('Txn') === 1)
  proxy.rules.Txn = {}
  const slowRelease = store.release(claimOf('slow'), call)
  await acquiring
  // The core repeats a release that has timed out.
  await store.release(claimOf('slow'), call)
  assert.equal((await store.acquire(claimOf('later'), call)).kind, 'granted')
  await slowRelease
  assert.equal((await store.inspect(claimOf('later').key, call))?.state, 'held')
})

test('a repeated acquire does not use an etcd lease that its first request has returned to the pool', async (t) => {
  const proxy = await grpcProxy(t, fixture.cluster.port, { LeaseGrant: { delayMs: 1_500 } })
  const store = fixture.store(t, { endpoints: proxy.endpoints })
  const call = { signal: new AbortController().signal }
  const holder = await fixture.leases(t, { namespace: 'pooled' }).acquire('k')
  const claim = plainClaim('twice', { key: { namespace: 'pooled', name: 'k' }, ttlMs: 30_000 })
  const slow = assert.rejects(store.acquire(claim, call), { effect: 'none' })
  await until('the etcd lease is requested', async () => proxy.count('LeaseGrant') === 1)
  proxy.rules.LeaseGrant = {}
  assert.equal((await store.acquire(claim, call)).kind, 'held')
  await holder.release()
  await slow
  assert.equal(await store.inspect(claim.key, call), null)
})

test('reused etcd leases make a lease take two round trips, once() five, and eight with history', async (t) => {
  const turnsOf = lockstep(t, Client.prototype, ['send', 'sendMany'])
  const leases = fixture.leases(t, { namespace: 'trips', ttlMs: 60_000, callTimeoutMs: 10_000 })
  await leases.once('warm', { slot: 'a' }, () => {})
  assert.equal(await turnsOf(() => leases.run('k', () => {})), 2)
  for (const slot of ['first', 'second']) {
    assert.equal(await turnsOf(() => leases.once('plain', { slot, history: false }, () => {})), 5)
    assert.equal(await turnsOf(() => leases.once('recorded', { slot }, () => {})), 8)
  }
})
