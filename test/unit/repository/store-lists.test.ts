/** The core and the CLI cannot import the stores, so they keep lists. These tests compare them with the stores. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { STORES_WITH } from '../../../src/util/stores-with.js'
import { storeFactories } from '../../support/core/store-factories.js'

/** Arguments for the stores that do not export their traits. They make no request. */
const ARGUMENTS = {
  kubernetesStore: [{ server: 'https://127.0.0.1', kubernetesNamespace: 'test' }],
  mongodbStore: [{ command() {}, databaseName: 'test' }],
  dynamodbStore: [{ send() {} }, { table: 'test' }],
}

const factories = await storeFactories()
/** A quorum takes its traits from its members. */
const stores = factories
  .filter(({ name }) => name !== 'quorumStore')
  .map((store) => ({
    ...store,
    traits: store.exports[store.name.replace(/Store$/, 'Traits')] ?? store.create(...ARGUMENTS[store.name]).traits,
  }))
const isTable = ({ name }) => name.endsWith('TableStore')

/** Returns the stores that a phrase names. A product's name alone means a store other than its lease table. */
function namedIn(phrase: string): string[] {
  const [, plain, tables = ''] = /^(.*?)(?:the lease table of (\w+ or \w+))?$/.exec(phrase)
  const has = (text, entry) => new RegExp(`\\b${entry}(?:ql)?\\b`, 'i').test(text)
  return stores
    .filter((store) => phrase.includes(store.name) || has(isTable(store) ? tables : plain, store.entry))
    .map(({ name }) => name)
}
const storesWhere = (predicate) => stores.filter(predicate).map(({ name }) => name)

test('advice names every store that can detach a lease or delay its key', () => {
  for (const trait of ['detachable', 'lockDelay'])
    for (const phrase of Object.values(STORES_WITH.expiry))
      assert.deepEqual(
        namedIn(phrase),
        storesWhere(({ traits }) => traits[trait]),
      )
})

test('help names every server that has a restart grace period', () => {
  const expected = storesWhere((store) => store.options.includes('trustRestart') && !isTable(store))
  assert.deepEqual(namedIn(STORES_WITH.restartGrace), expected)
})

test('the stores that advice recommends have the capability', () => {
  for (const [phrase, predicate] of [
    ...Object.values(STORES_WITH.longTtl).map((phrase) => [phrase, ({ traits }) => traits.ttlMaxMs >= 86_400_000]),
    [STORES_WITH.carrier, ({ traits }) => traits.expiry === 'session'],
  ]) {
    const named = namedIn(phrase)
    assert.ok(named.length > 0 && named.every((name) => storesWhere(predicate).includes(name)), phrase)
  }
})
