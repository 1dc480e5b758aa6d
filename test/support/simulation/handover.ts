/**
 * Simulates waiters that are cancelled during a handover. Actions use only a few distinct times so that they collide in
 * one tick, and each starts after a random number of microtasks.
 */

import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, type Lease, type Leases, type Store } from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { delayReply, type FaultPlan, faultyStore, pass } from '../../../src/verification/faults/index.js'

const WAITERS = 4
const TIME_SLOTS = 5

export interface Defect {
  /** Wraps the store with a deliberate bug, to verify that it is detected. */
  readonly store?: (store: Store) => Store
  readonly acquire?: (leases: Leases, signal: AbortSignal) => Promise<Lease>
}

/** Runs one seed and returns its violations, or `null` if there are none. */
export async function simulateHandover(seed: number, defect: Defect = {}): Promise<string | null> {
  const env = virtualEnvironment(seed)
  const random = env.random.fork('schedule')
  const server = memoryServer({ environment: env })
  const slow: FaultPlan = () => (random.chance(0.6) ? delayReply(random.below(3)) : pass)
  const plan: FaultPlan = random.chance(0.5) ? slow : () => pass
  const client = () => {
    const store = faultyStore(server.connect(), { clock: env.clock, plan })
    return createLeases(defect.store?.(store) ?? store, { ttlMs: 10_000, environment: env })
  }
  const clients: [Leases, Leases] = [client(), client()]
  const acquire = defect.acquire ?? ((leases: Leases, signal: AbortSignal) => leases.acquire('k', { signal }))
  let holders = 0
  let lastFence = 0n
  const problems: string[] = []

  const hold = async (lease: Lease, ms: number) => {
    if (++holders > 1) problems.push('two simultaneous holders')
    if (lease.fence <= lastFence) problems.push(`fence ${lease.fence} after ${lastFence}`)
    lastFence = lease.fence
    if (!lease.held) problems.push('acquire returned a lease that is not held')
    if (ms > 0) await delay(ms)
    holders--
    await lease.release()
  }
  const delay = async (ms: number) => {
    await new Promise<void>((resolve) => env.clock.timer(ms, resolve))
    for (let hops = random.below(6); hops > 0; hops--) await null
  }
  const waiter = async (leases: Leases) => {
    const cancel = new AbortController()
    const reason = new Error('cancelled')
    const [from, until, holdMs, cancels] = [
      random.below(TIME_SLOTS),
      random.below(TIME_SLOTS),
      random.below(3),
      random.chance(0.6),
    ]
    if (cancels) void delay(from + until).then(() => cancel.abort(reason))
    await delay(from)
    try {
      const lease = await acquire(leases, cancel.signal)
      // A caller that cancels in the same tick as the grant still receives the lease and must release it.
      await hold(lease, holdMs)
      return 'served'
    } catch (error) {
      if (error !== reason) problems.push(`rejected with ${String(error)}`)
      return 'cancelled'
    }
  }
  try {
    const first = await env.runUntil(clients[0].acquire('k'))
    const holding = hold(first, random.below(TIME_SLOTS) + 1)
    const waiting = Array.from({ length: WAITERS }, () => waiter(random.pick(clients)))
    await env.runUntil(Promise.all([holding, ...waiting]), 5000)
    await env.advance(20)
    if (server.truth({ namespace: 'default', name: 'k' })) problems.push('the key was not released')
    await env.runUntil(Promise.all(clients.map((leases) => leases.close())), 5000)
    if (env.clock.pendingTimers > 0) problems.push(`${env.clock.pendingTimers} timers are left`)
  } catch (error) {
    problems.push(String(error))
  }
  return problems.length > 0 ? problems.join('; ') : null
}

export async function firstProblem(seeds: readonly number[]): Promise<string | null> {
  for (const seed of seeds) {
    const problem = await simulateHandover(seed)
    if (problem !== null) return `seed ${seed}: ${problem}`
  }
  return null
}
