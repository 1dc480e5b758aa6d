/** What the table store reads of session locks. */

import type { SessionLockQueries } from '../../sql-table/dialect.js'
import { HAS_LEASE_TABLE, HAS_SESSION_CLIENTS, HAS_TOKEN_TABLE } from '../lock-kinds.js'
import type { TableExecutor } from './executor.js'
import type { ServerInspector } from './server-info.js'
import type { tableStatements } from './statements.js'
import { isTableMissing, type Tables } from './tables.js'

export function sessionLockQueries(
  executor: TableExecutor,
  tables: Tables,
  inspector: ServerInspector,
  sql: ReturnType<typeof tableStatements>,
): SessionLockQueries {
  const select = <T extends unknown[]>(...columns: string[]) =>
    executor.one<T>(`select json_build_array(${columns.join(', ')})::text as result`, [tables.schema])
  return {
    async findClients() {
      const [hasLeaseTable, hasSessions] = await select<boolean[]>(
        HAS_LEASE_TABLE,
        inspector.canSearch ? HAS_SESSION_CLIENTS : 'false',
      )
      return hasLeaseTable ? 'lease-table' : hasSessions ? 'sessions' : 'none'
    },

    findTokenTable: async () => ((await select<boolean[]>(HAS_TOKEN_TABLE))[0] ? 'present' : 'absent'),

    createCounterTable: () => tables.create('lease_fences'),

    // This is one statement, because the first grant of every process waits for it, and has no longer timeout for that.
    async continueTokens() {
      const toClock = inspector.hasTimeline ? sql.raiseToSessionClock : sql.raiseToSessionClockWithoutTimeline
      const [raised] = await tables
        .runOrCreate<[xid: string]>(inspector.mayReadTokenTable ? sql.raiseToSessionTokens : toClock, [0])
        // The token table may have been dropped since the check of the server.
        .catch((error: unknown) => (isTableMissing(error) ? [] : Promise.reject(error)))
      if (raised) await executor.confirm(raised[0])
    },
  }
}
