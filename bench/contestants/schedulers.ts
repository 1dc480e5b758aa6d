/** The contestants of `job-peers`. Each loads its library when it starts, so that a replica's memory holds only one. */
import { peersIn } from '../support/peers.js'

export interface Workload {
  readonly url: string
  readonly keys: readonly string[]
  readonly cron: string
  /** The work of every job. */
  ran(key: string): void
}

export interface Scheduler {
  readonly name: string
  readonly server: 'Redis' | 'PostgreSQL'
  /** How it differs from the library's defaults. */
  readonly settings: string
  /** Starts one replica, which declares every schedule. */
  start(workload: Workload): Promise<void>
  /** Present if a run reads and writes records of earlier runs. The replicas of the peers load none. */
  readonly records?: {
    fill(url: string, keys: readonly string[], cron: string): Promise<void>
    assertFull(url: string, keys: readonly string[]): Promise<void>
  }
}

interface BullMq {
  Queue: new (name: string, options: object) => { upsertJobScheduler(id: string, ...options: object[]): Promise<void> }
  Worker: new (name: string, work: (job: { name: string }) => Promise<void>, options: object) => unknown
}
interface Graphile {
  run(options: object): Promise<unknown>
  parseCronItems(items: object[]): unknown
  Logger: new (factory: () => (level: string, message: string) => void) => unknown
}
interface PgBoss {
  on(event: 'error', listener: (error: unknown) => void): void
  start(): Promise<void>
  createQueue(name: string): Promise<void>
  schedule(queue: string, cron: string, data: object, options: object): Promise<void>
  work(queue: string, options: object, work: (jobs: { data: { key: string } }[]) => Promise<void>): Promise<void>
}

const { load, installPeers, versionOf } = peersIn('tools/schedulers')

export const installSchedulers = installPeers

export const jobKeys = (count: number): string[] => Array.from({ length: count }, (_, index) => `job${index}`)

const QUEUE = 'jobs'

function holdfast(server: Scheduler['server'], query: string): Scheduler {
  const records = () => import('../support/full-records.js')
  return {
    name: 'holdfast',
    server,
    settings: `\`?${query}\`, with full records`,
    records: {
      fill: async (url, keys, cron) => (await records()).fillRecords(`${url}?${query}`, keys, cron),
      assertFull: async (url, keys) => (await records()).assertFullRecords(`${url}?${query}`, keys),
    },
    async start({ url, keys, cron, ran }) {
      const { connect } = await import('../../src/connect/index.js')
      const { schedule } = await import('../../src/jobs/schedule/index.js')
      const leases = await connect(`${url}?${query}`)
      for (const key of keys) schedule(leases, key, { cron, timeZone: 'UTC' }, () => ran(key))
    },
  }
}

/** BullMQ refuses to replace a schedule whose job has just become due. An earlier replica has stored the same one. */
function ignoreCollision(error: Error): void {
  if (!error.message.includes('job ID already exists')) throw error
}

const bullmq: Scheduler = {
  name: `BullMQ ${versionOf('bullmq')}`,
  server: 'Redis',
  settings: 'one queue, and a concurrency of 32, which is how many jobs holdfast starts at once',
  async start({ url, keys, cron, ran }) {
    const { Queue, Worker } = load<BullMq>('bullmq')
    const { Redis } = load<typeof import('ioredis')>('ioredis')
    const connection = new Redis(url, { maxRetriesPerRequest: null })
    const queue = new Queue(QUEUE, { connection })
    const upsert = (key: string) => queue.upsertJobScheduler(key, { pattern: cron }, { name: key })
    await Promise.all(keys.map((key) => upsert(key).catch(ignoreCollision)))
    new Worker(QUEUE, async ({ name }) => ran(name), { connection, concurrency: 32 })
  },
}

function graphile(suffix: string, settings: string, worker: object): Scheduler {
  return {
    name: `Graphile Worker ${versionOf('graphile-worker')}${suffix}`,
    server: 'PostgreSQL',
    settings: `${settings}. It logs only errors, and has the default settings for a single job`,
    async start({ url, keys, cron, ran }) {
      const { run, parseCronItems, Logger } = load<Graphile>('graphile-worker')
      const items = keys.map((key) => ({ task: QUEUE, match: cron, identifier: key, payload: { key } }))
      await run({
        // Each of its workers polls, so spare ones would add to the cost of an idle job.
        preset: { worker: { connectionString: url, ...(keys.length > 1 && worker) } },
        logger: new Logger(() => (level, message) => level === 'error' && console.error(message)),
        taskList: { [QUEUE]: ({ key }: { key: string }) => ran(key) },
        parsedCronItems: parseCronItems(items),
      })
    },
  }
}

const pgBoss: Scheduler = {
  name: `pg-boss ${versionOf('pg-boss')}`,
  server: 'PostgreSQL',
  settings: 'one queue, and batches of 1,000. By default it looks for due schedules every 30 s',
  async start({ url, keys, cron, ran }) {
    const boss = new (load<{ PgBoss: new (url: string) => PgBoss }>('pg-boss').PgBoss)(url)
    boss.on('error', console.error)
    await boss.start()
    await boss.createQueue(QUEUE)
    await Promise.all(keys.map((key) => boss.schedule(QUEUE, cron, { key }, { key })))
    await boss.work(QUEUE, { batchSize: 1_000 }, async (jobs) => {
      for (const { data } of jobs) ran(data.key)
    })
  },
}

export const SCHEDULERS = {
  'holdfast-redis': holdfast('Redis', 'trust-restart=yes'),
  bullmq,
  'holdfast-postgres': holdfast('PostgreSQL', 'locks=table'),
  graphile: graphile('', '10 workers and 12 connections', { concurrentJobs: 10, maxPoolSize: 12 }),
  'graphile-batched': graphile(
    ', batched',
    'those of its page on performance: 24 workers, 25 connections, a local queue of 500 and batched completions',
    { concurrentJobs: 24, maxPoolSize: 25, localQueue: { size: 500 }, completeJobBatchDelay: 0, failJobBatchDelay: 0 },
  ),
  'pg-boss': pgBoss,
} satisfies Record<string, Scheduler>

export type SchedulerId = keyof typeof SCHEDULERS
