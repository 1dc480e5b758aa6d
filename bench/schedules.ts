import { fork } from 'node:child_process'
import { once } from 'node:events'
import { loadavg } from 'node:os'
import { setTimeout as sleep } from 'node:timers/promises'
import { establishedPostgres } from '../test/support/servers/postgres.js'
import { establishedRedis } from '../test/support/servers/redis.js'
import type { Progress } from './support/schedule-worker.js'
import { formatNumber, table } from './support/table.js'

export const summary = '2,000 schedules that are due together on three replicas: [redis | postgres-table] [COUNT]'

const REPLICAS = 3
const REGISTER_GOAL_MS = 1_000
/** The time in which the replicas start and store their registrations. */
const LEAD_MS = 30_000
const RUN_LIMIT_MS = 150_000
/** A false alert would follow a run within this time. */
const ALERT_WAIT_MS = 45_000

export async function run([store = 'redis', count = '2000']: readonly string[]): Promise<void> {
  if (!/^(?:redis|postgres-table)$/.test(store) || !/^[1-9]\d*$/.test(count)) throw new Error(`usage: ${summary}`)
  const server = await (store === 'redis' ? establishedRedis() : establishedPostgres())
  const url = new URL(server.url())
  if (store !== 'redis') url.searchParams.set('locks', 'table')
  const due = new Date(Math.ceil((Date.now() + LEAD_MS) / 1_000) * 1_000)
  const cron = `${due.getUTCSeconds()} ${due.getUTCMinutes()} ${due.getUTCHours()} * * *`
  const reports: Progress[] = []
  const children = Array.from({ length: REPLICAS }, (_, index) =>
    fork(new URL('./support/schedule-worker.js', import.meta.url), [url.href, cron, count]).on('message', (report) => {
      reports[index] = report as Progress
    }),
  )
  const exits = children.map((child) => once(child, 'exit'))
  const runs = () => reports.flatMap(({ ran }) => ran)
  try {
    while (runs().length < Number(count) && Date.now() < +due + RUN_LIMIT_MS) await sleep(500)
    await sleep(ALERT_WAIT_MS)
    if (children.some(({ connected }) => !connected)) throw new Error('a replica has died')
  } finally {
    for (const child of children) child.kill()
    await Promise.all(exits)
    await server.end()
  }
  const rows = reports.map(({ registerMs, cpuMs, ran, lastStartMs, alerts, warnings }, index) => [
    `replica ${index + 1}`,
    ...[registerMs, cpuMs, lastStartMs].map(formatNumber),
    ...[ran.length, alerts].map(String),
    warnings.join(' ') || 'none',
  ])
  console.log(
    table([store, 'schedule() calls, CPU ms', 'in all, CPU ms', 'last start, ms', 'runs', 'alerts', 'warnings'], rows),
  )
  const isMet =
    [runs().length, new Set(runs()).size].every((each) => each === Number(count)) &&
    reports.every(({ registerMs, alerts }) => registerMs < REGISTER_GOAL_MS && alerts === 0)
  console.log(`\nload average: ${formatNumber(loadavg()[0] ?? Number.NaN)}`)
  const goal = `${count} schedules register in under ${REGISTER_GOAL_MS} ms of CPU, and each runs once without an alert`
  console.log(`goal: ${goal}; goal met: ${isMet ? 'yes' : 'no'}`)
  if (!isMet) process.exitCode = 1
}
