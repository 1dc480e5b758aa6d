/**
 * Compares schedules with BullMQ, Graphile Worker and pg-boss, which it installs in `tools/schedulers`. Each contestant
 * gets three replicas and a new server, behind a relay that adds 2 ms to each round trip. Redis has no persistence. The
 * output lists each library's settings.
 *
 * Before holdfast's replicas start, each job gets the records of at least 110 runs, which the scheduler produces in
 * virtual time. The peers' replicas load no earlier runs, so they only warm up. Two planned times warm up, and the
 * minute around the third is measured. The run fails unless each job starts once within 45 s and holdfast's records are
 * full. A contestant takes three minutes. Idle ones are measured together. CPU time and traffic are those of all
 * replicas, and memory is that of one.
 *
 * - `--jobs idle,1000,10000` chooses one daily job that is not due, or a number of every-minute jobs. From
 *   10,000, the default contestants are those on Redis.
 * - `--semi-space 8` measures each contestant a second time, with that value of `--max-semi-space-size`.
 * - `--only ID,…` selects from `holdfast-redis`, `bullmq`, `holdfast-postgres`, `graphile`, `graphile-batched` and
 *   `pg-boss`.
 * - `--warm-up N` sets the number of planned times before the measured one.
 * - `--profile DIRECTORY` writes a CPU profile of the first replica's measured minute, and then a heap snapshot.
 *   Profiling inflates the figures.
 */
import { mkdirSync } from 'node:fs'
import { resolve } from 'node:path'
import { parseArgs } from 'node:util'
import { formatNumber, table } from '../scripts/results/table.js'
import { installSchedulers, SCHEDULERS, type SchedulerId } from './contestants/schedulers.js'
import { type Minute, measureMinute, REPLICAS, ROUND_TRIP_MS, type Scenario } from './support/job-minute.js'

export const summary =
  'schedules beside BullMQ, Graphile Worker and pg-boss: ' +
  '[--jobs idle,1000,10000] [--only ID,...] [--warm-up 2] [--semi-space MB] [--profile DIRECTORY]'

const IDS = Object.keys(SCHEDULERS) as SchedulerId[]
const FIGURES = { CPU: 'cpuMs', 'last start': 'lastStartMs', memory: 'residentBytes' } as const
/** Each compares a peer with holdfast on the same kind of server. */
const RATIOS: readonly [Scenario, keyof typeof FIGURES, peer: SchedulerId][] = [
  [1_000, 'CPU', 'bullmq'],
  [1_000, 'CPU', 'graphile'],
  [1_000, 'CPU', 'graphile-batched'],
  [1_000, 'last start', 'bullmq'],
  [1_000, 'last start', 'graphile'],
  [1_000, 'last start', 'graphile-batched'],
  [10_000, 'memory', 'bullmq'],
  ['idle', 'CPU', 'bullmq'],
]

interface Result extends Minute {
  readonly scenario: Scenario
  readonly id: SchedulerId
  readonly nodeFlags: readonly string[]
}

const nameOf = (id: SchedulerId): string => `${SCHEDULERS[id].name}, ${SCHEDULERS[id].server}`
const jobsOf = (scenario: Scenario): string => (scenario === 'idle' ? '1, idle' : scenario.toLocaleString('en'))

function defaultIds(scenario: Scenario): SchedulerId[] {
  if (scenario === 'idle') return IDS.filter((id) => id !== 'graphile-batched')
  return scenario >= 10_000 ? ['holdfast-redis', 'bullmq'] : IDS
}

function parse(args: readonly string[]) {
  const { values } = parseArgs({
    args: [...args],
    options: {
      jobs: { type: 'string', default: 'idle,1000,10000' },
      only: { type: 'string' },
      'warm-up': { type: 'string', default: '2' },
      'semi-space': { type: 'string' },
      profile: { type: 'string' },
    },
  })
  const scenarios = values.jobs.split(',').map((text): Scenario => {
    if (text === 'idle') return text
    if (/^[1-9]\d*$/.test(text)) return Number(text)
    throw new Error(`--jobs must list positive integers or idle, but got ${JSON.stringify(text)}`)
  })
  const only = values.only?.split(',').map((id) => {
    if (IDS.includes(id as SchedulerId)) return id as SchedulerId
    throw new Error(`--only must name some of ${IDS.join(', ')}, but got ${JSON.stringify(id)}`)
  })
  const warmUp = values['warm-up']
  if (!/^[1-9]\d*$/.test(warmUp))
    throw new Error(`--warm-up must be a positive integer, but got ${JSON.stringify(warmUp)}`)
  const size = values['semi-space']
  if (size !== undefined && !/^[1-9]\d*$/.test(size))
    throw new Error(`--semi-space must be a positive integer, but got ${JSON.stringify(size)}`)
  // Every contestant runs with and without the flag, and ratios compare only the runs without it.
  const variants = size === undefined ? [[]] : [[], [`--max-semi-space-size=${size}`]]
  return { scenarios, only, variants, warmUps: Number(warmUp), profile: values.profile }
}

function printResults(results: readonly Result[]): void {
  console.log(`One minute of ${REPLICAS} replicas at a ${ROUND_TRIP_MS} ms round trip. The jobs do nothing.`)
  console.log('CPU time and traffic are those of all replicas, and memory is that of one. Settings:\n')
  for (const id of new Set(results.map(({ id }) => id))) console.log(`- ${nameOf(id)}: ${SCHEDULERS[id].settings}.`)
  const head = ['Median start, ms', 'Last start, ms', 'CPU, ms', 'Traffic, kB', 'Memory, MB', 'Live heap, MB']
  const rows = results.map((each) => [
    [nameOf(each.id), ...each.nodeFlags.map((flag) => `\`${flag}\``)].join(', '),
    jobsOf(each.scenario),
    each.runs.toLocaleString('en'),
    ...[each.medianStartMs, each.lastStartMs, each.cpuMs, each.trafficBytes / 1e3].map(formatNumber),
    ...[each.residentBytes / 1e6, each.heapBytes / 1e6].map(formatNumber),
  ])
  console.log(`\n${table(['Library', 'Jobs', 'Runs', ...head], rows)}`)
}

function printRatios(results: readonly Result[]): void {
  const rows = RATIOS.flatMap(([scenario, figure, peer]) => {
    const [ours, theirs] = [SCHEDULERS[peer].server === 'Redis' ? 'holdfast-redis' : 'holdfast-postgres', peer].map(
      (id) => results.find((each) => each.scenario === scenario && each.id === id)?.[FIGURES[figure]],
    )
    return ours && theirs ? [[nameOf(peer), jobsOf(scenario), figure, (ours / theirs).toFixed(1)]] : []
  })
  if (rows.length > 0) console.log(`\n${table(['Peer', 'Jobs', 'Figure', 'holdfast / peer'], rows)}`)
}

export async function run(args: readonly string[]): Promise<void> {
  const { scenarios, only, variants, warmUps, profile } = parse(args)
  if ((only ?? IDS).some((id) => !id.startsWith('holdfast'))) installSchedulers()
  if (profile) mkdirSync(profile, { recursive: true })
  const results: Result[] = []
  for (const scenario of scenarios) {
    const measure = async ({ id, nodeFlags }: Pick<Result, 'id' | 'nodeFlags'>): Promise<Result> => {
      console.error(`${nameOf(id)}; jobs: ${jobsOf(scenario)}`)
      const path = profile && resolve(profile, `${id}-${scenario}${nodeFlags.join('')}`)
      return { scenario, id, nodeFlags, ...(await measureMinute(id, scenario, warmUps, nodeFlags, path)) }
    }
    const runs = (only ?? defaultIds(scenario)).flatMap((id) => variants.map((nodeFlags) => ({ id, nodeFlags })))
    // Idle contestants do not compete for the cores.
    if (scenario === 'idle') results.push(...(await Promise.all(runs.map(measure))))
    else for (const each of runs) results.push(await measure(each))
  }
  printResults(results)
  printRatios(results.filter(({ nodeFlags }) => nodeFlags.length === 0))
  const wrong = results.filter(({ isCorrect }) => !isCorrect)
  const failures = wrong.map(({ id, scenario }) => `${nameOf(id)} (${jobsOf(scenario)})`).join('; ')
  console.log(
    `\ngoal: each job that is due runs once; goal met: ${wrong.length > 0 ? `no, not by ${failures}` : 'yes'}`,
  )
  if (wrong.length > 0) process.exitCode = 1
}
