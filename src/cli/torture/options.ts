/** Parses and validates the options of `holdfast torture`. */
import { parseDuration } from '../../connect/duration.js'
import { systemEnvironment } from '../../runtime/environment.js'
import { usageError } from '../exit.js'
import { getOption, has, type Parsed } from '../parser/args.js'
import { FAULTS, KINDS, WORKLOADS } from '../specs/torture.js'
import { resolveTarget, type Target } from '../stores/target.js'

const DEFAULT_DURATION_MS = 60_000
const TTL_RANGE_MS = { min: 200, max: 30_000 }

export type Options = ReturnType<typeof parseOptions>

export function parseOptions(parsed: Parsed) {
  if (has(parsed, 'launch') === has(parsed, 'store'))
    throw usageError('pass either --launch KIND or --store URL; for example: holdfast torture --launch sqlite')
  const read = <T>(name: string, parse: (option: string, text: string) => T): T | undefined => {
    const text = getOption(parsed, name)
    return text === undefined ? undefined : parse(`--${name}`, text)
  }
  const cycles = read('cycles', wholeNumber(1))
  const durationMs = read('duration', parseDuration) ?? (cycles ? undefined : DEFAULT_DURATION_MS)
  if (durationMs === 0) throw usageError('--duration must be longer than 0')
  const ttlMs = read('ttl', parseDuration)
  if (ttlMs !== undefined && (ttlMs < TTL_RANGE_MS.min || ttlMs > TTL_RANGE_MS.max))
    throw usageError('--ttl must be from 200ms to 30s, because most faults last longer than one TTL')
  return {
    source: read('launch', oneOf(KINDS)) ?? parseTarget(parsed),
    cycles,
    durationMs,
    ttlMs,
    seed: read('seed', wholeNumber(0)) ?? Math.floor(systemEnvironment().random.next() * 1_000_000),
    faults: read('faults', listOf(FAULTS)),
    workloads: read('workloads', listOf(WORKLOADS)),
    label: getOption(parsed, 'label') ?? null,
    report: getOption(parsed, 'report'),
    json: has(parsed, 'json'),
  }
}

/** `HOLDFAST_STORE` often names a production server, so it is used only on request. */
function parseTarget(parsed: Parsed): Target {
  if (parsed.options.get('store')?.join() !== 'env') return resolveTarget(parsed)
  if (process.env.HOLDFAST_STORE === undefined) throw usageError('--store env needs HOLDFAST_STORE, which is not set')
  return { ...resolveTarget({ ...parsed, options: new Map() }), args: ['--store', 'env'] }
}

const wholeNumber = (min: number) => (option: string, text: string) => {
  if (/^\d{1,9}$/.test(text) && Number(text) >= min) return Number(text)
  throw usageError(`${option} must be a whole number from ${min} to 999999999, but got ${JSON.stringify(text)}`)
}

function oneOf<T extends string>(words: readonly T[]) {
  return (option: string, text: string): T => {
    if (words.includes(text as T)) return text as T
    throw usageError(`${option} accepts ${words.join(', ')}, but got ${JSON.stringify(text)}`)
  }
}

function listOf<T extends string>(words: readonly T[]) {
  return (option: string, text: string) => [...new Set(text.split(','))].map((word) => oneOf(words)(option, word))
}
