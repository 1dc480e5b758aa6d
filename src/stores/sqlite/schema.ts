/** The stored format, which different releases share. An incompatible change needs a new schema version. */
import { StoreUnsafeError } from '../../errors.js'
import { markPermanent } from '../../util/permanent-error.js'
import type { Connection } from './driver.js'

export const SCHEMA_VERSION = 1

/** See docs/internals/stores/sqlite.md for the meaning of each column. */
const TABLES: Record<string, { columns: string; constraint: string }> = {
  holdfast_meta: {
    columns:
      'id INTEGER PRIMARY KEY CHECK (id = 1), schema INTEGER NOT NULL, file_id TEXT NOT NULL, fence INTEGER NOT NULL',
    constraint: 'STRICT',
  },
  holdfast_leases: {
    columns:
      'namespace TEXT NOT NULL, name TEXT NOT NULL, owner TEXT, fence INTEGER NOT NULL, ' +
      'renewals INTEGER NOT NULL, state TEXT NOT NULL, ' +
      'label TEXT, clock TEXT NOT NULL, expires REAL NOT NULL, term REAL NOT NULL, granted REAL NOT NULL, ' +
      'life TEXT, PRIMARY KEY (namespace, name)',
    constraint: 'STRICT, WITHOUT ROWID',
  },
  holdfast_sightings: {
    columns:
      'namespace TEXT NOT NULL, name TEXT NOT NULL, observer TEXT NOT NULL, fence INTEGER NOT NULL, ' +
      'renewals INTEGER NOT NULL, ' +
      'since REAL NOT NULL, PRIMARY KEY (namespace, name, observer)',
    constraint: 'STRICT, WITHOUT ROWID',
  },
}

/** This table is optional, so it is not part of the schema version. Releases without records ignore it. */
export const CREATE_RECORDS = [
  'CREATE TABLE holdfast_records (namespace TEXT NOT NULL, name TEXT NOT NULL, wall_expires REAL NOT NULL, ' +
    'clock TEXT NOT NULL, expires REAL NOT NULL, value TEXT NOT NULL, PRIMARY KEY (namespace, name)) STRICT',
  'CREATE INDEX holdfast_records_expiry ON holdfast_records (wall_expires)',
]

export const TABLE_NAMES: readonly string[] = [...Object.keys(TABLES), 'holdfast_records']

/** `fresh`: no tables. `foreign`: only another application's tables. `ready`: the store's tables exist. */
export type Contents = 'fresh' | 'foreign' | 'ready'

/** Classifies the file. Throws if it has tables with the store's names but an unsupported layout. */
export function inspectContents(connection: Connection, path: string): Contents {
  const objects = connection.prepare('SELECT type, name FROM sqlite_schema').all() as { type: string; name: string }[]
  const storeTables = objects.filter(({ name }) => Object.hasOwn(TABLES, name))
  if (storeTables.length === 0) return objects.length === 0 ? 'fresh' : 'foreign'
  const meta = storeTables.some(({ name }) => name === 'holdfast_meta') ? readSchema(connection) : undefined
  if (typeof meta === 'number' && meta > SCHEMA_VERSION) throw newerSchemaError(path, meta)
  const isValid =
    meta === SCHEMA_VERSION &&
    storeTables.length === Object.keys(TABLES).length &&
    storeTables.every(({ name }) => hasColumns(connection, name))
  if (!isValid) {
    throw markPermanent(
      new StoreUnsafeError(`${path} has holdfast_* tables with an unexpected layout; choose another file`),
    )
  }
  return 'ready'
}

export const newerSchemaError = (path: string, found: number): StoreUnsafeError =>
  markPermanent(
    new StoreUnsafeError(
      `${path} has schema ${found}, written by a newer release of holdfast; ` +
        `this release supports schema ${SCHEMA_VERSION}, so upgrade holdfast`,
    ),
  )

function readSchema(connection: Connection): unknown {
  try {
    const row = connection.prepare('SELECT schema FROM holdfast_meta WHERE id = 1').get() as
      | { schema: unknown }
      | undefined
    return row?.schema
  } catch (error) {
    // Another application's table has the same name.
    if (/no such column/.test(String(error))) return undefined
    throw error
  }
}

function hasColumns(connection: Connection, table: string): boolean {
  const found = connection.prepare(`SELECT name FROM pragma_table_info('${table}')`).all() as { name: string }[]
  const names = new Set(found.map(({ name }) => name))
  const expected = (TABLES[table]?.columns ?? '').replace(/, PRIMARY KEY \(.*$/, '')
  return expected.split(', ').every((column) => names.has(column.split(' ')[0] ?? ''))
}

/** Creates the store's tables. Must be called in a write transaction. */
export function createTables(connection: Connection, fileId: string): void {
  for (const [name, { columns, constraint }] of Object.entries(TABLES)) {
    connection.exec(`CREATE TABLE ${name} (${columns}) ${constraint}`)
  }
  connection
    .prepare('INSERT INTO holdfast_meta (id, schema, file_id, fence) VALUES (1, ?, ?, 0)')
    .run(SCHEMA_VERSION, fileId)
}
