import assert from 'node:assert/strict'
import type { CallOptions, HeldRef, Store } from '../../../src/store.js'
import { claim } from './actors.js'

export const call = (): CallOptions => ({ signal: new AbortController().signal })

/** Builds a request for a lease that lasts for the whole test, even if its holder dies. */
export const longClaim = (overrides: Parameters<typeof claim>[0] = {}) =>
  claim({ life: 'outlives-process', ttlMs: 60_000, ...overrides })

export async function hold(store: Store, overrides = longClaim()): Promise<HeldRef> {
  const outcome = await store.acquire(overrides, call())
  assert.ok(outcome.kind === 'granted')
  return { ...overrides, fence: outcome.fence }
}
