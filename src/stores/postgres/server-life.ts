/** What is asked of a server on every new connection, before anything else, and what follows from the answers. */

import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { Finding } from '../../store.js'
import { forAudience } from '../../util/message-style.js'
import { readinessFinding, readinessOf, type ServerLife, type Statement } from '../sql-session/backend.js'
import { sqlStateOf } from './errors.js'
import { needFences, promotedAt } from './fences.js'
import type { Settings } from './options.js'

/** With the server's history, which a promotion changes. */
export interface PostgresLife extends ServerLife {
  readonly timeline: number
}

type Run = (statement: Statement) => Promise<string>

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
  readonly forgotMs: number
  readonly timeMs: number
  readonly named: boolean
  readonly fsync: boolean
}

/** When any server process crashes, all locks are forgotten and all others are ended, and yet the server has not started anew: its statistics have. */
const FACTS = `select json_build_object(
  'pid', pg_backend_pid(), 'version', current_setting('server_version'), 'number', current_setting('server_version_num')::int,
  'named', current_setting('application_name') <> '', 'standby', pg_is_in_recovery(), 'name', current_database(), 'user', current_user,
  'database', (select oid::bigint from pg_database where datname = current_database()),
  'system', (select system_identifier::text from pg_control_system()),
  'timeline', case when not pg_is_in_recovery() then ('x' || substr(pg_walfile_name(pg_current_wal_lsn()), 1, 8))::bit(32)::int end,
  'startedMs', floor(extract(epoch from pg_postmaster_start_time()) * 1000),
  'forgotMs', (select floor(extract(epoch from stats_reset) * 1000) from pg_stat_wal),
  'timeMs', floor(extract(epoch from clock_timestamp()) * 1000),
  'fsync', current_setting('fsync') = 'on' and current_setting('full_page_writes') = 'on'
)::text`

/** `pid`: the server process that was promised when the connection was made. @throws StoreError for what is no PostgreSQL, or too old. */
export async function inspectServer(
  run: Run,
  place: string,
  pid: number | undefined,
  settings: Settings,
): Promise<PostgresLife> {
  // Whatever the user's own is, it is not meant for this.
  await run({ text: 'set statement_timeout = 2000' })
  const facts = await ask(run, place)
  const refusal = refusalOf(facts, place, pid, settings)
  const answeredAt = settings.environment.clock.now()
  const forgotMs = Math.max(facts.startedMs, facts.forgotMs)
  const readiness = readinessOf(
    facts.timeMs - forgotMs,
    'it was started, or has recovered from a crash,',
    answeredAt,
    settings,
  )
  return {
    pid: facts.pid,
    id: `postgres ${facts.system}, database ${facts.database}`,
    incarnation: `${facts.timeline} ${facts.startedMs} ${facts.forgotMs}`,
    version: facts.version,
    timeline: facts.timeline ?? 0,
    serverTimeMs: facts.timeMs,
    isDurable: facts.fsync,
    isNamed: facts.named,
    refusal,
    ...readiness,
    findings: findingsOf(facts, refusal, readiness.readyAt, place, settings),
  }
}

/** What grants need besides: the table of fences, which also knows of a promotion. */
export async function prepareToGrant(
  run: Run,
  place: string,
  life: PostgresLife,
  settings: Settings,
): Promise<PostgresLife> {
  if (!settings.isFenced) return life
  await needFences(run, place)
  const promotedMs = await promotedAt(run, life.timeline)
  if (promotedMs === null) return life
  const nowMs = Number(await run({ text: 'select floor(extract(epoch from clock_timestamp()) * 1000)' }))
  const what = 'it has taken the place of another server'
  const promoted = readinessOf(nowMs - promotedMs, what, settings.environment.clock.now(), settings)
  return promoted.readyAt > life.readyAt ? { ...life, ...promoted } : life
}

/** What it does not know came with 14. */
const UNKNOWN = ['42P01', '42883', '42703', '42704', '0A000']

async function ask(run: Run, place: string): Promise<Facts> {
  try {
    return JSON.parse(await run({ text: FACTS })) as Facts
  } catch (error) {
    const cause = error instanceof StoreError ? error.cause : undefined
    if (!UNKNOWN.includes(sqlStateOf(cause) ?? '') && !(error instanceof SyntaxError)) throw error
    const version = await run({ text: 'select version()' }).catch(() => 'unknown')
    throw new StoreUnsafeError(`${place} is no PostgreSQL 14 or newer: it is ${JSON.stringify(version)}`, {
      cause: error,
    })
  }
}

function refusalOf(
  facts: Facts,
  place: string,
  pid: number | undefined,
  { pooler }: Settings,
): StoreUnsafeError | null {
  if (facts.standby)
    return new StoreUnsafeError(
      `${place} is a standby (pg_is_in_recovery), which grants locks of its own that its primary does not know; give the primary's address`,
    )
  if (pid !== undefined && pid !== facts.pid && pooler === undefined)
    return new StoreUnsafeError(
      `${place}: a pooler stands between (it named process ${pid}, and process ${facts.pid} answers), and may give the locks of one client to another; ` +
        "connect to the server itself, or, where the pooler's mode is session, say so: " +
        forAudience({ library: "pooler: 'session'", cli: '?pooler=session' }),
    )
  return null
}

function findingsOf(
  facts: Facts,
  refusal: StoreUnsafeError | null,
  readyAt: number,
  place: string,
  settings: Settings,
): Finding[] {
  const findings: Finding[] = []
  const add = (level: Finding['level'], message: string) => findings.push({ level, message: `${place}: ${message}` })
  if (refusal) findings.push({ level: 'unsafe', message: refusal.message })
  if (!facts.fsync)
    add(
      'warning',
      'fsync or full_page_writes is off: after a crash of its host fences may be given twice; switch both on',
    )
  if (settings.pooler === 'session')
    add(
      'info',
      'a pooler stands between, which was said to give each client a session of its own: in any other mode two may hold one key',
    )
  const young = readinessFinding(readyAt, settings.environment.clock.now(), settings)
  if (young) add(...young)
  return findings
}
