/** Generates the manual page, `holdfast.1`, from the command table. */

import { wrap } from '../output/wrap.js'
import { EXIT_CODES, type ExitCode } from '../specs/exit-codes.js'
import { CHILD_VARIABLES, FILES, INPUT_VARIABLES, type Variable } from '../specs/variables.js'
import { COMMANDS, type CommandSpec, type OptionSpec } from './commands.js'
import { TAGLINE } from './help.js'

const LINE_WIDTH = 78

/** Escapes text for roff, so that punctuation renders as ASCII and can be pasted into a shell. */
const escapeRoff = (text: string): string =>
  text
    .replaceAll('\\', '\\e')
    .replaceAll('-', '\\-')
    .replaceAll('…', '...')
    .replaceAll('~', '\\(ti')
    .replaceAll('^', '\\(ha')
    .replaceAll("'", '\\(aq')
    .replaceAll('`', '\\(ga')

const bold = (text: string): string => `\\fB${escapeRoff(text)}\\fR`

/**
 * Wraps a paragraph and sets code in backticks in bold. A leading dot is escaped, or roff would treat it as a request.
 */
const prose = (text: string): string =>
  wrap(
    text
      .split('`')
      .map((part, index) => (index % 2 === 1 ? bold(part) : escapeRoff(part)))
      .join(''),
    LINE_WIDTH,
  )
    .map((line) => line.replace(/^\./, '\\&.'))
    .join('\n')

const section = (title: string, lines: readonly string[]): string[] => [`.SH ${title}`, ...lines]
const item = (head: string, text: string): string[] => ['.TP', head, prose(text)]
const variables = (all: readonly Variable[]): string[] => all.flatMap(({ name, meaning }) => item(bold(name), meaning))

function optionItem({ name, short, value, repeatable, help }: OptionSpec): string[] {
  const flags = [...(short ? [`-${short}`] : []), `--${name}`].map(bold).join(', ')
  const argument = value === undefined ? '' : ` \\fI${escapeRoff(value)}\\fR${repeatable ? ' ...' : ''}`
  return item(flags + argument, help)
}

const commandSection = (spec: CommandSpec): string[] => [
  `.SS ${escapeRoff(spec.name)}`,
  prose(`${spec.summary}.`),
  '.PP',
  bold(spec.usage),
  ...spec.options.flatMap(optionItem),
  ...spec.notes.flatMap((note) => ['.PP', prose(note)]),
]

const examples = (spec: CommandSpec): string[] =>
  spec.examples.flatMap(([line, description]) => ['.TP', bold(line), prose(description)])

const codeItem = ({ code, commands, meaning }: ExitCode): string[] =>
  item(bold(code), commands ? `${commands.map((name) => `\`${name}\``).join(', ')}: ${meaning}` : meaning)

/** Renders the page for a package version. It contains no date, so that builds are reproducible. */
export const renderManualPage = (version: string): string =>
  [
    `.TH HOLDFAST 1 "" "holdfast ${version}" "User Commands"`,
    // Disable hyphenation, so that options can be copied.
    '.nh',
    ...section('NAME', [escapeRoff(`holdfast - ${TAGLINE}`)]),
    ...section(
      'SYNOPSIS',
      COMMANDS.flatMap(({ usage }, index) => [...(index > 0 ? ['.br'] : []), bold(usage)]),
    ),
    ...section('DESCRIPTION', [
      prose(
        'A key has one holder at a time. `run` acquires the lease on a key, renews it while a command runs, and ' +
          'terminates the command if the lease is lost. Other commands inspect and revoke leases.',
      ),
      '.PP',
      prose(
        'The first `--` ends the options; the command that follows is passed on unchanged. Put a key that begins ' +
          'with a dash after `--`. Durations require a unit: 500ms, 10s, 5m, 1h, 2d, 1h30m.',
      ),
    ]),
    ...section('COMMANDS', COMMANDS.flatMap(commandSection)),
    ...section('EXIT STATUS', EXIT_CODES.flatMap(codeItem)),
    ...section('ENVIRONMENT', variables(INPUT_VARIABLES)),
    '.PP',
    prose('`run`, `cron` and `elect` set these variables for their command:'),
    ...variables(CHILD_VARIABLES),
    ...section('FILES', variables(FILES)),
    ...section('EXAMPLES', COMMANDS.flatMap(examples)),
    '',
  ].join('\n')
