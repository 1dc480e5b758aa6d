import assert from 'node:assert/strict'
import { test } from 'node:test'
import { fixture } from '../../support/core/fixture.js'

/** Returns the warnings of a program that takes a lease, and the namespace in which the store holds that lease. */
async function useNamespace(namespace: string) {
  const warnings: string[] = []
  const onWarning = ({ code, message }) => warnings.push(`${code} ${message}`)
  const { leases, runUntil, end } = fixture({ namespace, onWarning })
  const holding = await runUntil(leases.run('k', () => leases.inspect('k')))
  await end()
  return { warnings: [...new Set(warnings)], stored: holding.namespace }
}

for (const [slip, namespaces] of Object.entries({
  'a carriage return': ['shop\r', '"shop"\r'],
  'white space': ['shop ', ' shop', 'shop\n', 'shop\t', '\ufeffshop', 'shop\u00a0', 'shop\u200b'],
  'a quotation mark': ['"shop"', "'shop'", 'shop"', '“shop”', '""'],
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
