/** Lease loss and cleanup: deleted keys, revoked etcd leases, broken connections and server restarts. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { LeaseLostError } from '../../../src/index.js'
import { blockEventLoop } from '../../support/checks/connection-checks.js'
import { plainClaim } from '../../support/core/claims.js'
import { etcdFixture } from '../../support/etcd/fixture.js'
import { partition } from '../../support/etcd/partition.js'
import { until } from '../../support/waiting/until.js'

const fixture = await etcdFixture()

describe('a lease on etcd', { concurrency: 6 }, () => {
  for (const [what, injectFault] of [
    ['deletes its key', async (key: string) => fixture.cluster.ctl('del', key)],
    [
      'revokes its etcd lease',
      async (key: string) => {
        return fixture.cluster.ctl('lease', 'revoke', await fixture.etcdLeaseOf(key))
      },
    ],
  ] as const) {
    test(`an administrator ${what}: the holder is notified before its next renewal`, async (t) => {
      const lease = await fixture.leases(t, { ttlMs: 600_000 }).acquire(what)
      const [key = ''] = await fixture.keys(`holdfast/default/${what}/`)
      await injectFault(key)
      await until('the holder is notified', async () => lease.signal.aborted)
      assert.equal((lease.signal.reason as LeaseLostError).reason, 'missing')
      assert.equal(await lease.release(), 'lost')
    })
  }

  test('B160: survives a connection reset during a renewal', async (t) => {
    const proxy = await fixture.proxy(t)
    const lease = await fixture.leases(t, {}, { endpoints: proxy.endpoints }).acquire('reset')
    for (let cut = 0; cut < 3; cut++) {
      const { lostReplyBytes } = proxy.counts
      proxy.loseReplies()
      const interrupted = lease.renew().catch(() => {})
      await until('a reply is lost', async () => proxy.counts.lostReplyBytes > lostReplyBytes)
      proxy.cut()
      proxy.heal()
      await interrupted
      await until('a renewal succeeds', () => lease.renew().then(() => true))
    }
    assert.equal(lease.held, true)
    assert.equal(await lease.release(), 'released')
  })

  test('B118 B153: a partitioned holder loses the lease before the server frees the key', async (t) => {
    const { stoppedMs, freedMs } = await partition(fixture.cluster, 5_000)
    t.diagnostic(`lease lost after ${stoppedMs.toFixed(0)} ms, key freed after ${freedMs.toFixed(0)} ms`)
    assert.ok(stoppedMs < freedMs)
  })

  test('B012: the TTL is rounded up to whole seconds, and the validity period does not exceed it', async (t) => {
    const lease = await fixture.leases(t, { ttlMs: 44_500 }).acquire('seconds')
    const [key = ''] = await fixture.keys('holdfast/default/seconds/')
    assert.match(
      await fixture.cluster.ctl('lease', 'timetolive', await fixture.etcdLeaseOf(key)),
      /granted with TTL\(45s\)/,
    )
    assert.ok(lease.remainingMs <= 45_000)
    await lease.release()
  })

  test('B157: close() removes the keys of unreleased leases', async (t) => {
    const leases = fixture.leases(t, { ttlMs: 5_000 })
    await leases.acquire('closed')
    await leases.close()
    assert.deepEqual(await fixture.keys('holdfast/default/closed/'), [])
  })

  test('immediately cancelled acquires leak no etcd leases', async (t) => {
    const leases = fixture.leases(t, { ttlMs: 3_600_000, callTimeoutMs: 5_000 })
    await (await leases.acquire('cancelled')).release()
    for (let round = 0; round < 20; round++) {
      const cancel = new AbortController()
      const acquiring = leases.acquire('cancelled', { signal: cancel.signal })
      setImmediate(() => cancel.abort())
      await acquiring.then((lease) => lease.release()).catch(() => {})
    }
    const countLongLeases = async () => {
      const { leases: all = [] } = await fixture.cluster.post('lease/leases', {})
      const details = await Promise.all(
        (all as object[]).map((lease) => fixture.cluster.post('lease/timetolive', lease)),
      )
      return details.filter(({ grantedTTL }) => grantedTTL === '3600').length
    }
    await until('the etcd leases are revoked', async () => (await countLongLeases()) === 0)
  })

  test('an acquire request that arrives after the release has no effect', async (t) => {
    const proxies = await Promise.all([fixture.proxy(t), fixture.proxy(t)])
    const store = fixture.store(t, { endpoints: proxies.map((proxy) => proxy.endpoints) })
    const call = { signal: new AbortController().signal }
    const key = { namespace: 'late', name: 'k' }
    const claimOf = (owner: string) => plainClaim(owner, { key, ttlMs: 30_000 })
    // Pool an etcd lease, so that the delayed request is the transaction and not a lease grant.
    await store.acquire(claimOf('first'), call)
    await store.release(claimOf('first'), call)
    const used = () => proxies.filter((proxy) => proxy.open > 0)
    await until('only one proxy is in use', async () => used().length === 1)
    const [slow] = used()
    slow?.hang()
    const late = store.acquire(claimOf('slow'), call).catch((error) => error)
    // A timeout makes the client switch to the other proxy.
    await until('the client has switched', () => store.probe({ signal: AbortSignal.timeout(1_000) }).then(() => true))
    assert.equal((await store.acquire(claimOf('slow'), call)).kind, 'granted')
    assert.equal((await store.release(claimOf('slow'), call)).kind, 'released')
    slow?.heal()
    assert.match(`${await late}`, /released before/)
    assert.equal(await store.inspect(key, call), null)
  })

  test('B169: 300 failed attempts leak no keys or etcd leases', async (t) => {
    const holder = await fixture.leases(t, { namespace: 'busy', ttlMs: 30_000 }).acquire('k')
    const leasesOf = async () => (await fixture.cluster.ctl('lease', 'list')).split('\n').length
    const others = fixture.leases(t, { namespace: 'busy', ttlMs: 30_000 })
    const before = await leasesOf()
    for (let round = 0; round < 20; round++) {
      const got = await Promise.all(Array.from({ length: 15 }, () => others.tryAcquire('k')))
      assert.ok(got.every((lease) => lease === null))
    }
    const after = await leasesOf()
    // One etcd lease per concurrent attempt stays pooled until it expires.
    assert.ok(after - before <= 150, `${after} leases, ${before} before`)
    assert.equal((await fixture.keys('holdfast/busy/k/')).length, 1)
    await holder.release()
    assert.deepEqual(await fixture.keys('holdfast/busy/'), [])
  })

  test('B132 B159: special characters in names cannot escape the prefix or namespace', async (t) => {
    const names = [
      'a',
      'a/',
      'a/b',
      'a/@kept',
      '..',
      '../..',
      '@ahead',
      '%2F',
      '🔒/🔒',
      'x'.repeat(1024),
      '\u0000',
      '\uffff',
    ]
    const [one, other] = [fixture.leases(t, { namespace: 'n/a' }), fixture.leases(t, { namespace: 'n' })]
    const all = await Promise.all(names.flatMap((name) => [one.acquire(name), other.acquire(name)]))
    assert.equal(new Set(all.map(({ fence }) => fence)).size, 2 * names.length)
    const keys = await fixture.keys('')
    assert.ok(keys.every((key) => key.startsWith('holdfast/')))
    assert.deepEqual(
      await Promise.all(
        ['n/a', 'n'].map(async (namespace) => {
          const found: string[] = []
          for await (const { key } of fixture.leases(t, { namespace }).list()) found.push(key)
          return found
        }),
      ),
      [names, names].map((some) => [...some].sort((a, b) => (a < b ? -1 : 1))),
    )
    await Promise.all(all.map((lease) => lease.release()))
    assert.deepEqual(await fixture.keys('holdfast/n/'), [])
  })
})

describe('a lease on etcd (serial tests)', () => {
  test('B165: blocking the event loop past the TTL reports one loss, and release does not throw', async (t) => {
    const lease = await fixture.leases(t, { ttlMs: 3_000 }).acquire('blocked')
    let aborts = 0
    lease.signal.addEventListener('abort', () => aborts++)
    blockEventLoop(4_000)
    assert.equal(lease.held, false)
    await sleep(50)
    assert.equal(aborts, 1)
    assert.equal(await lease.release(), 'lost')
  })

  test('leases, waiters and token order survive a server crash', async (t) => {
    const leases = fixture.leases(t)
    const lease = await leases.acquire('k')
    const waiter = fixture.leases(t)
    // A wait fails at once if its store has never responded, and the crash can come before the reply to its request.
    await waiter.inspect('k')
    const waiting = waiter.acquire('k')
    await until('the waiter is queued', async () => (await fixture.cluster.count('holdfast/default/k/')) === 2)
    const [member] = fixture.cluster.members
    await member?.kill()
    await sleep(500)
    await member?.start()
    await until('a renewal succeeds', async () => lease.renew().then(() => true))
    assert.equal(lease.held, true)
    await lease.release()
    const next = await waiting
    assert.ok(next.fence > lease.fence)
    await next.release()
  })
})
