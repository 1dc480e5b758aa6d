/** What the table store reads of session locks. A server without named locks cannot have any. */

import type { SessionLockQueries } from '../../sql-table/dialect.js'
import { ERRNO, serverErrno } from '../errors.js'
import { TABLE as TOKEN_TABLE } from '../keys.js'
import { HAS_SESSION_CLIENTS, seesTable } from '../lock-kinds.js'
import { isDenied, isMissingTable, type TableExecutor } from './executor.js'
import { select, selectHint } from './lock-waits.js'
import type { TableServerInspector } from './server-info.js'
import { CREATE_PRUNED, LEASES, NOW } from './statements.js'

/** Selects the highest token, unless the clock has passed it. */
const HIGHEST_TOKEN = select(`CONCAT(MAX(fence)) AS a FROM ${TOKEN_TABLE} WHERE fence >= ${NOW}`, 1)

/** `raiseFloor` makes all later tokens higher than its argument. */
export function sessionLockQueries(
  executor: TableExecutor,
  inspector: TableServerInspector,
  raiseFloor: (fence: bigint) => Promise<void>,
): SessionLockQueries {
  return {
    async findClients() {
      if (!inspector.hasNamedLocks) return 'none'
      const [[found] = []] = await executor.select(
        select(`IF(${seesTable(LEASES)}, 'lease-table', IF(${HAS_SESSION_CLIENTS}, 'sessions', 'none')) AS a`, 1),
      )
      return found as Awaited<ReturnType<SessionLockQueries['findClients']>>
    },

    // Only the error tells a table that is missing from one that is hidden.
    async findTokenTable() {
      if (!inspector.hasNamedLocks) return 'absent'
      try {
        await executor.select(selectHint(`1 AS a FROM ${TOKEN_TABLE} LIMIT 0`))
        return 'present'
      } catch (error) {
        if (isMissingTable(error)) return 'absent'
        if (isDenied(error)) return 'hidden'
        throw error
      }
    },

    createCounterTable: () => executor.createTables([CREATE_PRUNED]),

    // Both kinds follow the same clock, so this matters only if a floor has put the tokens ahead of it.
    async continueTokens() {
      const [[highest = ''] = []] = await executor.select(HIGHEST_TOKEN).catch((error: unknown) => {
        if (isMissingTable(error) || isDenied(error) || serverErrno(error) === ERRNO.unknownColumn) return []
        throw error
      })
      if (/^\d+$/.test(highest)) await raiseFloor(BigInt(highest))
    },
  }
}
