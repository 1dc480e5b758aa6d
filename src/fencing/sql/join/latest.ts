/** Remembers which leases may have a joined transaction that is still open. */
import type { Claim } from '../../group.js'
import type { FenceTable } from '../fence-table.js'
import { isSameTable } from '../once/joined-markers.js'

export interface Join {
  readonly table: FenceTable
  readonly resource: string
  /** The transaction's ID on PostgreSQL. */
  readonly id: string | undefined
}

/** The latest joined call of each lease. */
const joins = new WeakMap<object, Join>()

export function noteJoin(holder: object, table: FenceTable, [claim]: readonly Claim[], id: string | undefined): void {
  if (claim) joins.set(holder, { table, resource: claim.presented.resource, id })
}

/** Returns the holder's latest joined call, if it has locked one of these tokens. */
export function joinOf(holder: object, table: FenceTable, claims: readonly Claim[]): Join | undefined {
  const join = joins.get(holder)
  if (!join || !isSameTable(join.table, table)) return undefined
  return claims.some(({ presented }) => presented.resource === join.resource) ? join : undefined
}

/**
 * Forgets the lease's joined call once another of its writes has locked the token, which proves that the joined
 * transaction has ended. MySQL does not say who holds a lock, so `each()` could otherwise blame the joined transaction.
 */
export function forgetJoin(table: FenceTable, claims: readonly Claim[]): void {
  for (const { lease } of claims) if (joinOf(lease, table, claims)) joins.delete(lease)
}
