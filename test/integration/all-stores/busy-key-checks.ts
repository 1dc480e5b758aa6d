import assert from 'node:assert/strict'
import { setTimeout as sleep } from 'node:timers/promises'

const CALLERS = 3
const TURNS = 2

/** Every client always has a waiter to hand the key to, and still each caller of each client must get its turns. */
export async function checkBusyKey(clients): Promise<void> {
  const done = new AbortController()
  const turns = new Array(clients.length * CALLERS).fill(0)
  let previous = { held: false, fence: 0n }
  const compete = async (caller) => {
    const work = async (lease) => {
      assert.equal(previous.held, false, 'two callers hold the key')
      assert.ok(lease.fence > previous.fence, `token ${lease.fence} follows ${previous.fence}`)
      previous = lease
      await sleep(10)
      turns[caller]++
      // This cancels the successor while the handover is in flight.
      if (turns.every((count) => count >= TURNS)) setImmediate(() => done.abort())
    }
    try {
      for (;;) await clients[caller % clients.length].run('busy', { waitMs: 60_000, signal: done.signal }, work)
    } catch (error) {
      if (error !== done.signal.reason) throw error
    }
  }
  await Promise.all(turns.map((_, caller) => compete(caller))).finally(() => done.abort())
  // This is shorter than the TTL, so a grant to the cancelled successor must have been released.
  await clients[0].run('busy', { waitMs: 8_000 }, ({ fence }) => assert.ok(fence > previous.fence))
}
