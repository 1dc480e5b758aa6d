import { AsyncLocalStorage } from 'node:async_hooks'
import { type FenceTable, qualifiedName } from '../fence-table.js'
import type { Marker } from './marker.js'

/** The marker of an item of `each()`. */
export interface ItemMarker {
  readonly table: FenceTable
  readonly name: string
  /**
   * Set once the item has inserted this marker through `join()`, together with its work. If that transaction is rolled
   * back, a bare `commit()` must not insert the marker again.
   */
  isJoined?: true
}

export const currentItem = /* @__PURE__ */ new AsyncLocalStorage<ItemMarker>()

export const isSameTable = (a: FenceTable, b: FenceTable): boolean =>
  a.pool === b.pool && qualifiedName(a.dialect, a.tableName) === qualifiedName(b.dialect, b.tableName)

/** A marker in another database or table can have the same name, and says nothing about the item's own. */
export function noteJoinedMarker({ table, row }: Marker): void {
  const item = currentItem.getStore()
  if (item?.name === row.resource && isSameTable(item.table, table)) item.isJoined = true
}
