/** Redis cannot detect a killed holder, so a waiter acquires the key only when the TTL expires. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { DEFAULTS } from '../../../src/core/options.js'
import { takeOvers } from '../../support/redis/take-over.js'

/** Each test kills one holder. `npm run soak -- redis-take-over` kills twenty. */
const TTL_MS = 6_000

describe('kill -9: a waiter in another process takes over, but not before the lease expires', {
  concurrency: true,
}, () => {
  for (const kind of ['library', 'run'] as const) {
    test(kind, async (t) => {
      const found = await takeOvers(kind, 1, TTL_MS)
      for (const { afterKillMs, leftMs } of found) {
        const shown = `${afterKillMs.toFixed(1)} ms after the kill, with ${leftMs} ms left`
        t.diagnostic(shown)
        // The server's clock counts whole milliseconds and may run slightly faster than the local one.
        assert.ok(leftMs > 0 && afterKillMs > leftMs * (1 - DEFAULTS.driftRatio) - 1, shown)
      }
    })
  }
})
