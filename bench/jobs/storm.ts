import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Contestant } from '../contestants/contestant.js'
import { ascending, quantile } from '../support/quantile.js'

export interface Storm {
  readonly perSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
  readonly longestMs: number
  /** The total number of acquisitions, including those after the measurement ended. */
  readonly taken: number
}

/** Runs `clients` loops that each acquire a random key and release it immediately. */
export async function storm(
  contestant: Contestant,
  { clients, keys, ms }: { readonly clients: number; readonly keys: number; readonly ms: number },
): Promise<Storm> {
  const waits: number[] = []
  let taken = 0
  const from = performance.now()
  let isOver = false
  const work = async () => {
    while (!isOver) {
      const requested = performance.now()
      const held = await contestant.acquire(`storm:${Math.floor(Math.random() * keys)}`)
      taken++
      if (!isOver) waits.push(performance.now() - requested)
      await held.release()
    }
  }
  const all = Promise.all(Array.from({ length: clients }, work))
  await sleep(ms)
  isOver = true
  const seconds = (performance.now() - from) / 1_000
  await all
  const sorted = ascending(waits)
  return {
    perSecond: waits.length / seconds,
    p50Ms: quantile(sorted, 0.5),
    p99Ms: quantile(sorted, 0.99),
    longestMs: sorted.at(-1) ?? Number.NaN,
    taken,
  }
}
