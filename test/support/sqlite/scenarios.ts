/** Multi-process scenarios, run briefly by the test suite and at length by the soak tests. */
import assert from 'node:assert/strict'
import { hrtime } from 'node:process'
import { setTimeout as sleep } from 'node:timers/promises'
import { type ActorOptions, claim, type Hold, withSandbox } from './actors.js'
import { openRaw } from './raw.js'

export const hostNow = (): number => Number(hrtime.bigint() / 1_000n) / 1_000

/** Asserts that no two holds overlap and that their fencing tokens increase. */
export function assertInOrder(holds: readonly Hold[]): void {
  const ordered = [...holds].sort((a, b) => a.from - b.from)
  ordered.forEach((hold, i) => {
    const before = ordered[i - 1]
    if (!before) return
    assert.ok(
      before.to <= hold.from,
      `fence ${hold.fence} was held from ${hold.from}, fence ${before.fence} until ${before.to}`,
    )
    assert.ok(before.fence < hold.fence, `fence ${hold.fence} came after ${before.fence}`)
  })
}

/** Kills a holder `count` times. Returns each takeover's delay in milliseconds, from the kill and from the expiry. */
export async function takeOversAfterKill(
  count: number,
  holderOptions: ActorOptions = {},
  ttlMs = 10_000,
): Promise<{ afterKill: number; afterEnd: number }[]> {
  return withSandbox(async (_, actor) => {
    const waiter = await actor()
    const gaps: { afterKill: number; afterEnd: number }[] = []
    for (let i = 0; i < count; i++) {
      const holder = await actor(holderOptions)
      const held = claim({ ttlMs })
      const end = hostNow() + ttlMs
      const outcome = await holder.acquire(held)
      assert.equal(outcome.kind, 'granted')
      const next = claim({ ttlMs })
      const obtained = waiter.obtain(next)
      await sleep(30 + Math.random() * 60)
      const killed = hostNow()
      holder.process.kill('SIGKILL')
      const { at } = await obtained
      gaps.push({ afterKill: at - killed, afterEnd: at - end })
      await waiter.release(next)
      await holder.kill()
    }
    return gaps
  })
}

/** B148: many processes open a new file at once and contend for one key, optionally alongside a reader. */
export async function contendOnNewFile(
  processes: number,
  cycles: number,
  mode: 'wal' | 'delete',
  reader: boolean,
): Promise<void> {
  return withSandbox(async (directory, actor) => {
    const path = `${directory}/leases.db`
    // A non-empty file keeps its journal mode.
    if (mode === 'delete') {
      const database = openRaw(path)
      database.exec('CREATE TABLE of_an_application (id INTEGER)')
      database.close()
    }
    const actors = await Promise.all(Array.from({ length: processes }, () => actor()))
    const stop = reader ? holdSnapshots(path) : async () => {}
    try {
      const holds = await Promise.all(actors.map((one) => one.cycles(claim({ ttlMs: 60_000 }), cycles)))
      assert.equal(holds.flat().length, processes * cycles)
      assertInOrder(holds.flat())
    } finally {
      await stop()
    }
  })
}

/** Keeps a read transaction open: permanently in WAL mode, and intermittently in DELETE mode, which blocks writers. */
function holdSnapshots(path: string): () => Promise<void> {
  let stopped = false
  const done = (async () => {
    await sleep(200)
    const database = openRaw(path, { timeout: 5_000 })
    while (!stopped) {
      database.exec('BEGIN')
      database.prepare('SELECT count(*) FROM sqlite_schema').get()
      // On a slow machine the file may not be in WAL mode yet, and a permanent reader would prevent the switch.
      const { journal_mode: mode } = database.prepare('PRAGMA journal_mode').get() as { journal_mode: string }
      do await sleep(100)
      while (mode === 'wal' && !stopped)
      database.exec('COMMIT')
      await sleep(50)
    }
    database.close()
  })()
  return async () => {
    stopped = true
    await done
  }
}

/** B150: many processes contend as a lease expires. Each acquires the key once, and none before the expiry. */
export async function contendAtExpiry(processes: number, rounds: number): Promise<void> {
  await withSandbox(async (_, actor) => {
    const actors = await Promise.all(Array.from({ length: processes }, () => actor()))
    const ttlMs = 50
    for (let round = 0; round < rounds; round++) {
      const name = `round ${round}`
      const grants = await Promise.all(
        actors.map((one) => one.obtain(claim({ name, ttlMs, life: 'outlives-process' }), false)),
      )
      grants.sort((a, b) => (a.fence < b.fence ? -1 : 1))
      grants.forEach((grant, i) => {
        const before = grants[i - 1]
        if (before)
          assert.ok(grant.at >= before.sentAt + ttlMs, `acquired ${before.sentAt + ttlMs - grant.at} ms early`)
      })
    }
  })
}
