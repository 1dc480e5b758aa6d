import assert from 'node:assert/strict'
import type { Claim, HeldRef, Store } from '../../../src/store.js'

/** Creates an acquire request with default values. */
export const plainClaim = (owner: string, overrides: Partial<Claim> = {}): Claim => ({
  key: { namespace: 'default', name: 'k' },
  owner,
  ttlMs: 1000,
  lockDelayMs: 0,
  minHoldMs: 0,
  fenceFloor: 0n,
  queue: false,
  life: 'outlives-process',
  ...overrides,
})

/** Acquires a key, and asserts that it is granted. */
export async function hold(store: Store, claim: Claim): Promise<Claim & HeldRef> {
  const outcome = await store.acquire(claim, { signal: new AbortController().signal })
  assert.ok(outcome.kind === 'granted', `${claim.owner} was refused ${claim.key.name}`)
  return { ...claim, fence: outcome.fence, fenceFloor: 0n }
}
