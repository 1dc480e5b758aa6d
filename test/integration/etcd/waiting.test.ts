/** Many wait for one key, and what may befall those in line. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import type { Lease } from '../../../src/index.js'
import { plainClaim } from '../../support/claims.js'
import { etcdFixture } from '../../support/etcd/fixture.js'
import { until } from '../../support/until.js'

const fixture = await etcdFixture()
const inLine = async (key: string): Promise<number> => (await fixture.cluster.count(`holdfast/default/${key}/`)) - 1

describe('waiting on etcd', () => {
  test('30 waiters on one key: in order, one watch each, and a release wakes one of them; compaction is no matter', async (t) => {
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
      await until('it stands in line', async () => (await inLine('k')) === number + 1)
    }
    await until('all watch', async () => (await fixture.cluster.metric('etcd_debugging_mvcc_watcher_total')) >= 30)
    const watchers = await fixture.cluster.metric('etcd_debugging_mvcc_watcher_total')
    assert.ok(watchers <= 35, `${watchers} watches`)
    const revision = /"revision":(\d+)/.exec(await fixture.cluster.ctl('get', 'none', '-w', 'json'))?.[1] ?? ''
    await fixture.cluster.ctl('compact', revision)
    const before = await fixture.cluster.metric('etcd_debugging_mvcc_events_total')
    await first?.release()
    await Promise.all(waits)
    const events = (await fixture.cluster.metric('etcd_debugging_mvcc_events_total')) - before
    t.diagnostic(`${watchers} watches; ${events} events for 31 releases`)
    // Its successor hears of a release, and the holder itself, unless it has stopped listening before. A herd would be 465.
    assert.ok(events <= 2 * 31, `${events} events were sent`)
    assert.deepEqual(
      order,
      order.map((_, index) => index),
    )
    assert.equal((await fixture.keys('holdfast/default/k/')).length, 0)
  })

  test('one in line is cancelled, another is gone for good: neither leaves a key, nor holds up the next for longer than its time', async (t) => {
    const holder = await fixture.leases(t).acquire('line')
    const cancel = new AbortController()
    const cancelled = fixture.leases(t).acquire('line', { signal: cancel.signal })
    await until('the first stands in line', async () => (await inLine('line')) === 1)
    // As a killed process leaves it: nobody asks for it again.
    const dead = fixture.store(t)
    const claim = plainClaim('dead', { key: { namespace: 'default', name: 'line' }, ttlMs: 4_000, queue: true })
    assert.equal((await dead.acquire(claim, { signal: new AbortController().signal })).kind, 'held')
    const last = fixture.leases(t).acquire('line')
    await until('the last stands in line', async () => (await inLine('line')) === 3)
    cancel.abort(new Error('enough'))
    await assert.rejects(cancelled, /enough/)
    await until('its key is gone', async () => (await inLine('line')) <= 2)
    await holder.release()
    await (await last).release()
    assert.deepEqual(await fixture.keys('holdfast/default/line/'), [])
  })

  test('a waiter whose etcd lease has ended in line is not told that it holds', async (t) => {
    const ours = await fixture.leases(t).acquire('ours')
    const place = fixture.store(t)
    const claim = plainClaim('slow', { key: { namespace: 'default', name: 'ours' }, ttlMs: 2_000, queue: true })
    const call = { signal: new AbortController().signal }
    assert.equal((await place.acquire(claim, call)).kind, 'held')
    await until('its queue entry expires', async () => (await inLine('ours')) === 0)
    const other = fixture.leases(t).acquire('ours')
    await until('somebody came after it', async () => (await inLine('ours')) === 1)
    await ours.release()
    const next = await other
    const answer = await place.acquire(claim, call)
    assert.ok(answer.kind === 'held' && answer.queued, 'it is in line again, at the end')
    await next.release()
    await place.release(claim, call)
  })
})
