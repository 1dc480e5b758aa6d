import { performance } from 'node:perf_hooks'
import { setTimeout as sleep } from 'node:timers/promises'
import type { Contestant } from '../contestants/contestant.js'
import { countAllocation } from '../support/allocation.js'
import { quantile } from '../support/quantile.js'

export interface Cycles {
  readonly perSecond: number
  readonly p50Ms: number
  readonly p99Ms: number
  /** The process's CPU time per lease, across all threads. */
  readonly cpuUs: number
  /** The bytes allocated on the JavaScript heap per lease, including those of the measuring loop. */
  readonly bytes: number
  /** The number of leases, including those before and after the measurement. */
  readonly total: number
}

interface Load {
  readonly inFlight: number
  readonly warmMs: number
  readonly ms: number
  /** The number of the first loop, so that processes can use different keys. */
  readonly firstLoop?: number
}

/** Each loop cycles through this many keys, since real applications reuse keys too. */
const NAMES = 1024

/** Runs `inFlight` concurrent loops that acquire and release uncontended keys. */
export async function cycles(contestant: Contestant, { inFlight, warmMs, ms, firstLoop = 0 }: Load): Promise<Cycles> {
  let stopped = false
  let total = 0
  let took: number[] = []

  async function loop(number: number): Promise<void> {
    for (let round = 0; !stopped; round++) {
      const key = `bench:${number}:${round % NAMES}`
      const began = performance.now()
      if (contestant.cycle) await contestant.cycle(key)
      else await (await contestant.acquire(key)).release()
      total++
      took.push(performance.now() - began)
    }
  }
  const loops = Promise.all(Array.from({ length: inFlight }, (_, number) => loop(firstLoop + number)))
  await Promise.race([loops, sleep(warmMs)])
  took = []
  const allocated = countAllocation()
  const cpu = process.cpuUsage()
  const from = performance.now()
  await Promise.race([loops, sleep(ms)])
  // Copy the samples to exclude cycles that finish later.
  const counted = took.slice()
  const seconds = (performance.now() - from) / 1000
  const { user, system } = process.cpuUsage(cpu)
  const bytes = allocated()
  stopped = true
  await loops
  counted.sort((a, b) => a - b)
  return {
    total,
    perSecond: counted.length / seconds,
    p50Ms: quantile(counted, 0.5),
    p99Ms: quantile(counted, 0.99),
    bytes: bytes / counted.length,
    cpuUs: (user + system) / counted.length,
  }
}
