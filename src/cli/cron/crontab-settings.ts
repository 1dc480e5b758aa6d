/** Reads a comment such as `# holdfast: retries=2 max-hold=1h`. */
import { nearest } from '../../util/nearest.js'
import { oneOf } from '../parser/flags.js'
import { CRON_FLAGS, CRON_PROCESS_FLAGS } from '../specs/jobs.js'
import { SUPERVISE_FLAGS } from '../specs/run.js'
import type { OptionSpec } from '../specs/spec.js'

const { retries, catchUpMs, jitterMs } = CRON_FLAGS
const { directory, leftovers } = CRON_PROCESS_FLAGS
const { maxHoldMs } = SUPERVISE_FLAGS
const BOOLEANS = ['true', 'false']
/** Unlike the flag, the setting has a value, so that one job can turn it off. */
const skipWhileRunning = {
  ...CRON_FLAGS.skipWhileRunning,
  choice: BOOLEANS,
  parse: (flag: string, text: string): boolean => oneOf(BOOLEANS)(flag, text) === 'true',
}
export const SETTING_FLAGS = { retries, catchUpMs, jitterMs, maxHoldMs, skipWhileRunning, directory, leftovers }
const NAMES: string[] = Object.values(SETTING_FLAGS).map(({ name }) => name)

/** Each overrides its flag for one job. */
export type JobSettings = {
  readonly [K in keyof typeof SETTING_FLAGS]?: ReturnType<(typeof SETTING_FLAGS)[K]['parse']>
}

export interface InvalidSetting {
  /** As it was written. No message may quote it. */
  readonly text: string
  readonly problem: string
  /** Whether it seems to choose the job's directory, so that the job must not run in another. */
  readonly isDirectory: boolean
}

export interface ParsedSettings {
  readonly values: JobSettings
  readonly invalid: readonly InvalidSetting[]
}

const SYNTAX = 'Write each setting as NAME=value, with quotes around a value that has blanks'
export const NOT_SETTINGS = `this comment is ignored. ${SYNTAX}`
export const WHY_MAX_HOLD = 'because a run that hangs would skip every later time without an alert'
const ASSIGNMENT = /^([\w-]+)=(["']?)(.*)\2$/s

/** Never throws, because any comment is valid in a crontab. Returns `undefined` for prose without a setting. */
export function parseSettings(text: string): ParsedSettings | undefined {
  const groups = splitSettings(text)
  const [first] = groups[0] ?? []
  // A sentence such as "never set retries=3" must not take effect.
  if (first !== undefined && !first.includes('=') && !NAMES.includes(nameIn(first))) {
    const words = groups.flat()
    return words.some((word) => word.includes('=')) ? ignoreWords(words, NOT_SETTINGS) : undefined
  }
  const parts = groups.map(parseSetting)
  return {
    values: Object.assign({}, ...parts.map(({ values }) => values)),
    invalid: parts.flatMap(({ invalid }) => invalid),
  }
}

/** For a comment that was meant to have settings, but does not begin as it must. */
export const ignoreSettings = (text: string, problem: string): ParsedSettings =>
  ignoreWords(splitSettings(text).flat(), problem)

/** Returns the words of each setting. A stray word belongs to the setting before it, whose value it may continue. */
function splitSettings(text: string): string[][] {
  const groups: string[][] = []
  for (const written of text.match(/(?:"[^"]*"|'[^']*'|\S)+/g) ?? []) {
    if (written.startsWith('#')) break
    // As a stray word, it would invalidate the max-hold that usually precedes it.
    const word = written === skipWhileRunning.name ? `${written}=true` : written
    const previous = groups.at(-1)
    if (previous && !ASSIGNMENT.test(word)) previous.push(word)
    else groups.push([word])
  }
  return groups
}

function parseSetting(words: readonly string[]): ParsedSettings {
  const [word = '', ...stray] = words
  const [, name, , value = ''] = ASSIGNMENT.exec(word) ?? []
  if (name === undefined) return ignoreWords(words, `the first setting is ignored. ${SYNTAX}`)
  const [key = '', flag] = Object.entries(SETTING_FLAGS).find(([, each]) => each.name === name) ?? []
  if (!flag) return ignoreWords(words, `"${name}" is ignored. The settings are ${NAMES.join(', ')}`)
  if (stray.length > 0) return ignoreWords(words, `"${name}" is ignored, because a stray word follows it. ${SYNTAX}`)
  try {
    return { values: { [key]: flag.parse(name, value) }, invalid: [] }
  } catch {
    return ignoreWords(words, `"${name}" is ignored, because its value is not valid for --${name}${adviceOn(flag)}`)
  }
}

function ignoreWords(words: readonly string[], problem: string): ParsedSettings {
  return { values: {}, invalid: [{ text: words.join(' '), problem, isDirectory: words.some(namesDirectory) }] }
}

const nameIn = (word: string): string => /^-*([\w-]*)/.exec(word)?.[1]?.toLowerCase() ?? ''

/** Also finds `retries=2,chdir=/srv`, `chdir /srv` and `chdri=/srv`. */
const namesDirectory = (word: string): boolean =>
  /\bchdir\b/i.test(word) || (word.includes('=') && nearest(nameIn(word), NAMES) === directory.name)

/** The flag's own error would quote the value. */
function adviceOn(flag: OptionSpec): string {
  if (Array.isArray(flag.choice)) return `. Write one of ${flag.choice.join(', ')}`
  if (flag.value === 'DURATION') return '. Write a duration with a unit, such as 10m'
  return flag.value === 'N' ? '. Write only a number, such as 2' : ''
}
