/** The contestants of `batch-peers`. Each loads its library when it starts. */
import { randomUUID } from 'node:crypto'
import { peersIn } from '../support/peers.js'

export const POOL_SIZE = 10
/** `each()` leaves one connection of a pool free, and pg-boss warns unless it can do the same. */
export const TRANSACTIONS = POOL_SIZE - 1
const CONCURRENCY = 16
const QUEUE = 'billing'

export interface Workload {
  readonly url: string
  readonly items: number
  /** Resolves once every item has committed. It does not use the relay. */
  untilCommitted(): Promise<void>
}

/** Does all items. The first call is the run, and the second its retry. */
export type Attempt = () => Promise<unknown>

export interface BatchContestant {
  readonly name: string
  /** How many items share a transaction. */
  readonly size: number
  /** Set for the comparison of services, which has fewer items. Each INSERT then lasts this much longer. */
  readonly serviceMs?: number | undefined
  /** False if nothing records which items are done. */
  readonly canRetry: boolean
  /** Connects, and creates the library's tables. */
  start(workload: Workload): Promise<Attempt>
}

interface PgBoss {
  on(event: 'error' | 'warning', listener: (error: unknown) => void): void
  start(): Promise<void>
  getDb(): Executor
  createQueue(name: string): Promise<void>
  insert(queue: string, jobs: object[]): Promise<unknown>
  work(queue: string, options: object, work: (jobs: Job[], tx: Executor) => Promise<void>): Promise<string>
}
type Job = { readonly data: { readonly id: number } }
type Executor = { executeSql(text: string): Promise<unknown> }

const { load, versionOf } = peersIn('tools/schedulers')

const CLIENT_NAMES = { 'the driver': '`pg`', Drizzle: 'Drizzle', 'Prisma 7': 'Prisma 7' } as const
type ClientName = keyof typeof CLIENT_NAMES

const idsOf = (items: number): number[] => Array.from({ length: items }, (_, id) => id)
const insertOf = (id: number, ms = 0): string =>
  ms > 0 ? `INSERT INTO invoices SELECT ${id} FROM pg_sleep(${ms / 1_000})` : `INSERT INTO invoices VALUES (${id})`
/** The queries overlap, so the pool opens all its connections. */
const fillPool = (query: (text: string) => PromiseLike<unknown>) =>
  Promise.all(Array.from({ length: POOL_SIZE }, () => query('DO $$ BEGIN PERFORM pg_sleep(0.3); END $$')))

/** Every client's pool has ten connections by default. */
async function openClient(name: ClientName, url: string) {
  const { CLIENTS, plainTransaction } = await import('../../test/support/orms/guarded.js')
  const client = await CLIENTS[name](url)
  await fillPool((text) => client.raw(client.root ?? client.source, text))
  return { ...client, transaction: (work) => plainTransaction(name, client, work) }
}

const each = (clientName: ClientName, size: number): BatchContestant => ({
  name: `\`each()\`, ${CLIENT_NAMES[clientName]}`,
  size,
  canRetry: true,
  async start({ url, items }) {
    const { connect } = await import('../../src/connect/index.js')
    const { postgresGuard } = await import('../../src/fencing/index.js')
    const leases = await connect(`${url}?locks=table`)
    const { source, raw } = await openClient(clientName, url)
    const guard = postgresGuard(source)
    await leases.run('warm-up', (lease) => guard.advance(lease))
    const run = { plannedAt: new Date() }
    const ranges = idsOf(items)
      .filter((id) => id % size === 0)
      .map((from) => ({ from, to: Math.min(from + size, items) }))
    const options = { step: ({ from }) => from, concurrency: CONCURRENCY }
    return () =>
      leases.run('billing', (lease) =>
        guard.each(lease, run, ranges, options, ({ from, to }, commit) =>
          commit(async (tx) => {
            for (let id = from; id < to; id++) await raw(tx, insertOf(id))
          }),
        ),
      )
  },
})

/** Each item calls a `@Transactional()` service of nestjs-cls, on Prisma 7. */
const services = (way: 'openWith' | 'join', serviceMs: number): BatchContestant => ({
  name: way === 'openWith' ? '`each()` with `openWith`' : '`each()` with `join()` and a bare `commit()`',
  size: 1,
  serviceMs,
  canRetry: true,
  async start({ url, items }) {
    const { connect } = await import('../../src/connect/index.js')
    const { postgresGuard } = await import('../../src/fencing/index.js')
    const { APPLICATIONS } = await import('../../test/support/orms/ambient.js')
    const leases = await connect(`${url}?locks=table`)
    const { source, openWith, method, current } = await APPLICATIONS['nestjs-cls with Prisma 7'](url)
    await fillPool((text) => current().$executeRawUnsafe(text))
    const guard = postgresGuard(source, way === 'openWith' ? { openWith } : {})
    await leases.run('warm-up', (lease) => guard.advance(lease))
    const run = { plannedAt: new Date() }
    const service = (id: number) => method(async () => current().$executeRawUnsafe(insertOf(id, serviceMs)))
    const options = { step: (id: number) => id, concurrency: CONCURRENCY }
    return () =>
      leases.run('billing', (lease) =>
        guard.each(lease, run, idsOf(items), options, async (id, commit) => {
          if (way === 'openWith') return commit(() => service(id))
          await method(() => guard.join(current()).once(lease, { ...run, step: id }, () => service(id)))
          return commit()
        }),
      )
  },
})

const plain = (clientName: ClientName): BatchContestant => ({
  name: `Plain transactions, ${CLIENT_NAMES[clientName]}`,
  size: 1,
  canRetry: false,
  async start({ url, items }) {
    const { transaction, raw } = await openClient(clientName, url)
    const rest = idsOf(items).values()
    const lane = async () => {
      for (const id of rest) await transaction((tx) => raw(tx, insertOf(id)))
    }
    return () => Promise.all(Array.from({ length: TRANSACTIONS }, lane))
  },
})

const pgBoss = (size: number, serviceMs?: number): BatchContestant => ({
  name: `pg-boss ${versionOf('pg-boss')}`,
  size,
  serviceMs,
  canRetry: true,
  async start({ url, items, untilCommitted }) {
    const { PgBoss } = load<{ PgBoss: new (options: object) => PgBoss }>('pg-boss')
    const boss = new PgBoss({ connectionString: url, max: POOL_SIZE })
    for (const event of ['error', 'warning'] as const) boss.on(event, console.error)
    await boss.start()
    await boss.createQueue(QUEUE)
    await fillPool((text) => boss.getDb().executeSql(text))
    // A retry inserts the same IDs, which pg-boss ignores.
    const jobs = idsOf(items).map((id) => ({ id: randomUUID(), data: { id } }))
    const options = {
      transactional: true,
      localConcurrency: TRANSACTIONS,
      batchSize: size,
      burstWhenBatchFull: true,
      pollingIntervalSeconds: 0.5,
    }
    const work = async (batch: Job[], tx: Executor) => {
      for (const { data } of batch) await tx.executeSql(insertOf(data.id, serviceMs))
    }
    let isWorking = false
    return async () => {
      await boss.insert(QUEUE, jobs)
      // The workers start after the jobs exist, so that none waits for its next poll.
      if (!isWorking) await boss.work(QUEUE, options, work)
      isWorking = true
      await untilCommitted()
    }
  },
})

export const BATCH_CONTESTANTS = {
  'each-pg': each('the driver', 1),
  'each-drizzle': each('Drizzle', 1),
  'each-prisma': each('Prisma 7', 1),
  plain: plain('the driver'),
  'pg-boss': pgBoss(1),
  'each-pg-20': each('the driver', 20),
  'each-drizzle-20': each('Drizzle', 20),
  'pg-boss-20': pgBoss(20),
  'open-with': services('openWith', 0),
  join: services('join', 0),
  'pg-boss-0ms': pgBoss(1, 0),
  'open-with-300ms': services('openWith', 300),
  'join-300ms': services('join', 300),
  'pg-boss-300ms': pgBoss(1, 300),
} satisfies Record<string, BatchContestant>

export type BatchContestantId = keyof typeof BATCH_CONTESTANTS
