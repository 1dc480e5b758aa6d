/** One replica of the benchmark `schedules`. It reports every second. */
import { setImmediate as nextTurn, setTimeout as sleep } from 'node:timers/promises'
import { connect } from '../../src/connect/index.js'
import { schedule } from '../../src/jobs/schedule/index.js'

export interface Progress {
  /** The CPU time until the event loop is free again. The registrations reach the store afterwards. */
  registerMs: number
  cpuMs: number
  lastStartMs: number
  alerts: number
  readonly ran: number[]
  readonly warnings: string[]
}

const WORK_MS = 1_000

const [url = '', cron = '', count] = process.argv.slice(2)
const progress: Progress = { registerMs: 0, cpuMs: 0, lastStartMs: 0, alerts: 0, ran: [], warnings: [] }
const leases = await connect(url, {
  onWarning({ code }) {
    if (!progress.warnings.includes(code)) progress.warnings.push(code)
  },
})
await leases.inspect('warm-up')
const before = process.cpuUsage()
function cpuMs(): number {
  const { user, system } = process.cpuUsage(before)
  return (user + system) / 1_000
}
// This zone has the times of UTC, and the cost of any other.
const options = { cron, timeZone: 'Africa/Abidjan', onAlert: () => progress.alerts++ }
for (let index = 0; index < Number(count); index++)
  schedule(leases, `job:${index}`, options, async (_lease, { plannedAt }) => {
    progress.lastStartMs = Date.now() - +plannedAt
    await sleep(WORK_MS)
    progress.ran.push(index)
  })
await nextTurn()
progress.registerMs = cpuMs()
process.once('disconnect', () => process.exit())
setInterval(() => process.send?.({ ...progress, cpuMs: cpuMs() }), 1_000)
