import { AsyncLocalStorage } from 'node:async_hooks'
import { type FenceTable, qualifiedName } from '../fence-table.js'
import type { Marker } from './marker.js'

/** The marker of an item of `each()`. */
export interface ItemMarker {
  readonly table: FenceTable
  readonly name: string
  /**
   * Set once the item's function has inserted this marker through `join().once()`. If that transaction is rolled back,
   * a `commit()` without a callback must fail, or it would record the item as done without its work.
   */
  isJoined?: true
}

export const currentItem = /* @__PURE__ */ new AsyncLocalStorage<ItemMarker>()

export const isSameTable = (a: FenceTable, b: FenceTable): boolean =>
  a.pool === b.pool && qualifiedName(a.dialect, a.tableName) === qualifiedName(b.dialect, b.tableName)

/**
 * Notes that a joined `once()` has inserted the marker of the current item of `each()`, if it is that marker. The
 * tables are compared too, because a marker in another database or table can have the same name.
 */
export function noteJoinedMarker({ table, row }: Marker): void {
  const item = currentItem.getStore()
  if (item?.name === row.resource && isSameTable(item.table, table)) item.isJoined = true
}
