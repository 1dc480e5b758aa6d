import { setTimeout as sleep } from 'node:timers/promises'
import type { Contestant } from '../contestants/contestant.js'
import { hostNow } from '../support/host-clock.js'
import { socketBytes } from '../support/socket-bytes.js'
import type { Acquisition } from './contend.js'

export interface Occupation {
  readonly callers: number
  /** The mean time for which a lease is held. With 0, it is released at once. */
  readonly holdMs: number
  /** How long callers keep requesting leases. Each then finishes its last one. */
  readonly ms: number
  /** The key that all callers want. By default, each lease has a new key. */
  readonly key?: string
}

export interface HeldLease extends Acquisition {
  /** When the release finished. */
  readonly released: number
}

export interface Occupied {
  readonly leases: readonly HeldLease[]
  /** The process's CPU time, across all threads. */
  readonly cpuUs: number
  /** The bytes sent to and received from the server. */
  readonly bytes: number
}

const GOLDEN_RATIO = (1 + Math.sqrt(5)) / 2
let lastKey = 0

/** Runs callers that each take a lease, hold it for 0.5 to 1.5 times `holdMs`, release it, and repeat. */
export async function occupy(contestant: Contestant, { callers, holdMs, ms, key }: Occupation): Promise<Occupied> {
  const leases: HeldLease[] = []
  const [bytes, cpu, until] = [socketBytes(), process.cpuUsage(), hostNow() + ms]
  let holds = 0
  // Varied holds keep callers from moving in step, which would favour batching. All contestants get the same series.
  const nextHoldMs = () => Math.round(holdMs * (0.5 + ((holds++ * GOLDEN_RATIO) % 1)))

  async function call(number: number): Promise<void> {
    const waiter = `${process.pid}:${number}`
    if (key === undefined && number > 0) await sleep((holdMs * number) / callers)
    do {
      const requested = hostNow()
      let held = Number.NaN
      let freed = Number.NaN
      await whileHolding(contestant, key ?? `order:${process.pid}:${++lastKey}`, async () => {
        held = hostNow()
        if (holdMs > 0) await sleep(nextHoldMs())
        freed = hostNow()
      })
      leases.push({ waiter, requested, held, freed, released: hostNow() })
    } while (hostNow() < until)
  }
  await Promise.all(Array.from({ length: callers }, (_, number) => call(number)))
  const { user, system } = process.cpuUsage(cpu)
  return { leases, cpuUs: user + system, bytes: socketBytes() - bytes }
}

async function whileHolding(contestant: Contestant, key: string, work: () => Promise<void>): Promise<void> {
  if (contestant.using) return contestant.using(key, work)
  const lease = await contestant.hold(key)
  await work()
  await lease.release()
}
