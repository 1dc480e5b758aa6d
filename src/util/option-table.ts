/** Gives a factory the names, defaults and checks of its options from one table. */
import * as check from './validate.js'

type Check = (name: string, value: unknown) => void

interface Rule<T> {
  /** A function is called each time, so the default can depend on the process. */
  readonly default?: T | (() => T)
  /** Applied to every given value, including `null`. */
  readonly check?: Check
}

/** With `satisfies`, requires a rule for each option of the interface `O`, and no other. */
export type OptionTable<O> = { readonly [K in keyof O]-?: Rule<O[K]> }

export type Resolved<O, T> = {
  readonly [K in keyof O & keyof T]: T[K] extends { default: unknown } ? Exclude<O[K], undefined> : O[K]
}

/**
 * Validates the options and applies the defaults.
 * @throws TypeError for an unknown option or a wrong type, RangeError for a value out of range.
 */
export function applyTable<O extends object, T extends Record<string, Rule<unknown>>>(
  caller: string,
  options: O,
  table: T,
  hintFor?: (name: string, names: readonly string[]) => string | undefined,
): Resolved<O, T> {
  check.knownOptions(caller, options, Object.keys(table), hintFor)
  return applyRules(options, table)
}

/** Like {@link applyTable}, but ignores the options that the table does not have. */
export function applyRules<O extends object, T extends Record<string, Rule<unknown>>>(
  options: O,
  table: T,
): Resolved<O, T> {
  const entries = Object.entries(table).map(([name, rule]) => {
    const value = options[name as keyof O]
    if (value === undefined) return [name, typeof rule.default === 'function' ? rule.default() : rule.default]
    rule.check?.(name, value)
    return [name, value]
  })
  return Object.fromEntries(entries)
}

export const OFF_BY_DEFAULT = { default: false, check: check.boolean }

export const duration =
  (min: number, max: number): Check =>
  (name, value) =>
    check.duration(name, value, max, min)

export const integer =
  (min: number, max: number): Check =>
  (name, value) =>
    check.integer(name, value, [min, max])

export const text =
  (maxBytes: number): Check =>
  (name, value) =>
    check.text(name, value, maxBytes)

/** For an option with one value, such as `fencing: 'none'`. */
export const only =
  (word: string, advice = ''): Check =>
  (name, value) => {
    if (value !== word)
      throw new TypeError(`${name} must be '${word}' or undefined, but got ${check.describeValue(value)}${advice}`)
  }
