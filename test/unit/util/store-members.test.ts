import assert from 'node:assert/strict'
import { test } from 'node:test'
import type { Store } from '../../../src/store.js'
import { observedStore } from '../../../src/stores/observed.js'
import { MEMBERS } from '../../../src/util/store-members.js'
import { faultyStore } from '../../../src/verification/faults/faulty-store.js'

const ALL = Object.keys(MEMBERS)
const REQUIRED = ['name', 'traits', 'acquire', 'renew', 'release', 'inspect', 'probe', 'close']

function returnThis(this: unknown): unknown {
  return this
}

const storeWith = (names: readonly string[]): Store =>
  Object.fromEntries(names.map((name) => [name, MEMBERS[name] === 'data' ? name : returnThis])) as unknown as Store

for (const [title, wrap, omitted] of [
  ['observedStore', (store: Store) => observedStore(store, () => {}), undefined],
  ['faultyStore', faultyStore, 'carrier'],
] as const) {
  test(`${title} has an optional member only if the wrapped store does`, () => {
    for (const optional of ALL) {
      const wrapped = wrap(storeWith([...REQUIRED, optional]))
      const expected = ALL.filter((name) => REQUIRED.includes(name) || (name === optional && name !== omitted))
      assert.deepEqual(
        ALL.filter((name) => name in wrapped),
        expected,
      )
    }
  })

  test(`${title} follows the traits of the wrapped store, and calls methods on it`, () => {
    const store = storeWith(ALL)
    const wrapped = wrap(store)
    Object.assign(store, { traits: 'changed' })
    assert.equal(wrapped.traits, 'changed')
    assert.equal(wrapped.plainKeyOf?.({ namespace: '', name: 'key' }), store)
  })
}
