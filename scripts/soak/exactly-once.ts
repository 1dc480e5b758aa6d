/** Strikes scheduled jobs around their commit. `guard.once()` must never repeat an effect, and `guard.write()` must. */
import { parseArgs } from 'node:util'
import { table } from '../../bench/support/table.js'
import { shutDown } from '../../src/verification/torture/servers/process.js'
import { type Job, KINDS, POINTS } from './exactly-once/plan.js'
import { type Outcome, trial, violations } from './exactly-once/trial.js'

export const summary = '[--faults 300] [--seed 1]: jobs with guard.once() and guard.write(), struck around their commit'

const DRIVERS = { PostgreSQL: 'pg', MariaDB: 'mysql2' }
const DATABASES = ['PostgreSQL', 'MariaDB'] as const
const CLIENTS = ['driver', 'Kysely', 'Drizzle'] as const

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
    const { database, client, method } = outcome.job
    const skips = outcome.times.reduce((sum, { skips }) => sum + skips, 0)
    const name = `${method}(), ${database}, ${client === 'driver' ? DRIVERS[database] : client}`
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
