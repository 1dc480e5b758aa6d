/** The syntax of durations, which flags, URLs and intervals share. */
const UNITS = [
  ['d', 86_400_000],
  ['h', 3_600_000],
  ['m', 60_000],
  ['s', 1_000],
  ['ms', 1],
] as const
/** Weeks are read but never written, because the stored text of an `@every` schedule has none. */
const INPUT_UNITS = [['w', 604_800_000], ...UNITS] as const
const LONG_UNITS = [
  ['w', /^weeks?$/],
  ['d', /^days?$/],
  ['h', /^(?:hr|hour)s?$/],
  ['m', /^(?:min|minute)s?$/],
  ['s', /^(?:sec|second)s?$/],
  ['ms', /^(?:msec|millisecond)s?$/],
] as const
const COMPOUND = /^(?:(\d+)w)?(?:(\d+)d)?(?:(\d+)h)?(?:(\d+)m)?(?:(\d+)s)?(?:(\d+)ms)?$/
const DECIMAL = /^(\d+)\.(\d{1,9})(w|d|h|m|s)$/
/** ISO 8601 without years and months, whose length varies. */
const ISO = /^p(?=.)((?:\d+w)?(?:\d+d)?)(?:t(?=.)((?:\d+h)?(?:\d+m)?)(\d+(?:\.\d+)?s)?)?$/

/** Returns the milliseconds, `NaN` if they are not whole, or `null` if the text is no duration. */
export function readDuration(text: string): number | null {
  if (couldBeMonths(text)) return null
  const compact = abbreviate(text.toLowerCase())
  return fromCompact(compact) ?? fromIso(compact)
}

export const couldBeMonths = (text: string): boolean => /^[\d.]+ ?M$/.test(text)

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
