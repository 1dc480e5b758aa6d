import assert from 'node:assert/strict'
import { loadavg } from 'node:os'
import { monitorEventLoopDelay } from 'node:perf_hooks'
import { parseArgs } from 'node:util'
import { connect } from '../src/connect/index.js'
import { tcpProxy } from '../src/verification/faults/tcp-proxy.js'
import { exposeGc } from '../test/support/checks/expose-gc.js'
import { BULK_SERVERS, type BulkServer } from '../test/support/servers/bulk.js'
import { portOf, withPort } from '../test/support/servers/loopback-url.js'
import { formatNumber, table } from './support/table.js'

export const summary = 'listing a large store: [--only STORE,…] [--sizes 100000,1000000] [--jobs N, 40 ms away]'

/** These servers take too long to fill. */
const SCALE: Record<string, number> = { kubernetes: 1 / 100, dynamodb: 1 / 100 }
/** The time per entry may differ this much between sizes, since caches are smaller than the larger one. */
const MAX_SLOWDOWN = 2
const MAX_HEAP_MB = 16
const HEAP_EVERY_MS = 250
const DISTANT_MS = 40
const HEAD = ['', 'entries', 'one lease, s', 'one job, s', 'heap, MB', 'all leases, s', 'longest block, ms', 'lease']

const gc = exposeGc()
const open = (urls: readonly string[]) => connect(urls.length > 1 ? urls : (urls[0] as string), { onWarning() {} })

/** Returns the seconds that a listing takes, and checks its length and order. */
async function time(items: AsyncIterable<{ readonly key: string }>, expected: number): Promise<number> {
  const from = performance.now()
  let [count, previous] = [0, '']
  for await (const { key } of items) {
    assert.ok(key > previous)
    previous = key
    count++
  }
  assert.equal(count, expected)
  return (performance.now() - from) / 1_000
}

/** Returns the most that the heap grows by during `work`, in MB, without garbage. */
async function heapGrowth(work: () => Promise<unknown>): Promise<number> {
  const used = () => {
    gc()
    return process.memoryUsage().heapUsed
  }
  const before = used()
  let peak = before
  const timer = setTimeout(() => {
    peak = Math.max(peak, used())
    timer.refresh()
  }, HEAP_EVERY_MS)
  await work().finally(() => clearTimeout(timer))
  return (peak - before) / 1e6
}

/** `count` is the number of histories, and also of leases if the store keeps them in a table. */
async function measure(server: BulkServer, count: number) {
  await using leases = await open(server.urls)
  await using lease = await leases.acquire('held meanwhile', { waitMs: 30_000 })
  const findLease = async () => server.addLeases && time(leases.list(`order-${count - 1}`), 1)
  const findJob = () => time(leases.jobs(`hook-${count - 1}`), 1)
  const delays = monitorEventLoopDelay()
  delays.enable()
  const seconds = [await findLease(), await findJob(), server.addLeases && (await time(leases.list('order-'), count))]
  delays.disable()
  const heapMb = await heapGrowth(() => findLease().then(findJob))
  await lease.renew().catch(() => {})
  return { seconds: seconds.map((each) => each ?? Number.NaN), heapMb, blockMs: delays.max / 1e6, isHeld: lease.held }
}

async function measureSizes(name: string, server: BulkServer, sizes: readonly number[], rows: string[][]) {
  let isMet = true
  let previous = { count: 0, seconds: [] as number[] }
  for (const size of sizes) {
    const entries = Math.round(size * (SCALE[name] ?? 1))
    const count = server.addLeases ? Math.ceil(entries / 2) : entries
    await server.addLeases?.(previous.count, count)
    await server.addHistories(previous.count, count)
    const { seconds, heapMb, blockMs, isHeld } = await measure(server, count)
    const [oneLease = 0, oneJob = 0, all = 0] = seconds
    const figures = [entries, oneLease, oneJob, heapMb, all, blockMs].map(formatNumber)
    rows.push([name, ...figures, isHeld ? 'kept' : 'LOST'])
    console.error(rows.at(-1)?.join(' | '))
    const isTooSlow = previous.seconds.some(
      (each, i) => (seconds[i] ?? 0) / count > (MAX_SLOWDOWN * each) / previous.count,
    )
    isMet &&= isHeld && heapMb < MAX_HEAP_MB && !isTooSlow
    previous = { count, seconds }
  }
  return isMet
}

async function measureDistantJobs(name: string, server: BulkServer, count: number): Promise<void> {
  await server.addHistories(0, count)
  const proxies = await Promise.all(server.urls.map((url) => tcpProxy({ port: portOf(url), latencyMs: DISTANT_MS })))
  try {
    await using leases = await open(proxies.map(({ port }, i) => withPort(server.urls[i] as string, port)))
    const seconds = await time(leases.jobs('hook-'), count)
    console.log(`${name}: ${formatNumber(count)} jobs, ${DISTANT_MS} ms away, in ${formatNumber(seconds)} s`)
  } finally {
    await Promise.all(proxies.map((proxy) => proxy.close()))
  }
}

export async function run(args: readonly string[]): Promise<void> {
  const options = { only: { type: 'string' }, sizes: { type: 'string' }, jobs: { type: 'string' } } as const
  const { only, sizes = '100000,1000000', jobs } = parseArgs({ args: [...args], options }).values
  const known = Object.keys(BULK_SERVERS).filter((name) => !jobs || name !== 'sqlite')
  const names = only?.split(',') ?? known
  if (!names.every((name) => known.includes(name))) throw new Error(`--only must name some of ${known.join(', ')}`)
  const counts = (jobs ?? sizes).split(',').map(Number)
  if (!counts.every((count, i) => Number.isInteger(count) && count > (counts[i - 1] ?? 0)))
    throw new Error('--sizes and --jobs take whole numbers above 0, in rising order')
  const rows: string[][] = []
  const missed: string[] = []
  for (const name of names) {
    let server: BulkServer | undefined
    try {
      server = await (BULK_SERVERS[name] as () => Promise<BulkServer>)()
      if (jobs) await measureDistantJobs(name, server, counts[0] as number)
      else if (!(await measureSizes(name, server, counts, rows))) missed.push(name)
    } catch (error) {
      console.error(`${name}:`, error)
      missed.push(name)
    } finally {
      await server?.end()
    }
  }
  if (missed.length > 0) process.exitCode = 1
  if (jobs) return
  console.log(`${table(HEAD, rows)}\n\nload average: ${formatNumber(loadavg()[0] ?? Number.NaN)}`)
  const goal = `time per entry at most doubles, finding a key takes under ${MAX_HEAP_MB} MB, and the lease is kept`
  console.log(`goal: ${goal}; goal met: ${missed.length > 0 ? `not on ${missed.join(', ')}` : 'yes'}`)
}
