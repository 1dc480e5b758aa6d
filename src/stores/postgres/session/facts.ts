/** Reads a server's identity and state, doing without the functions that hosted services withhold. */

import { StoreError, StoreUnsafeError } from '../../../errors.js'
import type { Executor } from '../../sql-session/operations.js'
import { DISK_SETTINGS, type DurabilityFacts, distributedProduct, MIN_VERSION } from '../classify.js'
import { SQLSTATE, sqlStateOf } from '../errors.js'
import { TIMELINE } from '../promotions.js'
import { CAN_AWAIT_STANDBY, HAS_SYNCHRONOUS_STANDBY, LONGEST_STANDBY_WAIT } from '../replication.js'

export interface Facts extends DurabilityFacts {
  readonly pid: number
  readonly version: string
  readonly standby: boolean
  /** The session's setup overrides this setting, so the facts must be read first. */
  readonly isReadOnlyByDefault: boolean
  readonly database: number
  readonly system: string
  /** `null` on a standby, or if the WAL functions are unavailable. */
  readonly timeline: number | null
  readonly startedMs: number
  /** `null` if no server-wide statistics are available. */
  readonly statsResetMs: number | null
  /** When the former primary made the last commit that this server replayed, if it has been promoted while running. */
  readonly replayedMs: number | null
  readonly hasSynchronousStandby: boolean
  readonly canAwaitStandby: boolean
  readonly standbyWaitMs: number | null
  readonly timeMs: number
  readonly named: boolean
  readonly isPglite: boolean
}

/** Overrides the role's or database's timeout. It is just below the default call timeout. */
export const STATEMENT_TIMEOUT = 'statement_timeout = 1600'

export const IS_PGLITE = "(version() like '%PGlite%')"

const REPLAYED = 'ceil(extract(epoch from pg_last_xact_replay_timestamp()) * 1000)'

/**
 * A crash of any backend drops all locks without changing the postmaster's start time. Crash recovery does reset the
 * statistics in each of these views, so their reset time is read too.
 */
const STATISTICS = ['pg_stat_wal', 'pg_stat_bgwriter', 'pg_stat_archiver'] as const
const resetTimeOf = (view: string): string => `(select floor(extract(epoch from stats_reset) * 1000) from ${view})`

const factsSql = (timeline: string, statsReset: string, replayed: string): string => `json_build_object(
  'pid', pg_backend_pid(), 'version', current_setting('server_version'),
  'named', current_setting('application_name') <> '', 'standby', pg_is_in_recovery(),
  'isReadOnlyByDefault', current_setting('default_transaction_read_only') = 'on',
  'database', (select oid::bigint from pg_database where datname = current_database()),
  'system', (select system_identifier::text from pg_control_system()),
  'timeline', ${timeline}, 'statsResetMs', ${statsReset}, 'replayedMs', ${replayed},
  'hasSynchronousStandby', ${HAS_SYNCHRONOUS_STANDBY}, 'canAwaitStandby', ${CAN_AWAIT_STANDBY},
  'standbyWaitMs', ${LONGEST_STANDBY_WAIT},
  'startedMs', floor(extract(epoch from pg_postmaster_start_time()) * 1000),
  'timeMs', floor(extract(epoch from clock_timestamp()) * 1000),
  ${DISK_SETTINGS}, 'isPglite', ${IS_PGLITE},
  'neon', coalesce(current_setting('neon.timeline_id', true), '') <> ''
)::text`

/** Only permanent errors are listed: a timeout must not turn a safety check off. */
const UNAVAILABLE_STATES = [
  SQLSTATE.undefinedTable,
  SQLSTATE.undefinedFunction,
  SQLSTATE.undefinedColumn,
  SQLSTATE.undefinedObject,
  SQLSTATE.featureNotSupported,
  SQLSTATE.insufficientPrivilege,
  SQLSTATE.notInPrerequisiteState,
]

const stateOf = (error: unknown): string => (error instanceof StoreError && sqlStateOf(error.cause)) || ''
const isUnavailable = (error: unknown): boolean =>
  error instanceof SyntaxError || UNAVAILABLE_STATES.includes(stateOf(error))

/** The timeout is local, because behind a transaction pooler a session setting would reach other clients. */
const select = (session: Executor, expression: string): Promise<string> =>
  session.run({ text: `set local ${STATEMENT_TIMEOUT}; select ${expression}` })

/** @throws StoreUnsafeError if the server is not PostgreSQL 14 or later. */
export async function readFacts(session: Executor): Promise<Facts> {
  const read = async (...expressions: Parameters<typeof factsSql>) =>
    JSON.parse(await select(session, factsSql(...expressions))) as Facts
  try {
    return await read(TIMELINE, resetTimeOf(STATISTICS[0]), REPLAYED)
  } catch (error) {
    if (!isUnavailable(error)) throw error
  }
  const version = await session.run({ text: 'select version()' })
  const unsupported = (remedy = 'use PostgreSQL 14 or later', options: ErrorOptions = {}) =>
    new StoreUnsafeError(
      `${session.location}: unsupported server version ${JSON.stringify(version)}; ${remedy}`,
      options,
    )
  if (distributedProduct(version))
    throw unsupported('its advisory locks are not compatible, so keep leases in PostgreSQL, Redis or another store')
  try {
    if (!(Number(await select(session, "current_setting('server_version_num')")) >= MIN_VERSION)) throw unsupported()
    const timeline = await firstAvailable(session, [TIMELINE])
    const statsReset = await firstAvailable(session, STATISTICS.map(resetTimeOf))
    return await read(timeline, statsReset, timeline === TIMELINE ? await firstAvailable(session, [REPLAYED]) : 'null')
  } catch (cause) {
    if (stateOf(cause) !== SQLSTATE.insufficientPrivilege)
      throw isUnavailable(cause) ? unsupported(undefined, { cause }) : cause
    throw new StoreUnsafeError(
      `${(cause as Error).message}, which the server checks need. Ask an administrator to grant access`,
      { cause },
    )
  }
}

/** Returns the first SQL expression that the server can evaluate, or else the expression `null`. */
async function firstAvailable(session: Executor, expressions: readonly string[]): Promise<string> {
  for (const expression of expressions) {
    try {
      await select(session, expression)
      return expression
    } catch (error) {
      if (!isUnavailable(error)) throw error
    }
  }
  return 'null'
}
