/**
 * Strikes scheduled jobs around their commit. `guard.once()` must never repeat an effect, and `guard.write()` must.
 *
 * The soak takes about six minutes. It runs twelve jobs side by side: with `guard.once()` and with `guard.write()`, on
 * PostgreSQL and MariaDB, through the driver's pool, Kysely and Drizzle. Each job has two processes, keeps its leases
 * in the table of the same database, and inserts one row for each planned time. The TTL is 3 s, the call timeout 1.5 s,
 * and `idleMs` 6 s. A job gets a new cron expression for each time, so that no next time cancels a retry.
 *
 * A planned time meets up to three faults, one in each attempt. `--seed` chooses each fault and its point: the job's
 * `start`, after its `insert`, while a proxy holds the `commit` or the `reply` to it, or at the job's `end`. Some
 * faults follow their point by up to 15 ms while the attempt goes on. A seed repeats the sequence of faults, but not
 * the timing.
 *
 * - `kill`: the process gets `SIGKILL`, and is replaced.
 * - `pause`: the process is stopped for 1.1 to 2.5 TTLs.
 * - `drain`: the process calls `close()` with a `drainMs` of up to 700, and is replaced.
 * - `disconnect`: the proxies close all its connections for 1.1 to 2.5 TTLs, and drop what they hold.
 * - `partition`: the proxies hold back its traffic for as long, and then deliver it.
 * - `lost-reply`: the guard's connection closes after the server has committed. In half of the cases, it cannot
 *   reconnect for up to 1 s.
 * - `late-commit`: the guard's connection closes, and its `COMMIT` reaches the server up to 1.5 s later.
 *
 * The run fails if a process crashes, if a planned time has no row or does not finish within 180 s, or if `once()`
 * inserts a second row. A time has also finished if its process has died between the writes of its slot and its
 * history, which then shows `unknown`. It also fails if `write()` never repeats or `once()` never finds a marker,
 * because the faults have then shown nothing. `--faults` sets the least number of faults for each of the two methods.
 * The slow tier has a short run. The soak `exactly-once-each` applies the same faults to `guard.each()`.
 */
import { parseArgs } from 'node:util'
import { table } from '../../scripts/results/table.js'
import { shutDown } from '../torture/servers/process.js'
import { CLIENTS, clientName, DATABASES, type Job, KINDS, POINTS } from './exactly-once/plan.js'
import { type Outcome, trial, violations } from './exactly-once/trial.js'

export const summary = '[--faults 300] [--seed 1]: jobs with guard.once() and guard.write(), struck around their commit'

export async function run(args: readonly string[]): Promise<void> {
  const options = { faults: { type: 'string', default: '300' }, seed: { type: 'string', default: '1' } } as const
  const { faults, seed } = parseArgs({ args: [...args], options }).values
  if (!/^[1-9]\d*$/.test(faults)) throw new Error(`--faults must be a positive integer, but got ${faults}`)
  const perJob = Math.ceil(Number(faults) / DATABASES.length / CLIENTS.length)
  const trials = DATABASES.map((database) => trial(database, CLIENTS, perJob, seed))
  const outcomes = (await Promise.all(trials).finally(shutDown)).flat()

  const using = (method: Job['method']) => outcomes.filter(({ job }) => job.method === method)
  const head = ['Faults', 'Planned times', 'Succeeded', 'No effect', 'One effect', 'Repeated']
  const totals = (['once', 'write'] as const).map((method) => [`\`guard.${method}()\``, ...counts(using(method))])
  console.log(table(['Job', ...head], totals))

  const rows = [...using('once'), ...using('write')].map((outcome) => {
    const { database, method } = outcome.job
    const skips = outcome.times.reduce((sum, { skips }) => sum + skips, 0)
    const name = `${method}(), ${database}, ${clientName(outcome.job)}`
    const latestMs = Math.max(0, ...outcome.times.flatMap(({ at, starts }) => starts.map((start) => start - at)))
    return [name, ...counts([outcome]), ...[skips, outcome.crashes.length, Math.round(latestMs / 1_000)].map(String)]
  })
  console.log(`\n${table(['Client', ...head, 'Calls skipped', 'Crashes', 'Latest attempt, s'], rows)}`)

  const struck = using('once').flatMap(({ times }) => times.flatMap((time) => time.faults))
  const byPoint = KINDS.map((kind) => [
    kind,
    ...POINTS.map((point) => String(struck.filter((each) => each.kind === kind && each.point === point).length)),
  ])
  console.log(`\n${table(['Faults of once(), by point', ...POINTS], byPoint)}`)

  const found = violations(outcomes)
  if (found.length === 0) return
  console.log(`\n${found.join('\n')}`)
  process.exitCode = 1
}

function counts(outcomes: readonly Outcome[]): string[] {
  const times = outcomes.flatMap((outcome) => outcome.times)
  return [
    times.flatMap(({ faults }) => faults),
    times,
    times.filter((time) => time.outcomes.includes('succeeded')),
    times.filter(({ effects }) => effects === 0),
    times.filter(({ effects }) => effects === 1),
    times.filter(({ effects }) => effects > 1),
  ].map(({ length }) => String(length))
}
