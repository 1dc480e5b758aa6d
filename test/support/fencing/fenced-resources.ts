/** Stores a list of updates in every kind of resource that has a guard, with guarded and unguarded writes. */
import { readFile, rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import {
  fencedFetch,
  fenceMigration,
  fileGuard,
  mysqlGuard,
  objectGuard,
  postgresGuard,
  type Run,
  redisGuard,
  rowGuard,
  type SqlDialect,
  s3Objects,
  sqliteGuard,
} from '../../../src/fencing/index.js'
import type { Lease } from '../../../src/index.js'
import { openDatabase } from '../sqlite/database.js'

/** The locations of the test servers and files. Passed to workers as JSON. */
export interface Endpoints {
  readonly directory: string
  readonly postgres: string
  readonly mysql: { readonly host: string; readonly port: number; readonly user: string; readonly database: string }
  readonly redis: string
  readonly s3: string
  readonly http: string
}

export interface Resource {
  advance(lease: Lease): unknown
  read(): Promise<string>
  write(lease: Lease, value: string): Promise<unknown>
  /** Writes without checking a fencing token. */
  overwrite(value: string): Promise<unknown>
  end?(): unknown
}

export const KINDS = [
  'postgres',
  'postgres-row',
  'postgres-trigger',
  'mysql',
  'mysql-row',
  'mysql-trigger',
  'sqlite',
  'sqlite-row',
  'sqlite-trigger',
  'redis',
  's3',
  'file',
  'http',
] as const
export type Kind = (typeof KINDS)[number]

type Open = (endpoints: Endpoints, name: string) => Promise<Resource>

export const EMPTY = '[]'

/** A database connection. `query` takes `?` placeholders in every dialect. */
interface Sql {
  readonly dialect: SqlDialect
  query(text: string, params?: readonly unknown[]): Promise<readonly Record<string, unknown>[]>
  readonly run: Run
  end(): unknown
}

/** Imports the driver lazily, so that a worker loads only what it uses. */
export const postgresSql = async (endpoints: Endpoints) => {
  const { default: pg } = await import('pg')
  const pool = new pg.Pool({ connectionString: endpoints.postgres, max: 2 })
  const run: Run = ({ sql, params }) => pool.query(sql, [...params])
  const query: Sql['query'] = async (text, params = []) => {
    let number = 0
    return (
      await pool.query(
        text.replaceAll('?', () => `$${++number}`),
        [...params],
      )
    ).rows
  }
  return { dialect: 'postgres', query, run, end: () => pool.end(), pool } as const
}

export const mysqlSql = async (endpoints: Endpoints) => {
  const { createPool } = await import('mysql2/promise')
  const pool = createPool({ ...endpoints.mysql, connectionLimit: 2 })
  const run: Run = ({ sql, params }) => pool.execute(sql, [...params] as string[])
  const query: Sql['query'] = async (text, params = []) => {
    const [rows] = await pool.query(text, [...params])
    return Array.isArray(rows) ? (rows as Record<string, unknown>[]) : []
  }
  return { dialect: 'mysql', query, run, end: () => pool.end(), pool } as const
}

/** Uses one file per resource, because a worker that is stopped during a write keeps its file locked. */
export const sqliteSql = async (endpoints: Endpoints, name: string) => {
  const database = openDatabase(join(endpoints.directory, `${name}.db`))
  const query: Sql['query'] = async (text, params = []) => {
    const statement = database.prepare(text)
    if (statement.columns().length > 0) return statement.all(...params) as Record<string, unknown>[]
    statement.run(...params)
    return []
  }
  const run: Run = ({ sql, params }) => {
    const statement = database.prepare(sql)
    return statement.columns().length > 0 ? statement.all(...params) : statement.run(...params)
  }
  return { dialect: 'sqlite', query, run, end: () => database.close(), database } as const
}

const table = (sql: Sql, name: string) =>
  sql.query(`CREATE TABLE IF NOT EXISTS ${name} (id INTEGER NOT NULL PRIMARY KEY, value TEXT NOT NULL)`)

/** Creates the application's table with its single row. */
async function row(sql: Sql, name: string) {
  await table(sql, name)
  const exists = (await sql.query(`SELECT id FROM ${name}`)).length > 0
  if (!exists) await sql.query(`INSERT INTO ${name} (id, value) VALUES (1, '${EMPTY}')`)
  return {
    read: async () => String((await sql.query(`SELECT value FROM ${name} WHERE id = 1`))[0]?.value),
    overwrite: (value: string) => sql.query(`UPDATE ${name} SET value = ? WHERE id = 1`, [value]),
    end: () => sql.end(),
  }
}

const inRow =
  (connect: (endpoints: Endpoints, name: string) => Promise<Sql>): Open =>
  async (endpoints, name) => {
    const sql = await connect(endpoints, name)
    const rest = await row(sql, name)
    const type = sql.dialect === 'sqlite' ? 'INTEGER' : 'BIGINT'
    // Another worker may have added it.
    await sql.query(`ALTER TABLE ${name} ADD COLUMN lock_version ${type} NOT NULL DEFAULT 0`).catch(() => {})
    const { dialect, run } = sql
    const guard = rowGuard({ dialect, run, table: name })
    return {
      ...rest,
      advance: (lease) => guard.advance(lease, { id: 1 }),
      write: (lease, value) => guard.update(lease, { id: 1 }, { value }),
    }
  }

/** Writes with plain SQL and relies on the trigger to reject stale tokens. */
const byTrigger =
  (connect: (endpoints: Endpoints, name: string) => Promise<Sql>): Open =>
  async (endpoints, name) => {
    const sql = await connect(endpoints, name)
    const rest = await row(sql, name)
    const statement = (set: string) => `UPDATE ${name} SET ${set}lock_version = ? WHERE id = 1`
    return {
      ...rest,
      advance: ({ fence, readFence }) =>
        readFence
          ? sql.query(`${statement('')} AND lock_version < ?`, [String(readFence), String(readFence)])
          : sql.query(statement(''), [String(fence)]),
      write: ({ fence }, value) => sql.query(statement('value = ?, '), [value, String(fence)]),
    }
  }

/** Installs the triggers, if this kind of resource uses them. */
export async function migrate(kind: Kind, endpoints: Endpoints, name: string): Promise<void> {
  const connect = { 'postgres-trigger': postgresSql, 'mysql-trigger': mysqlSql, 'sqlite-trigger': sqliteSql }[
    kind as string
  ]
  if (!connect) return
  const sql = await connect(endpoints, name)
  await table(sql, name)
  // MySQL's statements use session variables, so they need a single connection.
  const { dialect } = sql
  const { up } = fenceMigration({ dialect, table: name })
  if (sql.dialect !== 'mysql') for (const statement of up) await sql.query(statement)
  else {
    const connection = await sql.pool.getConnection()
    for (const statement of up) await connection.query(statement)
    connection.release()
  }
  await sql.end()
}

const RESOURCES: Record<Kind, Open> = {
  async postgres(endpoints, name) {
    const sql = await postgresSql(endpoints)
    const rest = await row(sql, name)
    const guard = postgresGuard(sql.pool, { resource: name })
    return {
      ...rest,
      advance: (lease) => guard.advance(lease),
      write: (lease, value) =>
        guard.write(lease, (client) => client.query(`UPDATE ${name} SET value = $1 WHERE id = 1`, [value])),
    }
  },
  'postgres-row': inRow(postgresSql),
  'postgres-trigger': byTrigger(postgresSql),

  async mysql(endpoints, name) {
    const sql = await mysqlSql(endpoints)
    const rest = await row(sql, name)
    const guard = mysqlGuard(sql.pool, { resource: name })
    return {
      ...rest,
      advance: (lease) => guard.advance(lease),
      write: (lease, value) =>
        guard.write(lease, (connection) => connection.query(`UPDATE ${name} SET value = ? WHERE id = 1`, [value])),
    }
  },
  'mysql-row': inRow(mysqlSql),
  'mysql-trigger': byTrigger(mysqlSql),

  async sqlite(endpoints, name) {
    const sql = await sqliteSql(endpoints, name)
    const rest = await row(sql, name)
    const guard = sqliteGuard(sql.database, { resource: name })
    const update = sql.database.prepare(`UPDATE ${name} SET value = ? WHERE id = 1`)
    return {
      ...rest,
      advance: (lease) => guard.advance(lease),
      write: async (lease, value) => guard.write(lease, () => update.run(value)),
    }
  },
  'sqlite-row': inRow(sqliteSql),
  'sqlite-trigger': byTrigger(sqliteSql),

  async redis(endpoints, name) {
    const { Redis } = await import('ioredis')
    const redis = new Redis(endpoints.redis)
    const guard = redisGuard(redis, { resource: name })
    return {
      advance: (lease) => guard.advance(lease),
      read: async () => (await redis.get(name)) ?? EMPTY,
      write: (lease, value) => guard.write(lease, ['SET', name, value]),
      overwrite: (value) => redis.set(name, value),
      end: () => redis.disconnect(),
    }
  },

  async s3(endpoints, name) {
    const { s3Client } = await import('../servers/s3.js')
    const client = s3Client(endpoints.s3)
    const guard = objectGuard(s3Objects(client, 'bucket'), name)
    const plain = { Bucket: 'bucket', Key: `${name}-plain` }
    const readPlain = async () => {
      const { Body } = await client.getObject(plain)
      return Body?.transformToByteArray() ?? null
    }
    return {
      advance: (lease) => guard.advance(lease),
      async read() {
        const body = (await guard.read()) ?? (await readPlain().catch(() => null))
        return body ? Buffer.from(body).toString() : EMPTY
      },
      write: (lease, value) => guard.write(lease, value),
      overwrite: (value) => client.putObject({ ...plain, Body: value }),
      end: () => client.destroy(),
    }
  },

  async file(endpoints, name) {
    const path = join(endpoints.directory, `${name}.json`)
    const database = openDatabase(join(endpoints.directory, 'fences.db'))
    const guard = fileGuard(database, path)
    return {
      advance: (lease) => guard.advance(lease),
      read: () => readFile(path, 'utf8').catch(() => EMPTY),
      write: (lease, value) => guard.write(lease, value),
      async overwrite(value) {
        await writeFile(`${path}.${process.pid}`, value)
        await rename(`${path}.${process.pid}`, path)
      },
      end: () => database.close(),
    }
  },

  async http(endpoints, name) {
    const url = `${endpoints.http}/${name}`
    const check = (response: Response) => {
      if (!response.ok) throw new Error(`${response.status}`)
      return response.text()
    }
    return {
      advance: (lease) => fencedFetch(lease)(url, { method: lease.readFence ? 'GET' : 'POST' }).then(check),
      read: () => fetch(url).then(check),
      write: (lease, value) => fencedFetch(lease)(url, { method: 'PUT', body: value }).then(check),
      overwrite: (value) => fetch(`${url}?unguarded`, { method: 'PUT', body: value }).then(check),
    }
  },
}

export const openResource = (kind: Kind, endpoints: Endpoints, name: string): Promise<Resource> =>
  RESOURCES[kind](endpoints, name)
