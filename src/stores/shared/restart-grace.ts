/** The restart grace period of a SQL server, for both kinds of lock. */
import type { Finding } from '../../store.js'
import { optionName } from '../../util/message-style.js'
import { graceAdvice, graceFinding, TABLE_ADVICE, trustRestartAdvice } from './grace-advice.js'

export interface RestartGrace {
  /** When the restart grace period ends, on the local clock. */
  readonly readyAt: number
  /** The explanation that callers receive until `readyAt`. `cause` leaves out the advice. */
  readonly why: string
  readonly cause: string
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
  isSessionStore = false,
): RestartGrace {
  const neededMs = trustRestart ? 0 : maxTtlMs * MARGIN.rate + MARGIN.ms
  // A server of unknown age counts as just started.
  const knownAgeMs = Number.isFinite(ageMs) ? Math.max(ageMs, 0) : 0
  const advice = isSessionStore ? `${TABLE_ADVICE}. ${trustRestartAdvice()}` : graceAdvice()
  const cause = `the server ${event} ${Math.round(knownAgeMs / 1_000)} s ago, so a restart grace period applies`
  return { readyAt: now + neededMs - knownAgeMs, cause, why: `${cause}. ${advice}` }
}

/** Warns if the restart grace period is still running or has been disabled, and recommends the table store once. */
export function restartGraceFindings(
  location: string,
  grace: Pick<RestartGrace, 'readyAt' | 'why'> | null,
  now: number,
  { trustRestart }: { readonly trustRestart: boolean },
  isSessionStore = false,
): Finding[] {
  if (!trustRestart && grace && grace.readyAt > now) return [graceFinding(location, grace.readyAt - now, grace.why)]
  const findings: Finding[] = []
  const add = (level: Finding['level'], message: string) => findings.push({ level, message: `${location}: ${message}` })
  if (trustRestart)
    add('warning', `${optionName('trustRestart')} is set: a key can have two holders after a server restart`)
  if (isSessionStore) add('info', `a restart ends all session locks. ${TABLE_ADVICE}`)
  return findings
}
