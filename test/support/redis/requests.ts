/** For tests that call a Redis store's methods directly. */
import assert from 'node:assert/strict'
import type { Claim, HeldRef, Store } from '../../../src/store.js'

const call = () => ({ signal: new AbortController().signal })

/** Acquires a key, and asserts that it is granted. */
export async function hold(store: Store, claim: Claim): Promise<Claim & HeldRef> {
  const outcome = await store.acquire(claim, call())
  assert.ok(outcome.kind === 'granted', `${claim.owner} was refused ${claim.key.name}`)
  return { ...claim, fence: outcome.fence, fenceFloor: 0n }
}

/** Keeps the connection busy, so that the first request is not sent alone. */
export function inOneBatch<T>(store: Store, send: () => T): T {
  void store.inspect({ namespace: 'n', name: 'busy' }, call())
  return send()
}
