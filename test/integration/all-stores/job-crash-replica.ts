/** An application with a job that never ends, a healthy job, and a steady load of locks. */
import { setTimeout as sleep } from 'node:timers/promises'
import { Registry } from 'prom-client'
import { connect } from '../../../src/connect/index.js'
import { prometheus } from '../../../src/integrations/metrics/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'

const [url, cron, ttlMs] = process.argv.slice(2)
// The default TTL keeps the healthy job from losing its lease on a busy machine.
const leases = await connect(url)
const registry = new Registry()
prometheus(leases, registry)

schedule(leases, 'invoices', { cron, timeZone: 'UTC', ttlMs: Number(ttlMs) }, () => {
  console.log('working')
  return new Promise(() => {})
})
schedule(leases, 'healthy', { cron, timeZone: 'UTC' }, () => {})

for (;;) {
  await leases.run(`customer ${process.pid}`, () => sleep(300)).then(() => console.log('served'), console.error)
  const { values } = await registry.getSingleMetric('holdfast_job_last_run_failed').get()
  console.log(`last run failed: ${values.find(({ labels }) => labels.key === 'invoices')?.value}`)
}
