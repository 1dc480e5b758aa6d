/**
 * An entity that is an item of `each()` belongs to another entity manager than the callback's. A change to it is
 * therefore not flushed, and its marker would commit alone. This file notices such a change before the commit.
 */
import type { ItemCheck } from './adapter.js'
import type { Any } from './clients.js'

interface Snapshot {
  readonly columns: Record<string, unknown>
  /** Whether the entity had no row yet. */
  readonly isNew: boolean
}

const countsAsStored = (em: Any, entity: object): boolean =>
  Boolean(em.getUnitOfWork(false).getOriginalEntityData(entity))

const refusal = (fault: string, remedy: string): Error =>
  new TypeError(`each: ${fault}, so commit() was rolled back. ${remedy}`)

export function entityCheck(root: Any): ItemCheck<Any> {
  /**
   * Each item's columns before its function first ran. They are kept after a failed step, because a retry may make the
   * same change to the same object, which a new snapshot would not show.
   */
  const snapshots = new WeakMap<object, Snapshot>()
  return {
    note(item: Any) {
      if (!root.getMetadata().has(item?.constructor) || snapshots.has(item)) return
      snapshots.set(item, { columns: root.getComparator().prepareEntity(item), isNew: !countsAsStored(root, item) })
    },
    async assertWritten(em, item: Any) {
      const snapshot = snapshots.get(item)
      // An entity that was never persisted is only data.
      if (!snapshot || !countsAsStored(em, item)) return
      await (snapshot.isNew ? assertInserted(em, item) : assertUpdated(em, item, snapshot))
    },
    forget: (item: Any) => snapshots.delete(item),
  }
}

/** Reads the item's row in the transaction, without changing the entities of `em`. */
function reread(em: Any, item: Any, columns: readonly string[] = []): Promise<object | null> {
  const { primaryKeys, properties } = em.getMetadata().get(item.constructor)
  const key = Object.fromEntries(primaryKeys.map((name: string) => [name, item[name]]))
  const populate = columns.filter((name) => properties[name]?.lazy)
  const options = { populate, filters: false, cache: false, schema: item.__helper?.getSchema() }
  return em.fork({ keepTransactionContext: true }).findOne(item.constructor, key, options)
}

/** Throws if a new entity has no row. After its INSERT is rolled back, MikroORM still believes that it is stored. */
async function assertInserted(em: Any, item: Any): Promise<void> {
  if (await reread(em, item)) return
  throw refusal(
    'the item is a new entity whose INSERT an earlier attempt has rolled back, and MikroORM does not repeat it',
    "Create the entity inside the callback, through the callback's em",
  )
}

async function assertUpdated(em: Any, item: Any, { columns }: Snapshot): Promise<void> {
  const comparator = em.getComparator()
  const changesOf = (entity: object) =>
    comparator.diffEntities(item.constructor, columns, comparator.prepareEntity(entity))
  // A column that was not loaded at first has no value to compare with.
  const changed = Object.keys(changesOf(item)).filter((name) => columns[name] !== undefined)
  if (changed.length === 0) return
  // The callback may have written the change through a copy, or with SQL. The database can round or reformat such a
  // value, so a change counts as lost only if the row still has the old value.
  const row = await reread(em, item, changed)
  const lost = row ? changed.filter((name) => !(name in changesOf(row))) : []
  if (lost.length === 0) return
  throw refusal(
    `the item's ${lost.join(', ')} changed but was not written`,
    "Load the entity through the callback's em, and change that copy",
  )
}
