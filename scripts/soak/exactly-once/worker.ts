/** A replica of one job, which uses the package in `dist/bundle/`. Its argument is a `WorkerConfig`. */
import { ROOT } from '../../results/record.js'
import { loader } from '../swarm/library.js'
import { IDLE_MS, type Job, keyOf, type Point, TTL_MS } from './plan.js'

export interface WorkerConfig extends Job {
  readonly storeUrl: string
  readonly dataUrl: string
}

export type Command =
  /** Schedules the job for one time. Without `at`, the replica chooses a time that is still to come. */
  | { readonly type: 'schedule'; readonly at?: number | undefined }
  | { readonly type: 'unschedule' }
  | { readonly type: 'drain'; readonly drainMs: number }

/** A report waits for the reply with its `id`. */
export type Report = { readonly point: Point; readonly attempt: number; readonly wasSkipped?: boolean }

const config: WorkerConfig = JSON.parse(process.argv[2] as string)
const key = keyOf(config)
const load = loader(ROOT)
const [{ connect }, { schedule }, fencing] = await Promise.all(['./connect', './cron', './fencing'].map(load))

/** Returns what the guard takes, and a function that runs a statement in the transaction that the guard provides. */
async function openClient({ database, client, dataUrl }: WorkerConfig) {
  const isPostgres = database === 'PostgreSQL'
  const pool = isPostgres
    ? new (await import('pg')).Pool({ connectionString: dataUrl, max: 3 })
    : (await import('mysql2')).createPool({ uri: dataUrl, connectionLimit: 3 })
  if (client === 'Kysely') {
    const { Kysely, MysqlDialect, PostgresDialect, sql } = await import('kysely')
    const db = new Kysely({ dialect: isPostgres ? new PostgresDialect({ pool }) : new MysqlDialect({ pool }) })
    return { source: fencing.kyselyTransactions(db, pool), run: (trx, text: string) => sql.raw(text).execute(trx) }
  }
  if (client === 'Drizzle') {
    const { drizzle } = await import(isPostgres ? 'drizzle-orm/node-postgres' : 'drizzle-orm/mysql2')
    return { source: fencing.drizzleTransactions(drizzle(pool)), run: (tx, text: string) => tx.execute(text) }
  }
  // Only here must the application listen. With an ORM, a crash is the adapter's fault.
  if (isPostgres) pool.on('error', () => {})
  return { source: isPostgres ? pool : pool.promise(), run: (connection, text: string) => connection.query(text) }
}

const { source, run } = await openClient(config)
const guard = fencing[config.database === 'PostgreSQL' ? 'postgresGuard' : 'mysqlGuard'](source, { idleMs: IDLE_MS })
// After each call that times out, a replica waits another 15 s before it retries an attempt that has no recorded end.
const leases = await connect(config.storeUrl, { ttlMs: TTL_MS, callTimeoutMs: TTL_MS / 2, onWarning() {} })

const waiting = new Map<number, () => void>()
let lastId = 0

function report(report: Report): Promise<void> {
  const { promise, resolve } = Promise.withResolvers<void>()
  waiting.set(++lastId, resolve)
  process.send?.({ id: lastId, report })
  return promise
}

async function job(lease, scheduled: { plannedAt: Date; attempt: number }): Promise<void> {
  const { plannedAt, attempt } = scheduled
  const work = async (transaction) => {
    await run(transaction, `INSERT INTO effects (job, planned_at) VALUES ('${key}', ${plannedAt.getTime()})`)
    await report({ point: 'insert', attempt })
  }
  await report({ point: 'start', attempt })
  const result = await (config.method === 'once' ? guard.once(lease, scheduled, work) : guard.write(lease, work))
  await report({ point: 'end', attempt, wasSkipped: result?.ran === false })
}

let current: { stop(): Promise<void> } | undefined

async function obey(command: Command): Promise<number | undefined> {
  if (command.type === 'unschedule') return void (await current?.stop())
  if (command.type === 'drain') {
    await leases.close({ drainMs: command.drainMs })
    process.exit(0)
  }
  const at = new Date(command.at ?? Math.ceil(Date.now() / 1_000 + 1) * 1_000)
  const cron = `${at.getUTCSeconds()} ${at.getUTCMinutes()} ${at.getUTCHours()} * * *`
  current = schedule(leases, key, { cron, retries: 20, retryDelayMs: 100, onError() {} }, job)
  if (command.at || Date.now() < at.getTime()) return at.getTime()
  // The machine has stalled, and a new schedule does not run a time that precedes it.
  await current?.stop()
  return obey(command)
}

process.on('disconnect', () => process.exit())
process.on('message', async ({ id, command }: { id: number; command?: Command }) => {
  const fail = (cause: unknown) => Promise.reject(new Error(`the command ${command?.type} failed`, { cause }))
  if (command) return process.send?.({ id, result: await obey(command).catch(fail) })
  waiting.get(id)?.()
  waiting.delete(id)
})
process.send?.({ id: 0 })
