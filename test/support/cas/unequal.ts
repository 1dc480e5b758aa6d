/** A busy process near the server, and a waiter that differs from it. */
import assert from 'node:assert/strict'

export const UNEQUAL = {
  'a round trip above the call timeout of the holder': { holdMs: 500, ttlMs: 2_000, roundTripMs: 250, waitMs: 6_000 },
  'a poll interval above it': { holdMs: 200, ttlMs: 1_000, roundTripMs: 100, waitMs: 5_000 },
  'long holds': { holdMs: 5_000, ttlMs: 3_000, roundTripMs: 100, waitMs: 12_000 },
}

/** Asserts that the waiter gets the key every time, and that the busy process gets it in between. */
export async function checkTurns(busy, waiter, pause, { holdMs, waitMs, busyWaitMs = undefined, rounds = 5 }) {
  let [isStopped, holds, holders] = [false, 0, 0]
  const hold = async () => {
    holds++
    assert.equal(++holders, 1)
    await pause(isStopped ? 0 : holdMs)
    holders--
  }
  const callers = Array.from({ length: busyWaitMs === 0 ? 1 : 4 }, async () => {
    while (!isStopped)
      await busy.run('k', { waitMs: busyWaitMs }, hold).catch(({ code }) => assert.equal(code, 'ERR_LEASE_HELD'))
  })
  try {
    for (let round = 0; round < rounds; round++) {
      for (const before = holds; holds === before;) await pause(100)
      await waiter.run('k', { waitMs }, hold)
    }
  } finally {
    isStopped = true
    await Promise.all(callers)
  }
}
