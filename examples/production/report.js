/** A nightly job with retries and an alert. Every replica schedules it, and one runs it. */
import { schedule } from 'holdfast/cron'
import { postgresGuard } from 'holdfast/fencing'
import { leases, logger, pool, setting } from './services.js'

const alertUrl = new URL(setting('ALERT_URL'))
const guard = postgresGuard(pool)

export function scheduleReport() {
  const options = {
    cron: process.env.REPORT_CRON || '30 2 * * *',
    timeZone: 'Europe/Berlin',
    retries: 3,
    maxHoldMs: 600_000,
    recordErrors: true,
    onError: (error, { plannedAt, attempt }) => logger.error({ err: error, plannedAt, attempt }, 'the report failed'),
    onAlert: sendAlert,
  }
  return schedule(leases, 'report', options, writeReport)
}

/** The input depends only on the planned time. If the row has been committed, a retry or a rerun skips the callback. */
async function writeReport(lease, run) {
  const { plannedAt, attempt } = run
  const { ran } = await guard.once(lease, run, async (client) => {
    const { rows } = await client.query(
      "SELECT count(*) FROM orders WHERE confirmed_at < $1 AND confirmed_at >= $1::timestamptz - interval '1 day'",
      [plannedAt],
    )
    await client.query('INSERT INTO reports VALUES ($1, $2)', [plannedAt, rows[0].count])
  })
  logger.info({ attempt, plannedAt }, ran ? 'wrote the report' : 'found the report written')
}

/** If this throws, holdfast delivers the alert again. The shutdown waits for it, so it has a timeout. */
async function sendAlert({ key, outcome, plannedAt, count, unconfirmed }) {
  const response = await fetch(alertUrl, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify({ key, outcome, plannedAt, count, unconfirmed }),
    signal: AbortSignal.timeout(5_000),
  })
  await response.body?.cancel()
  if (!response.ok) throw new Error(`the alert was refused with status ${response.status}`)
}
