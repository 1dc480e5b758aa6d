import type { Weather } from '../../src/verification/simulation/network.js'
import { SeededRandom } from '../../src/verification/simulation/random.js'
import { generateIncidents, type Incident } from './incidents.js'
import { CLIENTS, HEALS_AT, type Setting, TTL_MS } from './setting.js'

/** The inputs of one simulation run. A schedule is plain data, so it can be printed, replayed and shrunk. */
export interface Schedule extends Setting {
  readonly seed: number
  readonly ttlMs: number
  readonly clients: readonly {
    readonly rate: number
    readonly releases: boolean
    readonly holdMs: number
    readonly tries: boolean
  }[]
  readonly servers: readonly { readonly rate: number; readonly offsetMs: number }[]
  /** Whether the servers accept waiters into a queue, as Redis does and a lease table does not. */
  readonly hasQueues?: boolean
  readonly weather: Weather
  readonly incidents: readonly Incident[]
  /** The time at which all faults end, except permanent ones. The key must become available soon afterwards. */
  readonly healsAt: number
}

/** The maximum drift of one clock. Two clocks can differ by twice this, which is the default `driftRatio`. */
const DRIFT = 0.005
/** The maximum offset of a server's wall clock, in either direction. */
const OFFSET_MS = 100
/** The servers have wait queues if the seed is a multiple of this. */
const QUEUES_EVERY = 4

/**
 * Generates a schedule. The same seed and setting always produce the same schedule.
 * @example
 * ```ts
 * import { scheduleOf } from 'holdfast/simulation'
 *
 * console.log(scheduleOf(7, { members: 5, memory: 'lost' }).incidents)
 * ```
 */
export function scheduleOf(seed: number, setting: Setting): Schedule {
  const random = new SeededRandom(`${seed} ${setting.members} ${setting.memory} ${setting.breaks ?? ''}`)
  // Half of the clocks run at the drift limit, because that is what exposes a missing safety margin.
  const rate = () => 1 + DRIFT * (random.chance(0.5) ? random.pick([-1, 1]) : random.next() * 2 - 1)
  const isFaultFree = setting.breaks === undefined && random.chance(0.1)
  const faultRate = (max: number) => (isFaultFree || random.chance(0.5) ? 0 : random.next() * max)
  // Break only one assumption at a time: after data loss, the order of fencing tokens depends on the server clocks.
  const offsetMs = setting.breaks === undefined ? OFFSET_MS : 1
  const clients = Array.from({ length: CLIENTS }, () => ({
    rate: rate(),
    releases: isFaultFree || random.chance(0.8),
    holdMs: random.pick([0, 50, 300, 1_500]),
    tries: random.chance(0.3),
  }))
  return {
    ...setting,
    seed,
    ttlMs: TTL_MS,
    clients,
    servers: Array.from({ length: setting.members }, () => ({
      rate: rate(),
      offsetMs: (random.next() * 2 - 1) * offsetMs,
    })),
    hasQueues: seed % QUEUES_EVERY === 0,
    weather: { delayMs: [0.1, random.pick([1, 5, 20])], loss: faultRate(0.08), duplicates: faultRate(0.1) },
    incidents: isFaultFree ? [] : generateIncidents(random, setting),
    healsAt: HEALS_AT,
  }
}
