/** Reports whether a partition can give a key two holders, and the latest promotion, for both kinds of lease. */
import type { DataLoss, Finding } from '../../store.js'
import { UNBOUNDED_OVERLAP } from '../sql-session/remedies.js'
import { codeOf, SQLSTATE } from './errors.js'
import { HAS_SYNCHRONOUS_STANDBY } from './replication.js'
import type { StatementRunner } from './table/tables.js'

/** Every role sees the process IDs of the WAL senders. Those that serve logical replication have no standby. */
const STANDBYS = `select json_build_array(${HAS_SYNCHRONOUS_STANDBY}, (
  select count(*) from pg_stat_replication r
  where not exists(select from pg_replication_slots where active_pid = r.pid and slot_type = 'logical')
))::text as result`
const HIDDEN = [SQLSTATE.insufficientPrivilege, SQLSTATE.undefinedTable, SQLSTATE.featureNotSupported]

/** `statement` selects the server's time and the recorded one, in ms, or no row if there has been no promotion. */
export async function findPromotion(runner: StatementRunner, statement: string): Promise<DataLoss | undefined> {
  const [row] = await runner.run<[nowMs: number, atMs: number | null]>(statement)
  return row && { cause: 'promotion', ...(row[1] !== null && { agoMs: Math.max(0, row[0] - row[1]) }) }
}

export async function failoverFindings(runner: StatementRunner, location: string): Promise<Finding[]> {
  const finding = (level: Finding['level'], text: string) => [{ level, message: `${location}: ${text}` }]
  const [row] = await runner.run<[isSynchronous: boolean, standbys: number]>(STANDBYS).catch((error: unknown) => {
    if (HIDDEN.includes(codeOf(error))) return []
    throw error
  })
  if (!row)
    return finding(
      'info',
      `cannot check for standbys. If one is promoted and synchronous_standby_names is not set, ${UNBOUNDED_OVERLAP}`,
    )
  const [isSynchronous, standbys] = row
  if (!isSynchronous && standbys > 0)
    return finding(
      'warning',
      `replication is asynchronous. If a standby is promoted, ${UNBOUNDED_OVERLAP}; use a synchronous standby. ` +
        "Your application's writes then wait for it too, so follow docs/stores/failover.md#postgresql",
    )
  if (standbys > 1)
    return finding(
      'info',
      `the server has ${standbys} standbys. If one is promoted while the others still satisfy ` +
        `synchronous_standby_names, ${UNBOUNDED_OVERLAP}; a failover must detach them too, ` +
        'and promote the one that has the most WAL. See docs/stores/failover.md#promoting-a-postgresql-standby',
    )
  return []
}
