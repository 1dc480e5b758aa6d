/** Concurrent writes share a transaction, but not their outcomes. */
import assert from 'node:assert/strict'
import { statSync } from 'node:fs'
import { test } from 'node:test'
import { sqliteStore } from '../../../src/stores/sqlite.js'
import { withSandbox } from '../../support/sqlite/actors.js'
import { call, hold, longClaim } from '../../support/sqlite/holds.js'

test('concurrent writes share commits, and one that fails or is cancelled does not affect the others', async () => {
  await withSandbox(async (directory) => {
    const store = sqliteStore({ path: `${directory}/leases.db` })
    const held = await Promise.all(Array.from({ length: 200 }, (_, i) => hold(store, longClaim({ name: `k${i}` }))))
    assert.equal(new Set(held.map(({ fence }) => fence)).size, held.length)
    const loggedPages = () => statSync(`${directory}/leases.db-wal`).size / 4_096
    await Promise.all(held.map((each) => store.renew(each, call())))
    assert.ok(loggedPages() < held.length, `${loggedPages()} pages were written`)

    const cancel = new AbortController()
    const calls = [
      store.acquire(longClaim({ name: 'same' }), call()),
      store.acquire(longClaim({ name: 'too high', fenceFloor: 2n ** 63n }), call()),
      store.acquire(longClaim({ name: 'cancelled' }), cancel),
      store.acquire(longClaim({ name: 'same' }), call()),
    ]
    cancel.abort()
    const results = await Promise.allSettled(calls)
    assert.deepEqual(
      results.map((result) => (result.status === 'fulfilled' ? result.value.kind : result.reason.effect)),
      ['granted', 'none', 'none', 'held'],
    )
    await store.close()
  })
})
