/** What was asked of `holdfast simulate`: checked, and with its defaults. */
import { availableParallelism } from 'node:os'
import { ASSUMPTIONS, type Setting } from '../../simulation/setting.js'
import { has, optionOf, type Parsed } from '../parser/args.js'
import { usageError } from '../exit.js'
import { MEMORIES } from '../specs/simulate.js'
import { type Culprits, textOfCulprits } from './culprits.js'

const SEEDS = 1_000
const MEMBERS = 3
/** More have no use, and take long. */
const MOST_MEMBERS = 9
const MOST_JOBS = 256
const MOST_SEEDS = 1_000_000_000

/** Each way to use the command, by the option that chooses it, with what goes with it. */
const WAYS = {
  seeds: ['seeds', 'first', 'jobs', 'members', 'memory', 'break'],
  seed: ['seed', 'only', 'svg', 'members', 'memory', 'break'],
  scenario: ['scenario', 'timeline'],
} as const
export type Way = keyof typeof WAYS
const ALWAYS = ['json', 'help']

/** @throws CliError (exit 64) for options that do not go together. */
export function wayOf(parsed: Parsed): Way {
  const way = has(parsed, 'scenario') ? 'scenario' : has(parsed, 'seed') ? 'seed' : 'seeds'
  const allowed: readonly string[] = [...WAYS[way], ...ALWAYS]
  const stranger = [...parsed.options.keys()].find((name) => !allowed.includes(name))
  if (stranger === undefined) return way
  if (way !== 'seeds') throw usageError(`--${stranger} does not go with --${way}; give one of them`)
  const its = stranger === 'timeline' ? 'scenario' : 'seed'
  throw usageError(`--${stranger} is for one ${its}; say which: --${its} ${its === 'seed' ? 'S' : 'NAME'}`)
}

export function seedsOf(parsed: Parsed) {
  return {
    count: whole('--seeds', optionOf(parsed, 'seeds'), MOST_SEEDS) ?? SEEDS,
    first: whole('--first', optionOf(parsed, 'first'), MOST_SEEDS) ?? 1,
    jobs: whole('--jobs', optionOf(parsed, 'jobs'), MOST_JOBS) ?? availableParallelism(),
  }
}

export const seedOf = (parsed: Parsed): number => whole('--seed', optionOf(parsed, 'seed'), 2 * MOST_SEEDS) ?? 1

/** A row of the result each. `memories`: where none was chosen. */
export function settingsOf(parsed: Parsed, memories: readonly Setting['memory'][]): readonly Setting[] {
  const given = (parsed.options.get('members') ?? []).flatMap((list) => list.split(','))
  const members = given.map((text) => whole('--members', text, MOST_MEMBERS) ?? MEMBERS)
  const memory = oneOf('memory', MEMORIES, parsed)
  const breaks = oneOf('break', ASSUMPTIONS, parsed)
  return [...new Set(members.length > 0 ? members : [MEMBERS])].flatMap((members) =>
    (memory ? [memory] : memories).map((memory) => ({ members, memory, ...(breaks && { breaks }) })),
  )
}

function whole(option: string, text: string | undefined, most: number): number | null {
  if (text === undefined) return null
  if (/^[1-9]\d{0,11}$/.test(text) && Number(text) <= most) return Number(text)
  throw usageError(`${option} must be a whole number from 1 to ${most}, but got ${JSON.stringify(text)}`)
}

function oneOf<T extends string>(name: string, words: readonly T[], parsed: Parsed): T | undefined {
  const text = optionOf(parsed, name)
  const word = words.find((each) => each === text)
  if (text === undefined || word) return word
  throw usageError(`--${name} must be one of ${words.join(', ')}, but got ${JSON.stringify(text)}`)
}

/** The line that plays a schedule again. */
export function again({ members, memory, breaks }: Setting, seed: number, culprits: Culprits | null = null): string {
  const broken = breaks ? ` --break ${breaks}` : ''
  const part = culprits ? ` --only ${textOfCulprits(culprits)}` : ''
  return `holdfast simulate --seed ${seed} --members ${members} --memory ${memory}${broken}${part}`
}
