/** A nightly job with retries and an alert. Every replica schedules it, and one runs it. */
import { schedule } from 'holdfast/cron'
import { leases, logger, pool, setting } from './services.js'

const alertUrl = new URL(setting('ALERT_URL'))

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

/** The input depends only on the planned time, and a second attempt replaces the first one's row. */
async function writeReport(lease, { plannedAt, attempt }) {
  const { rows } = await pool.query(
    "SELECT count(*) FROM orders WHERE confirmed_at < $1 AND confirmed_at >= $1::timestamptz - interval '1 day'",
    [plannedAt],
  )
  lease.assertHeld()
  await pool.query('INSERT INTO reports VALUES ($1, $2) ON CONFLICT (planned_at) DO UPDATE SET orders = $2', [
    plannedAt,
    rows[0].count,
  ])
  logger.info({ attempt, plannedAt }, 'wrote the report')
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
