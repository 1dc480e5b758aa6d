/**
 * Counts promotions, for which MySQL has no equivalent of PostgreSQL's timeline. One row of the lease table has the
 * count and the `server_id` of the primary. A server that has replicated another's ID has been promoted since.
 */

import { MAX_PROMOTIONS } from '../../sql-table/promotions.js'
import type { TableExecutor } from './executor.js'
import * as sql from './statements.js'

/** Returns `undefined` unless the row was read from the server that it names, and that server is writable. */
export const knownPromotions = (row: sql.LeaseRow | undefined): bigint | undefined =>
  row && row.fenceFloor === row.serverId ? row.fence : undefined

/**
 * Records this server as the primary, and returns the count. Unlike an ordinary read, which a proxy may have sent to
 * a replica, these statements reach the primary. They contain its ID as a literal, so that a replica which executes
 * them again stores the same one.
 */
export async function recordPrimary(executor: TableExecutor, exists: boolean, version: string): Promise<bigint> {
  if (!exists) await executor.write(sql.insertPrimary(version))
  const [row] = (await executor.select(sql.readWithServerId([sql.PRIMARY_ID], 'FOR UPDATE'))).map(sql.parseRow)
  if (row?.serverId === undefined) return 0n
  if (row.fenceFloor === row.serverId) return row.fence
  const count = row.fenceFloor === sql.NO_SERVER || row.fence >= MAX_PROMOTIONS ? row.fence : row.fence + 1n
  // If the row has changed, another client has written the same values.
  await executor.write(sql.updatePrimary(row, count, row.serverId))
  return count
}
