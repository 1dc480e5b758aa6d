/** One replica of the benchmark `job-peers`: `job-replica.js SETUP`. It answers each request with one message. */
import { writeFileSync } from 'node:fs'
import { Session } from 'node:inspector/promises'
import { writeHeapSnapshot } from 'node:v8'
import { jobKeys, SCHEDULERS, type SchedulerId } from '../contestants/schedulers.js'

export interface Setup {
  readonly id: SchedulerId
  readonly url: string
  readonly jobs: number
  readonly cron: string
  /** The path, without an extension, of a CPU profile and a heap snapshot to write. */
  readonly profile: string | undefined
}

/** What happened between the requests `begin` and `end`. */
export interface Report {
  readonly runs: readonly { readonly key: string; readonly at: number }[]
  readonly cpuMs: number
  readonly residentBytes: number
  /** After a full garbage collection. */
  readonly heapBytes: number
}

const { id, url, jobs, cron, profile } = JSON.parse(process.argv[2] ?? '') as Setup
const inspector = profile ? new Session() : undefined
let runs: Report['runs'][number][] = []
let before = process.cpuUsage()

async function begin(): Promise<string> {
  inspector?.connect()
  await inspector?.post('Profiler.enable')
  await inspector?.post('Profiler.start')
  runs = []
  before = process.cpuUsage()
  return 'begun'
}

async function end(): Promise<Report> {
  const { user, system } = process.cpuUsage(before)
  const report = { runs: [...runs], cpuMs: (user + system) / 1_000, residentBytes: process.memoryUsage.rss() }
  if (inspector) {
    writeFileSync(`${profile}.cpuprofile`, JSON.stringify((await inspector.post('Profiler.stop')).profile))
    writeHeapSnapshot(`${profile}.heapsnapshot`)
  }
  globalThis.gc?.()
  return { ...report, heapBytes: process.memoryUsage().heapUsed }
}

process.on('disconnect', () => process.exit())
process.on('message', async (request) => process.send?.(await (request === 'begin' ? begin() : end())))
const keys = jobKeys(jobs)
await SCHEDULERS[id].start({ url, keys, cron, ran: (key) => void runs.push({ key, at: Date.now() }) })
process.send?.('ready')
