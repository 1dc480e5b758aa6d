/**
 * Runs the faults between servers on each replicated deployment, and prints the table of the published result.
 *
 * With `--cycles 4`, three cycles isolate the primary, and one stalls a replica.
 */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { CONSENSUS_KINDS, REPLICATION_FAULTS, REPLICATION_MODES } from '../torture/names.js'
import type { Summary } from '../torture/result.js'
import { inParallel, markdown, readResult, select, torture } from './torture/runs.js'

export const summary =
  '[KIND…] [--cycles 6] [--ttl 10s] [--latency DURATION] [--seed 1] [--jobs 3] [--out DIR] [--tables]: ' +
  'isolated primaries, and replicas that lag or stall'

const KINDS = ['sentinel', 'cluster', 'postgres', 'postgres-table', 'mysql', 'mysql-table', ...CONSENSUS_KINDS] as const
const OPTIONS = {
  cycles: { type: 'string', default: '6' },
  ttl: { type: 'string', default: '10s' },
  latency: { type: 'string' },
  seed: { type: 'string', default: '1' },
  jobs: { type: 'string', default: '3' },
  out: { type: 'string', default: 'torture-results' },
  /** Only prints the table, from the files of earlier runs. */
  tables: { type: 'boolean' },
} as const
const HEADS = ['Store', 'Replication', 'Violations', 'Overlap', 'Slots twice', 'Old lease', 'New primary', 'New holder']

export async function run(args: readonly string[]): Promise<void> {
  const { values, positionals } = parseArgs({ args: [...args], options: OPTIONS, allowPositionals: true })
  const { cycles, ttl, latency, seed, out } = values
  const rows = select(KINDS, positionals).flatMap((kind) => {
    const modes = CONSENSUS_KINDS.some((each) => each === kind) ? ['sync'] : REPLICATION_MODES
    return modes.map((mode) => ({ kind, mode, base: join(out, `partitions-${kind}-${mode}`) }))
  })
  mkdirSync(out, { recursive: true })
  await inParallel(values.tables ? [] : rows, values.jobs, ({ kind, mode, base }) =>
    torture(kind, base, [
      ...['--faults', REPLICATION_FAULTS.join(), '--replication', mode, '--workloads', 'lease,once'],
      ...['--cycles', cycles, '--ttl', ttl, '--seed', seed, ...(latency ? ['--latency', latency] : [])],
    ]),
  )
  const cells = rows.map(({ kind, mode, base }) => {
    const result = readResult(`${base}.json`)
    if (result?.verdict !== 'pass') {
      console.error(`${kind}, ${mode}: ${result?.violations[0]?.message ?? result?.reason ?? 'no result'}`)
      process.exitCode = 1
    }
    return [kind, mode, ...(result?.partitions ? figures(result) : ['**Not judged**'])]
  })
  console.log(markdown(HEADS, cells))
}

function figures({ partitions = [], violations, outsideAssumptions }: Summary): (string | number)[] {
  const longest = (name: 'overlapMs' | 'oldLeaseMs' | 'newPrimaryMs' | 'newHolderMs') =>
    (Math.max(...partitions.map((each) => each[name] ?? Infinity)) / 1_000).toFixed(1)
  const isUnlimited = partitions.some(({ keptLease }) => keptLease)
  const hasOverlap = partitions.some(({ overlapMs }) => overlapMs > 0)
  return [
    violations.length,
    hasOverlap ? (isUnlimited ? '**No limit**' : longest('overlapMs')) : 'None',
    [...violations, ...outsideAssumptions].filter(({ check }) => check === 'once').length,
    isUnlimited ? 'Kept' : longest('oldLeaseMs'),
    longest('newPrimaryMs'),
    longest('newHolderMs'),
  ]
}
