import { couldBeMonths, formatExactDuration, readDuration } from '../util/duration-syntax.js'
import { quoteInput } from '../util/redact.js'
import { InputError } from './input-error.js'
import { unquote } from './pasted.js'

export { formatExactDuration }

/** The longest delay that Node.js timers support, almost 25 days. Longer timers fire immediately. */
const MAX_MS = 2 ** 31 - 1
const UNIT_NAMES = 'ms, s, m, h, d or w'
const EXAMPLES = 'such as 500ms, 10s, 5m, 1h30m or 2d'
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
  if (couldBeMonths(given))
    throw new InputError(`${option} must be written with m for minutes, because ${quoteInput(given)} could mean months`)
  const ms = readDuration(given)
  if (ms === null) {
    const hint = /^\d+$/.test(given) ? ` (for seconds write ${given}s, for milliseconds ${given}ms)` : ''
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
