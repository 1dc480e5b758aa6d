import assert from 'node:assert/strict'
import { test } from 'node:test'
import { kubernetesFixture, PATIENT } from '../support/kubernetes/fixture.js'
import { until } from '../support/waiting/until.js'
import { casChecks } from './cas-checks.js'
import { current, previous, releasesSince } from './versions.js'

const fixture = await kubernetesFixture()
const { server } = fixture

casChecks({
  url: server.url(),
  async open(version, place) {
    if (place) await server.request('POST', '/api/v1/namespaces', JSON.stringify({ metadata: { name: place } }))
    const { kubernetesStore } = await version.load('./kubernetes')
    return kubernetesStore({ ...server.options, kubernetesNamespace: place ?? 'default' })
  },
  async dump(place) {
    const { items } = JSON.parse(await server.request('GET', `/apis/coordination.k8s.io/v1/namespaces/${place}/leases`))
    return Object.fromEntries(
      items.map(({ metadata: { name, labels, annotations }, spec }) => [name, { labels, annotations, spec }]),
    )
  },
})

for (const release of releasesSince('0.3.0'))
  test(`pruning Leases that ${release.name} has written keeps exclusion and the order of tokens`, async (t) => {
    const { options, names } = await fixture.namespace()
    async function open(version, more = {}) {
      const store = (await version.load('./kubernetes')).kubernetesStore({ ...server.options, ...options, ...more })
      const leases = (await version.load('.')).createLeases(store, PATIENT)
      t.after(() => leases.close())
      return leases
    }
    const past = { server: await fixture.frontInThePast(t) }
    const [oldInPast, newInPast] = [await open(release, past), await open(current, past)]
    const [old, pruning] = [await open(release), await open(current, { prunePlainNames: true })]
    for (const key of ['twice', 'twice', 'Hashed', 'Hashed']) await oldInPast.run(key, () => {})
    const fence = await oldInPast.run('once', (lease) => lease.fence)
    for (const key of ['mixed', 'held']) await newInPast.run(key, () => {})
    await oldInPast.run('mixed', () => {})
    const token = await old.run('held', (lease) => lease.detach())
    await Promise.all([old, oldInPast].map((each) => each.close()))

    await pruning.run('new', () => {})
    // 0.3.0 does not mark a plain name as its own when it rewrites a Lease.
    const kept = release.isAtLeast('0.4.0') ? ['held', 'new'] : ['held', 'mixed', 'new', 'twice']
    await until('the Leases are pruned', async () => (await names()).length <= kept.length)
    assert.deepEqual(await names(), kept)
    assert.equal(await pruning.tryAcquire('held'), null)
    const successor = await open(release === previous ? previous : current)
    await using held = await successor.adopt(token)
    await held.renew()
    await using again = await successor.acquire('once')
    assert.ok(again.fence > fence)
    assert.equal(await pruning.tryAcquire('once'), null)
  })
