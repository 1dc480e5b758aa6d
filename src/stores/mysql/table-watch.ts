import { TableWatch, type WatchedTable } from '../../util/table-watch.js'
import { RECORDS } from './setup.js'
import { isMissingTable } from './table/executor.js'

/** Watches the record table and the given ones. */
export const watchTables = (tables: Readonly<Record<string, WatchedTable['contents']>>): TableWatch =>
  new TableWatch(
    Object.entries({ ...tables, [RECORDS]: 'records' } as const).map(([name, contents]) => ({
      sql: name,
      name,
      contents,
    })),
    isMissingTable,
  )
