import assert from 'node:assert/strict'
import { test } from 'node:test'
import { BoundedMap } from '../../../src/util/bounded-map.js'

const full = (): BoundedMap<string, number> => new BoundedMap<string, number>(2).set('a', 1).set('b', 2)

test('a full map drops the entry that was added first, even if it was read or replaced since', () => {
  const map = full().set('a', 3)
  assert.deepEqual([map.get('a'), map.size], [3, 2])
  assert.deepEqual([...map.set('c', 4).keys()], ['b', 'c'])
})

test('setNewest makes an entry the last to be dropped', () => {
  assert.deepEqual([...full().setNewest('a', 3).setNewest('c', 4).keys()], ['a', 'c'])
})
