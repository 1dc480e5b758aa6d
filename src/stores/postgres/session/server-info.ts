/** The server checks that run on every new connection. */

import { StoreUnsafeError } from '../../../errors.js'
import type { Finding } from '../../../store.js'
import { restartGrace, restartGraceFindings } from '../../shared/restart-grace.js'
import type { Statement } from '../../sql-session/driver.js'
import type { Executor } from '../../sql-session/operations.js'
import { useTableStore } from '../../sql-session/remedies.js'
import type { ServerInfo } from '../../sql-session/server-info.js'
import type { Session } from '../../sql-session/session.js'
import { assertCommitsFinish, isSuspect } from '../../sql-session/stuck-commits.js'
import { classifyDurability } from '../classify.js'
import { CANNOT_AWAIT_STANDBY, STANDBY_WATCH } from '../replication.js'
import { readOnlyError } from '../table/executor.js'
import { type Facts, IS_PGLITE, readFacts, STATEMENT_TIMEOUT } from './facts.js'
import { prepareFenceTable } from './fences.js'
import type { Settings } from './options.js'
import { claimBackend, describePooler, describeUnchecked, type Endpoint } from './poolers.js'

export interface PostgresServerInfo extends ServerInfo {
  /** The WAL timeline, which increases with each promotion. `null` if the server does not reveal it. */
  readonly timeline: number | null
  readonly replayedMs: Facts['replayedMs']
  readonly canAwaitStandby: boolean
  /** Such a database may have been replaced. The session can still read, but must not grant. */
  readonly isReadOnlyByDefault: boolean
  /** Whether another session had long been waiting for the standby when this one connected. */
  readonly hasSuspectCommits: boolean
}

export const SERVER_TIME: Statement = { text: 'select floor(extract(epoch from clock_timestamp()) * 1000)' }

/**
 * Reads the server's identity and checks its configuration.
 * @throws StoreUnsafeError if the server is not PostgreSQL 14 or later.
 */
export async function inspectServer(
  session: Executor,
  endpoint: Endpoint,
  settings: Settings,
): Promise<PostgresServerInfo> {
  const { location } = session
  // RDS Proxy pins a client to a backend at its first SET, which must precede reading the process ID.
  // On PGlite, which is refused below, the setting would reach every client.
  if (settings.pooler && (await session.run({ text: `select ${IS_PGLITE}::text` })) !== 'true')
    await session.run({ text: `set ${STATEMENT_TIMEOUT}` })
  const facts = await readFacts(session)
  const refusal = await checkSafety(session, facts, endpoint, settings)
  const readiness = initialGrace(facts, settings)
  const { notDurable, doubt } = classifyDurability(facts)
  const warnings = []
  if (facts.hasSynchronousStandby && !facts.canAwaitStandby)
    warnings.push({ code: 'HOLDFAST_UNSUPPORTED_SERVER', message: `${location}: ${CANNOT_AWAIT_STANDBY}` })
  if (endpoint.pid === undefined && !settings.pooler)
    warnings.push({ code: 'HOLDFAST_POOLER_UNCHECKED', message: `${location}: ${describeUnchecked()}` })
  return {
    pid: facts.pid,
    id: `postgres ${facts.system}, database ${facts.database}`,
    incarnation: `${facts.timeline} ${facts.startedMs} ${facts.statsResetMs}`,
    version: facts.version,
    timeline: facts.timeline,
    replayedMs: facts.replayedMs,
    serverTimeMs: facts.timeMs,
    isDurable: !notDurable && !doubt,
    isSynchronous: facts.hasSynchronousStandby,
    isNamed: facts.named,
    canAwaitStandby: facts.canAwaitStandby,
    isReadOnlyByDefault: facts.isReadOnlyByDefault,
    hasSuspectCommits: isSuspect(facts.standbyWaitMs ?? 0),
    refusal,
    ...readiness,
    findings: collectFindings(facts, refusal, readiness, location, settings),
    warnings,
  }
}

/**
 * Without a fence table, nothing records when a promotion was first seen. A synchronous standby has replayed every
 * grant and renewal, however, so the grace period can start at the last replayed commit, by the former primary's clock.
 */
function initialGrace(facts: Facts, settings: Settings): Pick<ServerInfo, 'readyAt' | 'why' | 'cause'> {
  const now = settings.environment.clock.now()
  const locksLostMs = Math.max(facts.startedMs, facts.statsResetMs ?? 0)
  const replayedMs = !settings.isFenced && (facts.timeline ?? 1) > 1 ? (facts.replayedMs ?? 0) : 0
  return replayedMs > locksLostMs
    ? restartGrace(facts.timeMs - replayedMs, 'last heard from its former primary', now, settings, true)
    : restartGrace(facts.timeMs - locksLostMs, 'started or recovered from a crash', now, settings, true)
}

/**
 * Ensures that the database is writable, that commits can finish, and that the fence table exists. Extends the restart
 * grace period if the table shows a recent promotion.
 */
export async function prepareToGrant(
  session: Session,
  server: PostgresServerInfo,
  settings: Settings,
): Promise<PostgresServerInfo> {
  if (server.isReadOnlyByDefault) {
    // Only a new connection shows whether the setting has changed.
    session.retire()
    throw readOnlyError(session.location)
  }
  if (server.hasSuspectCommits) await assertCommitsFinish(session, STANDBY_WATCH, settings.environment.clock)
  if (!settings.isFenced) return server
  const ageMs = await prepareFenceTable(session, settings.schema, server)
  if (ageMs === null) return server
  const promoted = restartGrace(ageMs, 'was promoted to primary', settings.environment.clock.now(), settings, true)
  return promoted.readyAt > server.readyAt ? { ...server, ...promoted } : server
}

async function checkSafety(
  session: Executor,
  facts: Facts,
  endpoint: Endpoint,
  { pooler }: Settings,
): Promise<StoreUnsafeError | null> {
  const { location } = session
  if (facts.standby)
    return new StoreUnsafeError(
      `${location} is a standby (pg_is_in_recovery) and does not share locks with its primary; connect to the primary`,
    )
  if (facts.isPglite)
    return new StoreUnsafeError(
      `${location} is PGlite, whose clients all share one session, and therefore its locks and timeouts; ` +
        useTableStore('postgres'),
    )
  const problem = describePooler(endpoint, facts, pooler !== undefined)
  if (problem) return new StoreUnsafeError(`${location}: ${problem}`)
  return pooler ? claimBackend(session, facts.pid) : null
}

function collectFindings(
  facts: Facts,
  refusal: StoreUnsafeError | null,
  grace: Pick<ServerInfo, 'readyAt' | 'why'>,
  location: string,
  settings: Settings,
): Finding[] {
  const findings: Finding[] = []
  const add = (level: Finding['level'], message: string) => findings.push({ level, message: `${location}: ${message}` })
  if (refusal) findings.push({ level: 'unsafe', message: refusal.message })
  else if (facts.isReadOnlyByDefault) findings.push({ level: 'unsafe', message: readOnlyError(location).message })
  const { notDurable, doubt } = classifyDurability(facts)
  if (notDurable) add('warning', `${notDurable}, so fencing tokens can repeat after a host crash; enable it`)
  if (doubt) add('warning', doubt)
  const risk = `a key can then have two holders for one TTL. Use fencing tokens, or ${useTableStore('postgres')}`
  if (facts.timeline === null && !facts.standby)
    add(
      'warning',
      'the WAL functions are unavailable (as on Aurora), so the promotion of a standby that does not restart is ' +
        `not detected; ${risk}`,
    )
  if (facts.statsResetMs === null)
    add(
      'warning',
      'pg_stat_wal and the other server statistics are unavailable, so recovery from the crash of a backend is ' +
        `not detected; ${risk}`,
    )
  if (facts.neon)
    add(
      'info',
      'Neon suspends an idle compute, and every wake-up starts the restart grace period; ' +
        `disable scale to zero, or ${useTableStore('postgres')}`,
    )
  if (settings.pooler === 'session')
    add('info', 'the pooler is assumed to be in session mode; in any other mode a key can have two holders')
  const now = settings.environment.clock.now()
  return [...findings, ...restartGraceFindings(location, grace, now, settings, !refusal)]
}
