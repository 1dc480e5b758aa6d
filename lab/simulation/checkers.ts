/** The safety and liveness properties that every schedule must satisfy. */

import { errorMessage } from '../../src/util/error-message.js'
import type { History, Hold } from './history.js'
import type { Race } from './races.js'
import { PERMITS } from './workloads.js'
import type { Outcome } from './world.js'

/** The names and descriptions of the checks. The descriptions are literal types in the public API and cannot change. */
export const CHECKS = {
  exclusion: 'two never believe at once that they hold the key',
  fences: 'fences differ, and a later one is larger',
  resource: 'no acknowledged write is lost, and no older holder writes after a newer one',
  revoked: 'a lease that was taken away is not renewed any more',
  liveness: 'when nothing goes wrong any more, the key is soon had',
  'false-loss': 'where nothing goes wrong, no lease is lost',
  'clean-up': 'in the end nothing is left',
  errors: 'nothing comes out of the library that it does not document',
} as const

/** The name of one of the simulator's checks. */
export type CheckName = keyof typeof CHECKS

/** A guarantee that a simulated run broke. */
export interface Violation {
  readonly check: CheckName
  readonly message: string
}

/**
 * Runs every check on an outcome and returns the first violation of each.
 * @example
 * ```ts
 * import { check, play, scheduleOf } from 'holdfast/simulation'
 *
 * console.log(check(await play(scheduleOf(7, { members: 3, memory: 'kept' }))))
 * // []
 * ```
 */
export function check(outcome: Outcome): Violation[] {
  return (Object.keys(checks) as CheckName[]).flatMap((name) => {
    const message = checks[name](outcome)
    return message === null ? [] : [{ check: name, message }]
  })
}

const checks: Record<CheckName, (outcome: Outcome) => string | null> = {
  exclusion: (outcome) => findOverlap(outcome.history) ?? findRepetition(outcome) ?? findRace(outcome, hasTwoWinners),

  fences: ({ history }) => {
    // An adopted lease keeps its fencing token.
    const holds = history.holds.filter((hold) => !hold.adoptedFrom)
    for (const later of holds) {
      const wrong = holds.find(
        (hold) =>
          hold !== later &&
          hold.key === later.key &&
          (hold.fence === later.fence || (hold.from <= later.askedAt && hold.fence > later.fence)),
      )
      if (!wrong) continue
      return `${name(later)} began acquiring at ${ms(later.askedAt)}, but ${name(wrong)} acquired at ${ms(wrong.from)}`
    }
    return null
  },

  resource: ({ history, resource }) => {
    let highest = -1n
    for (const { fence, outcome, at, who } of history.writes) {
      if (outcome !== 'accepted') continue
      if (fence < highest)
        return `at ${ms(at)} a write by ${who} with fence ${fence} was accepted after one with fence ${highest}`
      highest = fence
    }
    const lost = history.writes.find(({ id, outcome }) => outcome === 'accepted' && !resource.value.includes(id))
    return lost ? `write ${lost.id} by ${lost.who} was accepted at ${ms(lost.at)} and later lost` : null
  },

  revoked: ({ history, schedule }) => {
    for (const hold of history.holds) {
      if (history.grantedUnknown.has(hold.owner)) continue
      const times = [...(history.taken.get(hold.owner)?.at.values() ?? [])].filter((at) => at >= hold.from)
      // Once a majority has revoked the lease within one TTL, later renewals must fail. Older revocations do not count,
      // because the holder may have reacquired the lease at those members.
      const isRevoked = (at: number) =>
        times.filter((each) => each <= at && each > at - schedule.ttlMs).length > schedule.members / 2
      const revokedAt = Math.min(...times.filter(isRevoked))
      const renewal = hold.renewals.find(({ sentAt }) => sentAt > revokedAt)
      if (renewal) return `${name(hold)} was revoked at ${ms(revokedAt)} but renewed at ${ms(renewal.at)}`
    }
    return null
  },

  liveness: (outcome) => findStall(outcome) ?? findRace(outcome, hasNoWinner) ?? findRace(outcome, hasFailedCall),

  'false-loss': ({ schedule, history }) => {
    const { incidents, weather } = schedule
    const isFaultFree = incidents.length === 0 && weather.loss === 0 && weather.duplicates === 0
    // Even without faults, a client that pauses or never releases loses its lease to expiry or shutdown.
    const lost = history.losses.find(({ reason }) => reason !== 'expired' && reason !== 'closed')
    return isFaultFree && lost ? `${lost.who} lost its lease at ${ms(lost.at)}: ${lost.reason}` : null
  },

  'clean-up': ({ left }) => (left.length > 0 ? left.join('; ') : null),

  errors: (outcome) => {
    const { crash } = outcome
    if (crash === null) return findRace(outcome, hidesOutage)
    return `${crash instanceof Error ? crash.stack : errorMessage(crash)}`
  },
}

function findStall({ waitedMs, mayWaitMs, crash }: Outcome): string | null {
  if (waitedMs === null) return crash === null ? 'the key could not be acquired after a majority recovered' : null
  const isLate = waitedMs > mayWaitMs
  return isLate ? `acquiring the key took ${ms(waitedMs)} after a majority recovered (limit ${ms(mayWaitMs)})` : null
}

/** Returns what is wrong with a race, or `false`. */
type RaceRule = (race: Race) => string | false

const count = ({ results }: Race, wanted: Race['results'][number]['result']): number =>
  results.filter(({ result }) => result === wanted).length

const hasTwoWinners: RaceRule = (race) => count(race, 'granted') > 1 && 'several callers were granted one key'
const hasNoWinner: RaceRule = (race) =>
  race.hasMajority && count(race, 'granted') === 0 && 'no caller was granted a free key'
const hasFailedCall: RaceRule = (race) =>
  race.hasMajority && count(race, 'unavailable') > 0 && 'a call failed although a majority was healthy'
const hidesOutage: RaceRule = (race) =>
  !race.hasMajority && count(race, 'held') > 0 && 'a free key was reported as held while a majority was down'

function findRace({ races = [] }: Outcome, rule: RaceRule): string | null {
  const race = races.find(rule)
  if (!race) return null
  return `at ${ms(race.at)} ${rule(race)} (${race.results.map(({ who, result }) => `${who}: ${result}`).join(', ')})`
}

/** Looks for two holders of one key, and for more holders than a semaphore has permits. */
function findOverlap({ holds, taken }: History): string | null {
  // A forced revocation waives mutual exclusion for the rest of that lease.
  const freedAt = (owner = '') => taken.get(owner)?.freedAt ?? Infinity
  const validUntil = (hold: Hold) => Math.min(hold.until, freedAt(hold.owner), freedAt(hold.adoptedFrom))
  let valid: Hold[] = []
  for (const hold of [...holds].sort((a, b) => a.from - b.from)) {
    if (validUntil(hold) <= hold.from) continue
    valid = valid.filter((earlier) => validUntil(earlier) > hold.from + ROUNDING_MS)
    const last = valid.find(({ key }) => key === hold.key)
    if (last) return `${name(last)} held the key until ${ms(validUntil(last))}, and ${name(hold)} from ${ms(hold.from)}`
    valid.push(hold)
    if (valid.length > PERMITS) return `${valid.map(name).join(', ')} shared ${PERMITS} permits at ${ms(hold.from)}`
  }
  return null
}

/** Looks for a slot that ran twice or a token that was adopted twice. */
function findRepetition({ history: { uniqueActions, dataLosses }, schedule }: Outcome): string | null {
  for (const [index, { at, who, action }] of uniqueActions.entries()) {
    // A server that loses its data also loses its record of slots.
    if (schedule.workload === 'once' && dataLosses.some((lostAt) => lostAt < at)) break
    const first = uniqueActions.slice(0, index).find((earlier) => earlier.action === action)
    if (first) return `${who} ${action} at ${ms(at)}, as ${first.who} did at ${ms(first.at)}`
  }
  return null
}

/** The tolerance for floating-point error when times are converted between clocks. */
const ROUNDING_MS = 1e-6

const ms = (value: number): string => `${Math.round(value * 1000) / 1000} ms`
const name = ({ who, fence }: Hold): string => `${who} (fence ${fence})`
