import assert from 'node:assert/strict'
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { parseArgs } from 'node:util'
import { formatNumber, table } from '../scripts/results/table.js'
import { connect } from '../src/connect/index.js'
import { fetchDashboard } from '../src/dashboard/index.js'
import type { Leases } from '../src/index.js'
import { tcpProxy } from '../src/verification/faults/tcp-proxy.js'
import { redisServer } from '../test/support/servers/redis.js'
import { until } from '../test/support/waiting/until.js'

export const summary = 'the dashboard on Redis, near and 60 ms away: [--jobs 2000] [--runs 10]'

const MAX_RENDER_MS = 200
const TTL_MS = 2_000
const QUERIES = ['', '?page=20', '?q=job-1', '?show=problems']
const HEAD = ['round trip, ms', 'viewers', 'reads', 'refresh, s', 'slowest page, ms', 'longest block, ms', 'lease']

const open = (port: number) => connect(`redis://127.0.0.1:${port}?trust-restart=yes`, { onWarning() {} })

async function fill(port: number, jobs: number, runs: number): Promise<void> {
  await using leases = await open(port)
  let next = 0
  const worker = async () => {
    for (let job = next++; job < jobs; job = next++)
      for (let run = 0; run < runs; run++)
        await leases
          .once(`job-${job}`, { slot: `run-${run}`, overdueAfterMs: 86_400_000 }, () => assert.ok((job + run) % 10))
          .catch((error) => assert.equal(error.code, 'ERR_ASSERTION'))
  }
  await Promise.all(Array.from({ length: 50 }, worker))
}

async function view(leases: Leases, viewers: number, jobs: number) {
  const handler = fetchDashboard(leases, { canRead: 'checked-by-server', refreshMs: 600_000 })
  const get = async (query = '') => (await handler(new Request(`http://localhost/${query}`))).text()
  const isComplete = async () => (await get()).includes(`All <b>${jobs}</b>`)
  const delays = monitorEventLoopDelay()
  delays.enable()
  const startedAt = performance.now()
  await Promise.all(Array.from({ length: viewers }, () => until('all jobs are listed', isComplete, 120_000)))
  const seconds = (performance.now() - startedAt) / 1_000
  let pageMs = 0
  for (const query of QUERIES) {
    await new Promise((resolve) => setTimeout(resolve, 20))
    const from = performance.now()
    await get(query)
    pageMs = Math.max(pageMs, performance.now() - from)
  }
  delays.disable()
  return { seconds, pageMs, blockMs: delays.max / 1e6 }
}

export async function run(args: readonly string[]): Promise<void> {
  const options = { jobs: { type: 'string', default: '2000' }, runs: { type: 'string', default: '10' } } as const
  const { values } = parseArgs({ args: [...args], options })
  const [jobs, runs] = [Number(values.jobs), Number(values.runs)]
  if (![jobs, runs].every((count) => Number.isInteger(count) && count > 0 && count <= 10_000))
    throw new Error('--jobs and --runs take whole numbers from 1 to 10000')
  const server = await redisServer()
  const proxy = await tcpProxy({ port: server.port })
  const countReads = async () => {
    const stats = String(await server.send('INFO', 'commandstats'))
    return [...stats.matchAll(/cmdstat_(?:m?get|scan):calls=(\d+)/g)].reduce((sum, [, calls]) => sum + Number(calls), 0)
  }
  const rows: string[][] = []
  let isMet = true
  try {
    await fill(server.port, jobs, runs)
    for (const roundTripMs of [0, 60]) {
      proxy.delay(roundTripMs / 2)
      await using leases = await open(proxy.port)
      let readsOfOne: number | undefined
      for (const viewers of [1, 20]) {
        // Renewals read too, so the reads are counted in a round without the lease.
        const before = await countReads()
        await view(leases, viewers, jobs)
        const reads = (await countReads()) - before
        readsOfOne ??= reads
        await using lease = await leases.acquire('held meanwhile', { ttlMs: TTL_MS, waitMs: 30_000 })
        const { seconds, pageMs, blockMs } = await view(leases, viewers, jobs)
        const figures = [seconds, pageMs, blockMs].map(formatNumber)
        rows.push([...[roundTripMs, viewers, reads].map(String), ...figures, lease.held ? 'kept' : 'LOST'])
        isMet &&= lease.held && pageMs <= MAX_RENDER_MS && reads >= jobs && reads <= readsOfOne
      }
    }
  } finally {
    await proxy.close()
    await server.end()
  }
  console.log(`${jobs} jobs with ${runs} runs each\n\n${table(HEAD, rows)}\n`)
  const goal = `a page within ${MAX_RENDER_MS} ms, no more reads for 20 viewers, and a ${TTL_MS} ms lease is kept`
  console.log(`goal: ${goal}; goal met: ${isMet ? 'yes' : 'no'}`)
  if (!isMet) process.exitCode = 1
}
