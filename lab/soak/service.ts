/** Runs the service workload on each store, at each latency and under each lasting fault, and prints the results. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { overloadCaveat } from '../cli/torture/service-summary.js'
import { type FaultName, type Kind, LASTING_FAULTS } from '../torture/names.js'
import type { Summary } from '../torture/result.js'
import { inParallel, markdown, readResult, select, torture } from './torture/runs.js'

export const summary =
  '[KIND…] [--latency none|far|uneven]… [--seed 1] [--jobs 2] [--out DIR] [--tables]: work done under lasting faults'

const FAULTS_OF = {
  redis: ['silence', 'read-only'],
  sentinel: ['silence', 'minority-down'],
  cluster: ['silence', 'minority-down'],
  redlock: ['silence', 'minority-down'],
  postgres: ['silence', 'read-only'],
  'postgres-table': ['silence', 'open-transaction', 'read-only'],
  mysql: ['silence', 'read-only'],
  'mysql-table': ['silence', 'open-transaction', 'read-only'],
  etcd: ['silence', 'minority-down'],
  zookeeper: ['silence', 'minority-down'],
  kubernetes: ['silence', 'minority-down'],
  mongodb: ['silence', 'minority-down'],
  dynamodb: ['silence'],
} as const satisfies Partial<Record<Kind, readonly FaultName[]>>
const LATENCIES = { none: undefined, far: '60ms', uneven: '2ms,30ms,80ms' } as const
const OPTIONS = {
  latency: { type: 'string', multiple: true },
  seed: { type: 'string', default: '1' },
  /** A run needs about half a core, or over one on Kubernetes, MongoDB and DynamoDB. */
  jobs: { type: 'string', default: '2' },
  out: { type: 'string', default: 'torture-results' },
  /** Only prints the table, from the files of earlier runs. */
  tables: { type: 'boolean' },
} as const

const keysOf = <T extends object>(object: T) => Object.keys(object) as (keyof T & string)[]

export async function run(args: readonly string[]): Promise<void> {
  const { values, positionals } = parseArgs({ args: [...args], options: OPTIONS, allowPositionals: true })
  const latencies = select(keysOf(LATENCIES), values.latency ?? [])
  const runs = select(keysOf(FAULTS_OF), positionals).flatMap((kind) =>
    latencies.map((name) => ({
      kind,
      name,
      latency: LATENCIES[name],
      base: join(values.out, `service-${kind}-${name}`),
    })),
  )
  mkdirSync(values.out, { recursive: true })
  // This order mixes the stores, so that the heaviest ones do not all run together.
  const queue = latencies.flatMap((name) => runs.filter((each) => each.name === name))
  await inParallel(values.tables ? [] : queue, values.jobs, ({ kind, latency, base }) =>
    torture(kind, base, [
      ...['--workload', 'service', '--faults', FAULTS_OF[kind].join(), '--cycles', `${FAULTS_OF[kind].length}`],
      ...['--seed', values.seed, ...(latency ? ['--latency', latency] : [])],
    ]),
  )

  const rows = runs.map(({ kind, latency = 'none', base }) => {
    const result = readResult(`${base}.json`)
    for (const problem of findProblems(result)) {
      console.error(`${kind}, ${latency}: ${problem}`)
      process.exitCode = 1
    }
    const cells = [null, ...LASTING_FAULTS].map((fault) =>
      fault === null || FAULTS_OF[kind].some((each) => each === fault) ? verdictAfter(fault, result) : '-',
    )
    return [kind, latency.replaceAll(',', ', '), ...cells, ...totals(result)]
  })
  const figures = ['Calls failed', 'Slots missed', 'Median call, ms', 'Longest wait, s']
  console.log(markdown(['Store', 'Latency', 'No fault', ...LASTING_FAULTS, ...figures], rows))
}

function findProblems(result: Summary | undefined): string[] {
  if (!result?.service) return ['no result']
  if (result.verdict === 'pass') return []
  return [
    ...result.violations.map(({ fault, check, message }) => `${fault ?? 'no fault'}, ${check}: ${message}`),
    ...(result.reason ? [result.reason] : []),
    ...overloadCaveat(result.service),
  ]
}

function verdictAfter(fault: FaultName | null, result: Summary | undefined): string {
  const failed = new Set(result?.violations.filter((each) => each.fault === fault).map(({ check }) => check))
  if (failed.size > 0) return `**${[...failed].join(', ')}**`
  return result?.service?.periods.some((period) => period.fault === fault) ? 'pass' : 'not judged'
}

/** The median is that of the period without faults. The other figures cover all periods. */
function totals(result: Summary | undefined): string[] {
  const periods = result?.service?.periods ?? []
  const sum = (field: 'calls' | 'failed' | 'slots' | 'missed') => periods.reduce((all, each) => all + each[field], 0)
  const longestWaitMs = Math.max(0, ...periods.map((period) => period.longestWaitMs ?? 0))
  return [
    `${sum('failed')} of ${sum('calls').toLocaleString('en-US')}`,
    `${sum('missed')} of ${sum('slots')}`,
    `${periods[0]?.medianCallMs ?? '-'}`,
    (longestWaitMs / 1_000).toFixed(1),
  ]
}
