/** The wait queue: ordering, notifications, and waiters that cancel or die. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { Lease } from '../../../src/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { etcdFixture } from '../../support/etcd/fixture.js'
import { grpcProxy } from '../../support/etcd/proxy.js'
import { until } from '../../support/waiting/until.js'

const fixture = await etcdFixture()
const countWaiters = async (key: string): Promise<number> =>
  (await fixture.cluster.count(`holdfast/default/${key}/`)) - 1

const call = { signal: new AbortController().signal }
const claimsOf = (name: string, ...owners: string[]) =>
  owners.map((owner) => plainClaim(owner, { key: { namespace: 'default', name }, ttlMs: 60_000, queue: true }))

describe('waiting on etcd', () => {
  test("a waiter's last attempt leaves the queue, so that it cannot block the next waiter's", async (t) => {
    const store = fixture.store(t)
    const [holder, first, second, late] = claimsOf('short', 'holder', 'first', 'second', 'late')
    for (const claim of [holder, first, second]) await store.acquire(claim, call)
    const last = { ...call, waitMs: 0 }
    for (const claim of [first, late]) assert.equal((await store.acquire(claim, last)).queued, false)
    await store.release(holder, call)
    const grant = await store.acquire(second, last)
    assert.equal(grant.kind, 'granted')
    assert.equal((await store.acquire(second, last)).fence, grant.fence)
    assert.equal(await countWaiters('short'), 0)
    await store.release(second, call)
  })

  for (const isEarly of [true, false])
    test(`a release ${isEarly ? 'before' : 'after'} the watch exists is noticed without etcd's history`, async (t) => {
      const proxy = await grpcProxy(t, fixture.cluster.port, { Watch: { delayMs: 1_000 } })
      const [near, far] = [fixture.store(t), fixture.store(t, { endpoints: proxy.endpoints })]
      const [holder, waiter] = claimsOf(`gap ${isEarly}`, 'holder', 'waiter')
      await near.acquire(holder, call)
      await far.acquire(waiter, call)
      let hints = 0
      await far.watch(waiter, () => hints++, call)
      await (isEarly ? near.release(holder, call) : fixture.cluster.post('kv/put', { key: btoa('unrelated') }))
      await until('the waiter has checked its predecessor', async () => proxy.count('Range') > 0)
      if (!isEarly) {
        await far.inspect(waiter.key, call)
        assert.equal(hints, 0)
        await near.release(holder, call)
      }
      await until('the waiter is told', async () => hints > 0)
      assert.equal((await far.acquire(waiter, call)).kind, 'granted')
      await far.release(waiter, call)
    })

  test('30 waiters acquire in order with one watch and one wakeup each, despite compaction', async (t) => {
    const clients = Array.from({ length: 4 }, () => fixture.leases(t, { ttlMs: 60_000 }))
    const first = await clients[0]?.acquire('k')
    const order: number[] = []
    const waits: Promise<void>[] = []
    for (let number = 0; number < 30; number++) {
      const waiting = clients[number % 4]?.acquire('k') as Promise<Lease>
      waits.push(
        waiting.then(async (lease) => {
          order.push(number)
          await lease.release()
        }),
      )
      await until('the waiter is queued', async () => (await countWaiters('k')) === number + 1)
    }
    await until(
      'all watches exist',
      async () => (await fixture.cluster.metric('etcd_debugging_mvcc_watcher_total')) >= 30,
    )
    const watchers = await fixture.cluster.metric('etcd_debugging_mvcc_watcher_total')
    assert.ok(watchers <= 35, `${watchers} watches`)
    const revision = /"revision":(\d+)/.exec(await fixture.cluster.ctl('get', 'none', '-w', 'json'))?.[1] ?? ''
    await fixture.cluster.ctl('compact', revision)
    const before = await fixture.cluster.metric('etcd_debugging_mvcc_events_total')
    await first?.release()
    await Promise.all(waits)
    const events = (await fixture.cluster.metric('etcd_debugging_mvcc_events_total')) - before
    t.diagnostic(`${watchers} watches; ${events} events for 31 releases`)
    // A release notifies the next waiter and possibly the holder. Waking every waiter would send 465 events.
    assert.ok(events <= 2 * 31, `${events} events were sent`)
    assert.deepEqual(
      order,
      order.map((_, index) => index),
    )
    assert.equal((await fixture.keys('holdfast/default/k/')).length, 0)
  })

  test('cancelled and dead waiters leave no keys and do not block the queue', async (t) => {
    const holder = await fixture.leases(t).acquire('queue')
    const cancel = new AbortController()
    const cancelled = fixture.leases(t).acquire('queue', { signal: cancel.signal })
    await until('the first waiter is queued', async () => (await countWaiters('queue')) === 1)
    // Simulate a killed process: this entry is never refreshed.
    const dead = fixture.store(t)
    const claim = plainClaim('dead', { key: { namespace: 'default', name: 'queue' }, ttlMs: 4_000, queue: true })
    assert.equal((await dead.acquire(claim, { signal: new AbortController().signal })).kind, 'held')
    const last = fixture.leases(t).acquire('queue')
    await until('the last waiter is queued', async () => (await countWaiters('queue')) === 3)
    cancel.abort(new Error('enough'))
    await assert.rejects(cancelled, /enough/)
    await until('the cancelled entry is removed', async () => (await countWaiters('queue')) <= 2)
    await holder.release()
    await (await last).release()
    assert.deepEqual(await fixture.keys('holdfast/default/queue/'), [])
  })

  test('a waiter whose queue entry has expired is not granted the lease', async (t) => {
    const ours = await fixture.leases(t).acquire('ours')
    const slowStore = fixture.store(t)
    const claim = plainClaim('slow', { key: { namespace: 'default', name: 'ours' }, ttlMs: 2_000, queue: true })
    const call = { signal: new AbortController().signal }
    assert.equal((await slowStore.acquire(claim, call)).kind, 'held')
    await until('its queue entry expires', async () => (await countWaiters('ours')) === 0)
    const other = fixture.leases(t).acquire('ours')
    await until('another waiter is queued', async () => (await countWaiters('ours')) === 1)
    await ours.release()
    const next = await other
    const outcome = await slowStore.acquire(claim, call)
    assert.ok(outcome.kind === 'held' && outcome.queued, 'the expired waiter rejoins at the back')
    await next.release()
    await slowStore.release(claim, call)
  })
})
