/** Runs `holdfast torture` on each kind of store, keeps the results, and prints the tables to publish. */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { FAULTS, KINDS } from '../torture/names.js'
import type { Summary } from '../torture/result.js'
import { inParallel, markdown, readResult, select, torture } from './torture/runs.js'

export const summary = '[KIND…] [--cycles 300] [--seed 1] [--jobs 2] [--out DIR] [--tables]: faults on real servers'

const OPTIONS = {
  cycles: { type: 'string', default: '300' },
  seed: { type: 'string', default: '1' },
  /** The default suits two cores. Without ZooKeeper, Kubernetes, MongoDB and DynamoDB, they can run five at once. */
  jobs: { type: 'string', default: '2' },
  out: { type: 'string', default: 'torture-results' },
  /** Only prints the tables, from the files of earlier runs. */
  tables: { type: 'boolean' },
} as const

export async function run(args: readonly string[]): Promise<void> {
  const { values, positionals } = parseArgs({ args: [...args], options: OPTIONS, allowPositionals: true })
  const kinds = select(KINDS, positionals)
  mkdirSync(values.out, { recursive: true })
  // The slowest kinds are last in the list.
  await inParallel(values.tables ? [] : kinds.toReversed(), values.jobs, (kind) =>
    torture(kind, join(values.out, kind), ['--cycles', values.cycles, '--seed', values.seed]),
  )

  const results = kinds.flatMap((kind) => readResult(join(values.out, `${kind}.json`)) ?? [])
  const violations = faultTable('Violations/cycles', results, (row) => `${row.violations}/${row.cycles}`)
  const anomalies = faultTable('Anomalies', results, (row) => row.waives.length > 0 && `${row.outsideAssumptions}`)
  console.log([totalsTable(results), violations, anomalies].join('\n\n'))
  for (const kind of kinds) {
    const problem = findProblem(results.find(({ store }) => store === kind))
    if (!problem) continue
    console.error(`${kind}: ${problem}`)
    process.exitCode = 1
  }
}

function findProblem(result: Summary | undefined): string | null {
  if (!result) return 'no result'
  if (result.verdict !== 'pass') return result.violations[0]?.message ?? result.reason
  if (result.fenced.lost > 0) return 'the fenced resource lost an update'
  return result.unfenced.lost === 0 ? 'the unfenced resource lost no update, so the faults were too weak' : null
}

function totalsTable(results: readonly Summary[]): string {
  return markdown(
    ['Store', 'Faults', 'Hit a holder', 'Violations', 'Writes', 'Rejected', 'Lost, fenced', 'Lost, unfenced'],
    results.map(({ store, cycles, holdersHit, violations, fenced, unfenced }) => [
      store,
      cycles,
      holdersHit,
      violations.length,
      unfenced.acknowledged,
      fenced.rejected,
      fenced.lost,
      unfenced.lost,
    ]),
  )
}

type FaultRow = Summary['faults'][number]

/** Leaves out the faults for which no store has a cell. */
function faultTable(title: string, results: readonly Summary[], cell: (row: FaultRow) => string | false): string {
  const cells = (name: string) =>
    results.map(({ faults }) => faults.filter(({ fault }) => fault === name).map(cell)[0] || '-')
  return markdown(
    [title, ...results.map(({ store }) => store)],
    FAULTS.map((name) => [name, ...cells(name)]).filter(([, ...row]) => row.some((each) => each !== '-')),
  )
}
