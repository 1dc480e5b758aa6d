/** A holder killed with -9 on Redis, which cannot see a death: the next one holds when the ttl has ended, and never before. */
import assert from 'node:assert/strict'
import { describe, test } from 'node:test'
import { DEFAULTS } from '../../../src/core/options.js'
import { takeOvers } from '../../support/redis/take-over.js'

/** One kill each; twenty are `npm run soak -- redis-take-over`. */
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
        // Where there was a lease at all, it was waited for: by the server's clock, which counts whole ms and may run faster than ours.
        assert.ok(leftMs > 0 && afterKillMs > leftMs * (1 - DEFAULTS.driftRatio) - 1, shown)
      }
    })
  }
})
