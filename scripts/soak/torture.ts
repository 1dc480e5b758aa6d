/** Runs `holdfast torture` on each kind of store, keeps the results, and prints the tables of the evidence page. */
import { spawn } from 'node:child_process'
import { mkdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join } from 'node:path'
import { createInterface } from 'node:readline'
import { text } from 'node:stream/consumers'
import { fileURLToPath } from 'node:url'
import { parseArgs } from 'node:util'
import { FAULTS, KINDS } from '../../src/cli/specs/torture.js'
import type { Summary } from '../../src/cli/torture/result.js'

export const summary = '[KIND…] [--cycles 300] [--seed 1] [--jobs 11] [--out DIR] [--tables]: faults on real servers'

const CLI = fileURLToPath(new URL('../../bundle/cli/main.js', import.meta.url))
const OPTIONS = {
  cycles: { type: 'string', default: '300' },
  seed: { type: 'string', default: '1' },
  jobs: { type: 'string', default: `${KINDS.length}` },
  out: { type: 'string', default: 'torture-results' },
  /** Only prints the tables, from the files of earlier runs. */
  tables: { type: 'boolean' },
} as const

export async function run(args: readonly string[]): Promise<void> {
  const { values, positionals } = parseArgs({ args: [...args], options: OPTIONS, allowPositionals: true })
  const kinds = KINDS.filter((kind) => positionals.length === 0 || positionals.includes(kind))
  if (kinds.length < positionals.length) throw new Error(`unknown or repeated kind. Valid kinds: ${KINDS.join(', ')}`)
  if (!(Number(values.jobs) >= 1)) throw new Error('--jobs must be at least 1')
  mkdirSync(values.out, { recursive: true })
  const queue = values.tables ? [] : [...kinds]
  process.once('SIGTERM', () => queue.splice(0))
  const job = async () => {
    // The slowest kinds are last in the list.
    for (let kind = queue.pop(); kind; kind = queue.pop())
      await torture(kind, join(values.out, kind), ['--cycles', values.cycles, '--seed', values.seed])
  }
  await Promise.all(Array.from({ length: Number(values.jobs) }, job))

  const results = kinds.flatMap((kind) => readResult(join(values.out, `${kind}.json`)) ?? [])
  console.log(`${totalsTable(results)}\n\n${faultTable(results)}`)
  for (const kind of kinds) {
    const problem = findProblem(results.find(({ store }) => store === kind))
    if (!problem) continue
    console.error(`${kind}: ${problem}`)
    process.exitCode = 1
  }
}

async function torture(kind: string, base: string, args: readonly string[]): Promise<void> {
  rmSync(`${base}.json`, { force: true })
  const child = spawn(process.execPath, [CLI, 'torture', '--launch', kind, ...args, '--json', `--report=${base}.html`])
  // An interrupted run still prints its result.
  const stop = () => child.kill()
  process.setMaxListeners(0).on('SIGTERM', stop)
  createInterface(child.stderr).on('line', (line) => console.error(line.replace('holdfast', kind)))
  writeFileSync(`${base}.json`, await text(child.stdout))
  process.off('SIGTERM', stop)
}

function readResult(file: string): Summary | undefined {
  try {
    return JSON.parse(readFileSync(file, 'utf8'))
  } catch {
    return undefined
  }
}

function findProblem(result: Summary | undefined): string | null {
  if (!result) return 'no result'
  if (result.verdict !== 'pass') return result.violations[0]?.message ?? result.reason
  if (result.fenced.lost > 0) return 'the fenced resource lost an update'
  return result.unfenced.lost === 0 ? 'the unfenced resource lost no update, so the faults were too weak' : null
}

const markdown = (heads: readonly string[], rows: readonly (readonly unknown[])[]): string =>
  [heads, heads.map(() => '---'), ...rows].map((row) => `| ${row.join(' | ')} |`).join('\n')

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

/** Each cell is violations/cycles, followed by the anomalies outside the store's assumptions. */
function faultTable(results: readonly Summary[]): string {
  const cell = ({ faults }: Summary, name: string) => {
    const row = faults.find(({ fault }) => fault === name)
    return row ? `${row.violations}/${row.cycles}${row.waives.length > 0 ? ` (${row.outsideAssumptions})` : ''}` : '-'
  }
  return markdown(
    ['Fault', ...results.map(({ store }) => store)],
    FAULTS.map((name) => [name, ...results.map((result) => cell(result, name))]),
  )
}
