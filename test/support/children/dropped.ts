/** Ignores promises that the library returns, and prints the unhandled rejections. */

import { createLeases } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { faultyStore } from '../../../src/verification/faults/index.js'

const unhandled: string[] = []
process.on('unhandledRejection', (error) => unhandled.push((error as { code?: string }).code ?? String(error)))
process.on('exit', () => console.log(JSON.stringify(unhandled)))

const store = faultyStore(memoryStore())
const leases = createLeases(store, { ttlMs: process.argv[2] === 'loss' ? 300 : 60_000 })
await leases.acquire('k')
const cancel = new AbortController()
const reason = new Error('cancelled')
// An ignored promise must cause exactly one unhandled rejection.
if (process.argv[2] === 'acquire') {
  void leases.acquire('k', { waitMs: 50 })
}
// Here the caller handles every promise, so there must be none.
if (process.argv[2] === 'loss') {
  const cancelled = leases.acquire('k', { signal: cancel.signal }).catch(() => {})
  store.fail('unknown')
  setTimeout(() => cancel.abort(reason), 100)
  setTimeout(() => store.hang(), 200)
  setTimeout(() => store.heal(), 900)
  await cancelled
}
