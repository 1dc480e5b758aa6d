import { after } from 'node:test'
import pg from 'pg'
import { postgresServer } from '../support/servers/postgres.js'
import { sqlGuardChecks } from './guard-checks.js'
import { storeChecks } from './store-checks.js'

const server = await postgresServer()
const pool = new pg.Pool({ connectionString: server.url() }).on('error', () => {})
after(() => pool.end().finally(() => server.end()))

storeChecks(async (version) =>
  (await version.load('./postgres')).postgresStore(() => server.client(), { trustRestart: true }),
)

sqlGuardChecks({
  dialect: 'postgres',
  async sql(...statements) {
    let column: string[] = []
    for (const text of statements) column = (await pool.query({ text, rowMode: 'array' })).rows.map(([value]) => value)
    return column
  },
  run: ({ sql, params }) => pool.query(sql, [...params]),
  guarded: ({ postgresGuard }, lease, statement) =>
    postgresGuard(pool).write(lease, (client) => client.query(statement)),
})
