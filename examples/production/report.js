/** A nightly job. Every replica schedules it, and one runs it. */
import { schedule } from 'holdfast/cron'
import { guard, leases, logger, setting } from './services.js'

const alertUrl = new URL(setting('ALERT_URL'))

export function scheduleReport() {
  const options = {
    cron: process.env.REPORT_CRON || '30 2 * * *',
    timeZone: 'Europe/Berlin',
    retries: 3,
    retryDelayMs: 300_000,
    maxHoldMs: 600_000,
    recordErrors: true,
    onError: (err, { plannedAt, attempt }) =>
      logger.error({ err, plannedAt, attempt }, 'the report failed'),
    onAlert: sendAlert,
  }
  return schedule(leases, 'report', options, writeReport)
}

async function writeReport(lease, run) {
  const { plannedAt, attempt } = run
  const { ran } = await guard.once(lease, run, async (trx) => {
    const { orders } = await trx
      .selectFrom('orders')
      .select((eb) => eb.fn.countAll().as('orders'))
      .where('confirmed_at', '>=', new Date(plannedAt - 86_400_000))
      .where('confirmed_at', '<', plannedAt)
      .executeTakeFirstOrThrow()
    await trx
      .insertInto('reports')
      .values({ planned_at: plannedAt, orders })
      .execute()
  })
  const message = ran ? 'wrote the report' : 'found the report written'
  logger.info({ attempt, plannedAt }, message)
}

async function sendAlert({ key, outcome, plannedAt, count, unconfirmed }) {
  const response = await fetch(alertUrl, {
    method: 'POST',
    headers: { 'Content-Type': 'application/json' },
    body: JSON.stringify({ key, outcome, plannedAt, count, unconfirmed }),
    signal: AbortSignal.timeout(5_000), // The shutdown waits for this call.
  })
  await response.body?.cancel()
  // If this function throws, holdfast delivers the alert again.
  if (!response.ok) throw new Error(`alert refused: ${response.status}`)
}
