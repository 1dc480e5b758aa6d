/** Types for the command table, and the options that several commands share. */
import { formatExactDuration, parseDuration } from '../../connect/duration.js'
import { usageError } from '../exit.js'

/** Completion candidates for a value: a fixed list, or a kind of value that the shell looks up. */
export type Choice = readonly string[] | 'key' | 'file' | 'store'

/** Converts and checks the text of a value. `flag` names it in errors. */
export type ParseValue<T> = (flag: string, text: string) => T

export interface OptionSpec {
  /** The long name, without dashes. */
  readonly name: string
  readonly short?: string
  /** The value's placeholder in help text. Absent for a boolean flag. */
  readonly value?: string
  readonly repeatable?: boolean
  readonly choice?: Choice
  /** Without it, the value is the text. Every command loads every declaration, so it must not import much. */
  readonly parse?: ParseValue<unknown>
  /** The flag is refused unless one of these is given too. */
  readonly needs?: readonly string[]
  readonly help: string
  /** The page of the manual to which the generated reference links. */
  readonly see?: string
}

/** Flags in the order of the help text, each under the name of the library option that it sets, if there is one. */
export type Flags = Readonly<Record<string, OptionSpec>>

export interface CommandSpec {
  readonly name: string
  readonly usage: string
  readonly summary: string
  /** Names of the positional arguments. */
  readonly positionals: readonly string[]
  /** The number of required positional arguments. */
  readonly required: number
  /** With one of these flags, the command checks its own arguments. */
  readonly optionalWith?: readonly string[]
  /** Recognizes the last positional argument, which shows that an earlier one is the one missing. */
  readonly lastPattern?: RegExp
  /** Completion candidates for the positional argument. */
  readonly choice?: Choice
  /** Whether a child command follows `--`. It is optional if no key is required. */
  readonly wraps: boolean
  readonly options: readonly OptionSpec[]
  /** Flags that users of other tools expect, such as `-s`, and the rest of the error message for each. */
  readonly refused?: Readonly<Record<string, string>>
  /** Appended to the error about a surplus positional argument. */
  readonly extraHint?: string
  /** Short paragraphs shown below the options in help text. */
  readonly notes: readonly string[]
  readonly examples: readonly (readonly [line: string, description: string])[]
}

export const STORE_FLAGS = {
  urls: {
    name: 'store',
    value: 'URL',
    repeatable: true,
    choice: 'store',
    help:
      'store URL, such as sqlite:/var/lib/app/leases.db or redis://host:6379; repeat for a quorum of three or ' +
      'more servers (default: $HOLDFAST_STORE, or a per-user lease file, which cron and elect refuse)',
    see: 'docs/stores/README.md#store-urls',
  },
  allowFewer: { name: 'allow-fewer', help: 'allow a quorum of two stores, which is unavailable if either fails' },
  namespace: { name: 'namespace', value: 'NAME', help: 'namespace of the keys (default: default)' },
  allowUnusualNames: {
    name: 'allow-unusual-names',
    help:
      'accept a namespace with quotes or white space around it, or a key that ends with a carriage return or is a' +
      ' store URL',
  },
} satisfies Flags
export const STORE: readonly OptionSpec[] = Object.values(STORE_FLAGS)
export const JSON_OPTION: OptionSpec = { name: 'json', help: 'print JSON; fencing tokens are strings' }
export const HELP: OptionSpec = { name: 'help', short: 'h', help: 'show this help' }

const MIN_INTERVAL_MS = 100

function parseInterval(flag: string, text: string): number {
  const ms = parseDuration(flag, text)
  if (ms >= MIN_INTERVAL_MS) return ms
  throw usageError(`${flag} must be at least ${MIN_INTERVAL_MS}ms, but got ${formatExactDuration(ms)}`)
}

/** Options shared by `ls` and `show`. */
export const WATCH_FLAGS = {
  watch: {
    name: 'watch',
    short: 'w',
    help:
      'refresh until Ctrl-C, also through an outage after the first poll; if stdout is not a terminal, print each' +
      ' change except renewals',
  },
  intervalMs: {
    name: 'interval',
    value: 'DURATION',
    parse: parseInterval,
    needs: ['watch'],
    help: 'with --watch: the polling interval, at least 100ms (default: 1s)',
  },
} satisfies Flags
export const WATCH: readonly OptionSpec[] = Object.values(WATCH_FLAGS)
