/** The server checks of the MySQL table store. They need no privileges. */

import { StoreUnsafeError } from '../../../errors.js'
import type { Clock } from '../../../runtime/environment.js'
import type { Finding } from '../../../store.js'
import { markWrongServer, type TableServer } from '../../sql-table/dialect.js'
import { type Classification, classify, distributedProduct, isOn, perconaWarning, VARIABLES } from '../classify.js'
import { ERRNO, serverErrno } from '../errors.js'
import { idOf, incarnationOf } from '../incarnation.js'
import { TABLE as TOKEN_TABLE } from '../keys.js'
import { seesTable } from '../lock-kinds.js'
import {
  failoverFindings,
  isSemiSynchronous,
  REPLICA_ADVICE,
  REPLICATION_STATUS,
  REPLICATION_VARIABLES,
} from '../replication.js'
import type { TableReply } from './client.js'
import type { DatabaseBinding } from './database.js'
import { type TableExecutor, UNSUPPORTED } from './executor.js'
import { CURRENT_DATABASE, LEASES, NOW, PRUNED } from './statements.js'

const named = (names: readonly string[]) => `WHERE Variable_name IN (${names.map((name) => `'${name}'`).join(', ')})`
const SETTINGS = `SHOW GLOBAL VARIABLES ${named([...VARIABLES, ...REPLICATION_VARIABLES, 'lower_case_table_names'])}`
const STATUS = `SHOW GLOBAL STATUS ${named(['Uptime', 'Slave_running', 'Slaves_running', ...REPLICATION_STATUS])}`
/**
 * Always returns one row, whose column `d` names a table that is not stored in InnoDB, and its engine. `f` has a digit
 * for the lease table and one for the token table. Vitess replaces `@@version` with its own version even in a statement
 * that it forwards.
 */
const OVERVIEW =
  `SELECT CONCAT(@@version) AS a, CONCAT(${NOW}) AS b, CONCAT(@@autocommit + 0) AS c, ` +
  `MIN(CONCAT_WS(' ', table_name, engine)) AS d, ${CURRENT_DATABASE} AS e, ` +
  `CONCAT(${seesTable(LEASES)}, ${seesTable(TOKEN_TABLE)}) AS f ` +
  'FROM information_schema.tables WHERE table_schema = DATABASE() ' +
  `AND table_name IN ('${LEASES}', '${PRUNED}') AND (engine IS NULL OR LOWER(engine) <> 'innodb')`
/** MySQL before 8.0.22 lacks the first statement, and 8.4 removed the second. */
const REPLICATION = ['SHOW REPLICA STATUS', 'SHOW SLAVE STATUS']

export class TableServerInspector {
  /** Whether other clients could be using named locks on this server. */
  hasNamedLocks = false
  /** Whether a change of `server_id` means a promotion. The nodes of a cluster write the same tables at once. */
  hasOneWriter = false
  /** These statements are not repeated, because some clients log every error. */
  readonly #unavailable = new Set<string>()
  readonly #isDedicated: boolean
  readonly #clock: Clock
  readonly #database: DatabaseBinding | undefined

  /** `isDedicated` means that the application cannot have begun a transaction on the connection. */
  constructor(isDedicated: boolean, clock: Clock, database: DatabaseBinding | undefined) {
    this.#clock = clock
    this.#isDedicated = isDedicated
    this.#database = database
  }

  async inspect(executor: TableExecutor): Promise<TableServer> {
    const { location } = executor
    const variables = await executor.select(SETTINGS)
    const sentAt = this.#clock.now()
    const rows = [...variables, ...((await this.#show(executor, [STATUS])) ?? [])]
    const facts = new Map(rows.map(([name = '', value = '']) => [name.toLowerCase(), value.toLowerCase()]))
    const [[version = '', nowUs, autocommit, otherEngine, database = '', seen = ''] = []] =
      await executor.select(OVERVIEW)
    const elapsedMs = this.#clock.now() - sentAt
    executor.setVersion(version)
    const isVitess = /vitess/i.test(version)
    const ignoresCase = Number(facts.get('lower_case_table_names')) > 0
    const switched = this.#database?.checkServer({ name: database, ignoresCase, isRouted: isVitess })
    const uncommitted = this.#isDedicated && autocommit === '1' ? null : await executor.checkAutocommit()
    this.hasNamedLocks = !distributedProduct(version)
    const sources = await this.#show(executor, REPLICATION)
    const isReplica = Boolean(sources?.length) || isOn(facts.get('slave_running')) || isOn(facts.get('slaves_running'))
    const server = classify(facts, version)
    this.hasOneWriter = !distributedProduct(version) && !server.isPercona
    const wrongServer = checkTopology(server, isReplica)
    const obstacle = wrongServer ?? checkEngine(otherEngine)
    const refusal = obstacle ? new StoreUnsafeError(`${location} ${obstacle}`) : (switched ?? uncommitted)

    const isTidb = /tidb/i.test(version)
    const findings: Finding[] = []
    const note = (message: string) => findings.push({ level: 'info', message: `${location}: ${message}` })
    if (isTidb) note('each TiDB node judges expiry by its own clock; keep the clocks synchronized')
    else if (!sources && !isVitess)
      note(
        'cannot rule out that the server is a writable replica, which would grant leases independently of its ' +
          'primary; grant REPLICATION CLIENT (MariaDB: REPLICA MONITOR), or check it yourself',
      )
    if (!refusal && this.hasNamedLocks) findings.push(...failoverFindings(facts, 'table', location))
    // TiDB's nodes share their data, so they must not count as distinct servers.
    const id = isTidb ? 'tidb' : idOf(facts)
    const { notDurable } = server
    const serverTimeMs = Math.floor(Number(nowUs) / 1_000)
    const uptimeS = Number(facts.get('uptime')) || 0
    const hasStartTime = facts.has('uptime') && !isTidb
    const reading = { uptimeS, notBeforeMs: serverTimeMs - elapsedMs, notAfterMs: serverTimeMs }
    return {
      id,
      incarnation: hasStartTime ? incarnationOf(id, reading) : id,
      version,
      serverTimeMs,
      // Uptime is a difference of whole seconds, so it can be up to a second too high.
      uptimeMs: Math.max(0, uptimeS - 1) * 1_000,
      notDurable:
        notDurable && !facts.has('uptime')
          ? `${notDurable}, and the restart grace period cannot end because the server hides its Uptime`
          : notDurable,
      isSynchronous: isSemiSynchronous(facts),
      hasLeaseTable: seen[0] === '1',
      hasTokenTable: seen[1] === '1' || undefined,
      refusal: refusal && wrongServer ? markWrongServer(refusal) : refusal,
      findings,
      warnings: server.isPercona ? [perconaWarning(location, 'row locks or a clock')] : [],
    }
  }

  /** Runs the first of equivalent statements that is supported. Returns `null` if none is, or if it is forbidden. */
  async #show(executor: TableExecutor, spellings: readonly string[]): Promise<TableReply['rows'] | null> {
    for (const text of spellings) {
      if (this.#unavailable.has(text)) continue
      try {
        return await executor.select(text)
      } catch (error) {
        const isForbidden = serverErrno(error) === ERRNO.privilegeRequired
        if (!isForbidden && !UNSUPPORTED.includes(serverErrno(error))) throw error
        for (const each of isForbidden ? spellings : [text]) this.#unavailable.add(each)
      }
    }
    return null
  }
}

function checkEngine(otherEngine = ''): string | null {
  const [table, engine = ''] = otherEngine.split(' ')
  return table
    ? `stores ${table} with the engine ${engine}, which can lose leases in a crash; ` +
        `run: ALTER TABLE ${table} ENGINE = InnoDB`
    : null
}

/** Returns why this server may not be the only one that writes the tables. */
function checkTopology(server: Classification, isReplica: boolean): string | null {
  if (server.cluster)
    return (
      `${server.cluster}, whose nodes share neither row locks nor a clock; ` +
      'use a server with one primary, or a quorum of three'
    )
  const readOnly = server.readOnly ?? server.readOnlyTransactions
  if (readOnly) return `is read-only (${readOnly}) and may be a replica; connect to the primary`
  if (isReplica)
    return `is a replica (SHOW REPLICA STATUS), so its primary could grant the same keys; ${REPLICA_ADVICE}`
  return null
}
