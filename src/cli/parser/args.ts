import { parseArgs } from 'node:util'
import { commandLine, STORE_PLACEHOLDER, STORE_VARIABLE, shellLine } from '../../display/shell.js'
import { nearest } from '../../util/nearest.js'
import { quoteInput, redactUrl } from '../../util/redact.js'
import { usageError } from '../exit.js'
import { SHELL } from '../process/shell.js'
import type { CommandSpec, OptionSpec } from '../specs/spec.js'
import { storeUrlHint } from '../stores/url-hint.js'

/** The parsed arguments of a subcommand. */
export interface Parsed {
  readonly positionals: readonly string[]
  /** The command to run and its arguments, exactly as given after `--`. */
  readonly command: readonly string[]
  /** Values by option name. A boolean flag has one empty value. */
  readonly options: ReadonlyMap<string, readonly string[]>
}

export const has = (parsed: Parsed, name: string): boolean => parsed.options.has(name)
export const getOption = (parsed: Parsed, name: string): string | undefined => parsed.options.get(name)?.[0]

/**
 * Parses the arguments before the first `--`. Everything after it is passed to the child command unchanged (B214). A
 * key that begins with a dash goes after the first `--`: `run -- -k -- command`.
 */
export function parse(spec: CommandSpec, argv: readonly string[]): Parsed {
  const end = argv.indexOf('--')
  const ownArgs = end === -1 ? argv : argv.slice(0, end)
  const trailing = end === -1 ? [] : argv.slice(end + 1)
  const tokens = tokenize(spec, ownArgs)
  // Later options belong to the child command, so errors about them would mislead.
  const stray = findStrayWord(spec, tokens, end !== -1)
  const flags = tokens.filter((token) => token.kind === 'option').filter(({ index }) => !stray || index < stray.index)
  const options = collect(spec, flags)
  if (stray) throw options.has('command') ? usageError(ONE_COMMAND) : missingSeparatorError(spec, ownArgs, stray.index)
  const unknown = flags.find(({ name }) => !options.has(name))
  // The name ends at the first =, which may be inside a password.
  if (unknown)
    throw unknownOptionError(spec, unknown.rawName.includes('://') ? (ownArgs[unknown.index] ?? '') : unknown.rawName)
  const positionals = tokens.filter((token) => token.kind === 'positional').map(({ value }) => value)
  if (!spec.wraps) positionals.push(...trailing)
  const command = spec.wraps
    ? selectCommand(options.get('command')?.[0], extractCommand(spec, positionals, trailing))
    : []
  const isOptional = ['help', ...(spec.optionalWith ?? [])].some((name) => options.has(name))
  if (!isOptional) checkPositionals(spec, positionals, command, flags)
  return { positionals, command, options }
}

type Token = ReturnType<typeof tokenize>[number]
type FlagToken = Extract<Token, { kind: 'option' }>

const tokenize = (spec: CommandSpec, args: readonly string[]) =>
  parseArgs({ args: [...args], options: optionTable(spec), strict: false, allowPositionals: true, tokens: true }).tokens

/** Finds the first word of a child command that lacks its `--`, or that follows the script of `-c`. */
function findStrayWord(spec: CommandSpec, tokens: readonly Token[], hasSeparator: boolean): Token | undefined {
  const word = tokens.filter(({ kind }) => kind === 'positional')[spec.required]
  if (!spec.wraps || !word) return undefined
  const followsScript = tokens.some(
    (each) => each.kind === 'option' && each.name === 'command' && each.index < word.index,
  )
  return followsScript || !hasSeparator ? word : undefined
}

const ONE_COMMAND = "--command (-c) takes the whole command as one argument: use either -c 'echo hi' or -- echo hi"

/** Returns the shell invocation for the script given with `-c`, or else the command after `--`. */
function selectCommand(script: string | undefined, command: readonly string[]): readonly string[] {
  if (script === undefined) return command
  if (command.length > 0) throw usageError(ONE_COMMAND)
  // An unset variable must not look like a successful job.
  if (script.trim() === '') throw usageError("--command (-c) is empty; give a shell command, such as -c 'echo hi'")
  return [SHELL, '-c', script]
}

/**
 * Returns the child command, moving a leading key to `positionals`. The second `--` is optional only after a key that
 * begins with a dash: in `run -- make deploy` the user forgot the key, and `deploy` must not be executed.
 */
function extractCommand(spec: CommandSpec, positionals: string[], trailing: readonly string[]): readonly string[] {
  const missing = spec.required - positionals.length
  const [key, next] = [trailing[0], trailing[missing]]
  if (missing <= 0 || key === undefined) return trailing
  if (next !== '--' && !key.startsWith('-')) return trailing
  positionals.push(...trailing.slice(0, missing))
  return trailing.slice(next === '--' ? missing + 1 : missing)
}

const optionTable = (spec: CommandSpec) =>
  Object.fromEntries(
    spec.options.map(({ name, short, value }) => [
      name,
      {
        type: value === undefined ? ('boolean' as const) : ('string' as const),
        multiple: true,
        ...(short && { short }),
      },
    ]),
  )

/** Returns the values of the options that the command knows. */
function collect(spec: CommandSpec, flags: readonly FlagToken[]): Map<string, string[]> {
  const options = new Map<string, string[]>()
  for (const token of flags) {
    const option = spec.options.find(({ name }) => name === token.name)
    if (option) options.set(option.name, addValue(option, token, options.get(option.name) ?? []))
  }
  return options
}

function addValue(spec: OptionSpec, { rawName: raw, value, inlineValue }: FlagToken, before: string[]): string[] {
  if (spec.value === undefined) {
    if (value !== undefined) throw usageError(`${raw} takes no value`)
    return ['']
  }
  if (value === undefined) throw usageError(`${raw} needs a value: ${raw} ${spec.value}`)
  // In `--ttl --quiet`, a missing value is far more likely than a value that begins with a dash.
  if (!inlineValue && value.startsWith('-')) {
    throw usageError(
      `${raw} needs a value: ${raw} ${spec.value} (if the value begins with a dash, use --${spec.name}=${value})`,
    )
  }
  if (before.length > 0 && !spec.repeatable) throw usageError(`${raw} was given twice; specify it only once`)
  return [...before, value]
}

function checkPositionals(
  spec: CommandSpec,
  positionals: readonly string[],
  command: readonly string[],
  flags: readonly FlagToken[],
): void {
  const hasLast = spec.lastPattern?.test(positionals.at(-1) ?? '')
  const missing = spec.positionals[positionals.length - (hasLast ? 1 : 0)]
  if (missing !== undefined && positionals.length < spec.required) {
    // The last option that took the next argument as its value may explain a missing key.
    const taker = flags.findLast(({ inlineValue }) => inlineValue === false)
    const detail = taker && ` (${taker.rawName} took ${shellLine([redactUrl(taker.value ?? '')])} as its value)`
    throw usageError(`${spec.name} needs a ${missing}${detail ?? ''}; usage: ${spec.usage}`)
  }
  const extra = positionals[spec.positionals.length]
  if (extra !== undefined) {
    const detail =
      storeUrlHint(extra) || (spec.wraps ? (spec.extraHint ?? '') : ` (${spec.name} does not run a command)`)
    throw usageError(`unexpected argument ${shellLine([redactUrl(extra)])}${detail}; usage: ${spec.usage}`)
  }
  if (spec.wraps && spec.required > 0 && command.length === 0)
    throw usageError(`${spec.name} needs -- and a command after the ${spec.positionals.at(-1)}; usage: ${spec.usage}`)
}

function missingSeparatorError(spec: CommandSpec, argv: readonly string[], index: number): Error {
  // These URLs have not been parsed, so any parameter may be a secret.
  const hide = (url: string) => {
    if (redactUrl(url) === url) return url
    return url === process.env.HOLDFAST_STORE ? STORE_VARIABLE : STORE_PLACEHOLDER
  }
  const own = argv
    .slice(0, index)
    .map((word, at) => (argv[at - 1] === '--store' ? hide(word) : word.replace(/(?<=^--store=).*/s, hide)))
  return usageError(`missing -- before the command; use: ${commandLine(spec.name, own, ['--', ...argv.slice(index)])}`)
}

/** Suggests an option for a typo or an abbreviation, but not for another word that shares a few letters with it. */
function nearestOption(raw: string, names: readonly string[]): string | null {
  const word = raw.slice(2)
  const long = names.filter((name) => name.startsWith('--')).map((name) => name.slice(2))
  const isFragment = (name: string) => word.length <= 3 && name.startsWith(word) && name.length > 2 * word.length
  const near = nearest(
    word,
    long.filter((name) => !isFragment(name)),
  )
  return near && `--${near}`
}

function unknownOptionError(spec: CommandSpec, raw: string): Error {
  const refusal = spec.refused?.[raw]
  if (refusal) return usageError(`${raw} ${refusal}`)
  const names = spec.options.flatMap(({ name, short }) => (short ? [`--${name}`, `-${short}`] : [`--${name}`]))
  const near = raw.startsWith('--') ? nearestOption(raw, names) : null
  const [positional] = spec.positionals
  const dashed = positional === undefined ? '' : ` (a ${positional} that begins with a dash comes after --)`
  const hint = near ? `did you mean ${near}?` : `see holdfast ${spec.name} --help${dashed}`
  return usageError(`unknown option ${quoteInput(raw)} for ${spec.name}; ${hint}`)
}
