/** The last phase of a schedule, in which all clients try to acquire a free key at once, without waiting. */
import { LeaseError } from '../../src/errors.js'
import { sleep } from '../../src/runtime/environment.js'
import type { Link } from '../../src/verification/simulation/network.js'
import type { SeededRandom } from '../../src/verification/simulation/random.js'
import type { Client } from './client.js'
import type { History } from './history.js'

/** The default TTL, because the timeouts that derive from it must suit the longest round trip. */
const RACE_TTL_MS = 10_000
const ROUND_TRIPS_MS = [1, 1, 2, 30, 80, 200] as const
/** The number that represents a result in the fingerprint. */
const RESULT_CODE = 10

export interface Race {
  readonly at: number
  /** Whether every caller could reach the same majority of servers. Otherwise, no caller could reach any majority. */
  readonly hasMajority: boolean
  readonly results: readonly { readonly who: string; readonly result: 'granted' | 'held' | 'unavailable' }[]
}

/** Gives each link its own round-trip time, so that the callers reach the servers in different orders. */
export function scatter(links: Iterable<Link>, random: SeededRandom): void {
  for (const link of links) {
    const ms = random.pick(ROUND_TRIPS_MS) / 2
    link.weather = { delayMs: [ms * 0.8, ms], loss: 0, duplicates: 0 }
  }
}

/** Runs one race for an unused key. A winner keeps the key until every caller has its result. */
export async function race(callers: readonly Client[], key: string, history: History): Promise<Race['results']> {
  const attempts = await Promise.all(
    callers.map(async (client) => {
      const { clock, random, scheduler } = client.environment
      await sleep(clock, random.next() * 2)
      const lease = await client.tryOnce(key, RACE_TTL_MS).catch((error) => {
        if (!(error instanceof LeaseError)) throw error
      })
      const result = lease ? 'granted' : lease === null ? 'held' : 'unavailable'
      history.note(scheduler.now, client.name, RESULT_CODE, () => `races for ${key}: ${result}`)
      return { who: client.name, result, lease } as const
    }),
  )
  await Promise.all(attempts.map(({ lease }) => lease?.release()))
  return attempts.map(({ who, result }) => ({ who, result }))
}
