/** Covers src/core/deadline.ts: when a lease expires for its holder, and how far apart its renewals are. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { deadlineOf, renewalDelayMs, retryGapMs } from '../../../src/core/deadline.js'

test('I1: the deadline is the send time plus the granted TTL, minus drift and margin', () => {
  assert.equal(deadlineOf(0, 10_000, { driftRatio: 0.01, marginMs: 2 }), 9898)
  assert.equal(deadlineOf(123.25, 1000, { driftRatio: 0, marginMs: 0 }), 1123.25)
  assert.equal(deadlineOf(50, 1000, { driftRatio: 0.5, marginMs: 7 }), 543)
})

test('I1: within the drift allowance, the lease expires for the holder before the store frees the key', () => {
  const driftRatio = 0.01
  for (const localRate of [1 - driftRatio / 2, 1, 1 + driftRatio / 2]) {
    for (const storeRate of [1 - driftRatio / 2, 1, 1 + driftRatio / 2]) {
      for (const ttlMs of [1, 50, 1000, 10_000, 2 ** 31 - 1]) {
        const validUntil = deadlineOf(0, ttlMs, { driftRatio, marginMs: 2 }) / localRate
        const freedAt = ttlMs / storeRate
        assert.ok(validUntil < freedAt, `rates ${localRate} and ${storeRate}, ttl ${ttlMs}`)
      }
    }
  }
})

test('without a drift allowance, the deadline can come after the store frees the key', () => {
  assert.ok(deadlineOf(0, 10_000, { driftRatio: 0, marginMs: 2 }) / 0.995 > 10_000 / 1.005)
})

test('a renewal is due after the interval, or after a third of the granted TTL if that is sooner', () => {
  assert.equal(renewalDelayMs(200, 900), 200)
  assert.equal(renewalDelayMs(400, 900), 300)
})

test('a failed renewal is retried after a quarter of the interval, in whole milliseconds and at least one', () => {
  assert.equal(retryGapMs(333), 83)
  assert.equal(retryGapMs(3), 1)
})
