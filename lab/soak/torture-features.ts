/**
 * Runs the schedule and read-write workloads and the heartbeat thread on each store, and prints a table.
 *
 * It kills a holder and restarts the server for `schedule`, and adds a pause for `read-write`. For `thread`, it blocks
 * a holder and partitions it. Its table counts the planned times that started or were reported as missed, and the
 * blocks that kept the lease or outlasted `maxBlockedMs`. A writer takes 65 leases, so an overloaded server can time
 * out its calls while it still serves readers.
 */
import { mkdirSync } from 'node:fs'
import { join } from 'node:path'
import { parseArgs } from 'node:util'
import { type FaultName, KINDS } from '../torture/names.js'
import type { Summary } from '../torture/result.js'
import { schedule } from '../torture/schedule.js'
import { inParallel, markdown, readResult, select, torture } from './torture/runs.js'

export const summary =
  '[KIND…] [--mode schedule|read-write|thread]… [--latency none|far]… [--cycles N] [--seed 1] [--jobs 2] ' +
  '[--out DIR] [--tables]: schedules, read-write leases and the heartbeat thread under faults'

interface Mode {
  readonly args: readonly string[]
  /** The faults of a short run. */
  readonly faults: readonly FaultName[]
  figures(result: Summary): string | undefined
}

const MODES: Record<string, Mode> = {
  schedule: {
    args: ['--workload', 'schedule'],
    faults: ['kill-holder', 'restart'],
    figures: ({ schedule }) => schedule && `${schedule.started} of ${schedule.planned}, ${schedule.reported} reported`,
  },
  'read-write': {
    args: ['--workload', 'read-write'],
    faults: ['kill-holder', 'pause-holder', 'restart'],
    figures: ({ readWrite }) => readWrite && `${readWrite.reads} reads, ${readWrite.writes} writes`,
  },
  thread: {
    args: ['--workload', 'lease', '--heartbeat', 'thread'],
    faults: ['block-holder', 'partition'],
    figures: ({ thread }) => thread && `${thread.kept} kept, ${thread.lost} lost`,
  },
}
const LATENCIES: Record<string, string | undefined> = { none: undefined, far: '60ms' }
const OPTIONS = {
  mode: { type: 'string', multiple: true },
  latency: { type: 'string', multiple: true },
  /** Draws this many from all faults, in place of the short run. */
  cycles: { type: 'string' },
  seed: { type: 'string', default: '1' },
  jobs: { type: 'string', default: '2' },
  out: { type: 'string', default: 'torture-results' },
  /** Only prints the table, from the files of earlier runs. */
  tables: { type: 'boolean' },
} as const

/** Returns how many cycles inject every fault, and both the short and the long block. */
function shortCycles(seed: number, faults: readonly FaultName[]): number {
  const pending = new Set(faults)
  let cycles = 0
  for (const { fault, occurrence } of schedule(seed, faults, ['lease'])) {
    cycles++
    if (fault !== 'block-holder' || occurrence > 0) pending.delete(fault)
    if (pending.size === 0) break
  }
  return cycles
}

export async function run(args: readonly string[]): Promise<void> {
  const { values, positionals } = parseArgs({ args: [...args], options: OPTIONS, allowPositionals: true })
  const modes = select(Object.keys(MODES), values.mode ?? [])
  const rows = select(KINDS, positionals).flatMap((kind) =>
    select(Object.keys(LATENCIES), values.latency ?? [])
      .filter((name) => kind !== 'sqlite' || !LATENCIES[name])
      .map((name) => ({
        kind,
        latency: LATENCIES[name],
        base: (mode: string) => join(values.out, `${mode}-${kind}-${name}`),
      })),
  )
  mkdirSync(values.out, { recursive: true })
  const queue = modes.flatMap((mode) => rows.map((row) => ({ ...row, mode })))
  await inParallel(values.tables ? [] : queue, values.jobs, ({ kind, latency, base, mode }) => {
    const { args: own, faults: all } = MODES[mode] as Mode
    const faults = all.filter((fault) => kind !== 'sqlite' || fault.endsWith('-holder'))
    const short = ['--faults', faults.join(), '--cycles', `${shortCycles(Number(values.seed), faults)}`]
    return torture(kind, base(mode), [
      ...[...own, ...(values.cycles ? ['--cycles', values.cycles] : short)],
      ...['--seed', values.seed, ...(latency ? ['--latency', latency] : [])],
    ])
  })

  const cells = rows.map(({ kind, latency = 'none', base }) => [
    kind,
    latency,
    ...modes.map((mode) => {
      const result = readResult(`${base(mode)}.json`)
      if (result?.verdict === 'pass') return `pass: ${MODES[mode]?.figures(result)}`
      console.error(`${kind}, ${latency}, ${mode}: ${result?.violations[0]?.message ?? result?.reason ?? 'no result'}`)
      process.exitCode = 1
      return `**${[...new Set(result?.violations.map(({ check }) => check))].join(', ') || 'not judged'}**`
    }),
  ])
  console.log(markdown(['Store', 'Latency', ...modes], cells))
}
