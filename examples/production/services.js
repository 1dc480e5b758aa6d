/** What the whole process shares: the logger, the connection pool and one `Leases` object. */
import { createLeases } from 'holdfast'
import { prometheus } from 'holdfast/metrics'
import { openTelemetry } from 'holdfast/opentelemetry'
import { postgresTableStore } from 'holdfast/postgres'
import pg from 'pg'
import pino from 'pino'
import { register } from 'prom-client'

export function setting(name) {
  if (!process.env[name]) throw new Error(`set the environment variable ${name}`)
  return process.env[name]
}

export const logger = pino()

export const pool = new pg.Pool({
  connectionString: setting('DATABASE_URL'),
  connectionTimeoutMillis: 5_000,
  query_timeout: 30_000,
})
// Without a listener, a restart of PostgreSQL would end the process.
pool.on('error', ({ message }) => logger.warn(`lost an idle connection: ${message}`))

export const leases = createLeases(postgresTableStore(pool), {
  onWarning: ({ code, message }) => logger.warn({ code }, message),
})
prometheus(leases, register)
openTelemetry(leases) // Does nothing until an OpenTelemetry SDK is registered.
