/** What the table store reads of session locks. */

import type { SessionLockQueries } from '../../sql-table/dialect.js'
import { HAS_LEASE_TABLE, HAS_SESSION_CLIENTS, HAS_TOKEN_TABLE, MAY_READ_TOKEN_TABLE } from '../lock-kinds.js'
import type { TableExecutor } from './executor.js'
import type { ServerInspector } from './server-info.js'
import type { tableStatements } from './statements.js'
import type { Tables } from './tables.js'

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

    async continueTokens() {
      const [mayRead] = await select<[boolean | null]>(MAY_READ_TOKEN_TABLE)
      if (mayRead === null) return
      const bound = inspector.hasTimeline ? sql.sessionClock : sql.sessionClockWithoutTimeline
      const [floor] = await tables.run<string>(mayRead ? sql.highestSessionToken : bound, [0])
      if (!floor) return
      const [raised] = await tables.runOrCreate<[xid: string]>(sql.raiseCounters, [floor])
      if (raised) await executor.confirm(raised[0])
    },
  }
}
