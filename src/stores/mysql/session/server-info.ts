/** The server checks that run on every new connection. */

import { StoreUnsafeError } from '../../../errors.js'
import type { Finding } from '../../../store.js'
import { optionName, storeOption } from '../../../util/message-style.js'
import { restartGrace, restartGraceFindings } from '../../shared/restart-grace.js'
import type { Executor } from '../../sql-session/operations.js'
import type { SessionSettings } from '../../sql-session/options.js'
import { useTableStore } from '../../sql-session/remedies.js'
import type { ServerInfo } from '../../sql-session/server-info.js'
import type { Session } from '../../sql-session/session.js'
import {
  classify,
  distributedProduct,
  type Facts,
  hasGaleraProvider,
  isOn,
  perconaWarning,
  VARIABLES,
} from '../classify.js'
import { ERRNO, errnoOf } from '../errors.js'
import { idOf, incarnationOf } from '../incarnation.js'
import { DATABASE_LOCK, SESSION_LOCK } from '../keys.js'
import {
  failoverFindings,
  hasWaitingCommits,
  isSemiSynchronous,
  REPLICA_ADVICE,
  REPLICATION_STATUS,
  REPLICATION_VARIABLES,
} from '../replication.js'
import { LOCK_WAIT_S } from './fences.js'

/** A statement timeout would interrupt a blocking `GET_LOCK`. MariaDB has the first variable, and MySQL the second. */
const STATEMENT_TIMEOUTS = ['max_statement_time', 'max_execution_time']
/** `pseudo_thread_id` is the connection ID, and `timestamp` the server's time in seconds. */
const SESSION_VARIABLES = [
  ...VARIABLES,
  ...REPLICATION_VARIABLES,
  ...STATEMENT_TIMEOUTS,
  'pseudo_thread_id',
  'timestamp',
]

const named = (names: readonly string[]) => `WHERE Variable_name IN (${names.map((name) => `'${name}'`).join(', ')})`

export interface MysqlServerInfo extends ServerInfo {
  readonly hasWaitingCommits: boolean
}

/** Overrides the server's defaults, and takes the locks that show a session client. */
const sessionSetup = (facts: Facts): string =>
  [
    // UTC keeps UNIX_TIMESTAMP(NOW()) from going back when daylight saving time ends. Strict mode rejects a fencing
    // token that overflows its column instead of truncating it.
    "time_zone = '+00:00', sql_mode = 'STRICT_ALL_TABLES,NO_ENGINE_SUBSTITUTION', autocommit = 1",
    `lock_wait_timeout = ${LOCK_WAIT_S}, innodb_lock_wait_timeout = ${LOCK_WAIT_S}, group_concat_max_len = 1048576`,
    ...STATEMENT_TIMEOUTS.filter((name) => facts.has(name)).map((name) => `${name} = 0`),
    `@holdfast = GET_LOCK(${SESSION_LOCK}, 0) + GET_LOCK(${DATABASE_LOCK}, 0)`,
  ].join(', ')

/** @throws StoreUnsafeError on TiDB and Vitess, which reject some of the session settings and server checks. */
function requireNamedLocks(location: string, version: string): void {
  const product = distributedProduct(version)
  if (product)
    throw new StoreUnsafeError(
      `${location} is ${product}, which does not implement named locks (GET_LOCK) as MySQL does; ` +
        useTableStore('mysql'),
    )
}

/** An ordinary server needs one statement. Any other is asked for its version and its connection ID as well. */
async function readVariables(session: Executor, announcedId: number | undefined): Promise<Facts> {
  const reading = readFacts(session, `SHOW SESSION VARIABLES ${named(SESSION_VARIABLES)}`)
  const facts = await reading.catch(() => null)
  const isDirect = facts?.has('timestamp') && facts.get('pseudo_thread_id') === String(announcedId)
  if (facts && isDirect && !distributedProduct(facts.get('version') ?? '')) return facts
  requireNamedLocks(session.location, await session.run({ text: 'SELECT @@version AS a' }))
  const { rows } = await session.query({ text: 'SELECT CONNECTION_ID(), UNIX_TIMESTAMP(NOW(3))' })
  const [pid = '0', time = '0'] = rows[0] ?? []
  return new Map(await reading).set('pseudo_thread_id', pid).set('timestamp', time)
}

/** Percona XtraDB Cluster has `wsrep_on` only for sessions, and a MariaDB session can turn it off. */
async function withGlobalWsrep(session: Executor, facts: Facts): Promise<Facts> {
  if (!isOn(facts.get('wsrep_on')) && !hasGaleraProvider(facts)) return facts
  const global = await readFacts(session, "SHOW GLOBAL VARIABLES WHERE Variable_name = 'wsrep_on'")
  return new Map([...[...facts].filter(([name]) => name !== 'wsrep_on'), ...global])
}

/**
 * Reads the server's identity, checks its configuration and, if it is safe, sets up the session. `announcedId` is the
 * handshake's connection ID.
 */
export async function inspectServer(
  session: Session,
  announcedId: number | undefined,
  settings: SessionSettings,
): Promise<MysqlServerInfo> {
  const { location } = session
  const sentAt = settings.environment.clock.now()
  const sessionFacts = await readVariables(session, announcedId)
  const factsAt = settings.environment.clock.now()
  const facts = await withGlobalWsrep(session, sessionFacts)
  const pid = Number(facts.get('pseudo_thread_id'))
  const replica = await isReplica(session, facts)
  let refusal = detectProxy(pid, announcedId, location) ?? checkSafety(facts, replica, location, settings)
  if (!refusal) session.setUp(sessionSetup(facts))
  const status = await readFacts(session, `SHOW GLOBAL STATUS ${named(['Uptime', ...REPLICATION_STATUS])}`)
  const uptime = status.get('uptime') ?? ''
  const receivedAt = settings.environment.clock.now()
  const notBeforeMs = Number(facts.get('timestamp')) * 1_000
  const notAfterMs = notBeforeMs + receivedAt - sentAt
  const serverTimeMs = Math.floor(notBeforeMs + receivedAt - factsAt)
  const upS = /^\d+$/.test(uptime) ? Number(uptime) : null
  if (upS === null && !settings.trustRestart)
    refusal ??= new StoreUnsafeError(
      `${location} does not report its Uptime (SHOW GLOBAL STATUS), so a restart cannot be detected. ` +
        'Connect to the server directly, or accept the risk of two holders after a restart with ' +
        storeOption('trustRestart', 'trust-restart=yes'),
    )
  const id = idOf(facts)
  const readiness = restartGrace((upS ?? 0) * 1_000, 'started', receivedAt, settings, true)
  const findings: Finding[] = []
  const add = (level: Finding['level'], message: string) => findings.push({ level, message: `${location}: ${message}` })
  if (refusal) findings.push({ level: 'unsafe', message: refusal.message })
  if (replica === null)
    add(
      'info',
      'cannot check whether the server is a replica, which would not share locks with its primary; ' +
        'grant REPLICATION CLIENT (MariaDB: REPLICA MONITOR), or check it yourself',
    )
  if (!refusal) findings.push(...failoverFindings(new Map([...facts, ...status]), 'session', location))
  const { notDurable, isPercona } = classify(facts)
  if (notDurable) add('warning', `${notDurable}, so fencing tokens can repeat after a host crash; set it to 1`)
  findings.push(...restartGraceFindings(location, readiness, receivedAt, settings, !refusal))
  add(
    'info',
    `all databases on this server share the same keys; each application needs its own ${optionName('namespace')}. ` +
      'To change that of a running application, follow docs/stores/changing-stores.md',
  )
  return {
    pid,
    id,
    incarnation: upS === null ? `${id} unknown` : incarnationOf(id, { uptimeS: upS, notBeforeMs, notAfterMs }),
    version: facts.get('version') ?? 'unknown',
    serverTimeMs,
    isDurable: notDurable === null,
    isSynchronous: isSemiSynchronous(facts),
    isNamed: true,
    hasWaitingCommits: hasWaitingCommits(status),
    refusal,
    ...readiness,
    findings,
    warnings: isPercona ? [perconaWarning(location, 'named locks')] : [],
  }
}

/** Runs a `SHOW` statement and returns its names and values in lower case. */
async function readFacts(session: Executor, text: string): Promise<Facts> {
  const { rows } = await session.query({ text })
  return new Map(rows.map(([name = '', value = '']) => [name.toLowerCase(), value.toLowerCase()]))
}

/** Returns `null` if the user lacks the privilege to check. */
async function isReplica(session: Executor, facts: Facts): Promise<boolean | null> {
  // MySQL 8.4 removed the first statement, and older servers lack the second.
  const statements = ['SHOW SLAVE STATUS', 'SHOW REPLICA STATUS']
  const isRecentMysql = facts.has('server_uuid') && Number.parseInt(facts.get('version') ?? '', 10) >= 8
  for (const text of isRecentMysql ? statements.reverse() : statements) {
    try {
      return (await session.query({ text })).rows.length > 0
    } catch (error) {
      const errno = errnoOf((error as Error).cause)
      if (errno === ERRNO.privilegeRequired) return null
      if (errno !== ERRNO.parseError) throw error
    }
  }
  return null
}

/** Compares only the low 32 bits of the connection IDs, because the handshake carries no more. */
const detectProxy = (pid: number, announcedId: number | undefined, location: string): StoreUnsafeError | null =>
  announcedId === undefined || pid % 2 ** 32 === announcedId % 2 ** 32
    ? null
    : new StoreUnsafeError(
        `${location}: a proxy was detected (connection ${announcedId} was announced, but ${pid} responded). ` +
          `It may share locks between clients; connect to the server directly, or ${useTableStore('mysql')}`,
      )

function checkSafety(
  facts: Facts,
  replica: boolean | null,
  location: string,
  { isFenced }: SessionSettings,
): StoreUnsafeError | null {
  const refuse = (what: string) => new StoreUnsafeError(`${location} ${what}`)
  const version = facts.get('version') ?? ''
  const [major = 0, minor = 0] = version.split('.').map(Number)
  const isMaria = version.includes('mariadb')
  // On older versions, taking a second lock silently releases the first.
  const isOld = isMaria ? major < 10 || (major === 10 && minor < 2) : major < 5 || (major === 5 && minor < 7)
  if (version === '' || isOld)
    return refuse(`has unsupported version ${JSON.stringify(version)}; use MySQL 5.7, MariaDB 10.2 or later`)
  const { cluster, readOnly, readOnlyTransactions } = classify(facts)
  if (cluster)
    return refuse(
      `${cluster}, and its nodes do not share named locks; use a server with one primary, or a quorum of three`,
    )
  if (readOnly)
    return refuse(`is read-only (${readOnly}) and may be a replica, which has separate locks; connect to the primary`)
  if (readOnlyTransactions && isFenced)
    return refuse(
      `is read-only (${readOnlyTransactions}), so fencing tokens cannot be written. If it is a replica or has been ` +
        'replaced, connect to the primary. Otherwise holdfast needs sessions that may write',
    )
  if (replica) return refuse(`is a replica (SHOW REPLICA STATUS) and has separate locks; ${REPLICA_ADVICE}`)
  return null
}
