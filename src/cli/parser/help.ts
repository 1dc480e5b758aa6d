import { wrap } from '../output/wrap.js'
import { EXIT_CODES } from '../specs/exit-codes.js'
import { COMMAND_GROUPS, COMMANDS, type CommandSpec, type OptionSpec } from './commands.js'

const WIDTH = 100

type Row = readonly [name: string, text: string]

export const TAGLINE = 'locks, scheduled jobs and leader election across hosts'

const withoutOptions = (usage: string): string => usage.replace(/ \[options\]| \(--.*\)| \[args\u2026\]$/g, '')

/** Returns the text of `holdfast --help`. */
export function formatOverview(): string {
  const rowOf = ({ usage, summary }: CommandSpec): Row => [withoutOptions(usage), summary]
  const grouped = Object.values(COMMAND_GROUPS).flat()
  const others: Row[] = [
    ...COMMANDS.filter((spec) => !grouped.includes(spec)).map(rowOf),
    ['holdfast --version', 'print the version'],
    ['holdfast --licenses', 'print the licences'],
  ]
  const left = leftWidth([...grouped.map(rowOf), ...others])
  const section = (title: string, rows: readonly Row[]) => [`${title}:`, ...formatColumns(rows, left), '']
  return [
    `holdfast: ${TAGLINE}`,
    '',
    ...Object.entries(COMMAND_GROUPS).flatMap(([title, specs]) => section(title, specs.map(rowOf))),
    ...section('Other', others),
    'Examples:',
    '  holdfast run nightly -- ./backup.sh',
    "  holdfast cron nightly '30 2 * * *' -- ./backup.sh",
    '',
  ].join('\n')
}

/** Returns the text of `holdfast <command> --help`. */
export function formatHelp(spec: CommandSpec): string {
  return [
    `${spec.usage}`,
    `  ${spec.summary}`,
    '',
    'Options:',
    ...formatColumns(spec.options.map((option): [string, string] => [formatFlags(option), option.help])),
    '',
    ...spec.notes.flatMap((note) => [...wrap(note, WIDTH), '']),
    'Exit codes:',
    ...formatColumns(exitCodesFor(spec).map(({ code, meaning }): [string, string] => [code, stripBackticks(meaning)])),
    '',
    'Examples:',
    ...spec.examples.flatMap(([line, description]) => [`  ${line}`, `      ${description}`]),
    '',
  ].join('\n')
}

const exitCodesFor = ({ name }: CommandSpec) => EXIT_CODES.filter(({ commands }) => commands?.includes(name) ?? true)

/** Backticks mark code for the manual page and Markdown; plain-text help omits them. */
const stripBackticks = (text: string): string => text.replaceAll('`', '')

function formatFlags({ name, short, value, repeatable }: OptionSpec): string {
  return `${short ? `-${short}, ` : '    '}--${name}${value ? ` ${value}` : ''}${repeatable ? ' …' : ''}`
}

const leftWidth = (rows: readonly Row[]): number => Math.max(...rows.map(([each]) => each.length)) + 4

function formatColumns(rows: readonly Row[], left = leftWidth(rows)): string[] {
  return rows.flatMap(([name, text]) =>
    wrap(text, Math.max(WIDTH - left, 30)).map(
      (line, index) => `  ${index === 0 ? name.padEnd(left - 2) : ' '.repeat(left - 2)}${line}`,
    ),
  )
}
