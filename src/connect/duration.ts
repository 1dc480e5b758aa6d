import { quoteInput } from '../util/redact.js'
import { InputError } from './input-error.js'
import { unquote } from './pasted.js'

/** The longest delay that Node.js timers support, almost 25 days. Longer timers fire immediately. */
const MAX_MS = 2 ** 31 - 1
const UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1_000],
  ['ms', 1],
] as const
/** Weeks are read but never written, because earlier versions must parse the URLs that `run` passes on. */
const INPUT_UNITS = [['w', 604_800_000], ...UNITS] as const
const LONG_UNITS = [
  ['w', /^weeks?$/],
  ['d', /^days?$/],
  ['h', /^(?:hr|hour)s?$/],
  ['m', /^(?:min|minute)s?$/],
  ['s', /^(?:sec|second)s?$/],
  ['ms', /^(?:msec|millisecond)s?$/],
] as const
const UNIT_NAMES = 'ms, s, m, h, d or w'
const EXAMPLES = 'such as 500ms, 10s, 5m, 1h30m or 2d'
const COMPOUND = /^(?:(\d+)w)?(?:(\d+)d)?(?:(\d+)h)?(?:(\d+)m)?(?:(\d+)s)?(?:(\d+)ms)?$/
const DECIMAL = /^(\d+)\.(\d{1,9})(w|d|h|m|s)$/
/** ISO 8601 without years and months, whose length varies. */
const ISO = /^p(?=.)((?:\d+w)?(?:\d+d)?)(?:t(?=.)((?:\d+h)?(?:\d+m)?)(\d+(?:\.\d+)?s)?)?$/
const MAX_LENGTH = 256

/**
 * Parses a duration into milliseconds. Each unit may appear once, in descending order. A unit is required, because a
 * bare number could mean seconds or milliseconds. Raise `maxMs` only for a duration that no timer waits for.
 */
export function parseDuration(option: string, text: string, maxMs = MAX_MS): number {
  return parse(option, text, '', maxMs)
}

/** Like {@link parseDuration}, but also accepts `forever`. */
export function parseDurationOrForever(option: string, text: string, maxMs = MAX_MS): number {
  return unquote(text.trim()) === 'forever' ? Number.POSITIVE_INFINITY : parse(option, text, ', or forever', maxMs)
}

/** Recognizes a zero without a unit, for options that must not suggest `0s` because they reject it. */
export const isBareZero = (text: string): boolean => /^0+$/.test(unquote(text.trim()))

/** Recognizes months and years, which are not durations because their length varies. */
export const isCalendarPeriod = (text: string): boolean =>
  /^(?:[\d.]* ?(?:mo|mon|mth|month|y|yr|year)(?:s|ly)?|p(?:\d+[ym])+)$/i.test(unquote(text.trim()))

function parse(option: string, text: string, alternative: string, maxMs: number): number {
  if (text.length > MAX_LENGTH)
    throw new InputError(`${option} must be a duration of at most ${MAX_LENGTH} characters, but has ${text.length}`)
  const given = unquote(text.trim())
  if (/^[\d.]+ ?M$/.test(given))
    throw new InputError(`${option} must be written with m for minutes, because ${quoteInput(given)} could mean months`)
  const compact = abbreviate(given.toLowerCase())
  const ms = fromCompact(compact) ?? fromIso(compact)
  if (ms === null) {
    const hint = /^\d+$/.test(compact) ? ` (for seconds write ${compact}s, for milliseconds ${compact}ms)` : ''
    throw new InputError(
      `${option} must be a duration with a unit (${UNIT_NAMES}), ${EXAMPLES}${alternative}, ` +
        `but got ${quoteInput(text)}${hint}`,
    )
  }
  if (!Number.isInteger(ms)) throw new InputError(`${option} must be whole milliseconds, but got ${quoteInput(text)}`)
  if (ms > maxMs) {
    const note = maxMs === MAX_MS ? ' (2^31-1 ms)' : ''
    throw new InputError(
      `${option} must be at most ${formatExactDuration(maxMs)}${note}${alternative}, ` + `but got ${quoteInput(text)}`,
    )
  }
  return ms
}

/** Shortens units and removes the spaces around them: `1 hour 30min` becomes `1h30m`. */
function abbreviate(text: string): string {
  return text.replace(
    /(?<=\d) ?([a-z]+)(?: (?=\d))?/g,
    (_, unit: string) => LONG_UNITS.find(([, names]) => names.test(unit))?.[0] ?? unit,
  )
}

const fromCompact = (text: string): number | null => fromDecimal(text) ?? fromParts(text)

function fromIso(text: string): number | null {
  const match = ISO.exec(text)
  if (!match) return null
  const [, date = '', time = '', seconds = '0s'] = match
  return (fromParts(date + time) ?? 0) + (fromCompact(seconds) ?? Number.NaN)
}

function fromParts(text: string): number | null {
  const match = COMPOUND.exec(text)
  if (!match || text === '') return null
  return INPUT_UNITS.reduce((sum, [, length], index) => sum + Number(match[index + 1] ?? 0) * length, 0)
}

/** Parses a decimal such as `1.5s`. Integer arithmetic avoids floating-point rounding errors. */
function fromDecimal(text: string): number | null {
  const match = DECIMAL.exec(text)
  if (!match) return null
  const [, whole = '', fraction = '', unit] = match
  const length = INPUT_UNITS.find(([name]) => name === unit)?.[1] ?? 0
  const scaled = BigInt(fraction) * BigInt(length)
  const scale = 10n ** BigInt(fraction.length)
  return scaled % scale === 0n ? Number(whole) * length + Number(scaled / scale) : Number.NaN
}

/** Formats a duration exactly, in the syntax that options accept: `1m30s500ms`, `0s`. */
export function formatExactDuration(ms: number): string {
  let rest = ms
  const parts = UNITS.map(([unit, length]) => {
    const count = Math.floor(rest / length)
    rest -= count * length
    return count === 0 ? '' : `${count}${unit}`
  })
  return parts.join('') || '0s'
}
