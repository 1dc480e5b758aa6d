/**
 * One and the same thing, a list of updates that is read, added to and written back, kept in every place that has a guard: as an application
 * would use it, and without the guard.
 */
import { readFile, rename, writeFile } from 'node:fs/promises'
import { join } from 'node:path'
import Database from 'better-sqlite3'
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

/** Where everything is, as plain data. */
export interface Places {
  readonly folder: string
  readonly postgres: string
  readonly mysql: { readonly host: string; readonly port: number; readonly user: string; readonly database: string }
  readonly redis: string
  readonly s3: string
  readonly http: string
}

export interface Resource {
  advance(lease: Lease): unknown
  /** What was written last. */
  read(): Promise<string>
  write(lease: Lease, value: string): Promise<unknown>
  /** As those do who have never heard of fences. */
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

type Open = (places: Places, name: string) => Promise<Resource>

export const EMPTY = '[]'

/** The statements of one database: `?` for each param. */
interface Sql {
  readonly dialect: SqlDialect
  query(text: string, params?: readonly unknown[]): Promise<readonly Record<string, unknown>[]>
  readonly run: Run
  end(): unknown
}

/** Drivers are loaded by who needs them: each worker has one. */
const postgresSql = async (places: Places) => {
  const { default: pg } = await import('pg')
  const pool = new pg.Pool({ connectionString: places.postgres, max: 2 })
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

const mysqlSql = async (places: Places) => {
  const { createPool } = await import('mysql2/promise')
  const pool = createPool({ ...places.mysql, connectionLimit: 2 })
  const run: Run = ({ sql, params }) => pool.execute(sql, [...params] as string[])
  const query: Sql['query'] = async (text, params = []) => {
    const [rows] = await pool.query(text, [...params])
    return Array.isArray(rows) ? (rows as Record<string, unknown>[]) : []
  }
  return { dialect: 'mysql', query, run, end: () => pool.end(), pool } as const
}

/** A file for each: whoever is stopped in the midst of a write keeps it locked, and it takes this process to wake them. */
const sqliteSql = async (places: Places, name: string) => {
  const database = new Database(join(places.folder, `${name}.db`))
  const query: Sql['query'] = async (text, params = []) => {
    const statement = database.prepare(text)
    if (statement.reader) return statement.all(...params) as Record<string, unknown>[]
    statement.run(...params)
    return []
  }
  const run: Run = ({ sql, params }) => {
    const statement = database.prepare(sql)
    return statement.reader ? statement.all(...params) : statement.run(...params)
  }
  return { dialect: 'sqlite', query, run, end: () => database.close(), database } as const
}

const table = (sql: Sql, name: string) =>
  sql.query(`CREATE TABLE IF NOT EXISTS ${name} (id INTEGER NOT NULL PRIMARY KEY, value TEXT NOT NULL)`)

/** The row of an application's own table. */
async function row(sql: Sql, name: string) {
  await table(sql, name)
  const isThere = (await sql.query(`SELECT id FROM ${name}`)).length > 0
  if (!isThere) await sql.query(`INSERT INTO ${name} (id, value) VALUES (1, '${EMPTY}')`)
  return {
    read: async () => String((await sql.query(`SELECT value FROM ${name} WHERE id = 1`))[0]?.value),
    overwrite: (value: string) => sql.query(`UPDATE ${name} SET value = ? WHERE id = 1`, [value]),
    end: () => sql.end(),
  }
}

const inRow =
  (connect: (places: Places, name: string) => Promise<Sql>): Open =>
  async (places, name) => {
    const sql = await connect(places, name)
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

/** The statements are the application's own, and the database refuses them. */
const byTrigger =
  (connect: (places: Places, name: string) => Promise<Sql>): Open =>
  async (places, name) => {
    const sql = await connect(places, name)
    const rest = await row(sql, name)
    const statement = (set: string) => `UPDATE ${name} SET ${set}lock_version = ? WHERE id = 1`
    return {
      ...rest,
      advance: ({ fence }) => sql.query(statement(''), [String(fence)]),
      write: ({ fence }, value) => sql.query(statement('value = ?, '), [value, String(fence)]),
    }
  }

/** Once, by whoever administrates: the trigger of `byTrigger`. */
export async function migrate(kind: Kind, places: Places, name: string): Promise<void> {
  const connect = { 'postgres-trigger': postgresSql, 'mysql-trigger': mysqlSql, 'sqlite-trigger': sqliteSql }[
    kind as string
  ]
  if (!connect) return
  const sql = await connect(places, name)
  await table(sql, name)
  // MySQL's are several that belong together: on one connection.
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
  async postgres(places, name) {
    const sql = await postgresSql(places)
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

  async mysql(places, name) {
    const sql = await mysqlSql(places)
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

  async sqlite(places, name) {
    const sql = await sqliteSql(places, name)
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

  async redis(places, name) {
    const { Redis } = await import('ioredis')
    const redis = new Redis(places.redis)
    const guard = redisGuard(redis, { resource: name })
    return {
      advance: (lease) => guard.advance(lease),
      read: async () => (await redis.get(name)) ?? EMPTY,
      write: (lease, value) => guard.write(lease, ['SET', name, value]),
      overwrite: (value) => redis.set(name, value),
      end: () => redis.disconnect(),
    }
  },

  async s3(places, name) {
    const { s3Client } = await import('../servers/s3.js')
    const client = s3Client(places.s3)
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

  async file(places, name) {
    const path = join(places.folder, `${name}.json`)
    const database = new Database(join(places.folder, 'fences.db'))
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

  async http(places, name) {
    const url = `${places.http}/${name}`
    const check = (response: Response) => {
      if (!response.ok) throw new Error(`${response.status}`)
      return response.text()
    }
    return {
      advance: (lease) => fencedFetch(lease)(url, { method: 'POST' }).then(check),
      read: () => fetch(url).then(check),
      write: (lease, value) => fencedFetch(lease)(url, { method: 'PUT', body: value }).then(check),
      overwrite: (value) => fetch(`${url}?unguarded`, { method: 'PUT', body: value }).then(check),
    }
  },
}

export const openResource = (kind: Kind, places: Places, name: string): Promise<Resource> =>
  RESOURCES[kind](places, name)
