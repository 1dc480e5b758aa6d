/** Masters that die, stand still, and come back, under Sentinel. */
import assert from 'node:assert/strict'
import { once } from 'node:events'
import { after, describe, test } from 'node:test'
import { createLeases, type LeaseEvent, type LeasesOptions, StoreError } from '../../../src/index.js'
import { type RedisOptions, redisStore } from '../../../src/stores/redis.js'
import { plainClaim } from '../../support/claims.js'
import { failovers } from '../../support/redis/failover.js'
import { ownerAt } from '../../support/redis/fixture.js'
import { sentinelTopology } from '../../support/redis/sentinel-topology.js'
import { acquireSoon } from '../../support/redis/stage.js'
import { until } from '../../support/until.js'

const TTL_MS = 4_500
const call = () => ({ signal: new AbortController().signal })

describe('Sentinel', { concurrency: 1 }, async () => {
  const topology = await sentinelTopology()
  const { set } = topology
  const opened: (() => Promise<unknown>)[] = []
  after(async () => {
    for (const close of opened) await close()
    await topology.end()
  })

  let turn = 0
  function party(options: RedisOptions = {}, more: LeasesOptions = {}) {
    const client = topology.open(topology.libraries[turn++ % topology.libraries.length] ?? '')
    const store = redisStore(client, { trustRestart: true, ...options })
    const events: LeaseEvent[] = []
    const leases = createLeases(store, {
      ttlMs: TTL_MS,
      callTimeoutMs: 2_000,
      observe: (event) => void events.push(event),
      ...more,
    })
    opened.push(async () => {
      await leases.close().catch(() => {})
      topology.close(client)
    })
    return { leases, store, events }
  }

  test('the master is killed under load: fences neither repeat nor go back', async (t) => {
    const report = await failovers(topology, { rounds: 1, stalled: false, ttlMs: TTL_MS })
    t.diagnostic(JSON.stringify(report))
    assert.deepEqual(report.wrongFences, [])
  })

  test('a lease that no replica has is lost with the master: its holder is told, and a guarded resource refuses the stale write', async (t) => {
    const report = await failovers(topology, { rounds: 1, stalled: true, ttlMs: TTL_MS })
    t.diagnostic(JSON.stringify(report))
    assert.deepEqual(report.wrongFences, [])
    assert.equal(report.lost, 1)
    assert.match(report.reasons.join(), /^(?:missing|taken|expired)$/)
    assert.ok(report.refusedWrites > 0)
  })

  test('a failover by order: what the replicas have is held further, with its fence', async () => {
    await set.waitUntilSettled()
    // Longer than a failover takes on a busy machine: a shorter lease may end in it, and rightly.
    const { leases, store } = party({ waitReplicas: 2 }, { ttlMs: 30_000 })
    const lease = await leases.acquire('moved')
    const before = await store.probe(call())
    const next = await set.failover()
    await lease.renew()
    assert.ok(lease.held)
    assert.equal(await ownerAt(next, 'moved'), lease.owner)
    const after = await store.probe(call())
    assert.notEqual(after.incarnation, before.incarnation)
    assert.notEqual(after.id, before.id)
    assert.equal(await lease.release(), 'released')
  })

  test('a master that stood still while it was replaced grants nothing when it goes on, nor does what it is sent late', async () => {
    await set.waitUntilSettled()
    const one = party()
    const other = party()
    // Both are connected to it.
    const lease = await one.leases.acquire('paused')
    await (await other.leases.acquire('warm')).release()
    const old = await set.pauseMaster()
    const late = other.leases.tryAcquire('late').catch((error: Error) => error)
    const next = await set.replaced(old)
    const taken = await acquireSoon(other.leases, 'afterwards')
    old.resume()
    await late
    await until('the old master answers', () => old.send('PING').then((answer) => answer === 'PONG'))
    for (const key of ['a', 'b', 'c']) {
      const granted = await acquireSoon(one.leases, key)
      assert.equal(await ownerAt(next, key), granted.owner)
      await granted.release()
    }
    assert.equal(await ownerAt(next, 'afterwards'), taken.owner)
    await taken.release()
    await set.waitUntilSettled()
    assert.equal(await ownerAt(next, 'late'), null)
    // It had been replicated, and its holder was paused for longer than its TTL or not at all: either way it is the truth.
    if (lease.held) assert.equal(await ownerAt(next, 'paused'), lease.owner)
    await lease.release()
  })

  test('two of three sentinels stand still: nothing is granted, and no renewal believed, until they are back', async (t) => {
    await set.waitUntilSettled()
    const { leases, events } = party()
    const lease = await leases.acquire('minority')
    const resume = () => {
      for (const each of set.sentinels) each.resume()
    }
    t.after(resume)
    for (const each of set.sentinels.slice(0, 2)) each.pause()
    const refused = { code: 'ERR_LEASE_UNAVAILABLE', message: /fewer than half of its sentinels name the master/ }
    const fresh = party({}, { ttlMs: 30_000, callTimeoutMs: 10_000 })
    await assert.rejects(fresh.leases.tryAcquire('k'), refused)
    if (lease.held) await once(lease.signal, 'abort')
    assert.equal((lease.signal.reason as { reason: string }).reason, 'expired')
    resume()
    const again = await acquireSoon(leases, 'minority')
    assert.ok(again.fence > lease.fence)
    await again.release()
    assert.ok(events.some(({ type }) => type === 'at-risk'))
  })

  test('one of three sentinels may stand still', async (t) => {
    await set.waitUntilSettled()
    t.after(() => set.sentinels[0]?.resume())
    set.sentinels[0]?.pause()
    const { leases } = party()
    await (await leases.acquire('k')).release()
  })

  test('a connection to a server that is a replica by now', async () => {
    await set.waitUntilSettled()
    const { leases } = party()
    const lease = await leases.acquire('readonly')
    const master = await set.master()
    const [elsewhere] = set.servers.filter((each) => each !== master)
    // Until the sentinels put it right, which they do soon.
    await master.send('REPLICAOF', '127.0.0.1', elsewhere?.port ?? 0)
    const said = await leases.tryAcquire('other').then(
      (granted) => granted,
      (error: Error) => error,
    )
    await master.send('REPLICAOF', 'NO', 'ONE')
    assert.ok(said instanceof Error, 'it granted')
    assert.match(said.message, /READONLY|is a replica of|lost|ended before the answer/)
    await lease.release().catch(() => {})
    await set.waitUntilSettled()
    await (await acquireSoon(leases, 'other')).release()
  })

  test('B053: waitReplicas: what too few replicas have is let go again, and not believed renewed', async () => {
    await set.waitUntilSettled()
    const enough = party({ waitReplicas: 2 })
    const lease = await enough.leases.acquire('waited', { ttlMs: 6_000 })
    await lease.renew()
    const tooMany = party({ waitReplicas: 3 }, { ttlMs: 30_000, callTimeoutMs: 10_000 })
    await assert.rejects(tooMany.leases.tryAcquire('k'), {
      code: 'ERR_LEASE_UNAVAILABLE',
      message: /2 of 3 replicas \(waitReplicas\) had it within \d+ ms; it was let go again$/,
    })
    const claim = plainClaim('me', { ttlMs: 30_000 })
    const effect = (effect: string) => (error: unknown) => error instanceof StoreError && error.effect === effect
    await assert.rejects(tooMany.store.acquire(claim, call()), effect('released'))
    await until('it is free again', async () => (await ownerAt(await set.master(), 'k')) === null)
    const { findings } = await tooMany.store.probe(call())
    assert.ok(findings.some(({ message }) => /2 connected replicas, fewer than waitReplicas 3/.test(message)))

    await set.stallReplication()
    await assert.rejects(lease.renew())
    assert.ok(lease.held, 'until its deadline')
    if (lease.held) await once(lease.signal, 'abort')
    assert.equal((lease.signal.reason as { reason: string }).reason, 'expired')
    await set.resumeReplication()
    await set.waitUntilSettled()
  })

  test('the probe says what a failover may do', async () => {
    const { store } = party()
    assert.match(
      store.location ?? '',
      /^redis sentinel at 127\.0\.0\.1:\d+,127\.0\.0\.1:\d+,127\.0\.0\.1:\d+, master "mymaster"$/,
    )
    const { findings } = await store.probe(call())
    assert.ok(findings.some(({ level, message }) => level === 'warning' && /a failover may lose/.test(message)))
  })
})
