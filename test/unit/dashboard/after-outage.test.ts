/** What the pages show after an outage, and what they advise for a job of `once()`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fetchDashboard } from '../../../src/dashboard/index.js'
import { createLeases, systemEnvironment } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { fail, succeed } from '../../support/dashboard/verdict.js'
import { createFleet, HOUR, MINUTE } from '../../support/simulation/fleet.js'
import { until } from '../../support/waiting/until.js'

function viewer(leases) {
  const handler = fetchDashboard(leases, { canRead: () => true, refreshMs: 100 })
  return async (query = '') => (await handler(new Request(`http://localhost/?${query}`))).text()
}

test('nothing is green while the first check of the store, or the first for a minute, has yet to answer', async (t) => {
  const store = memoryStore()
  await using leases = createLeases(store, { onWarning() {} })
  await succeed(leases, 'backup')
  const [page, { clock }] = [viewer(leases), systemEnvironment()]
  const [probe, now] = [store.probe.bind(store), clock.now.bind(clock)]
  for (const laterMs of [0, 2 * MINUTE]) {
    const answer = Promise.withResolvers<void>()
    store.probe = (call) => answer.promise.then(() => probe(call))
    t.mock.method(clock, 'now', () => now() + laterMs)
    await until('the list is shown', async () => (await page()).includes('Still checking the store'))
    for (const text of await Promise.all([page(), page('job=backup')]))
      assert.doesNotMatch(text, /verdict good|"badge good">OK/)
    answer.resolve()
    await until('the list is green', async () => /verdict good.*"badge good">OK/s.test(await page()))
  }
})

test('for five minutes after the store has started, a list with jobs says that it may be incomplete', async () => {
  for (const agoMs of [MINUTE / 2, 6 * MINUTE]) {
    const store = Object.assign(memoryStore(), {
      probe: async () => ({ findings: [], dataLoss: { cause: 'start', agoMs } }),
    })
    await using leases = createLeases(store, { onWarning() {} })
    await succeed(leases, 'backup')
    const page = viewer(leases)
    await until('the list is shown', async () => (await page()).includes('The store started at'))
    assert.equal((await page()).includes('The list may be incomplete'), agoMs < MINUTE)
  }
})

test('failed jobs precede overdue ones, even if they are overdue too', async () => {
  const { server, env } = createFleet('2030-01-01T00:00Z')
  await using leases = createLeases(server.connect(), { environment: env, onWarning() {} })
  for (const key of ['vat', ...Array.from({ length: 60 }, (_, n) => `import-${n}`)])
    await env.runUntil(succeed(leases, key, 'first', { overdueAfterMs: MINUTE }))
  for (const key of ['vat', 'wages']) await env.runUntil(fail(leases, key))
  await env.advance(HOUR)
  const keys = [...(await viewer(leases)()).matchAll(/class="key"[^>]*>([^<]*)/g)].map(([, key]) => key)
  assert.deepEqual(keys.slice(0, 3), ['vat', 'wages', 'import-0'])
})

test('a job of once() is not offered holdfast run, inside which its program would skip the work', async () => {
  const { server, env } = createFleet('2030-01-01T00:00Z')
  await using leases = createLeases(server.connect(), { environment: env, onWarning() {} })
  await env.runUntil(fail(leases, 'failed'))
  await env.runUntil(succeed(leases, 'overdue', 'first', { overdueAfterMs: MINUTE }))
  await env.advance(HOUR)
  for (const key of ['failed', 'overdue']) {
    const page = await viewer(leases)(`job=${key}`)
    assert.match(page, /<dd>Run the program that calls the job again/)
    assert.doesNotMatch(page, /holdfast run/)
  }
})
