/** Shows that the check of `findFree` detects faulty stores. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { searchByInspection } from '../../support/core/find-free.js'
import { collect } from './collect.js'

const SEARCHES = {
  'is correct': (find) => find,
  declines: () => async () => undefined,
  'does not wrap around': (find) => async (search, call) => (await find(search, call)).filter((n) => n >= search.start),
  'derives key 0 from the prefix': (find) => (search, call) =>
    find({ ...search, key: { ...search.key, name: `${search.prefix}0` } }, call),
  'goes beyond the size': (find) => (search, call) => find({ ...search, size: search.size + 1 }, call),
  'stops early': (find) => (search, call) => find({ ...search, count: Math.min(search.count, 100) }, call),
}

for (const [name, change] of Object.entries(SEARCHES)) {
  const isRight = ['is correct', 'declines'].includes(name)
  test(`a search that ${name} ${isRight ? 'passes' : 'fails'}`, async () => {
    const { failed } = await collect((server) => () => {
      const store = server.connect()
      return { ...store, findFree: change(searchByInspection(store)) }
    })
    assert.deepEqual(
      [...failed.keys()].map((check) => check.split(':')[0]),
      isRight ? [] : ['findFree'],
    )
  })
}
