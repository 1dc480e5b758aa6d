/**
 * Counts promotions, for which MySQL has no equivalent of PostgreSQL's timeline. One row of the lease table has the
 * count and the `server_id` of the primary. A server that has replicated another's ID has been promoted since.
 */

import type { Key } from '../../../store.js'
import { optionName } from '../../../util/message-style.js'
import { StoreWarnings } from '../../../util/warnings.js'
import { MAX_PROMOTIONS, PROMOTION_US } from '../../sql-table/promotions.js'
import type { TableExecutor } from './executor.js'
import * as sql from './statements.js'

/** Ten minutes. A grant reads the server's clock before it writes, so even an ordinary token is a little ahead. */
const CLOCK_MARGIN_US = 600_000_000n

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

/** Warns once of a key whose counter is so far ahead that a promotion, which advances only the clock, misses it. */
export class PromotionWatch {
  readonly warnings = new StoreWarnings()
  readonly #location: string
  /** Only later promotions give a warning. The former primaries of earlier ones are presumably gone. */
  #countAtFirstGrant: bigint | undefined

  constructor(location: string) {
    this.#location = location
  }

  /**
   * Examines the token, because the key's row does not show a counter that pruning has moved. `primary` was read before
   * the grant, and `count` is the number of promotions that the grant used.
   */
  onGrant(key: Key, fence: bigint, primary: sql.LeaseRow | undefined, count: bigint): void {
    this.#countAtFirstGrant ??= primary?.fence ?? count
    if (!primary || count <= this.#countAtFirstGrant) return
    if (fence > BigInt(primary.readAtUs) + CLOCK_MARGIN_US + count * PROMOTION_US) this.#warn(key.name)
  }

  #warn(key: string): void {
    const floor = optionName('fenceFloor')
    this.warnings.warn(
      'HOLDFAST_FENCE_WENT_BACK',
      `${this.#location}: a replica was promoted, but that has not advanced the fencing token of ` +
        `${JSON.stringify(key)}, which ${floor} has put far ahead of the server's clock. Unless replication was ` +
        'synchronous, the former primary may have granted higher tokens, and guards then accept its holders instead ' +
        `of the current ones. Other keys may be affected too. Stop that server, and raise ${floor} above its tokens.`,
    )
  }
}
