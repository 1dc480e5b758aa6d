/** Declares URL parameters, so that one table per store drives both parsing and formatting. */
import { nearest } from '../util/nearest.js'
import { quoteInput, shorten } from '../util/redact.js'
import { formatExactDuration, parseDuration } from './duration.js'
import { resolvePath } from './paths.js'
import { invalidUrl, misplacedCredentials, wrongSeparator } from './url-parts.js'

export interface Parameter<Value> {
  readonly name: string
  parse(url: string, text: string): Value
  format(value: Value): string
}

/** The URL parameter of each option. */
export type ParameterTable<Options> = { readonly [Key in keyof Options]-?: Parameter<NonNullable<Options[Key]>> }
export type Query = ReadonlyMap<string, string>

/** Translates another library's parameter into ours. */
export type Alias = (url: string, text: string, name: string) => Readonly<Record<string, string>>
export type Aliases = Readonly<Record<string, Alias>>

const invalidValue = (url: string, name: string, expected: string, text: string): Error =>
  invalidUrl(url, `${name} must be ${expected}, but got ${quoteInput(text)}`)

const listChoices = (values: readonly string[]): string =>
  values.length === 1 ? `${values[0]} or omitted` : `${values.slice(0, -1).join(', ')} or ${values.at(-1)}`

export const duration = (name: string): Parameter<number> => ({
  name,
  parse: (_, text) => parseDuration(`${name} in the store URL`, text),
  format: formatExactDuration,
})

export const choice = <const Value extends string>(name: string, values: readonly Value[]): Parameter<Value> => ({
  name,
  parse(url, text) {
    const match = values.find((value) => value.toLowerCase() === text.toLowerCase())
    if (match !== undefined) return match
    throw invalidValue(url, name, listChoices(values), text)
  },
  format: String,
})

export const flag = (name: string): Parameter<boolean> => ({
  name,
  parse(url, text) {
    if (/^(?:yes|no|true|false)$/i.test(text)) return /^(?:yes|true)$/i.test(text)
    throw invalidValue(url, name, 'yes or no', text)
  },
  format: (value) => (value ? 'yes' : 'no'),
})

export const integer = (name: string, pattern: RegExp, expected: string): Parameter<number> => ({
  name,
  parse(url, text) {
    if (pattern.test(text)) return Number(text)
    throw invalidValue(url, name, expected, text)
  },
  format: String,
})

export const nonEmpty = (name: string): Parameter<string> => ({
  name,
  parse(url, text) {
    if (text === '') throw invalidUrl(url, `${name} must not be empty`)
    return text
  },
  format: String,
})

/** A path. It is made absolute, so that a nested call finds the file from any working directory. */
export const file = (name: string, expected = 'a PEM file'): Parameter<string> => ({
  name,
  parse(url, text) {
    if (text === '' || text.includes('\0')) throw invalidUrl(url, `${name} must be the path of ${expected}`)
    return resolvePath(text)
  },
  format: String,
})

/** Like {@link file}, but an empty value selects the driver's default. */
export const optionalFile = (name: string, expected?: string): Parameter<string> => ({
  name,
  parse: (url, text) => text && file(name, expected).parse(url, text),
  format: String,
})

export const ignored = (names: string): Aliases =>
  Object.fromEntries(names.split(/\s+/).map((name) => [name, () => ({})]))

export const renamed =
  (name: string): Alias =>
  (_, text) => ({ [name]: text })

export const refused =
  (advice: string): Alias =>
  (url, _, name) => {
    throw invalidUrl(url, `the parameter ${name} is not supported; ${advice}`)
  }

/** Translates each value, in any letter case. */
export const mapped =
  (values: Readonly<Record<string, Record<string, string>>>): Alias =>
  (url, text, name) => {
    const match = Object.entries(values).find(([value]) => value === text.toLowerCase())
    if (!match) throw invalidValue(url, name, listChoices(Object.keys(values)), text)
    return match[1]
  }

/** A driver's connection timeout, which is a bare number. Zero means no limit there, and the default here. */
export const connectTimeoutIn =
  (unit: 's' | 'ms'): Alias =>
  (url, text, name) => {
    if (!/^\d+$/.test(text))
      throw invalidValue(url, name, `a whole number of ${unit} (connect-timeout takes a unit)`, text)
    return Number(text) === 0 ? {} : { 'connect-timeout': `${text}${unit}` }
  }

/** Applies aliases. Two spellings of one setting must agree, so that their order never matters. */
export function translate(url: string, given: Query, aliases: Aliases): Map<string, string> {
  const query = new Map<string, string>()
  const sources = new Map<string, string>()
  for (const [source, text] of given) {
    const alias = Object.hasOwn(aliases, source) ? aliases[source] : undefined
    // An ignored parameter must not hide one that was appended with the wrong separator.
    if (alias && /[?;][\w-]+=/.test(text)) throw wrongSeparator(url)
    for (const [name, value] of Object.entries(alias?.(url, text, source) ?? { [source]: text })) {
      if ((query.get(name) ?? value) !== value)
        throw invalidUrl(url, `${sources.get(name)} and ${source} contradict each other; remove one`)
      query.set(name, value)
      sources.set(name, source)
    }
  }
  return query
}

const entriesOf = (table: object) => Object.entries(table) as [string, Parameter<unknown>][]

export const namesOf = (table: object): string[] => entriesOf(table).map(([, { name }]) => name)

/** Converts an option's name to its parameter's: `maxTtlMs` to `max-ttl`. */
const toParameterName = (option: string): string =>
  option
    .replace(/Ms$/, '')
    .replace(/(?<=[a-z])[A-Z]/g, '-$&')
    .toLowerCase()

/** @throws InputError if a value is invalid, or a name is in neither `table` nor `otherNames`. */
export function readParameters<Options>(
  url: string,
  query: Query,
  table: ParameterTable<Options>,
  otherNames: readonly string[] = [],
): Options {
  const known = [...namesOf(table), ...otherNames]
  for (const name of query.keys()) if (!known.includes(name)) throw unknownParameter(url, name, known)
  const options = entriesOf(table).flatMap(([key, { name, parse }]) => {
    const text = query.get(name)
    return text === undefined ? [] : [[key, parse(url, text)]]
  })
  return Object.fromEntries(options) as Options
}

export function writeParameters<Options>(options: Options, table: ParameterTable<Options>): Record<string, string> {
  const pairs = entriesOf(table).flatMap(([key, { name, format }]) => {
    const value = options[key as keyof Options]
    return value === undefined ? [] : [[name, format(value)]]
  })
  return Object.fromEntries(pairs)
}

function unknownParameter(url: string, name: string, known: readonly string[]): Error {
  if (['user', 'username', 'password', 'auth'].includes(name)) return misplacedCredentials(url)
  const near = nearest(toParameterName(shorten(name)), known)
  const hint =
    near === null
      ? '; replace it with a valid one that has the same purpose, or else remove it'
      : `; did you mean ${near}?`
  return invalidUrl(url, `unknown parameter ${quoteInput(name)}${hint} (valid parameters: ${known.join(', ')})`)
}
