import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Contestant, Held } from '../contestants/contestant.js'

/** Keeps the leases reachable until the process exits. */
const held: Held[] = []

/** Acquires the keys evenly over `spreadMs` and keeps renewing them. Returns the memory used per lease. */
export async function keep(
  contestant: Contestant,
  { keys, spreadMs }: { readonly keys: readonly string[]; readonly spreadMs: number },
): Promise<{ readonly bytes: number }> {
  const before = await usedBytes()
  const began = performance.now()
  const taken: Promise<Held>[] = []
  while (taken.length < keys.length) {
    const due = Math.ceil((keys.length * (performance.now() - began)) / spreadMs)
    for (const key of keys.slice(taken.length, due)) taken.push(contestant.hold(key))
    await sleep(5)
  }
  held.push(...(await Promise.all(taken)))
  taken.length = 0
  return { bytes: ((await usedBytes()) - before) / keys.length }
}

/** Idles while leases are renewed. Returns the CPU load as a fraction of one core. */
export async function rest(_: Contestant, { ms }: { readonly ms: number }): Promise<{ readonly load: number }> {
  const cpu = process.cpuUsage()
  const from = performance.now()
  await sleep(ms)
  const { user, system } = process.cpuUsage(cpu)
  return { load: (user + system) / 1000 / (performance.now() - from) }
}

async function usedBytes(): Promise<number> {
  // Finished operations become collectable only in a later event loop iteration.
  await sleep(20)
  globalThis.gc?.()
  const { heapUsed, external } = process.memoryUsage()
  return heapUsed + external
}
