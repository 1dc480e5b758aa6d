/** Lays out the command line's reference from the tables that also drive its parser, its help and its manual page. */
import { COMMANDS, type CommandSpec, type OptionSpec } from '../../src/cli/parser/commands.js'
import { EXIT_CODES } from '../../src/cli/specs/exit-codes.js'
import { HELP, JSON_OPTION, STORE } from '../../src/cli/specs/spec.js'
import { CHILD_VARIABLES, INPUT_VARIABLES, type Variable } from '../../src/cli/specs/variables.js'

const COMMON: readonly OptionSpec[] = [...STORE, JSON_OPTION, HELP]

/** The help is plain text. These are its flags, variables, placeholders, JSON and URLs. */
const CODE =
  /((?<![\w-])(?:--[a-z][a-z-]*|--|-[a-zA-Z])(?![\w-])|\$?\b[A-Z]+_[A-Z_]+|<\w+>|\{.*\}|\b[a-z]+:\/[\w/:.]*\w)/

const code = (text: string): string => `\`${text}\``

const fromHelp = (text: string): string =>
  text
    .split(CODE)
    .map((part, index) => (index % 2 === 1 ? code(part) : part.replace(/[\\`*_$<[\]]/g, '\\$&')))
    .join('')

const table = (heading: readonly string[], rows: readonly (readonly string[])[]): string =>
  [heading, heading.map(() => '---'), ...rows]
    .map((cells) => `| ${cells.map((cell) => cell.replaceAll('|', '\\|')).join(' | ')} |`)
    .join('\n')

function optionRow({ name, short, value, help, see }: OptionSpec): string[] {
  const flags = [...(short ? [`-${short}`] : []), value ? `--${name} ${value}` : `--${name}`]
  return [flags.map(code).join(', '), fromHelp(help) + (see ? ` ([details](${see.replace(/^docs/, '..')}))` : '')]
}

const optionTable = (options: readonly OptionSpec[]): string =>
  options.length > 0 ? table(['Option', 'Description'], options.map(optionRow)) : ''

const variableTable = (variables: readonly Variable[]): string =>
  table(
    ['Variable', 'Description'],
    variables.map(({ name, meaning }) => [code(name), meaning]),
  )

const linkTo = ({ name }: CommandSpec): string => `[${code(name)}](#holdfast-${name})`

/** An option that several commands share is described among the common ones, or else under the first of them. */
function commandSection(spec: CommandSpec): string[] {
  const homes = Map.groupBy(spec.options, (option) =>
    COMMON.includes(option) ? undefined : COMMANDS.find(({ options }) => options.includes(option)),
  )
  const shared = [...homes]
    .filter(([home]) => home !== spec)
    .map(([home, options]) => {
      const title = home ? `As for ${linkTo(home)}` : '[Common options](#common-options)'
      return `${title}: ${options.map(({ name }) => code(`--${name}`)).join(', ')}.`
    })
  return [
    `## \`holdfast ${spec.name}\``,
    `${fromHelp(spec.summary.replace(/^./, (letter) => letter.toUpperCase()))}.`,
    `\`\`\`text\n${spec.usage}\n\`\`\``,
    optionTable(homes.get(spec) ?? []),
    ...shared,
    ...spec.notes.map(fromHelp),
  ]
}

/** Returns the blocks of the page that follow its title. */
export const cliReference = (): string[] => [
  '[Command line](../reference/cli.md) explains how the commands behave. `holdfast COMMAND --help` also has examples.',
  '## Common options',
  optionTable(COMMON),
  ...COMMANDS.flatMap(commandSection),
  '## Environment',
  'holdfast reads these variables:',
  variableTable(INPUT_VARIABLES),
  '`run`, `cron` and `elect` set these for their command:',
  variableTable(CHILD_VARIABLES),
  '## Exit codes',
  table(
    ['Code', 'Meaning', 'Commands'],
    EXIT_CODES.map((each) => [each.code, each.meaning, each.commands?.map(code).join(', ') ?? 'all']),
  ),
]
