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
})
