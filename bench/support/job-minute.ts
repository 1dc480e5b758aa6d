/** Measures one minute of a scheduler's replicas, on a server of their own. */
import { type ChildProcess, fork } from 'node:child_process'
import { once } from 'node:events'
import { setTimeout as sleep } from 'node:timers/promises'
import { tcpProxy } from '../../src/verification/faults/index.js'
import { establishedPostgres } from '../../test/support/servers/postgres.js'
import { redisServer } from '../../test/support/servers/redis.js'
import { jobKeys, SCHEDULERS, type Scheduler, type SchedulerId } from '../contestants/schedulers.js'
import type { Report, Setup } from './job-replica.js'
import { medianOf } from './median.js'

export const REPLICAS = 3
export const ROUND_TRIP_MS = 2

const MINUTE_MS = 60_000
/** The measured minute begins this long before the planned time. The next contestant starts up in the same gap. */
const LEAD_MS = 15_000
/** Start-up leaves work for the compiler and the garbage collector, which would outweigh that of an idle job. */
const IDLE_SETTLE_MS = 45_000

/** A number of every-minute jobs, or one daily job that is not due. */
export type Scenario = number | 'idle'

export interface Minute {
  readonly runs: number
  /** Whether each job that was due ran once, and no other. */
  readonly isCorrect: boolean
  readonly medianStartMs: number
  readonly lastStartMs: number
  /** Of all replicas together. */
  readonly cpuMs: number
  readonly trafficBytes: number
  /** Of the median replica. */
  readonly residentBytes: number
  readonly heapBytes: number
}

class Replica {
  readonly #process: ChildProcess
  readonly #exit: Promise<unknown>

  constructor(setup: Setup, nodeFlags: readonly string[]) {
    const program = new URL('job-replica.js', import.meta.url)
    this.#process = fork(program, [JSON.stringify(setup)], { execArgv: ['--expose-gc', ...nodeFlags] })
    this.#exit = once(this.#process, 'exit')
  }

  async reply(): Promise<unknown> {
    const death = this.#exit.then(() => Promise.reject(new Error('a replica has died')))
    return (await Promise.race([once(this.#process, 'message'), death]))[0]
  }

  ask(request: 'begin' | 'end'): Promise<unknown> {
    if (this.#process.connected) this.#process.send(request)
    return this.reply()
  }

  async end(): Promise<void> {
    this.#process.kill('SIGKILL')
    await this.#exit
  }
}

/** `warmUps` planned times precede the measured one. `profile` applies to the first replica. */
export async function measureMinute(
  id: SchedulerId,
  scenario: Scenario,
  warmUps: number,
  nodeFlags: readonly string[],
  profile?: string,
): Promise<Minute> {
  const isIdle = scenario === 'idle'
  const jobs = isIdle ? 1 : scenario
  const scheduler: Scheduler = SCHEDULERS[id]
  const server = await (scheduler.server === 'Redis' ? redisServer() : establishedPostgres())
  const proxy = await tcpProxy({ port: server.port, latencyMs: ROUND_TRIP_MS })
  const traffic = () => proxy.counts.requestBytes + proxy.counts.replyBytes
  const url = server.url().replace(`:${server.port}`, `:${proxy.port}`)
  const cron = isIdle ? `30 ${(new Date().getUTCHours() + 12) % 24} * * *` : '* * * * *'
  const replicas: Replica[] = []
  try {
    await scheduler.records?.fill(server.url(), jobKeys(jobs), cron)
    // One at a time, because the first creates the tables.
    for (let index = 0; index < REPLICAS; index++) {
      const replica = new Replica({ id, url, jobs, cron, profile: index === 0 ? profile : undefined }, nodeFlags)
      replicas.push(replica)
      await replica.reply()
    }
    const plannedAt = (Math.ceil(Date.now() / MINUTE_MS) + warmUps) * MINUTE_MS
    await sleep(isIdle ? IDLE_SETTLE_MS : plannedAt - LEAD_MS - Date.now())
    await Promise.all(replicas.map((replica) => replica.ask('begin')))
    const trafficBefore = traffic()
    await sleep(MINUTE_MS)
    const trafficBytes = traffic() - trafficBefore
    const reports = (await Promise.all(replicas.map((replica) => replica.ask('end')))) as Report[]
    await scheduler.records?.assertFull(server.url(), jobKeys(jobs))
    return { ...summarize(reports, isIdle ? 0 : scenario, plannedAt), trafficBytes }
  } finally {
    await Promise.all(replicas.map((replica) => replica.end()))
    await proxy.close()
    await server.end()
  }
}

function summarize(reports: readonly Report[], due: number, plannedAt: number): Omit<Minute, 'trafficBytes'> {
  const runs = reports.flatMap((report) => report.runs)
  const delays = runs.map(({ at }) => at - plannedAt).sort((a, b) => a - b)
  return {
    runs: runs.length,
    isCorrect: runs.length === due && new Set(runs.map(({ key }) => key)).size === due,
    medianStartMs: medianOf(delays).median,
    lastStartMs: delays.at(-1) ?? Number.NaN,
    cpuMs: reports.reduce((sum, { cpuMs }) => sum + cpuMs, 0),
    residentBytes: medianOf(reports.map((report) => report.residentBytes)).median,
    heapBytes: medianOf(reports.map((report) => report.heapBytes)).median,
  }
}
