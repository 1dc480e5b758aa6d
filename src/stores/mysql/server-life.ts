/** What is asked of a server on every new connection, before anything else, and what follows from the answers. */

import { StoreUnsafeError } from '../../errors.js'
import type { Finding } from '../../store.js'
import { optionName } from '../../util/message-style.js'
import { readinessFinding, readinessOf, type ServerLife, type Statement } from '../sql-session/backend.js'
import type { SessionSettings } from '../sql-session/options.js'
import { numberOf } from './errors.js'
import { SESSION_LOCK } from './lock.js'

type Run = (statement: Statement) => Promise<string>
type Facts = ReadonlyMap<string, string>

const VARIABLES = [
  'version',
  'hostname',
  'port',
  'datadir',
  'server_id',
  'server_uuid',
  'server_uid',
  'read_only',
  'super_read_only',
  'innodb_read_only',
  'tx_read_only',
  'transaction_read_only',
  'wsrep_on',
  'group_replication_group_name',
  'group_replication_single_primary_mode',
  'innodb_flush_log_at_trx_commit',
]

/** `named`: the connection that was promised when it was made. */
export async function inspectServer(
  run: Run,
  place: string,
  named: number | undefined,
  settings: SessionSettings,
): Promise<ServerLife> {
  const facts = tableIn(
    await run({
      text: `SHOW GLOBAL VARIABLES WHERE Variable_name IN (${VARIABLES.map((name) => `'${name}'`).join(', ')})`,
    }),
  )
  const replica = await replicaOf(run)
  const now = await run({ text: 'SELECT CONNECTION_ID(), FLOOR(UNIX_TIMESTAMP(NOW(3)) * 1000)' })
  const [pid = 0, serverTimeMs = 0] = now.split('\t').map(Number)
  let refusal = proxyBefore(pid, named, place) ?? refusalOf(facts, replica, place, settings)
  if (!refusal) await run({ text: `SELECT GET_LOCK(${SESSION_LOCK}, 0) AS a` })
  const uptime = tableIn(await run({ text: "SHOW GLOBAL STATUS LIKE 'Uptime'" })).get('uptime') ?? ''
  const answeredAt = settings.environment.clock.now()
  const upS = /^\d+$/.test(uptime) ? Number(uptime) : null
  if (upS === null && !settings.trustRestart)
    refusal ??= new StoreUnsafeError(
      `${place} does not report its Uptime (SHOW GLOBAL STATUS), so a restart cannot be detected. ` +
        `Connect to the server directly, or accept the risk of two holders after a restart with ${optionName('trustRestart')}`,
    )
  const id = idOf(facts)
  const readiness = readinessOf((upS ?? 0) * 1_000, 'it was started', answeredAt, settings)
  const findings: Finding[] = []
  const add = (level: Finding['level'], message: string) => findings.push({ level, message: `${place}: ${message}` })
  if (refusal) findings.push({ level: 'unsafe', message: refusal.message })
  if (replica === null)
    add(
      'info',
      'its user may not ask whether it is a replica (REPLICA MONITOR, in MySQL REPLICATION CLIENT), which knows no lock of its primary; make sure that it is none',
    )
  const isDurable = facts.get('innodb_flush_log_at_trx_commit') === '1'
  if (!isDurable)
    add(
      'warning',
      'innodb_flush_log_at_trx_commit is not 1: after a crash of its host fences may be given twice; set it to 1',
    )
  const young = readinessFinding(readiness.readyAt, settings.environment.clock.now(), settings)
  if (young) add(...young)
  add(
    'info',
    `all databases on this server share the same keys; give each application its own ${optionName('namespace')}`,
  )
  return {
    pid,
    id,
    incarnation: `${id} ${upS === null ? 'unknown' : startOf(id, serverTimeMs - upS * 1_000)}`,
    version: facts.get('version') ?? 'unknown',
    serverTimeMs,
    isDurable,
    isNamed: true,
    refusal,
    ...readiness,
    findings,
  }
}

/** Rows of a name and a value. */
const tableIn = (text: string): Facts =>
  new Map(text.split('\n').map((line) => line.toLowerCase().split('\t') as [string, string]))

const idOf = (facts: Facts): string => {
  const named = ['hostname', 'port', 'datadir', 'server_id'].map((name) => facts.get(name)).join(' ')
  return `mysql ${facts.get('server_uuid') ?? `${facts.get('server_uid') ?? ''} ${named}`}`
}

/** It is told in whole seconds, and so comes out differently from one question to the next. */
const starts = new Map<string, number>()
function startOf(id: string, ms: number): number {
  const known = starts.get(id)
  if (known !== undefined && Math.abs(known - ms) < 2_500) return known
  starts.set(id, ms)
  return ms
}

/** `null`: its user may not know. */
async function replicaOf(run: Run): Promise<boolean | null> {
  // The first is unknown to MySQL from 8.4 on, the second to old ones.
  for (const text of ['SHOW SLAVE STATUS', 'SHOW REPLICA STATUS']) {
    try {
      return (await run({ text })) !== ''
    } catch (error) {
      const number = numberOf((error as Error).cause)
      if (number === 1227) return null
      if (number !== 1064) throw error
    }
  }
  return null
}

/** Connections are numbered by 32 bits when they are made. */
const proxyBefore = (pid: number, named: number | undefined, place: string): StoreUnsafeError | null =>
  named === undefined || pid % 2 ** 32 === named % 2 ** 32
    ? null
    : new StoreUnsafeError(
        `${place}: a proxy stands between (it named connection ${named}, and connection ${pid} answers), and may give the locks of one client to another; connect to the server itself`,
      )

const isOn = (value: string | undefined): boolean => value !== undefined && !['off', '0', ''].includes(value)

function refusalOf(
  facts: Facts,
  replica: boolean | null,
  place: string,
  { isFenced }: SessionSettings,
): StoreUnsafeError | null {
  const refuse = (what: string) => new StoreUnsafeError(`${place} ${what}`)
  const version = facts.get('version') ?? ''
  const [major = 0, minor = 0] = version.split('.').map(Number)
  const isMaria = version.includes('mariadb')
  // Before these a second lock of a session silently freed the first.
  const isOld = isMaria ? major < 10 || (major === 10 && minor < 2) : major < 5 || (major === 5 && minor < 7)
  if (version === '' || isOld) return refuse(`is no MySQL 5.7, MariaDB 10.2 or newer: it is ${JSON.stringify(version)}`)
  if (isOn(facts.get('wsrep_on')))
    return refuse(
      "is a node of a Galera cluster (wsrep_on), whose nodes know nothing of each other's locks; use a server of its own, or three as a quorum",
    )
  // Unlike the membership tables in performance_schema, these variables need no privileges.
  if (facts.get('group_replication_group_name') && !isOn(facts.get('group_replication_single_primary_mode')))
    return refuse(
      'is configured for multi-primary Group Replication (group_replication_single_primary_mode is OFF), and members ' +
        'do not share named locks; use the primary of a single-primary group, or a standalone server',
    )
  const readOnly = ['read_only', 'super_read_only', 'innodb_read_only'].find((name) => isOn(facts.get(name)))
  if (readOnly)
    return refuse(
      `is read-only (${readOnly}), as replicas are, which know no lock of their primary; give the primary's address`,
    )
  const readOnlyWrites = ['tx_read_only', 'transaction_read_only'].find((name) => isOn(facts.get(name)))
  if (readOnlyWrites && isFenced)
    return refuse(
      `takes no writes (${readOnlyWrites}), and fences need them: if it is a replica, give the primary's address; if not, somebody who may has to run: SET GLOBAL ${readOnlyWrites} = 0;`,
    )
  if (replica)
    return refuse("is a replica (SHOW REPLICA STATUS), which knows no lock of its primary; give the primary's address")
  return null
}
