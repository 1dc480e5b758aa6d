/** Master failures, pauses and recoveries under Sentinel. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, describe, test } from 'node:test'
import { sentinelSet } from '../../../lab/torture/servers/redis-sentinel.js'
import { createLeases, type LeaseEvent, type LeasesOptions, StoreError } from '../../../src/index.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import { plainClaim } from '../../support/core/claims.js'
import { acquireSoon } from '../../support/redis/context.js'
import { ownerAt } from '../../support/redis/fixture.js'
import { Opened } from '../../support/servers/redis-clients.js'
import { SENTINEL_CLIENTS } from '../../support/servers/redis-sentinel-clients.js'
import { until } from '../../support/waiting/until.js'

const TTL_MS = 4_500
const call = () => ({ signal: new AbortController().signal })

describe('Sentinel', { concurrency: 1 }, async () => {
  const set = await sentinelSet()
  const clients = new Opened(SENTINEL_CLIENTS)
  const opened: (() => Promise<unknown>)[] = []
  after(async () => {
    for (const close of opened) await close()
    await set.end()
  })

  let nextDriver = 0
  function openContender(options: RedisOptions = {}, more: LeasesOptions = {}) {
    const client = clients.open(nextDriver++ % 2 === 0 ? 'ioredis 6' : 'node-redis 6', { sentinels: set.addresses })
    const store = redisStore(client, { trustRestart: true, ...options })
    const events: LeaseEvent[] = []
    const warnings: string[] = []
    const leases = createLeases(store, {
      ttlMs: TTL_MS,
      callTimeoutMs: 2_000,
      observe: (event) => void events.push(event),
      onWarning: ({ message }) => void warnings.push(message),
      ...more,
    })
    opened.push(async () => {
      await leases.close().catch(() => {})
      clients.close(client)
    })
    return { leases, store, events, warnings }
  }

  test('an unreplicated lease is lost in a failover, and later fencing tokens are higher', async () => {
    const [one, other] = [openContender(), openContender()]
    await set.stallReplication()
    const lease = await one.leases.acquire('unreplicated')
    const waiting = other.leases.run('unreplicated', ({ fence }) => fence)
    await until('the waiter is queued', async () => other.events.length > 0)
    await set.replaced(await set.killMaster())
    const fence = await waiting
    assert.ok(fence > lease.fence)
    if (lease.held) await once(lease.signal, 'abort')
    assert.match((lease.signal.reason as { reason: string }).reason, /^(?:missing|taken|expired)$/)
    await lease.release()
    assert.ok((await acquireSoon(one.leases, 'unreplicated')).fence > fence)
  })

  test('a replicated lease survives a manual failover', async () => {
    await set.waitUntilSettled()
    // Use a TTL that outlasts a slow failover.
    const { leases, store, warnings } = openContender({ waitReplicas: 2 }, { ttlMs: 30_000 })
    // A replica is listed as online before it has loaded its copy and can acknowledge writes.
    const lease = await acquireSoon(leases, 'moved')
    const before = await store.probe(call())
    const next = await set.failover()
    await lease.renew()
    assert.ok(lease.held)
    assert.equal(await ownerAt(next, 'moved'), lease.owner)
    const after = await store.probe(call())
    assert.notEqual(after.incarnation, before.incarnation)
    assert.notEqual(after.id, before.id)
    assert.equal(await lease.release(), 'released')
    assert.deepEqual(warnings, [])
  })

  test('a master that was replaced while paused grants no leases after it resumes', async () => {
    await set.waitUntilSettled()
    const one = openContender()
    const other = openContender()
    // Connect both clients to the old master.
    const lease = await one.leases.acquire('paused')
    await (await other.leases.acquire('warm')).release()
    const old = await set.pauseMaster()
    const late = other.leases.tryAcquire('late').catch((error: Error) => error)
    const next = await set.replaced(old)
    const taken = await acquireSoon(other.leases, 'afterwards')
    old.resume()
    await late
    await until('the old master responds', () => old.send('PING').then((reply) => reply === 'PONG'))
    for (const key of ['a', 'b', 'c']) {
      const granted = await acquireSoon(one.leases, key)
      assert.equal(await ownerAt(next, key), granted.owner)
      await granted.release()
    }
    assert.equal(await ownerAt(next, 'afterwards'), taken.owner)
    await taken.release()
    await set.waitUntilSettled()
    assert.equal(await ownerAt(next, 'late'), null)
    // The lease may have expired during the failover. If it is still held, the new master must have it.
    if (lease.held) assert.equal(await ownerAt(next, 'paused'), lease.owner)
    await lease.release()
  })

  test('acquisitions and renewals fail while two of three sentinels are paused', async (t) => {
    await set.waitUntilSettled()
    const { leases, events } = openContender()
    const lease = await leases.acquire('minority')
    const resume = () => {
      for (const each of set.sentinels) each.resume()
    }
    t.after(resume)
    for (const each of set.sentinels.slice(0, 2)) each.pause()
    const refused = { code: 'ERR_LEASE_UNAVAILABLE', message: /fewer than half of the sentinels/ }
    const fresh = openContender({ connectTimeoutMs: 10_000 }, { ttlMs: 30_000, callTimeoutMs: 10_000 })
    await assert.rejects(fresh.leases.tryAcquire('k'), refused)
    if (lease.held) await once(lease.signal, 'abort')
    assert.equal((lease.signal.reason as { reason: string }).reason, 'expired')
    resume()
    const again = await acquireSoon(leases, 'minority')
    assert.ok(again.fence > lease.fence)
    await again.release()
    assert.ok(events.some(({ type }) => type === 'at-risk'))
  })

  test('one paused sentinel out of three is tolerated', async (t) => {
    await set.waitUntilSettled()
    t.after(() => set.sentinels[0]?.resume())
    set.sentinels[0]?.pause()
    const { leases, warnings } = openContender()
    await (await leases.acquire('k')).release()
    assert.deepEqual(warnings, [])
  })

  test('a demoted master grants no leases on an existing connection', async () => {
    await set.waitUntilSettled()
    const { leases } = openContender()
    const lease = await leases.acquire('readonly')
    const master = await set.master()
    const [elsewhere] = set.servers.filter((each) => each !== master)
    // The sentinels will soon revert this.
    await master.send('REPLICAOF', '127.0.0.1', elsewhere?.port ?? 0)
    const result = await leases.tryAcquire('other').then(
      (granted) => granted,
      (error: Error) => error,
    )
    await master.send('REPLICAOF', 'NO', 'ONE')
    assert.ok(result instanceof Error, 'the acquisition must fail')
    assert.match(result.message, /READONLY|is a replica of|lost/)
    await lease.release().catch(() => {})
    await set.waitUntilSettled()
    await (await acquireSoon(leases, 'other')).release()
  })

  test('B053: waitReplicas releases an unacknowledged grant and rejects an unacknowledged renewal', async () => {
    await set.waitUntilSettled()
    const enough = openContender({ waitReplicas: 2 })
    const lease = await acquireSoon(enough.leases, 'waited', { ttlMs: 6_000 })
    await lease.renew()
    const tooMany = openContender({ waitReplicas: 3 }, { ttlMs: 30_000, callTimeoutMs: 10_000 })
    await assert.rejects(tooMany.leases.tryAcquire('k'), {
      code: 'ERR_LEASE_UNAVAILABLE',
      message: /2 of 3 replicas \(waitReplicas\) acknowledged /,
    })
    await until('it is free again', async () => (await ownerAt(await set.master(), 'k')) === null)
    const claim = plainClaim('me', { ttlMs: 30_000 })
    const effect = (effect: string) => (error: unknown) => error instanceof StoreError && error.effect === effect
    await assert.rejects(tooMany.store.acquire(claim, call()), effect('unknown'))
    await tooMany.store.release(claim, call())
    const { findings } = await tooMany.store.probe(call())
    assert.ok(findings.some(({ message }) => /waitReplicas is 3, .*connected replicas is 2/.test(message)))

    await set.stallReplication()
    await assert.rejects(lease.renew())
    assert.ok(lease.held, 'the lease remains valid until its deadline')
    if (lease.held) await once(lease.signal, 'abort')
    assert.equal((lease.signal.reason as { reason: string }).reason, 'expired')
    await set.resumeReplication()
    await set.waitUntilSettled()
  })

  test('probe() warns about failovers', async () => {
    const { store } = openContender()
    assert.match(
      store.location ?? '',
      /^redis sentinel at 127\.0\.0\.1:\d+,127\.0\.0\.1:\d+,127\.0\.0\.1:\d+, master "mymaster"$/,
    )
    const { findings } = await store.probe(call())
    assert.ok(
      findings.some(({ level, message }) => level === 'warning' && /a failover can lose a recent lease/.test(message)),
    )
  })
})
