import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import { runCoordinator } from '../../../src/integrations/node-cron/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { fixture } from '../../support/core/fixture.js'
import { cronModule } from '../../support/frameworks/cron-module.js'

/** Returns the warnings of a program that takes a lease, and the namespace in which the store holds that lease. */
async function useNamespace(namespace: string, allowUnusualNames = false) {
  const warnings: string[] = []
  const onWarning = ({ code, message }) => warnings.push(`${code} ${message}`)
  const { leases, runUntil, end } = fixture({ namespace, allowUnusualNames, onWarning })
  const holding = await runUntil(leases.run('k', () => leases.inspect('k')))
  await end()
  return { warnings: [...new Set(warnings)], stored: holding.namespace }
}

for (const [slip, namespaces] of Object.entries({
  'a carriage return': ['shop\r', '"shop"\r'],
  'white space': ['shop ', ' shop', 'shop\n', 'shop\t', '\ufeffshop', 'shop\u00a0', 'shop\u200b'],
  'quotation marks': ['"shop"', "'shop'", '“shop”', '""'],
}))
  test(`a namespace with ${slip} is refused unless it is confirmed, and is then used unchanged`, async () => {
    for (const namespace of namespaces) {
      const message = new RegExp(`${slip}.*allowUnusualNames: true.*A corrected namespace has separate locks`)
      await assert.rejects(useNamespace(namespace), { name: 'RangeError', message })
      assert.deepEqual(await useNamespace(namespace, true), { warnings: [], stored: namespace })
    }
  })

test('in such a namespace, every way to take a lease is refused at its start, and reading works', async () => {
  const { leases: confirmed, store, env, runUntil } = fixture({ namespace: '"shop"', allowUnusualNames: true })
  await runUntil(confirmed.once('job', { slot: 'a' }, () => {}))
  await runUntil(confirmed.acquire('held'))
  const leases = createLeases(store, { namespace: '"shop"', environment: env })
  const work = () => assert.fail('the work ran')
  for (const start of [
    () => leases.elect('k', work),
    () => schedule(leases, 'k', { cron: '@daily' }, work),
    () => runCoordinator(leases, cronModule('k')),
  ])
    assert.throws(start, /allowUnusualNames/)
  for (const call of [
    () => leases.check(),
    () => leases.acquire('k'),
    () => leases.tryRun('k', work),
    () => leases.runAll(['k'], work),
    () => leases.once('k', { slot: 'a' }, work),
    () => leases.semaphore('k', { limit: 2 }).run(work),
    () => leases.readWrite('k').read.run(work),
  ])
    await assert.rejects(runUntil(call()), /allowUnusualNames/)
  assert.equal((await runUntil(leases.inspect('held')))?.state, 'held')
  assert.equal((await runUntil(leases.history('job')))?.runs.length, 1)
})

for (const [slip, namespaces] of Object.entries({
  'a quotation mark': ['shop"', 'team "a"'],
  'a comment': ['shop # production', 'shop #production'],
  'a variable': [`shop-\${STAGE}`, 'shop_$STAGE', '$(POD_NAMESPACE)'],
}))
  test(`a namespace with ${slip} gets a warning, and is used unchanged`, async () => {
    for (const namespace of namespaces) {
      const { warnings, stored } = await useNamespace(namespace)
      assert.match(warnings.join('\n'), new RegExp(`^HOLDFAST_SUSPICIOUS_NAMESPACE The namespace ".*${slip}.*$`))
      assert.equal(stored, namespace)
    }
  })

test('an intended namespace gets no warning', async () => {
  for (const namespace of ['shop', 'My Shop', "ann's shop", 'shop#eu', 'PR #12', '{shop}:eu', 'A$AP', '$sys', '商店'])
    assert.deepEqual(await useNamespace(namespace), { warnings: [], stored: namespace })
})
