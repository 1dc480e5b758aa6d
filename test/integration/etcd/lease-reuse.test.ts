/** An etcd lease belongs to one claim at a time, even if requests overtake each other. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { Client } from '../../../src/stores/etcd/client/client.js'
import { deferred } from '../../../src/util/async.js'
import { plainClaim } from '../../support/core/claims.js'
import { etcdFixture } from '../../support/etcd/fixture.js'
import { grpcProxy } from '../../support/etcd/proxy.js'
import { lockstep } from '../../support/network/lockstep.js'
import { until } from '../../support/waiting/until.js'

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

test('reused etcd leases make a lease take two round trips, once() four, and eight with history', async (t) => {
  const turnsOf = lockstep(t, Client.prototype, ['send', 'sendMany'])
  const leases = fixture.leases(t, { namespace: 'trips', ttlMs: 60_000, callTimeoutMs: 10_000 })
  await leases.once('warm', { slot: 'a' }, () => {})
  assert.equal(await turnsOf(() => leases.run('k', () => {})), 2)
  for (const slot of ['first', 'second']) {
    assert.equal(await turnsOf(() => leases.once('plain', { slot, history: false }, () => {})), 4)
    assert.equal(await turnsOf(() => leases.once('recorded', { slot, retainMs: 86_400_000 }, () => {})), 8)
  }
  // While a name runs, its history is kept as long as the name. The shorter retention then needs a new etcd lease.
  assert.equal(await turnsOf(() => leases.once('named', { slot: 'first' }, () => {})), 10)
})

// An etcd lease of more than a minute is revoked instead of pooled.
test('a refusal that arrives after the grant of its retry leaves the lease alone', async (t) => {
  const store = fixture.store(t)
  const call = { signal: new AbortController().signal }
  const claimOf = (owner: string) => plainClaim(owner, { key: { namespace: 'overtaken', name: 'k' }, ttlMs: 90_000 })
  await store.acquire(claimOf('earlier'), call)
  const [refused, granted] = [deferred(), deferred()]
  const { send } = Client.prototype
  const delaying = t.mock.method(
    Client.prototype,
    'send',
    async function (this: Client, ...args: Parameters<Client['send']>) {
      const response = await send.apply(this, args)
      if (args[0] !== 'KV/Txn') return response
      delaying.mock.restore()
      refused.resolve()
      return granted.promise.then(() => response)
    },
  )
  const background = t.mock.method(Client.prototype, 'sendInBackground')
  const first = store.acquire(claimOf('retried'), call)
  await refused.promise
  await store.release(claimOf('earlier'), call)
  assert.equal((await store.acquire(claimOf('retried'), call)).kind, 'granted')
  granted.resolve()
  await first
  await Promise.allSettled(background.mock.calls.map(({ result }) => result))
  assert.equal((await fixture.store(t).acquire(claimOf('rival'), call)).kind, 'held')
})

test('a reused etcd lease is granted for no longer than the server will keep it', async (t) => {
  const proxy = await grpcProxy(t, fixture.cluster.port)
  const store = fixture.store(t, { endpoints: proxy.endpoints })
  const call = { signal: new AbortController().signal }
  const claimOf = (owner: string) => plainClaim(owner, { key: { namespace: 'aged', name: 'k' }, ttlMs: 60_000 })
  await store.acquire(claimOf('first'), call)
  const endsBy = performance.now() + 60_000
  await store.release(claimOf('first'), call)
  await sleep(100)
  const sentAt = performance.now()
  const { ttlMs } = await store.acquire(claimOf('second'), call)
  assert.deepEqual([proxy.count('LeaseGrant'), proxy.count('LeaseKeepAlive')], [1, 0])
  assert.ok(sentAt + ttlMs <= endsBy, `the holder counts on ${sentAt + ttlMs - endsBy} ms too much`)
})
