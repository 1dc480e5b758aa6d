/** What a simulated client does in one round of each workload. */

import type { Lease } from '../../src/core/lease.js'
import { LeaseError } from '../../src/errors.js'
import type { Leases } from '../../src/leases.js'
import { sleep } from '../../src/runtime/environment.js'
import type { StoreTuning } from '../../src/store.js'
import { permitKey } from '../../src/util/derived-keys.js'
import type { VirtualEnvironment } from '../../src/verification/simulation/virtual-environment.js'
import type { History } from './history.js'
import type { Schedule } from './schedule.js'
import type { WorkloadName } from './setting.js'

export const KEY = 'k'
export const PERMITS = 2
/** Every key that a workload may use. */
export const KEYS = Array.from({ length: PERMITS }, (_, index) => permitKey(KEY, index))
/** These limits make the `burst` workload queue its calls in the client. */
export const BURST_TUNING: StoreTuning = { maxCalls: 1, maxRenewals: 1, maxWaitersPerKey: 1, awaitLocalHolderMs: 20 }
const SLOT_MS = 500

/** Calls `write` with the lease whose fencing token the write presents. */
export type Save = (write: (lease: Lease) => void) => unknown

export interface Round {
  readonly leases: Leases
  readonly environment: VirtualEnvironment
  readonly profile: Schedule['clients'][number]
  readonly waitMs: number
  /** The messages between the clients. */
  readonly handoffs: History['handoffs']
  /** Works under the lease, and records the period until it returns. Does not release the lease. */
  use(lease: Lease, adoptedFrom?: string): Promise<void>
  /** Like `use`, but makes its write to the resource through `save`. */
  useWith(lease: Lease, save: Save): Promise<void>
  /** Records an action that must happen at most once in the schedule. */
  recordUnique(action: string): void
}

export const ROUNDS: Record<WorkloadName, (round: Round) => Promise<unknown>> = {
  async election({ leases, environment: { clock, random }, waitMs, use }) {
    const errors: unknown[] = []
    // The callback finishes its work even after a resignation, so the lease has to cover the drain period.
    const election = leases.elect(KEY, { onError: (error) => errors.push(error) }, async (lease) => {
      await use(lease)
      if (election.isLeader && (!lease.held || lease.signal.aborted)) throw new Error('isLeader outlasted the term')
      await lease.release()
    })
    await sleep(clock, (random.next() * waitMs) / 2)
    await election.resign()
    await sleep(clock, random.next() * waitMs)
    await election.stop()
    if (errors.length > 0) throw errors[0]
  },

  once({ leases, environment: { clock, random }, use, recordUnique }) {
    // Slots arrive out of order, as they do from hosts whose clocks differ.
    const tick = Math.floor(clock.now() / SLOT_MS) + random.below(3)
    const slot = tick % 2 === 0 ? new Date(tick * SLOT_MS) : `tick ${tick}`
    return leases.once(KEY, { slot, history: false, retry: false }, (lease) => {
      recordUnique(`runs slot ${tick}`)
      return use(lease)
    })
  },

  semaphore({ leases, profile, waitMs, use }) {
    const pool = leases.semaphore(KEY, { limit: PERMITS })
    return allOf([pool.run({ waitMs }, use), profile.tries ? pool.tryRun(use) : pool.run({ waitMs }, use)])
  },

  burst: ({ leases, waitMs, use }) =>
    allOf([
      ...KEYS.flatMap((key) => [leases.run(key, { waitMs }, use), leases.tryRun(key, use)]),
      leases.runAll(KEYS, { waitMs }, (group) => Promise.all(KEYS.map((key) => use(group.get(key))))),
    ]),

  async handoff({ leases, environment, handoffs, use, recordUnique }) {
    const received = handoffs.splice(0, 1 + environment.random.below(2))
    const adoptions = received.map(async ({ token, owner }) => {
      const lease = await leases.adopt(token)
      recordUnique(`adopts fence ${lease.fence}`)
      await use(lease, owner)
      await lease.release()
    })
    await allOf(adoptions)
    const lease = await leases.tryAcquire(KEY)
    if (!lease) return
    await use(lease)
    const token = await lease.detach().finally(() => lease.release())
    // Message queues can deliver a message twice.
    handoffs.push({ token, owner: lease.owner }, { token, owner: lease.owner })
  },

  reentrant({ leases, profile, waitMs, useWith }) {
    // A helper that locks the key itself. The work may be paused past its TTL before it calls the helper.
    const save: Save = (write) => (profile.tries ? leases.tryRun(KEY, write) : leases.run(KEY, { waitMs }, write))
    return leases.run(KEY, { waitMs }, (lease) => useWith(lease, save))
  },
}

const allOf = (calls: readonly Promise<unknown>[]) => Promise.all(calls.map((call) => call.catch(ignoreLeaseError)))

/** Ignores the library's documented errors. Any other error fails the `errors` check. */
export function ignoreLeaseError(error: unknown): null {
  if (error instanceof LeaseError) return null
  throw error
}
