/** The server checks that run on every new connection. */

import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { Finding } from '../../store.js'
import { forAudience } from '../../util/message-style.js'
import type { Statement } from '../sql-session/driver.js'
import type { Executor } from '../sql-session/operations.js'
import { restartGrace, restartGraceFinding, type ServerInfo } from '../sql-session/server-info.js'
import { SQLSTATE, sqlStateOf } from './errors.js'
import { ensureFenceTable, readPromotionTime } from './fences.js'
import type { Settings } from './options.js'

export interface PostgresServerInfo extends ServerInfo {
  /** The WAL timeline, which increases with each promotion. */
  readonly timeline: number
}

export const SERVER_TIME: Statement = { text: 'select floor(extract(epoch from clock_timestamp()) * 1000)' }

interface Facts {
  readonly pid: number
  readonly version: string
  readonly number: number
  readonly standby: boolean
  readonly database: number
  readonly name: string
  readonly user: string
  readonly system: string
  readonly timeline: number | null
  readonly startedMs: number
  readonly statsResetMs: number
  readonly timeMs: number
  readonly named: boolean
  readonly fsync: boolean
}

/**
 * A crash of any backend drops all locks without changing the postmaster's start time. Crash recovery does reset the
 * statistics, so their reset time is read too.
 */
const FACTS = `select json_build_object(
  'pid', pg_backend_pid(), 'version', current_setting('server_version'),
  'number', current_setting('server_version_num')::int, 'named', current_setting('application_name') <> '',
  'standby', pg_is_in_recovery(), 'name', current_database(), 'user', current_user,
  'database', (select oid::bigint from pg_database where datname = current_database()),
  'system', (select system_identifier::text from pg_control_system()),
  'timeline', case when not pg_is_in_recovery()
    then ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int end,
  'startedMs', floor(extract(epoch from pg_postmaster_start_time()) * 1000),
  'statsResetMs', (select floor(extract(epoch from stats_reset) * 1000) from pg_stat_wal),
  'timeMs', floor(extract(epoch from clock_timestamp()) * 1000),
  'fsync', current_setting('fsync') = 'on' and current_setting('full_page_writes') = 'on'
)::text`

/**
 * Reads the server's identity and checks its configuration.
 * @param pid The backend process ID announced during the handshake.
 * @throws StoreUnsafeError if the server is not PostgreSQL 14 or later.
 */
export async function inspectServer(
  session: Executor,
  pid: number | undefined,
  settings: Settings,
): Promise<PostgresServerInfo> {
  const { location } = session
  // Override the role's or database's timeout, which may be too short.
  await session.run({ text: 'set statement_timeout = 2000' })
  const facts = await readFacts(session)
  const refusal = checkSafety(facts, location, pid, settings)
  const receivedAt = settings.environment.clock.now()
  const locksLostMs = Math.max(facts.startedMs, facts.statsResetMs)
  const readiness = restartGrace(facts.timeMs - locksLostMs, 'started or recovered from a crash', receivedAt, settings)
  return {
    pid: facts.pid,
    id: `postgres ${facts.system}, database ${facts.database}`,
    incarnation: `${facts.timeline} ${facts.startedMs} ${facts.statsResetMs}`,
    version: facts.version,
    timeline: facts.timeline ?? 0,
    serverTimeMs: facts.timeMs,
    isDurable: facts.fsync,
    isNamed: facts.named,
    refusal,
    ...readiness,
    findings: collectFindings(facts, refusal, readiness.readyAt, location, settings),
  }
}

/** Ensures that the fence table exists, and extends the restart grace period if it shows a recent promotion. */
export async function prepareToGrant(
  session: Executor,
  server: PostgresServerInfo,
  settings: Settings,
): Promise<PostgresServerInfo> {
  if (!settings.isFenced) return server
  await ensureFenceTable(session)
  const promotedMs = await readPromotionTime(session, server.timeline)
  if (promotedMs === null) return server
  const nowMs = Number(await session.run(SERVER_TIME))
  const promoted = restartGrace(
    nowMs - promotedMs,
    'was promoted to primary',
    settings.environment.clock.now(),
    settings,
  )
  return promoted.readyAt > server.readyAt ? { ...server, ...promoted } : server
}

/** The errors with which older or merely compatible servers reject `FACTS`. */
const UNSUPPORTED_SERVER_STATES = [
  SQLSTATE.undefinedTable,
  SQLSTATE.undefinedFunction,
  SQLSTATE.undefinedColumn,
  SQLSTATE.undefinedObject,
  SQLSTATE.featureNotSupported,
]

async function readFacts(session: Executor): Promise<Facts> {
  try {
    return JSON.parse(await session.run({ text: FACTS })) as Facts
  } catch (error) {
    const cause = error instanceof StoreError ? error.cause : undefined
    if (!UNSUPPORTED_SERVER_STATES.includes(sqlStateOf(cause) ?? '') && !(error instanceof SyntaxError)) throw error
    const version = await session.run({ text: 'select version()' }).catch(() => 'unknown')
    throw new StoreUnsafeError(
      `${session.location}: unsupported server version ${JSON.stringify(version)}; use PostgreSQL 14 or later`,
      {
        cause: error,
      },
    )
  }
}

function checkSafety(
  facts: Facts,
  location: string,
  pid: number | undefined,
  { pooler }: Settings,
): StoreUnsafeError | null {
  if (facts.standby)
    return new StoreUnsafeError(
      `${location} is a standby (pg_is_in_recovery) and does not share locks with its primary; connect to the primary`,
    )
  if (pid !== undefined && pid !== facts.pid && pooler === undefined)
    return new StoreUnsafeError(
      `${location}: a connection pooler was detected (backend ${pid} was announced, but ${facts.pid} responded). ` +
        'It may share locks between clients. ' +
        'Connect to the server directly or, if the pooler is in session mode, set ' +
        forAudience({ library: "pooler: 'session'", cli: '?pooler=session' }),
    )
  return null
}

function collectFindings(
  facts: Facts,
  refusal: StoreUnsafeError | null,
  readyAt: number,
  location: string,
  settings: Settings,
): Finding[] {
  const findings: Finding[] = []
  const add = (level: Finding['level'], message: string) => findings.push({ level, message: `${location}: ${message}` })
  if (refusal) findings.push({ level: 'unsafe', message: refusal.message })
  if (!facts.fsync)
    add('warning', 'fsync or full_page_writes is off, so fencing tokens can repeat after a host crash; enable both')
  if (settings.pooler === 'session')
    add('info', 'the pooler is assumed to be in session mode; in any other mode a key can have two holders')
  const grace = restartGraceFinding(readyAt, settings.environment.clock.now(), settings)
  if (grace) add(...grace)
  return findings
}
