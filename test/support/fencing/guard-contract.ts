/** For each kind of guard: how a write can fail, and what the application may already have where the token is kept. */
import { join } from 'node:path'
import { Redis } from 'ioredis'
import {
  type Fenced,
  fencedFetch,
  fenceMigration,
  fileGuard,
  httpGuard,
  mysqlGuard,
  objectGuard,
  postgresGuard,
  redisGuard,
  rowGuard,
  s3Objects,
  sqliteGuard,
} from '../../../src/fencing/index.js'
import { s3Client } from '../servers/s3.js'
import { type Endpoints, type Kind, mysqlSql, postgresSql, type Resource, sqliteSql } from './fenced-resources.js'

export interface Trial {
  readonly endpoints: Endpoints
  /** An unused name, which is a valid SQL identifier. */
  readonly name: string
  readonly lease: Fenced
  after(end: () => unknown): void
}

interface FailingTrial extends Trial {
  readonly resource: Resource
  /** Runs `step` once the next holder has written. */
  later(step: () => unknown): Promise<unknown>
}

interface ExistingData {
  readonly expected: 'accepted' | 'refused'
  /** Reads the application's data, without a guard. */
  read(): unknown
  readonly calls: readonly (() => unknown)[]
}

interface Contract {
  /** Makes a write to the resource that has a valid token, but rejects. */
  fail(trial: FailingTrial): Promise<unknown>
  /** Makes a write that awaits `step` after the check of its token. Unset if a write cannot wait there. */
  writeAround?(trial: Trial, step: () => Promise<unknown>): Promise<unknown>
  /** Set if the resource gets only the token, and so cannot tell that its lease has ended. */
  readonly seesOnlyToken?: true
  readonly existing: Record<string, (trial: Trial) => Promise<ExistingData>>
}

async function open(connect, { endpoints, name, after }: Trial) {
  const sql = await connect(endpoints, name)
  after(() => sql.end())
  return sql
}

const mapValues = (object, map) => Object.fromEntries(Object.entries(object).map(([key, value]) => [key, map(value)]))

function fault(): never {
  throw new Error('the work failed')
}

const FENCE_COLUMNS = 'resource VARCHAR(99) PRIMARY KEY, scope VARCHAR(99), fence BIGINT, note TEXT'
const TABLES = {
  'a table with other columns': ['refused', 'id INTEGER, note TEXT', "1, 'mine'"],
  "a table with the guard's columns": ['accepted', FENCE_COLUMNS, "'garden', '', 2, 'mine'"],
  "a table with a row of the resource's name": ['refused', FENCE_COLUMNS, "'NAME', 'north', 2, 'mine'"],
}

/** `use` must create a guard with the options that it is given, and present the lease to it. */
const fenceTables = (connect, use): Contract['existing'] =>
  mapValues(TABLES, ([expected, columns, values]) => async (trial: Trial) => {
    const [sql, { name }] = [await open(connect, trial), trial]
    await sql.query(`CREATE TABLE ${name} (${columns})`)
    await sql.query(`INSERT INTO ${name} VALUES (${values.replace('NAME', name)})`)
    const read = () => sql.query(`SELECT * FROM ${name} WHERE note = 'mine'`)
    return { expected, read, calls: [() => use(sql, { table: name, resource: name }, trial)] }
  })

const pooled = (connect, guardOf): Contract => ({
  async fail(trial) {
    const { pool } = await open(connect, trial)
    await guardOf(pool).write(trial.lease, (client) => {
      const update = () => client.query(`UPDATE ${trial.name} SET value = 'failed'`)
      return Promise.all([update().then(fault), trial.later(update)])
    })
  },
  async writeAround(trial, step) {
    const { pool } = await open(connect, trial)
    await guardOf(pool).write(trial.lease, (client) => client.query(`UPDATE ${trial.name} SET value = 'x'`).then(step))
  },
  existing: fenceTables(connect, ({ pool }, options, { lease }) => guardOf(pool, options).advance(lease)),
})

const writeNull = ({ resource, lease }: FailingTrial) => resource.write(lease, null)

async function tableWithRow(connect, trial: Trial) {
  const sql = await open(connect, trial)
  await sql.query(`CREATE TABLE ${trial.name} (id INTEGER, lock_version INTEGER, token BIGINT NOT NULL DEFAULT 0)`)
  await sql.query(`INSERT INTO ${trial.name} (id, lock_version) VALUES (1, 3)`)
  return { ...sql, read: () => sql.query(`SELECT id, lock_version FROM ${trial.name}`) }
}

const row = (connect): Contract => ({
  fail: writeNull,
  existing: {
    async 'a counter beside the new token column'(trial) {
      const { dialect, run, read } = await tableWithRow(connect, trial)
      const guard = rowGuard({ dialect, run, table: trial.name, column: 'token' })
      return { expected: 'accepted', read, calls: [() => guard.advance(trial.lease, { id: 1 })] }
    },
  },
})

const trigger = (connect): Contract => ({
  seesOnlyToken: true,
  fail: writeNull,
  existing: {
    async "a column of the token's name"(trial) {
      const { dialect, query, read } = await tableWithRow(connect, trial)
      const { up, down } = fenceMigration({ dialect, table: trial.name })
      const apply = async (statements) => {
        for (const statement of statements) await query(statement)
      }
      return { expected: 'refused', read, calls: [() => apply(up).finally(() => apply(down))] }
    },
  },
})

/** The outcome, the command that stores the data, and the one that reads it. */
const REDIS_VALUES = {
  'a string': ['refused', ['SET', 'mine'], ['GET']],
  'a list': ['refused', ['RPUSH', 'mine'], ['LRANGE', 0, -1]],
  'a hash with other fields': ['accepted', ['HSET', 'note', 'mine'], ['HGET', 'note']],
  'a hash with a scope': ['refused', ['HSET', 'scope', 'read write'], ['HGETALL']],
  'a hash with a fence': ['refused', ['HSET', 'fence', '2'], ['HGETALL']],
  'a hash with both fields': ['refused', ['HSET', 'fence', 'oak', 'scope', ''], ['HGETALL']],
}

const redisValues = (option: string) =>
  Object.entries(REDIS_VALUES).map(([title, [expected, store, load]]) => [
    `${title}, named by ${option}`,
    async ({ endpoints, name, lease, after }: Trial) => {
      const redis = new Redis(endpoints.redis)
      after(() => redis.disconnect())
      const key = option === 'fenceKey' ? name : `holdfast:guard:{${name}}`
      const send = ([command, ...args]) => redis.call(command, key, ...args)
      await send(store)
      const guard = redisGuard(redis, { [option]: name })
      const calls = [() => guard.advance(lease), () => guard.write(lease, ['SET', `${name}:data`, 1])]
      return { expected, read: () => send(load), calls }
    },
  ])

const OBJECTS = [
  ...['{"balance":100}', '{}', '[1,2]', '7', 'null', 'true', '"text"', 'a,b', '', '{"fence":"3","object":"garden"}'],
  '{"count":1,"fence":"3","scope":"","object":null,"inherited":null,"note":"mine"}',
]

function openBucket({ endpoints, after }: Trial) {
  const client = s3Client(endpoints.s3)
  after(() => client.destroy())
  return s3Objects(client, 'bucket')
}

const existingObject =
  (expected, body: string, suffix = '') =>
  async (trial: Trial) => {
    const [objects, { name, lease }] = [openBucket(trial), trial]
    await objects.put(name + suffix, body, null)
    const calls = ['fence', 'owner'].flatMap((by) => {
      const [guard, holder] = [objectGuard(objects, name, { by }), { ...lease, owner: 'me' }]
      return [
        () => guard.advance(holder),
        () => guard.publish(holder, 'upload'),
        () => guard.write(holder, 'new'),
        guard.read,
      ]
    })
    return { expected, read: () => objects.get(name + suffix), calls }
  }

export const CONTRACT: Record<Kind, Contract> = {
  postgres: pooled(postgresSql, postgresGuard),
  'postgres-row': row(postgresSql),
  'postgres-trigger': trigger(postgresSql),
  mysql: pooled(mysqlSql, mysqlGuard),
  'mysql-row': row(mysqlSql),
  'mysql-trigger': trigger(mysqlSql),
  sqlite: {
    async fail(trial) {
      const { database } = await open(sqliteSql, trial)
      sqliteGuard(database).write(trial.lease, () => {
        database.exec(`UPDATE ${trial.name} SET value = 'failed'`)
        fault()
      })
    },
    existing: fenceTables(sqliteSql, ({ database }, options, { lease }) =>
      sqliteGuard(database, options).advance(lease),
    ),
  },
  'sqlite-row': row(sqliteSql),
  'sqlite-trigger': trigger(sqliteSql),
  redis: { fail: writeNull, existing: Object.fromEntries(['fenceKey', 'resource'].flatMap(redisValues)) },
  s3: {
    fail(trial) {
      const objects = openBucket(trial)
      const put = (name, ...rest) => (name === trial.name ? fault() : objects.put(name, ...rest))
      return objectGuard({ ...objects, put }, trial.name).write(trial.lease, 'failed')
    },
    writeAround(trial, step) {
      const objects = openBucket(trial)
      const put = (name, ...rest) => objects.put(name, ...rest).finally(() => name !== trial.name && step())
      return objectGuard({ ...objects, put }, trial.name).write(trial.lease, 'x')
    },
    existing: {
      ...Object.fromEntries(OBJECTS.map((body) => [`the object '${body}'`, existingObject('refused', body)])),
      "an object whose name begins with the guard's": existingObject('accepted', 'mine', '.csv'),
    },
  },
  file: {
    fail: writeNull,
    existing: fenceTables(sqliteSql, async ({ database }, options, { endpoints, name, lease }) => {
      const path = join(endpoints.directory, name)
      await fileGuard(database, path, options).write(lease, 'new')
    }),
  },
  http: {
    seesOnlyToken: true,
    async fail({ endpoints, name, lease }) {
      const send = fencedFetch({ ...lease, scope: 'another store' })
      if (!(await send(`${endpoints.http}/${name}`, { method: 'PUT', body: 'failed' })).ok) fault()
    },
    existing: fenceTables(sqliteSql, async ({ database }, options, { lease }) => {
      const request = { method: 'PUT', headers: { 'fencing-token': `${lease.fence}; key=${lease.key}` } }
      const guard = httpGuard(sqliteGuard(database, options), { exempt: [] })
      if (!(await guard.node(request, { writeHead() {}, end() {} }))) fault()
    }),
  },
}
