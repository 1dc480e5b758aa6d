import assert from 'node:assert/strict'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { block } from './workers.js'

/**
 * Starts a call of every kind on a free key, and then blocks for more than a TTL in each of `blocks` consecutive turns
 * of the event loop. A call that needs several requests therefore meets several blocks.
 */
export async function checkCallsBeforeBlocks(leases, ttlMs: number, blocks = 2): Promise<void> {
  const ran = new Set<string>()
  const wait = { waitMs: ttlMs / 2 }
  const pool = (key: string) => leases.semaphore(key, { limit: 3 })
  const calls = {
    once: (key, work) => leases.once(key, { everyMs: 86_400_000 }, work),
    tryRun: (key, work) => leases.tryRun(key, work),
    run: (key, work) => leases.run(key, wait, work),
    'hold limits': (key, work) => leases.run(key, { ...wait, maxHoldMs: 30 * ttlMs }, work),
    'no heartbeat': (key, work) => leases.run(key, { ...wait, heartbeat: false }, work),
    runAll: (key, work) => leases.runAll([`${key} 1`, `${key} 2`], wait, work),
    permit: (key, work) => pool(key).run(wait, work),
    'permit at once': (key, work) => pool(key).tryRun(work),
    runMany: (key, work) => pool(key).runMany(2, wait, work),
    read: (key, work) => leases.readWrite(key).read.tryRun(work),
    'fenced read': (key, work) => leases.readWrite(key, { fencedReads: true }).read.tryRun(work),
    write: (key, work) => leases.readWrite(key).write.run(wait, work),
  }
  await nextTurn()
  const outcomes = Object.entries(calls).map(([name, call]) =>
    call(name, (lease) => {
      lease.assertHeld()
      ran.add(name)
    }).then(
      () => (ran.has(name) ? [] : `${name}: skipped`),
      (error) => `${name}: ${error}`,
    ),
  )
  for (let n = 0; n < blocks; n++) {
    for (let ticks = 0; ticks < 100; ticks++) await null
    block(ttlMs * 1.1)
    await nextTurn()
  }
  assert.deepEqual((await Promise.all(outcomes)).flat(), [])
}
