/** Releases that fail because, as during an election, the member answers nothing. */
import assert from 'node:assert/strict'
import { describe, type TestContext, test } from 'node:test'
import { setTimeout as sleep } from 'node:timers/promises'
import { plainClaim } from '../../support/core/claims.js'
import { etcdFixture } from '../../support/etcd/fixture.js'
import { grpcProxy } from '../../support/etcd/proxy.js'
import { until } from '../../support/waiting/until.js'

const fixture = await etcdFixture()
const call = { signal: new AbortController().signal }
const LOST = { error: [14, 'etcdserver: request timed out'] } as const
const REFUSED = { error: [14, 'etcdserver: no leader'] } as const

/** The TTL outlasts the test, so only a release can free a key. */
async function failReleases(t: TestContext, names: readonly string[], keepMs = 0) {
  const proxy = await grpcProxy(t, fixture.cluster.port)
  const store = fixture.store(t, { endpoints: proxy.endpoints })
  const claims = names.map((name) => plainClaim(name, { key: { namespace: 'late', name }, ttlMs: 600_000 }))
  for (const claim of claims) assert.equal((await store.acquire(claim, call)).kind, 'granted')
  Object.assign(proxy.rules, { Txn: LOST, LeaseRevoke: LOST })
  for (const claim of claims) await assert.rejects(store.release(claim, { ...call, keepMs }))
  const states = () => Promise.all(claims.map(async ({ key }) => (await store.inspect(key, call))?.state))
  const heal = () => Object.assign(proxy.rules, { Txn: {}, LeaseRevoke: {} })
  return { proxy, store, claims, states, heal }
}

describe('a failed release on etcd', { concurrency: true }, () => {
  test('is repeated until the key is free', async (t) => {
    const { proxy, states, heal } = await failReleases(t, ['a', 'b', 'c'])
    const sent = proxy.count('Txn')
    await until('two more attempts have failed', async () => proxy.count('Txn') >= sent + 2)
    heal()
    await until('the keys are free', async () => (await states()).every((state) => state === undefined))
  })

  test('keeps its minimum hold', async (t) => {
    const { states, heal } = await failReleases(t, ['kept'], 300_000)
    heal()
    await until('only the minimum hold is left', async () => (await states())[0] === 'kept')
  })

  test('does not end a later grant to the same owner', async (t) => {
    const { store, claims, states, heal } = await failReleases(t, ['again'])
    heal()
    assert.equal((await store.acquire(claims[0], call)).kind, 'granted')
    await sleep(2_000)
    assert.deepEqual(await states(), ['held'])
  })

  test('is not mistaken for a loss if the server refused it and the repeated request comes first', async (t) => {
    const proxy = await grpcProxy(t, fixture.cluster.port)
    const leases = fixture.leases(t, { callTimeoutMs: 2_000 }, { endpoints: proxy.endpoints })
    const lease = await leases.acquire('refused', { ttlMs: 600_000 })
    proxy.rules.Txn = REFUSED
    assert.equal(await lease.release(), 'unknown')
    proxy.rules.Txn = {}
    await until('the key is free', async () => (await leases.inspect('refused')) === null)
    assert.equal(await lease.release(), 'released')
  })

  test('is not repeated if it was cancelled before it was made', async (t) => {
    const store = fixture.store(t)
    const claim = plainClaim('cancelled', { key: { namespace: 'late', name: 'cancelled' }, ttlMs: 600_000 })
    assert.equal((await store.acquire(claim, call)).kind, 'granted')
    await assert.rejects(store.release(claim, { signal: AbortSignal.abort() }), { effect: 'none' })
    await sleep(2_000)
    assert.equal((await store.inspect(claim.key, call))?.state, 'held')
  })
})
