/** A release and the next local waiter's attempt share a transaction, but each keeps its own outcome. */
import assert from 'node:assert/strict'
import { randomUUID } from 'node:crypto'
import { type TestContext, test } from 'node:test'
import type { Claim } from '../../../src/store.js'
import { plainClaim } from '../../support/core/claims.js'
import { etcdFixture } from '../../support/etcd/fixture.js'
import { grpcProxy } from '../../support/etcd/proxy.js'
import { until } from '../../support/waiting/until.js'

const fixture = await etcdFixture()
const call = { signal: new AbortController().signal }

interface Setup {
  readonly holder?: Partial<Claim>
  readonly waiter?: Partial<Claim>
  /** Queues another client's waiter between the two. */
  readonly hasRival?: boolean
}

/** Creates a holder and a queued waiter in one client. */
async function busyKey(t: TestContext, setup: Setup = {}) {
  const proxy = await grpcProxy(t, fixture.cluster.port)
  const [store, other] = [fixture.store(t, { endpoints: proxy.endpoints }), fixture.store(t)]
  const key = { namespace: randomUUID(), name: 'k' }
  const claimOf = (owner: string, options?: Partial<Claim>) =>
    plainClaim(owner, { key, label: owner, ttlMs: 60_000, queue: true, ...options })
  const [holder, rival, waiter] = [claimOf('holder', setup.holder), claimOf('rival'), claimOf('waiter', setup.waiter)]
  assert.equal((await store.acquire(holder, call)).kind, 'granted')
  if (setup.hasRival) await other.acquire(rival, call)
  assert.equal((await store.acquire(waiter, call)).kind, 'held')
  const before = proxy.count('Txn')
  const countTransactions = () => proxy.count('Txn') - before
  const handOver = (releaseCall = call, acquireCall = call) =>
    [store.release(holder, { ...releaseCall, hasSuccessor: true }), store.acquire(waiter, acquireCall)] as const
  const outcomes = async () => (await Promise.all(handOver())).map(({ kind }) => kind)
  return { proxy, store, other, key, holder, rival, waiter, countTransactions, handOver, outcomes }
}

test("one transaction hands over, with the waiter's floor and lock delay", async (t) => {
  const fenceFloor = 1_000_000n
  const busy = await busyKey(t, { holder: { lockDelayMs: 30_000 }, waiter: { fenceFloor, lockDelayMs: 30_000 } })
  const [released, acquired] = await Promise.all(busy.handOver())
  assert.equal(released.kind, 'released')
  assert.ok(acquired.kind === 'granted' && acquired.fence >= fenceFloor && acquired.ttlMs <= 60_000)
  assert.equal(busy.countTransactions(), 1)
  assert.equal((await busy.other.inspect(busy.key, call))?.fence, acquired.fence)
})

for (const hasSuccessor of [true, false]) {
  const route = hasSuccessor ? 'a handover' : 'a release'
  test(`a floor that another client sets during the wait applies after ${route}`, async (t) => {
    const { store, other, key, holder, waiter, handOver } = await busyKey(t)
    const fenceFloor = 1_000_000n
    const { fence = 0n } = (await other.inspect(key, call)) ?? {}
    assert.equal((await other.renew({ ...holder, fence, fenceFloor }, call)).kind, 'renewed')
    if (!hasSuccessor) await store.release(holder, call)
    const [, acquired] = await Promise.all(hasSuccessor ? handOver() : [null, store.acquire(waiter, call)])
    assert.ok(acquired?.kind === 'granted' && acquired.fence > fenceFloor)
  })
}

test("another client's waiter keeps its turn, and the refusal costs no transaction", async (t) => {
  const { outcomes, countTransactions, other, rival } = await busyKey(t, { hasRival: true })
  assert.deepEqual(await outcomes(), ['released', 'held'])
  assert.equal(countTransactions(), 1)
  assert.equal((await other.acquire(rival, call)).kind, 'granted')
})

test('the waiter is granted if its predecessor has left unnoticed', async (t) => {
  const { outcomes, other, rival } = await busyKey(t, { hasRival: true })
  await other.release(rival, call)
  assert.deepEqual(await outcomes(), ['released', 'granted'])
})

test('a revoked entry blocks the waiter until it is deleted', async (t) => {
  const { outcomes, store, other, key, waiter } = await busyKey(t)
  await other.revoke?.(key, { force: false }, call)
  assert.deepEqual(await outcomes(), ['released', 'held'])
  assert.equal((await store.acquire(waiter, call)).kind, 'granted')
})

for (const [name, order, expected] of [
  ['holder', 'ASCEND', ['absent', 'granted']],
  ['waiter', 'DESCEND', ['released', 'granted']],
] as const) {
  test(`the ${name}'s etcd lease has ended`, async (t) => {
    const { outcomes, other, key, rival } = await busyKey(t)
    const prefix = `holdfast/${key.namespace}/k/`
    const entries = await fixture.cluster.ctl('get', '--prefix', prefix, '--sort-by=CREATE', `--order=${order}`)
    await fixture.cluster.ctl('lease', 'revoke', await fixture.etcdLeaseOf(entries.split('\n')[0] as string))
    assert.deepEqual(await outcomes(), expected)
    assert.equal((await other.acquire(rival, call)).kind, 'held')
  })

  test(`the ${name} has a minimum hold that needs a tombstone`, async (t) => {
    const { outcomes, store, waiter } = await busyKey(t, { [name]: { minHoldMs: 120_000 } })
    assert.equal((await outcomes())[0], 'released')
    assert.equal((await store.acquire(waiter, call)).kind, 'granted')
  })
}

test('both calls can be repeated after a lost reply', async (t) => {
  const { handOver, proxy, store, other, key, holder, waiter } = await busyKey(t)
  proxy.rules.Txn = { error: [14, 'etcdserver: request timed out'], execute: true }
  await Promise.all(handOver().map((each) => assert.rejects(each, { effect: 'unknown' })))
  proxy.rules.Txn = {}
  const stored = await other.inspect(key, call)
  assert.equal((await store.release(holder, call)).kind, 'absent')
  const repeated = await store.acquire(waiter, call)
  assert.ok(repeated.kind === 'granted' && repeated.fence === stored?.fence)
})

test('the release continues alone if the transaction is rejected', async (t) => {
  const { handOver, proxy } = await busyKey(t)
  proxy.rules.Txn = { error: [3, 'etcdserver: too many operations in txn request'] }
  const [released, acquired] = handOver()
  await assert.rejects(acquired, { effect: 'none' })
  proxy.rules.Txn = {}
  assert.equal((await released).kind, 'released')
})

for (const [when, effect] of [
  ['before', 'none'],
  ['during', 'unknown'],
] as const) {
  test(`the waiter cancels ${when} the handover`, async (t) => {
    const { handOver, store, key, waiter } = await busyKey(t)
    const cancel = new AbortController()
    if (when === 'before') cancel.abort()
    const [released, acquired] = handOver(call, { signal: cancel.signal })
    cancel.abort()
    await assert.rejects(acquired, { effect })
    await store.release(waiter, call)
    assert.equal((await released).kind, 'released')
    assert.equal(await store.inspect(key, call), null)
  })

  test(`the release is cancelled ${when} the handover`, async (t) => {
    const { handOver } = await busyKey(t)
    const cancel = new AbortController()
    if (when === 'before') cancel.abort()
    const [released, acquired] = handOver({ signal: cancel.signal })
    cancel.abort()
    await assert.rejects(released, { effect })
    assert.equal((await acquired).kind, when === 'before' ? 'held' : 'granted')
  })
}

test('a distant client under steady load lets another client take its turn', async (t) => {
  const { endpoints } = await grpcProxy(t, fixture.cluster.port, { Txn: { delayMs: 60 } })
  const distant = fixture.leases(t, { ttlMs: 60_000 }, { endpoints })
  const fences: bigint[] = []
  let isDone = false
  const callers = Array.from({ length: 4 }, async () => {
    while (!isDone) await distant.run('steady', ({ fence }) => fences.push(fence))
  })
  await until('the callers take turns', async () => fences.length >= 8)
  await fixture.leases(t).run('steady', ({ fence }) => fences.push(fence))
  isDone = true
  await Promise.all(callers)
  assert.ok(fences.every((fence, index) => fence > (fences[index - 1] ?? 0n)))
})
