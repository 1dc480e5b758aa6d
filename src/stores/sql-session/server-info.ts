import type { Finding, LeaseWarning } from '../../store.js'
import { formatMs, optionMs, optionName, trustRestartName } from '../../util/message-style.js'

/** What a session learned about its server when it connected. */
export interface ServerInfo {
  /** The server's ID for this session. */
  readonly pid: number
  /** Sessions with the same `id` contend for the same locks. */
  readonly id: string
  /** Changes when the server restarts or recovers from a crash. */
  readonly incarnation: string
  readonly version: string
  readonly serverTimeMs: number
  readonly isDurable: boolean
  /** Whether commits wait for a replica. */
  readonly isSynchronous: boolean
  /** Whether the session has a name that the store must not overwrite. */
  readonly isNamed: boolean
  /** The reason why the server is unsafe for leases, if any. */
  readonly refusal: Error | null
  /** When the restart grace period ends, on the local clock. */
  readonly readyAt: number
  /** The explanation that callers receive until `readyAt`. */
  readonly why: string
  readonly findings: readonly Finding[]
  /** Problems that are reported both as findings and as warnings of the running store. */
  readonly warnings?: readonly Pick<LeaseWarning, 'code' | 'message'>[]
}

/** Allows for clock drift between hosts, and for servers that report their uptime in whole seconds. */
const MARGIN = { rate: 1.02, ms: 1_000 }

/**
 * Computes the restart grace period. A server that has lost its locks must grant nothing until all earlier leases have
 * expired. `event` describes what happened `ageMs` ago.
 */
export function restartGrace(
  ageMs: number,
  event: string,
  now: number,
  { trustRestart, maxTtlMs }: { readonly trustRestart: boolean; readonly maxTtlMs: number },
): Pick<ServerInfo, 'readyAt' | 'why'> {
  const neededMs = trustRestart ? 0 : maxTtlMs * MARGIN.rate + MARGIN.ms
  // A server of unknown age counts as just started.
  const knownAgeMs = Number.isFinite(ageMs) ? Math.max(ageMs, 0) : 0
  return {
    readyAt: now + neededMs - knownAgeMs,
    why:
      `the server ${event} ${Math.round(knownAgeMs / 1_000)} s ago and is in its restart grace period until all ` +
      `earlier leases have expired (${optionName('maxTtlMs')} ${optionMs(maxTtlMs)}). ` +
      `To avoid this wait, use ${trustRestartName()} (a restart can then allow two holders)`,
  }
}

/** Returns a warning if the restart grace period is still running or has been disabled. */
export function restartGraceFinding(
  readyAt: number,
  now: number,
  { trustRestart }: { readonly trustRestart: boolean },
): readonly [Finding['level'], string] | null {
  if (trustRestart)
    return ['warning', `${optionName('trustRestart')} is set: a key can have two holders after a server restart`]
  if (readyAt <= now) return null
  return ['warning', `not ready for another ${formatMs(Math.ceil(readyAt - now))} (restart grace period)`]
}
