/** Defines the faults that a schedule can contain and generates them from a seed. */
import type { SeededRandom } from '../../src/verification/simulation/random.js'
import { CLIENTS, HEALS_AT, type Setting, TTL_MS } from './setting.js'

/** A fault, injected at a fixed time or near a lease deadline, where errors of a few milliseconds matter. */
export interface Incident {
  /** The time in ms, relative to the start or, if `onHold` is set, to the initial deadline of that lease. */
  readonly at: number
  /** The zero-based index of a lease, in order of acquisition. */
  readonly onHold?: number
  readonly what: What
  /** The position in the original schedule, starting at 1. It stays the same when other faults are removed. */
  readonly number?: number
  /** The fault begins when the others end, and lasts while the clients must make progress. `forMs` is ignored. */
  readonly isPermanent?: boolean
}

/** The type and parameters of a fault. */
export type What =
  | { readonly kind: 'crash'; readonly server: number; readonly forMs: number }
  | { readonly kind: 'hang'; readonly server: number; readonly forMs: number }
  | {
      readonly kind: 'cut'
      readonly client: number
      readonly server: number
      readonly way: 'there' | 'back' | 'both'
      readonly forMs: number
    }
  | { readonly kind: 'pause'; readonly client: number; readonly forMs: number }
  | { readonly kind: 'sleep'; readonly client: number; readonly forMs: number }
  | { readonly kind: 'kill'; readonly client: number }
  | { readonly kind: 'revoke'; readonly force: boolean }
  /** An idle client starts its next acquisition immediately. */
  | { readonly kind: 'try'; readonly client: number }
  /** The server's clock jumps forward. Generated only with `breaks: 'clock-jump'`. */
  | { readonly kind: 'jump'; readonly server: number; readonly ms: number }
  /** The server loses its data undetectably. Generated only with `breaks: 'failover'`. */
  | { readonly kind: 'forget'; readonly server: number }

/** The maximum distance between a lease deadline and a fault that targets it. */
const NEAR_MS = 2
const WAYS = ['there', 'back', 'both'] as const

/** Generates faults from a random subset of the fault types, which finds more bugs than mixing all types. */
export function generateIncidents(random: SeededRandom, setting: Setting): Incident[] {
  const kinds = (['crash', 'hang', 'cut', 'clog', 'pause', 'sleep', 'kill', 'revoke', 'try'] as const).filter(() =>
    random.chance(0.35),
  )
  const incidents: Incident[] = []
  const client = () => random.below(CLIENTS)
  const server = () => random.below(setting.members)
  const forMs = () => random.pick([20, 200, TTL_MS * 0.9, TTL_MS * 1.5])
  const when = (): Pick<Incident, 'at' | 'onHold'> =>
    random.chance(0.3)
      ? { at: (random.next() * 2 - 1) * NEAR_MS, onHold: random.below(6) }
      : { at: random.next() * HEALS_AT * 0.9 }
  for (const kind of kinds) {
    for (let count = 1 + random.below(3); count > 0; count--) {
      switch (kind) {
        case 'crash':
        case 'hang':
          incidents.push({ ...when(), what: { kind, server: server(), forMs: forMs() } })
          break
        case 'cut': {
          const way = random.pick(WAYS)
          incidents.push({ ...when(), what: { kind, client: client(), server: server(), way, forMs: forMs() } })
          break
        }
        case 'clog':
          incidents.push(...clog(random, setting.members))
          break
        case 'pause':
        case 'sleep':
          incidents.push({ ...when(), what: { kind, client: client(), forMs: forMs() } })
          break
        case 'revoke':
          incidents.push({ ...when(), what: { kind, force: random.chance(0.5) } })
          break
        default:
          incidents.push({ ...when(), what: { kind, client: client() } })
      }
    }
  }
  // A broken assumption can already have cost a majority its votes.
  const last = setting.breaks ? breakAssumption(random, setting) : permanentFaults(random, setting.members)
  return [...incidents, ...last].map((incident, index) => ({ ...incident, number: index + 1 }))
}

/**
 * TigerBeetle's liveness mode: a majority heals, and the other servers may fail for good. Faults that always end would
 * hide a client that can make progress only when every server is back.
 */
function permanentFaults(random: SeededRandom, members: number): Incident[] {
  const first = random.below(members)
  const minority = Array.from({ length: Math.floor((members - 1) / 2) }, (_, i) => (first + i) % members)
  const faultsAt = (server: number): What[] => {
    const kind = random.pick(['crash', 'hang', 'cut', 'cut', 'none'] as const)
    if (kind !== 'cut') return kind === 'none' ? [] : [{ kind, server, forMs: 0 }]
    // The index after the last client stands for Z, which starts later.
    const clients = Array.from({ length: CLIENTS + 1 }, (_, client) => client).filter(() => random.chance(0.6))
    return clients.map((client) => ({ kind, client, server, way: random.pick(WAYS), forMs: 0 }))
  }
  return minority.flatMap(faultsAt).map((what) => ({ at: HEALS_AT, what, isPermanent: true }))
}

/** FoundationDB's swizzle-clogging: cuts several links one by one and restores them in a different order. */
function clog(random: SeededRandom, members: number): Incident[] {
  const client = random.below(CLIENTS)
  const start = random.next() * HEALS_AT * 0.6
  return Array.from({ length: members }, (_, server) => {
    const at = start + random.next() * 300
    return { at, what: { kind: 'cut', client, server, way: 'both', forMs: 100 + random.next() * TTL_MS } as const }
  }).filter(() => random.chance(0.7))
}

/** Generates the faults that deliberately violate an assumption while the key is held. */
function breakAssumption(random: SeededRandom, { breaks, members }: Setting): Incident[] {
  const majority = Math.floor(members / 2) + 1
  const first = random.below(members)
  const chosen = Array.from({ length: majority }, (_, i) => (first + i) % members)
  const onHold = random.below(4)
  // Inject them well before the holder's deadline.
  const at = -TTL_MS * (0.3 + random.next() * 0.6)
  if (breaks === 'clock-jump')
    return chosen.map((server) => ({ at, onHold, what: { kind: 'jump', server, ms: TTL_MS * 1.5 } }))
  if (breaks === 'failover') return chosen.map((server) => ({ at, onHold, what: { kind: 'forget', server } }))
  if (breaks === 'restart') return chosen.map((server) => ({ at, onHold, what: { kind: 'crash', server, forMs: 5 } }))
  return []
}

export const CUT_DIRECTIONS = { there: 'requests only', back: 'replies only', both: 'both directions' } as const

/** Returns the timeline text for a fault. */
export function describeFault(what: What, isPermanent = false): string {
  const forMs = isPermanent ? ' for good' : 'forMs' in what ? ` for ${Math.round(what.forMs)} ms` : ''
  switch (what.kind) {
    case 'crash':
      return `goes down${forMs}`
    case 'hang':
      return `hangs${forMs}`
    case 'cut':
      return `is cut off from server ${what.server + 1} (${CUT_DIRECTIONS[what.way]})${forMs}`
    case 'pause':
      return `is paused${forMs}`
    case 'sleep':
      return `is suspended${forMs}`
    case 'kill':
      return 'is killed'
    case 'try':
      return 'retries immediately'
    case 'revoke':
      return what.force ? 'force-releases the key' : 'revokes the lease'
    case 'jump':
      return `clock jumps ${what.ms} ms forward`
    case 'forget':
      return 'fails over to an empty replica'
  }
}
