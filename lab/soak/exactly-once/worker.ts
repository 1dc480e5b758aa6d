/** A replica of one job, which uses a built package. Its argument is a `WorkerConfig`. */
import { setTimeout as sleep } from 'node:timers/promises'
import { loader } from '../swarm/library.js'
import { IDLE_MS, type Job, keyOf, type Point, STEPS, TTL_MS } from './plan.js'

export interface WorkerConfig extends Job {
  readonly storeUrl: string
  readonly dataUrl: string
  /** The directory of the package. */
  readonly library: string
  /** A release does the steps of `each()` with a loop of `once()`. */
  readonly isRelease: boolean
}

export type Command =
  /** Schedules the job for one time. Without `at`, the replica chooses a time that is still to come. */
  | { readonly type: 'schedule'; readonly at?: number | undefined }
  | { readonly type: 'unschedule' }
  | { readonly type: 'drain'; readonly drainMs: number }

/** A report waits for the reply with its `id`. */
export type Report = { readonly point: Point; readonly attempt: number; readonly wasSkipped?: boolean }

export type Sighting =
  /** When its token had been recorded, this holder found so many rows of earlier holders. */
  | { readonly type: 'advanced'; readonly fence: string; readonly rows: number }
  /** `each()` has called its function for a step that an earlier holder had committed. */
  | { readonly type: 'called-again'; readonly at: number; readonly step: number }

const config: WorkerConfig = JSON.parse(process.argv[2] as string)
const key = keyOf(config)
const load = loader(config.library)
const [{ connect }, { schedule }, fencing] = await Promise.all(['./connect', './cron', './fencing'].map(load))

const isPostgres = config.database === 'PostgreSQL'
const poolSize = config.method === 'each' ? 5 : 3
const pool = isPostgres
  ? new (await import('pg')).Pool({ connectionString: config.dataUrl, max: poolSize })
  : (await import('mysql2')).createPool({ uri: config.dataUrl, connectionLimit: poolSize })

/** Returns what the guard takes, and a function that runs a statement in the transaction that the guard provides. */
async function openClient({ client }: WorkerConfig) {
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
const guard = fencing[isPostgres ? 'postgresGuard' : 'mysqlGuard'](source, { idleMs: IDLE_MS })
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

const sight = (sighting: Sighting): unknown => process.send?.({ sighting })
const select = async (text: string) =>
  isPostgres ? (await pool.query(text)).rows : (await pool.promise().query(text))[0]

async function batchJob(lease, scheduled: { plannedAt: Date; attempt: number }): Promise<void> {
  const { attempt } = scheduled
  const at = scheduled.plannedAt.getTime()
  const { fence, scope, namespace } = lease
  // A bare token never learns of a loss, so only the database can stop it.
  const holder = attempt % 2 === 0 ? lease : { key: lease.key, fence, scope, namespace }
  const insert = (step: number) => async (transaction) => {
    await run(transaction, `INSERT INTO steps VALUES ('${key}', ${at}, ${step}, ${fence}, ${Number(config.isRelease)})`)
    await report({ point: 'insert', attempt })
  }
  let committed = new Set<number>()
  async function* steps(): AsyncGenerator<number> {
    // each() starts to read before it has recorded the token.
    await guard.advance(holder)
    const rows = await select(`SELECT planned_at, step FROM steps WHERE job = '${key}' AND fence < ${fence}`)
    sight({ type: 'advanced', fence: String(fence), rows: rows.length })
    committed = new Set(rows.filter((row) => Number(row.planned_at) === at).map((row) => row.step))
    for (let step = 0; step < STEPS; step++) yield step
  }
  await report({ point: 'start', attempt })
  if (config.isRelease) {
    for await (const step of steps()) await guard.once(holder, { ...scheduled, step }, insert(step))
  } else
    await guard.each(holder, scheduled, steps(), { step: Number, concurrency: 6 }, async (step: number, commit) => {
      if (committed.has(step)) sight({ type: 'called-again', at, step })
      // This stands for an outside call.
      await sleep(20 * (step % 4))
      await commit(insert(step))
    })
  await report({ point: 'end', attempt })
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
  const work = config.method === 'each' ? batchJob : job
  current = schedule(leases, key, { cron, retries: 20, retryDelayMs: 100, onError() {} }, work)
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
