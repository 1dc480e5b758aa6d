/** Runs jobs side by side on new servers, and compares their histories with the rows that they have inserted. */

import { ROOT } from '../../../scripts/results/record.js'
import { connect } from '../../../src/connect/index.js'
import { mariadbServer } from '../../../test/support/servers/mariadb.js'
import { postgresServer } from '../../../test/support/servers/postgres.js'
import { JobUnderFaults, type PlannedTime } from './job-under-faults.js'
import { type Job, keyOf } from './plan.js'

export interface Outcome {
  readonly job: Job
  /** `effects` counts the rows of a planned time. */
  readonly times: readonly (PlannedTime & { readonly effects: number })[]
  readonly crashes: readonly string[]
  /** All rows of the job, whatever their time. */
  readonly effects: number
}

const SERVERS = {
  PostgreSQL: () => postgresServer(['max_connections=300']),
  MariaDB: () => mariadbServer(['max-connections=300']),
}

/** Starts a server that has the lease table, and ends it with `stack`. */
export async function openServer(stack: AsyncDisposableStack, database: Job['database']) {
  const server = stack.adopt(await SERVERS[database](), (each) => each.end())
  const { url } = server.database
  const leases = stack.adopt(await connect(url, { ttlMs: 60_000, onWarning() {} }), (each) => each.close())
  await leases.run('create-tables', { waitMs: 60_000 }, () => {})
  return { server, url, leases }
}

/** Describes what has happened to a planned time. */
export const describeTime = ({ at, outcomes, faults, starts }: PlannedTime): string =>
  `history: ${outcomes.join(', ')}; starts after ms: ${starts.map((start) => start - at).join(', ')}; faults: ` +
  faults.map(({ kind, point, afterMs }) => `${kind} ${afterMs} ms after ${point}`).join(', ')

/** Runs the job with each client, both with `once()` and with `write()`. Each meets at least `faults` faults. */
export async function trial(
  database: Job['database'],
  clients: readonly Job['client'][],
  faults: number,
  seed: string,
): Promise<Outcome[]> {
  await using stack = new AsyncDisposableStack()
  const { server, url, leases } = await openServer(stack, database)
  const table = database === 'MariaDB' ? 'test.effects' : 'effects'
  await server.sql(`CREATE TABLE ${table} (job VARCHAR(64) NOT NULL, planned_at BIGINT NOT NULL)`)

  const build = { library: ROOT, isRelease: false }
  const methods = ['once', 'write'] as const
  const jobs = clients.flatMap((client) =>
    methods.map((method) => new JobUnderFaults({ database, client, method }, url, leases, seed, [build, build])),
  )
  await Promise.all(jobs.map((job) => job.run(faults)))
  // All processes have ended, so this also counts a commit that came late.
  const rows = await server.sql(`SELECT CONCAT(job, ' ', planned_at) FROM ${table}`)
  return jobs.map(({ job, times, crashes }) => ({
    job,
    crashes,
    effects: rows.filter((row) => row.startsWith(`${keyOf(job)} `)).length,
    times: times.map((time) => ({ ...time, effects: rows.filter((row) => row === `${keyOf(job)} ${time.at}`).length })),
  }))
}

/** Describes each broken promise, and a control that has shown nothing. */
export function violations(outcomes: readonly Outcome[]): string[] {
  const found = outcomes.flatMap(({ job, times, crashes }) => [
    ...crashes.map((output) => `${keyOf(job)}: a replica crashed: ${output}`),
    ...times
      .filter(({ isFinished, effects }) => !isFinished || effects === 0 || (effects > 1 && job.method === 'once'))
      .map((time) => `${keyOf(job)} at ${new Date(time.at).toJSON()}: ${time.effects} effects; ${describeTime(time)}`),
  ])
  for (const { job, times, effects } of outcomes)
    if (effects !== times.reduce((sum, time) => sum + time.effects, 0))
      found.push(`${keyOf(job)}: an effect belongs to no planned time`)
  const timesOf = (method: Job['method']) => outcomes.flatMap(({ job, times }) => (job.method === method ? times : []))
  if (!timesOf('write').some(({ effects }) => effects > 1)) found.push('the faults never made write() repeat')
  if (!timesOf('once').some(({ skips }) => skips > 0)) found.push('the faults never made once() find its marker')
  return found
}
