/** Passes a held key to the next caller of this store with one write, instead of a release and a grant. */

import { StoreError } from '../../../errors.js'
import type { ClaimRef } from '../../../store.js'
import type { TableClaim, TableGrant } from '../../sql-table/dialect.js'
import { reservedRefusal, turnIdsOf } from './grant-batch.js'
import type { LeaseTable } from './lease-table.js'
import { isNewLongestWait, waitLeftMs, withFloor } from './promotions.js'
import * as sql from './statements.js'

/** See `TableDialect.handOver`. */
export async function handOver(table: LeaseTable, ref: ClaimRef, claim: TableClaim): Promise<TableGrant | null> {
  const { executor, shared } = table
  // Without a row count, a later change to the row would hide whether the old lease was still held.
  if (!executor.canCount) return null
  // The read would only delay the release for which another store is waiting.
  if (reservedRefusal(claim, shared.lastPoll.rows ?? new Map())) return null
  const id = sql.idOf(ref.key)
  const rows = await table.readForGrant([id, ...turnIdsOf(claim)])
  const [row, promotions] = [rows.get(id), table.promotionsIn(rows)]
  if (!row?.holding || row.owner !== sql.ownerHash(ref.owner) || promotions === undefined) return null
  const waitMs = shared.waitOf(claim)
  if (waitLeftMs(waitMs, promotions) > 0 || isNewLongestWait(waitMs, promotions)) return null
  if (shared.database?.check(row.database)) return null
  const refusal = reservedRefusal(claim, rows)
  if (refusal) return (await table.releaseAll([{ ...ref, id, keepMs: 0 }])) ? refusal : null
  const [seen, version] = [{ ...withFloor(claim, promotions), id, row }, table.newVersion()]
  // Any server that has this version of the row can hand it over, because no lost lease can have followed it.
  const { count } = promotions
  const reply = await executor.write(sql.grant([seen], version, shared.isDedicated, { count }, 'held'))
  if (reply.affectedRows === 0) return null
  const fence =
    shared.isDedicated && reply.insertId ? sql.grantedFence(seen, reply.insertId) : await fenceOf(table, id, version)
  shared.promotionWatch.onGrant(claim.key, fence, rows.get(sql.PRIMARY_ID), promotions)
  return { kind: 'granted', fence }
}

/** Reads the token of a grant that has written `version`. */
async function fenceOf(table: LeaseTable, id: string, version: string): Promise<bigint> {
  // A lock wait must not reach the caller, who would conclude that nothing was written.
  const [written] = await table.read(sql.readCommitted([id])).catch(() => [])
  if (written?.version === version) return written.fence
  throw new StoreError(`${table.executor.location}: a grant could not be confirmed`, 'unknown')
}
