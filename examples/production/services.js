/** What the whole process shares: the logger, the database and the leases. */
import { connect } from 'holdfast/connect'
import { kyselyTransactions, postgresGuard } from 'holdfast/fencing'
import { prometheus } from 'holdfast/metrics'
import { openTelemetry } from 'holdfast/opentelemetry'
import { Kysely, PostgresDialect } from 'kysely'
import pg from 'pg'
import pino from 'pino'
import { register } from 'prom-client'

export function setting(name) {
  if (process.env[name]) return process.env[name]
  throw new Error(`set the environment variable ${name}`)
}

export const logger = pino()

export const pool = new pg.Pool({
  connectionString: setting('DATABASE_URL'),
  connectionTimeoutMillis: 5_000,
  query_timeout: 30_000,
})
// Without a listener, a restart of PostgreSQL would end the process.
pool.on('error', ({ message }) => logger.warn(`lost a connection: ${message}`))

export const db = new Kysely({ dialect: new PostgresDialect({ pool }) })
export const guard = postgresGuard(kyselyTransactions(db, pool))

export const leases = await connect(setting('DATABASE_URL'), {
  onWarning: ({ code, message }) => logger.warn({ code }, message),
})

prometheus(leases, register)
openTelemetry(leases) // Does nothing until an OpenTelemetry SDK is registered.
