import { TableWatch, type WatchedTable } from '../../util/table-watch.js'
import { quoteSchema } from './schema.js'
import { isTableMissing } from './table/tables.js'

/** Watches the record table and the given ones. */
export const watchTables = (schema: string, tables: Readonly<Record<string, WatchedTable['contents']>>): TableWatch =>
  new TableWatch(
    Object.entries({ ...tables, lease_records: 'records' } as const).map(([name, contents]) => ({
      sql: `${quoteSchema(schema)}.${name}`,
      name,
      contents,
    })),
    isTableMissing,
  )
