/** A holder's key is deleted, its lease revoked, its connection cut or silent; the server is restarted. */

import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import type { LeaseLostError } from '../../../src/index.js'
import { plainClaim } from '../../support/claims.js'
import { blockEventLoop } from '../../support/connection-checks.js'
import { etcdFixture } from '../../support/etcd/fixture.js'
import { partition } from '../../support/etcd/take-over.js'
import { until } from '../../support/until.js'

const fixture = await etcdFixture()

describe('a lease on etcd', { concurrency: 6 }, () => {
  for (const [what, strike] of [
    ['deletes its key', async (key: string) => fixture.cluster.ctl('del', key)],
    [
      'revokes its etcd lease',
      async (key: string) => {
        return fixture.cluster.ctl('lease', 'revoke', await fixture.carrierOf(key))
      },
    ],
  ] as const) {
    test(`an operator ${what}: the holder is notified before its next renewal`, async (t) => {
      const lease = await fixture.leases(t, { ttlMs: 600_000 }).acquire(what)
      const [key = ''] = await fixture.keys(`holdfast/default/${what}/`)
      await strike(key)
      await until('the holder is notified', async () => lease.signal.aborted)
      assert.equal((lease.signal.reason as LeaseLostError).reason, 'missing')
      assert.equal(await lease.release(), 'lost')
    })
  }

  test('B160: its connection is reset in the midst of a heartbeat: it goes on over a new one', async (t) => {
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

  test('B118 B153: everything is dropped silently: it stops believing before the server gives the key away', async (t) => {
    const { stoppedMs, freedMs } = await partition(fixture.cluster, 5_000)
    t.diagnostic(`after the cut: stopped believing at ${stoppedMs.toFixed(0)} ms, free at ${freedMs.toFixed(0)} ms`)
    assert.ok(stoppedMs < freedMs)
  })

  test('B012: whole seconds are asked for, and no more than were wanted are believed', async (t) => {
    const lease = await fixture.leases(t, { ttlMs: 44_500 }).acquire('seconds')
    const [key = ''] = await fixture.keys('holdfast/default/seconds/')
    assert.match(
      await fixture.cluster.ctl('lease', 'timetolive', await fixture.carrierOf(key)),
      /granted with TTL\(45s\)/,
    )
    assert.ok(lease.remainingMs <= 45_000)
    await lease.release()
  })

  test('B157: leases that were closed without a release end, and nothing is left behind', async (t) => {
    const leases = fixture.leases(t, { ttlMs: 5_000 })
    await leases.acquire('closed')
    await leases.close()
    assert.deepEqual(await fixture.keys('holdfast/default/closed/'), [])
  })

  test('waits that are cancelled at once leave no etcd lease for its whole time', async (t) => {
    const leases = fixture.leases(t, { ttlMs: 3_600_000, callTimeoutMs: 5_000 })
    await (await leases.acquire('hurried')).release()
    for (let round = 0; round < 20; round++) {
      const cancel = new AbortController()
      const asked = leases.acquire('hurried', { signal: cancel.signal })
      setImmediate(() => cancel.abort())
      await asked.then((lease) => lease.release()).catch(() => {})
    }
    const long = async () => {
      const { leases: all = [] } = await fixture.cluster.post('lease/leases', {})
      const details = await Promise.all(
        (all as object[]).map((lease) => fixture.cluster.post('lease/timetolive', lease)),
      )
      return details.filter(({ grantedTTL }) => grantedTTL === '3600').length
    }
    await until('they are gone', async () => (await long()) === 0)
  })

  test('a question that comes to the server after the release of its claim takes nothing', async (t) => {
    const ways = await Promise.all([fixture.proxy(t), fixture.proxy(t)])
    const store = fixture.store(t, { endpoints: ways.map((way) => way.endpoints) })
    const call = { signal: new AbortController().signal }
    const key = { namespace: 'late', name: 'k' }
    const claimed = (owner: string) => plainClaim(owner, { key, ttlMs: 30_000 })
    // Its etcd lease is used again: the next question is the one that takes the key.
    await store.acquire(claimed('first'), call)
    await store.release(claimed('first'), call)
    const used = () => ways.filter((way) => way.open > 0)
    await until('it goes one way', async () => used().length === 1)
    used()[0]?.delay({ requests: 5_000 })
    const late = store.acquire(claimed('slow'), call).catch((error) => error)
    // Who gives up sends the next questions another way.
    await assert.rejects(store.probe({ signal: AbortSignal.timeout(200) }))
    assert.equal((await store.acquire(claimed('slow'), call)).kind, 'granted')
    assert.equal((await store.release(claimed('slow'), call)).kind, 'released')
    assert.match(`${await late}`, /released before/)
    assert.equal(await store.inspect(key, call), null)
  })

  test('B169: 300 attempts that fail leave no key and no etcd lease', async (t) => {
    const holder = await fixture.leases(t, { namespace: 'busy', ttlMs: 30_000 }).acquire('k')
    const leasesOf = async () => (await fixture.cluster.ctl('lease', 'list')).split('\n').length
    const others = fixture.leases(t, { namespace: 'busy', ttlMs: 30_000 })
    const before = await leasesOf()
    for (let round = 0; round < 20; round++) {
      const got = await Promise.all(Array.from({ length: 15 }, () => others.tryAcquire('k')))
      assert.ok(got.every((lease) => lease === null))
    }
    const after = await leasesOf()
    // Those of as many as asked at once are kept to be used again, and end by themselves.
    assert.ok(after - before <= 150, `${after} leases, ${before} before`)
    assert.equal((await fixture.keys('holdfast/busy/k/')).length, 1)
    await holder.release()
    assert.deepEqual(await fixture.keys('holdfast/busy/'), [])
  })

  test('names with slashes, dots and more stay below the prefix, and namespaces do not see each other (B132, B159)', async (t) => {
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

describe('a lease on etcd, alone', () => {
  test('B165: a process that was blocked for longer than its lease learns it once, and releases quietly', async (t) => {
    const lease = await fixture.leases(t, { ttlMs: 3_000 }).acquire('blocked')
    let told = 0
    lease.signal.addEventListener('abort', () => told++)
    blockEventLoop(4_000)
    assert.equal(lease.held, false)
    await sleep(50)
    assert.equal(told, 1)
    assert.equal(await lease.release(), 'lost')
  })

  test('its server is killed and restarted: nobody has lost anything, and fences grow', async (t) => {
    const leases = fixture.leases(t)
    const lease = await leases.acquire('k')
    const waiting = fixture.leases(t).acquire('k')
    await until('the waiter is queued', async () => (await fixture.cluster.count('holdfast/default/k/')) === 2)
    const [member] = fixture.cluster.members
    await member?.kill()
    await sleep(500)
    await member?.start()
    await until('it renews', async () => lease.renew().then(() => true))
    assert.equal(lease.held, true)
    await lease.release()
    const next = await waiting
    assert.ok(next.fence > lease.fence)
    await next.release()
  })
})
