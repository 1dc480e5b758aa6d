/** The recorded result of one schedule, and helpers for displaying it. */

import type { Hold, Moment, Schedule, Violation, What, Write } from '../../simulation/index.js'
import { workloadOf } from '../../simulation/setting.js'

export interface Replay {
  readonly schedule: Schedule
  /** The number of faults in the schedule before `--only` is applied. */
  readonly incidents: number
  readonly moments: readonly Moment[]
  readonly holds: readonly Hold[]
  readonly writes: readonly Write[]
  readonly violations: readonly Violation[]
  /** The violations that `--break` is expected to cause. */
  readonly expected: readonly Violation[]
}

/** The period during which a fault affected a client or server. */
export interface FaultPeriod {
  readonly who: string
  readonly from: number
  readonly until: number
  readonly what: What
  readonly number: number | undefined
}

/** Returns the client names, including Z, which tests recovery after the other clients have stopped. */
export const clientNames = ({ schedule }: Replay): readonly string[] => [
  ...schedule.clients.map((_, index) => String.fromCharCode(65 + index)),
  'Z',
]
export const serverNames = ({ schedule }: Replay): readonly string[] =>
  schedule.servers.map((_, index) => `server ${index + 1}`)

export function listFaultPeriods({ moments, schedule: { healsAt } }: Replay): readonly FaultPeriod[] {
  return moments.flatMap(({ at, who, incident }): FaultPeriod[] => {
    if (!incident) return []
    const { what, number, isPermanent } = incident
    if (isPermanent) return [{ who, from: at, until: Number.POSITIVE_INFINITY, what, number }]
    const forMs = 'forMs' in what ? what.forMs : what.kind === 'kill' ? Number.POSITIVE_INFINITY : 0
    const isHealed = 'server' in what
    return [{ who, from: at, until: isHealed ? Math.min(at + forMs, Math.max(healsAt, at)) : at + forMs, what, number }]
  })
}

/**
 * Returns a function that replaces each fencing token in a text with its rank, starting at 1. Tokens have sixteen
 * digits, but only their order matters to a reader.
 */
export function createFenceRenumberer({ holds, writes }: Pick<Replay, 'holds' | 'writes'>): (text: string) => string {
  const fences = [...new Set([...holds, ...writes].map(({ fence }) => fence))].sort((a, b) => (a < b ? -1 : 1))
  const ranks = new Map(fences.map((fence, index) => [String(fence), String(index + 1)]))
  return (text) => text.replace(/\d{8,}/g, (digits) => ranks.get(digits) ?? digits)
}

/** Converts a replay to JSON. Fencing tokens become strings, since JSON has no bigint. Owner tokens are omitted. */
export const replayJson = ({ schedule, moments, holds, writes, violations, expected }: Replay) => ({
  seed: schedule.seed,
  members: schedule.members,
  memory: schedule.memory,
  break: schedule.breaks ?? null,
  workload: workloadOf(schedule),
  weather: schedule.weather,
  moments: moments.map(({ at, who, what, incident }) => ({ at, who, what, incident: incident?.number })),
  holds: holds.map(({ who, key, fence, from, until }) => ({ who, key, fence: String(fence), from, until })),
  writes: writes.map(({ at, who, fence, outcome }) => ({ at, who, fence: String(fence), outcome })),
  violations,
  expected,
})
