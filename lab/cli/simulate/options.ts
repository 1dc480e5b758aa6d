/** Parses and validates the options of `holdfast simulate`. */

import { availableParallelism } from 'node:os'
import { usageError } from '../../../src/cli/exit.js'
import { has, type Parsed } from '../../../src/cli/parser/args.js'
import { readFlags } from '../../../src/cli/parser/flags.js'
import { type Setting, workloadOf } from '../../simulation/setting.js'
import { type FaultFilter, formatFaultFilter } from './fault-filter.js'
import { SIMULATE_FLAGS } from './spec.js'

const DEFAULT_SEEDS = 1_000
const DEFAULT_MEMBERS = 3

/** The options that each mode accepts. A mode is named after the option that selects it. */
const MODE_OPTIONS = {
  seeds: ['seeds', 'first', 'jobs', 'members', 'memory', 'break', 'workload'],
  seed: ['seed', 'only', 'svg', 'members', 'memory', 'break', 'workload'],
  scenario: ['scenario', 'timeline'],
} as const
export type Mode = keyof typeof MODE_OPTIONS
const COMMON_OPTIONS = ['json', 'help']

/**
 * Selects the mode from the options.
 * @throws CliError (exit 64) if the options conflict.
 */
export function selectMode(parsed: Parsed): Mode {
  const mode = has(parsed, 'scenario') ? 'scenario' : has(parsed, 'seed') ? 'seed' : 'seeds'
  const allowed: readonly string[] = [...MODE_OPTIONS[mode], ...COMMON_OPTIONS]
  const conflicting = parsed.options.keys().find((name) => !allowed.includes(name))
  if (conflicting === undefined) return mode
  if (mode !== 'seeds') throw usageError(`--${conflicting} cannot be used with --${mode}`)
  throw usageError(`--${conflicting} requires ${conflicting === 'timeline' ? '--scenario NAME' : '--seed S'}`)
}

export function parseSeedRange(parsed: Parsed) {
  const { seeds = DEFAULT_SEEDS, first = 1, jobs = availableParallelism() } = readFlags(parsed, SIMULATE_FLAGS)
  return { count: seeds, first, jobs }
}

export const parseSeed = (parsed: Parsed): number => readFlags(parsed, SIMULATE_FLAGS).seed ?? 1

/** Returns one setting for each row of the result. `memories` is the default for `--memory`. */
export function parseSettings(parsed: Parsed, memories: readonly Setting['memory'][]): readonly Setting[] {
  const { members, memory, breaks, workload } = readFlags(parsed, SIMULATE_FLAGS)
  return [...new Set(members?.flat() ?? [DEFAULT_MEMBERS])].flatMap((members) =>
    (memory ? [memory] : memories).map((memory) => ({
      members,
      memory,
      ...(breaks && { breaks }),
      ...(workload === 'reentrant' ? { reentrant: true } : workload && { workload }),
    })),
  )
}

/** Formats the command that replays a schedule. */
export function replayCommand(setting: Setting, seed: number, filter: FaultFilter | null = null): string {
  const { members, memory, breaks } = setting
  const workload = workloadOf(setting)
  const words = [`holdfast simulate --seed ${seed} --members ${members} --memory ${memory}`]
  if (breaks) words.push(`--break ${breaks}`)
  if (workload) words.push(`--workload ${workload}`)
  if (filter) words.push(`--only ${formatFaultFilter(filter)}`)
  return words.join(' ')
}
