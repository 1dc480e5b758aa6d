/** Reads a comment such as `# holdfast: retries=2 max-hold=1h`. */
import { nearest } from '../../util/nearest.js'
import { oneOf } from '../parser/flags.js'
import { CRON_FLAGS, CRON_PROCESS_FLAGS } from '../specs/jobs.js'
import { SUPERVISE_FLAGS } from '../specs/run.js'
import type { OptionSpec } from '../specs/spec.js'

const { retries, retryDelayMs, catchUpMs, jitterMs } = CRON_FLAGS
const { directory, leftovers } = CRON_PROCESS_FLAGS
const { maxHoldMs } = SUPERVISE_FLAGS
const BOOLEANS = ['true', 'false']
/** Unlike the flag, the setting has a value, so that one job can turn it off. */
const skipWhileRunning = {
  ...CRON_FLAGS.skipWhileRunning,
  choice: BOOLEANS,
  parse: (flag: string, text: string): boolean => oneOf(BOOLEANS)(flag, text) === 'true',
}
export const SETTING_FLAGS = {
  retries,
  retryDelayMs,
  catchUpMs,
  jitterMs,
  maxHoldMs,
  skipWhileRunning,
  directory,
  leftovers,
}
const NAMES: string[] = Object.values(SETTING_FLAGS).map(({ name }) => name)

/** Each overrides its flag for one job. */
export type JobSettings = {
  readonly [K in keyof typeof SETTING_FLAGS]?: ReturnType<(typeof SETTING_FLAGS)[K]['parse']>
}

const SYNTAX = 'Write each setting as NAME=value, with quotes around a value that has blanks'
export const NOT_SETTINGS = `this comment is ignored. ${SYNTAX}`
export const WHY_MAX_HOLD = 'because a run that hangs would skip every later time without an alert'
/** What other tools call `chdir`. */
const CHDIR_ALIAS = /^-*(?:cwd|cd|dir|directory|workdir)(?:[=:]|$)/i
const ASSIGNMENT = /^([\w-]+)=(["']?)(.*)\2$/s

/** No message may quote a value. */
export const invalidSettings = (problem: string): Error =>
  new Error(`${problem}. To disable this comment, begin it with ##`)

/**
 * Returns `undefined` for prose without a setting.
 * @throws if a setting is invalid.
 */
export function parseSettings(text: string): JobSettings | undefined {
  const groups = splitSettings(text)
  const [first] = groups[0] ?? []
  // A sentence such as "never set retries=3" must not take effect. A misspelt skip-while-running is no sentence.
  if (first !== undefined && !/=|^skip[-_]?w/i.test(first) && !NAMES.includes(nameIn(first))) {
    if (hasSetting(text)) throw invalidSettings(`the comment must begin with a setting. ${SYNTAX}`)
    return undefined
  }
  const parsed = groups.map(parseSetting)
  const problem = parsed.find((each) => typeof each === 'string')
  if (problem === undefined) return Object.assign({}, ...parsed)
  const withBlanks = splitSettings(text.replace(/[,;]/g, ' ')).map(parseSetting)
  if (withBlanks.some((each) => typeof each === 'string')) throw invalidSettings(problem)
  throw invalidSettings('a comma or semicolon follows a setting. Separate the settings with blanks alone')
}

/**
 * Whether text that does not begin as it must still tries to give a setting, as `use max_hold=1h` and `cd /srv` do. A
 * mere mention, as in "no chdir is needed" or "the unit passes --chdir=/srv", does not.
 */
export function hasSetting(text: string): boolean {
  return splitSettings(text)
    .flat()
    .some((word, index, words) => {
      const isDirectory = /^chdir:?$/i.test(word) || (index === 0 && CHDIR_ALIAS.test(word))
      if (isDirectory && (/[=:]./.test(word) || /^[=:"'.~$]|\//.test(words[index + 1] ?? ''))) return true
      const name = /^["'(]?(\w[\w-]*)=/.exec(word)?.[1]?.toLowerCase()
      return name !== undefined && Boolean(nearest(name, NAMES) ?? NAMES.find((each) => name.startsWith(each)))
    })
}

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

/** Returns the setting, or what is wrong with it. */
function parseSetting([word = '', ...stray]: readonly string[]): JobSettings | string {
  const [, name, , value = ''] = ASSIGNMENT.exec(word) ?? []
  if (name === undefined) return `the first setting is invalid. ${SYNTAX}`
  const [key = '', flag] = Object.entries(SETTING_FLAGS).find(([, each]) => each.name === name) ?? []
  if (!flag) {
    const advice = CHDIR_ALIAS.test(word) ? `Write ${directory.name} instead` : `The settings are ${NAMES.join(', ')}`
    return `"${name}" is not a setting. ${advice}`
  }
  if (stray.length > 0) return `a stray word follows "${name}". ${SYNTAX}`
  try {
    return { [key]: flag.parse(name, value) }
  } catch {
    return `"${name}" has an invalid value${adviceOn(flag)}`
  }
}

const nameIn = (word: string): string => /^-*([\w-]*)/.exec(word)?.[1]?.toLowerCase() ?? ''

/** The flag's own error would quote the value. */
function adviceOn(flag: OptionSpec): string {
  if (Array.isArray(flag.choice)) return `. Write one of ${flag.choice.join(', ')}`
  if (flag.value === 'DURATION') return '. Write a duration with a unit, such as 10m'
  return flag.value === 'N' ? '. Write only a number, such as 2' : ''
}
