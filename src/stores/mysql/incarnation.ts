/** Identifies a server, and tells its incarnations apart by their start times, which it reports only as an uptime. */
import type { Facts } from './classify.js'

export const idOf = (facts: Facts): string => {
  const fallback = ['hostname', 'port', 'datadir', 'server_id'].map((name) => facts.get(name)).join(' ')
  return `mysql ${facts.get('server_uuid') ?? `${facts.get('server_uid') ?? ''} ${fallback}`}`
}

/** The server read its uptime between these times of its own clock, which a blocked event loop puts far apart. */
export interface UptimeReading {
  readonly uptimeS: number
  readonly notBeforeMs: number
  readonly notAfterMs: number
}

/** In whole seconds of the server's clock, as the uptime is. */
interface Start {
  readonly earliest: number
  readonly latest: number
  /** The incarnation did not end before this time. */
  readonly runningAt: number
}

/** Start times this close together count as one. */
const TOLERANCE_S = 2

const byServerId = new Map<string, Start & { readonly name: string }>()

/** When in doubt, the incarnation is new, because a store ends connections of the same incarnation by their ID. */
export function incarnationOf(id: string, { uptimeS, notBeforeMs, notAfterMs }: UptimeReading): string {
  const runningAt = Math.floor(notBeforeMs / 1_000)
  const start = { earliest: runningAt - uptimeS, latest: Math.floor(notAfterMs / 1_000) - uptimeS, runningAt }
  const known = byServerId.get(id)
  const current =
    known && isSame(known, start)
      ? { ...known, runningAt: Math.max(known.runningAt, runningAt) }
      : { ...start, name: `${id} ${Math.floor(notAfterMs) - uptimeS * 1_000}` }
  byServerId.set(id, current)
  return current.name
}

function isSame(a: Start, b: Start): boolean {
  const latest = Math.max(a.latest, b.latest)
  if (latest - Math.min(a.earliest, b.earliest) <= TOLERANCE_S) return true
  const mayCoincide = Math.max(a.earliest, b.earliest) - Math.min(a.latest, b.latest) <= TOLERANCE_S
  // A slow reading also fits a restart, unless each had started before the other was seen running.
  return mayCoincide && latest < Math.min(a.runningAt, b.runningAt)
}
