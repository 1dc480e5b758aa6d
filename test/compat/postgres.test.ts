import { writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { after, describe } from 'node:test'
import pg from 'pg'
import { IS_SAMPLE } from '../support/host/sample.js'
import { postgresServer } from '../support/servers/postgres.js'
import { sqlGuardChecks } from './guard-checks.js'
import type { OpenStore } from './pair.js'
import { promotionChecks } from './promotion-checks.js'
import { storeChecks } from './store-checks.js'
import { tableChecks } from './table-checks.js'
import { current } from './versions.js'

const server = await postgresServer()
const pools = new Map<string, pg.Pool>()

function poolFor(database: string, user = server.config.user): pg.Pool {
  const id = `${user}@${database}`
  const found = pools.get(id) ?? new pg.Pool({ ...server.config, database, user }).on('error', () => {})
  pools.set(id, found)
  return found
}

const pool = poolFor(server.config.database)
after(() => Promise.all([...pools.values()].map((each) => each.end())).finally(() => server.end()))

const databases = new Set<string>()

async function createDatabase(name: string): Promise<string> {
  if (!databases.has(name)) await pool.query(`create database ${name}`)
  databases.add(name)
  return name
}

const urlOf = (database: string, port = server.port) =>
  `postgres://postgres@127.0.0.1:${port}/${database}?trust-restart=yes`

async function promote(): Promise<void> {
  await server.stopNow()
  writeFileSync(join(server.data, 'standby.signal'), '')
  await server.start()
  await server.promote()
}

const openSession: OpenStore = async (version, site) => {
  const database = await createDatabase(`session_${site}`)
  const config = { database, pipeline: version === current }
  return (await version.load('./postgres')).postgresStore(() => server.client(config), { trustRestart: true })
}

describe('advisory locks', () =>
  storeChecks(openSession, { url: (site) => `${urlOf(`session_${site}`)}&locks=session` }))

describe('the table store', () => {
  const options = { trustRestart: true }
  tableChecks({
    port: server.port,
    url: (site, port) => `${urlOf(site, port)}&locks=table`,
    open: async (version, site) =>
      (await version.load('./postgres')).postgresTableStore(poolFor(await createDatabase(site)), options),
    async openRestricted(site) {
      await poolFor(site).query(`create role ${site} login; grant usage on schema holdfast to ${site};
        grant select, insert, update, delete on all tables in schema holdfast to ${site}`)
      return (await current.load('./postgres')).postgresTableStore(poolFor(site, site), options)
    },
    promote,
    countRows: async (site, name) =>
      (await poolFor(site).query('select from holdfast.leases where name = $1', [Buffer.from(name)])).rows.length,
  })
})

// Preparing changes how statements are sent, and not what they store.
if (!IS_SAMPLE)
  describe('the table store with prepared statements', () =>
    storeChecks(
      async (version, site) => {
        const options = {
          trustRestart: true,
          schema: `prepared_${site}`,
          ...(version === current && { prepare: true }),
        }
        return (await version.load('./postgres')).postgresTableStore(pool, options)
      },
      { since: '0.2.0' },
    ))

describe('advisory locks on a promoted server', () => promotionChecks(openSession, promote))

sqlGuardChecks({
  dialect: 'postgres',
  async sql(...statements) {
    let column: string[] = []
    for (const text of statements) column = (await pool.query({ text, rowMode: 'array' })).rows.map(([value]) => value)
    return column
  },
  run: ({ sql, params }) => pool.query(sql, [...params]),
  async transaction(work) {
    const client = await pool.connect()
    await client.query('BEGIN')
    await work(({ sql, params }) => client.query(sql, params)).finally(() =>
      client.query('COMMIT').then(() => client.release()),
    )
  },
  guarded: ({ postgresGuard }, lease, statement) =>
    postgresGuard(pool).write(lease, (client) => client.query(statement)),
  once: ({ postgresGuard }, lease, id, statement, options) =>
    postgresGuard(pool, options).once(lease, id, (client) => client.query(statement)),
})
