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

export interface InvalidSetting {
  /** As it was written. No message may quote it. */
  readonly text: string
  readonly problem: string
  /** Whether it seems to choose the job's directory, so that the job must not run in another. */
  readonly isDirectory: boolean
  /** Whether it does so only with a word such as `cwd`, which any valid `chdir` of the job overrides. */
  readonly isAlias?: boolean
}

export interface ParsedSettings {
  readonly values: JobSettings
  readonly invalid: readonly InvalidSetting[]
}

const SYNTAX = 'Write each setting as NAME=value, with quotes around a value that has blanks'
export const NOT_SETTINGS = `this comment is ignored. ${SYNTAX}`
export const WHY_MAX_HOLD = 'because a run that hangs would skip every later time without an alert'
const COMMA = 'because of a comma or semicolon. Separate the settings with blanks alone'
/** What other tools call `chdir`, at the start of a word or after a separator, with the character that follows. */
const CHDIR_ALIAS = /(?:^["'(]?|[,;])-*(?:cwd|cd|dir|directory|workdir)([=:]|$)/i
const ASSIGNMENT = /^([\w-]+)=(["']?)(.*)\2$/s

/** Never throws, because any comment is valid in a crontab. Returns `undefined` for prose without a setting. */
export function parseSettings(text: string): ParsedSettings | undefined {
  const groups = splitSettings(text)
  const [first] = groups[0] ?? []
  // A sentence such as "never set retries=3" must not take effect. A misspelt skip-while-running is no sentence.
  if (first !== undefined && !/=|^skip[-_]?w/i.test(first) && !NAMES.includes(nameIn(first)))
    return ignoreSettings(text, NOT_SETTINGS)
  return mergeSettings(groups.map(parseSetting).map(blameComma))
}

/** Corrects the reason of a setting that would be valid with blanks for its commas. */
function blameComma(parsed: ParsedSettings): ParsedSettings {
  const [setting] = parsed.invalid
  if (!setting || !/[,;]/.test(setting.text)) return parsed
  const parts = splitSettings(setting.text.replace(/[,;]/g, ' ')).map(parseSetting)
  if (parts.length === 0 || parts.some(({ invalid }) => invalid.length > 0)) return parsed
  return { values: {}, invalid: [{ ...setting, problem: `"${nameIn(setting.text)}" is ignored, ${COMMA}` }] }
}

/** For a comment that does not begin as it must. Returns `undefined` unless it seems to have settings. */
export function ignoreSettings(text: string, problem: string): ParsedSettings | undefined {
  const words = splitSettings(text).flat()
  const hasSetting = words.some((word) => !word.startsWith('-') && assignedSetting(word) !== null)
  return hasSetting || namesDirectory(words) || namesAlias(words) ? ignoreWords(words, problem) : undefined
}

/** Later values override earlier ones, so a valid `chdir` also settles the doubt about those before it. */
export function mergeSettings<T extends InvalidSetting>(
  parts: readonly { readonly values: JobSettings; readonly invalid: readonly T[] }[],
): { values: JobSettings; invalid: T[] } {
  const settledAt = parts.findLastIndex(({ values }) => values.directory !== undefined)
  return {
    values: Object.assign({}, ...parts.map(({ values }) => values)),
    invalid: parts.flatMap(({ invalid }, index) =>
      invalid.map((setting) =>
        index < settledAt || (settledAt >= 0 && setting.isAlias) ? { ...setting, isDirectory: false } : setting,
      ),
    ),
  }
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

function parseSetting(words: readonly string[]): ParsedSettings {
  const [word = '', ...stray] = words
  const [, name, , value = ''] = ASSIGNMENT.exec(word) ?? []
  if (name === undefined) return ignoreWords(words, `the first setting is ignored. ${SYNTAX}`)
  const [key = '', flag] = Object.entries(SETTING_FLAGS).find(([, each]) => each.name === name) ?? []
  if (!flag) {
    const advice = namesAlias([word]) ? `Write ${directory.name} instead` : `The settings are ${NAMES.join(', ')}`
    return ignoreWords(words, `"${name}" is ignored. ${advice}`)
  }
  if (stray.length > 0) return ignoreWords(words, `"${name}" is ignored, because a stray word follows it. ${SYNTAX}`)
  try {
    return { values: { [key]: flag.parse(name, value) }, invalid: [] }
  } catch {
    return ignoreWords(words, `"${name}" is ignored, because its value is not valid for --${name}${adviceOn(flag)}`)
  }
}

function ignoreWords(words: readonly string[], problem: string): ParsedSettings {
  const isChdir = namesDirectory(words)
  const isAlias = !isChdir && namesAlias(words)
  return { values: {}, invalid: [{ text: words.join(' '), problem, isDirectory: isChdir || isAlias, isAlias }] }
}

const nameIn = (word: string): string => /^-*([\w-]*)/.exec(word)?.[1]?.toLowerCase() ?? ''

/** Returns the setting that a word such as `chdri=/srv` seems to assign. */
function assignedSetting(word: string): string | null {
  const name = /^["'(]?-*(\w[\w-]*)=/.exec(word)?.[1]?.toLowerCase()
  return name === undefined ? null : (nearest(name, NAMES) ?? NAMES.find((each) => name.startsWith(each)) ?? null)
}

/**
 * Whether the words try to choose a directory, as `retries=2,chdir=/srv`, `chdir /srv` and `chdri=/srv` do. A mere
 * mention, as in "no chdir is needed" or "the unit passes --chdir=/srv", must not fail a job that works.
 */
function namesDirectory(words: readonly string[]): boolean {
  return words.some((word, index) => {
    const isInSentence = /^\(?[a-z]+[,.:;]?$/i.test(words[index - 1] ?? '') && !words[0]?.startsWith('-')
    if (isInSentence && word.startsWith('-')) return false
    if (assignedSetting(word) === directory.name || /(?:^|[,;"'(])-*chdir[=:/"']/i.test(word)) return true
    if (!/(?:^|[,;])-*chdir$/i.test(word)) return false
    const [next = '', ...rest] = words.slice(index + 1)
    return /^[=:"'.~$]|\//.test(next) || (!isInSentence && !['is', 'not'].includes(next) && rest.length <= 1)
  })
}

/** Like {@link namesDirectory}, for `cwd=/srv` and `cd /srv`. These words are common, so a sentence never counts. */
function namesAlias(words: readonly string[]): boolean {
  const isSetting = (word: string) => word.includes('=') || word.startsWith('-')
  return words.some((word, index) => {
    const end = CHDIR_ALIAS.exec(word)?.[1]
    if (end === undefined || (index > 0 && !isSetting(words[0] ?? ''))) return false
    if (end === '=') return true
    const hasValue = /^[="'.~$]|\//.test(words[index + 1] ?? '') || /:./.test(word)
    return hasValue && (index === 0 || isSetting(words[index - 1] ?? '') || isSetting(word))
  })
}

/** The flag's own error would quote the value. */
function adviceOn(flag: OptionSpec): string {
  if (Array.isArray(flag.choice)) return `. Write one of ${flag.choice.join(', ')}`
  if (flag.value === 'DURATION') return '. Write a duration with a unit, such as 10m'
  return flag.value === 'N' ? '. Write only a number, such as 2' : ''
}
