import assert from 'node:assert/strict'
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { parseArgs } from 'node:util'
import { formatNumber, table } from '../scripts/results/table.js'
import { connect } from '../src/connect/index.js'
import { fetchDashboard } from '../src/dashboard/index.js'
import type { Leases } from '../src/index.js'
import { schedule } from '../src/jobs/schedule/index.js'
import { tcpProxy } from '../src/verification/faults/tcp-proxy.js'
import { RARELY } from '../test/support/dashboard/incidents.js'
import { redisServer } from '../test/support/servers/redis.js'
import { until } from '../test/support/waiting/until.js'
import { commandCounts, executed } from './support/redis-counters.js'

export const summary =
  'a refresh of the dashboard on Redis, with many keys of once() beside a failed job: [--keys 20000]'

const TTL_MS = 2_000
const MAX_COMMANDS_PER_KEY = 1.25
/** The server also counts each GET inside a script. */
const SENT = ['eval', 'evalsha', 'scan', 'time', 'config|get']
const HEAD = ['round trip, ms', 'commands sent', 'executed', 'refresh, s', 'CPU, s', 'longest block, ms', 'lease']

const open = (port: number) => connect(`redis://127.0.0.1:${port}?trust-restart=yes`, { onWarning() {} })

async function fill(port: number, keys: number): Promise<void> {
  await using leases = await open(port)
  let next = 0
  const worker = async () => {
    for (let id = next++; id < keys; id = next++) await leases.once(`order:${id}`, { slot: 'handled' }, () => {})
  }
  await Promise.all(Array.from({ length: 50 }, worker))
  schedule(leases, 'send-invoices', RARELY, () => assert.fail())
  await until('the job is registered', async () => !!(await leases.history('send-invoices')))
  await leases.triggerJob('send-invoices', { waitMs: 30_000 })
}

async function refresh(leases: Leases) {
  const handler = fetchDashboard(leases, { canRead: 'checked-by-server', refreshMs: 600_000 })
  const delays = monitorEventLoopDelay()
  const [startedAt, cpuBefore] = [performance.now(), process.cpuUsage()]
  let page = ''
  const isServed = async () => {
    const response = await handler(new Request('http://localhost/'))
    page = await response.text()
    return response.ok
  }
  delays.enable()
  await until('the page is served', isServed, 120_000)
  delays.disable()
  const { user, system } = process.cpuUsage(cpuBefore)
  const figures = [(performance.now() - startedAt) / 1_000, (user + system) / 1e6, delays.max / 1e6]
  return { figures, showsJob: page.includes('send-invoices') }
}

export async function run(args: readonly string[]): Promise<void> {
  const { values } = parseArgs({ args: [...args], options: { keys: { type: 'string', default: '20000' } } })
  const keys = Number(values.keys)
  if (!Number.isInteger(keys) || keys <= 10_000) throw new Error('--keys takes a whole number above 10000')
  const server = await redisServer()
  const proxy = await tcpProxy({ port: server.port })
  const rows: string[][] = []
  let isMet = true
  try {
    await fill(server.port, keys)
    for (const roundTripMs of [0, 60]) {
      proxy.delay(roundTripMs / 2)
      await using leases = await open(roundTripMs === 0 ? server.port : proxy.port)
      await using lease = await leases.acquire('held meanwhile', { ttlMs: TTL_MS, waitMs: 30_000 })
      const before = await commandCounts(server)
      const { figures, showsJob } = await refresh(leases)
      const { sent, all } = executed(before, await commandCounts(server), SENT)
      rows.push([...[roundTripMs, sent, all].map(String), ...figures.map(formatNumber), lease.held ? 'kept' : 'LOST'])
      isMet &&= lease.held && showsJob && all <= keys * MAX_COMMANDS_PER_KEY
    }
  } finally {
    await proxy.close()
    await server.end()
  }
  console.log(`${keys} keys of once() and one failed schedule\n\n${table(HEAD, rows)}\n`)
  const limit = keys * MAX_COMMANDS_PER_KEY
  const goal = `the job is shown, at most ${limit} commands run, and a ${TTL_MS} ms lease is kept`
  console.log(`goal: ${goal}; goal met: ${isMet ? 'yes' : 'no'}`)
  if (!isMet) process.exitCode = 1
}
