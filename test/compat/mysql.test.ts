import { after } from 'node:test'
import { createConnection } from 'mysql2/promise'
import { mariadbServer } from '../support/servers/mariadb.js'
import { sqlGuardChecks } from './guard-checks.js'
import { storeChecks } from './store-checks.js'

const server = await mariadbServer()
const pool = server.pool()
after(() => pool.end().finally(() => server.end()))

storeChecks(
  async (version) =>
    (await version.load('./mysql')).mysqlStore(() => createConnection(server.config), { trustRestart: true }),
  {
    countWaiters: async () =>
      (await server.sql("SELECT id FROM information_schema.processlist WHERE state = 'User lock'")).length,
  },
)

sqlGuardChecks({
  dialect: 'mysql',
  sql: (...statements) => server.sql(...statements),
  run: ({ sql, params }) => pool.execute(sql, params as string[]),
  guarded: ({ mysqlGuard }, lease, statement) => mysqlGuard(pool).write(lease, (client) => client.query(statement)),
})
