/** Checks the types of stored fields. Unknown fields are ignored, because a later version may add some. */

export type Check = (value: unknown) => boolean

export const isText: Check = (value) => typeof value === 'string'
export const isNumber: Check = Number.isFinite
export const isInteger: Check = Number.isSafeInteger
/** The last time that a `Date` can hold. */
export const MAX_TIME = 8.64e15
export const isTime: Check = (value) => isNumber(value) && Math.abs(value as number) <= MAX_TIME
export const isWholeTime: Check = (value) => isInteger(value) && isTime(value)

export const optional =
  (check: Check): Check =>
  (value) =>
    value === undefined || check(value)

export const nullable =
  (check: Check): Check =>
  (value) =>
    value === null || check(value)

export const listOf =
  (check: Check): Check =>
  (value) =>
    Array.isArray(value) && value.every(check)

export const tupleOf =
  (...checks: Check[]): Check =>
  (value) =>
    Array.isArray(value) && checks.every((check, index) => check(value[index]))

export function objectOf(required: Record<string, Check>, others: Record<string, Check> = {}): Check {
  const requiredFields = Object.entries(required).map(([name, check]) => ({ name, check }))
  const otherChecks = new Map(Object.entries(others))
  return (value) => {
    if (typeof value !== 'object' || value === null) return false
    const fields = value as Record<string, unknown>
    for (const { name, check } of requiredFields) if (!check(fields[name])) return false
    // Most optional fields are absent, so it is faster to visit those that the value has.
    for (const name in fields) {
      const check = otherChecks.get(name)
      if (check && fields[name] !== undefined && !check(fields[name])) return false
    }
    return true
  }
}

/** Four times what a store has to accept. No release has written a longer value. */
const MAX_RECORD_LENGTH = 32_768

/**
 * Parses the value of a side record. Readers compare its entries with each other, so their number needs a limit.
 * @throws if the value is not JSON or is too long. Either way, it is damaged.
 */
export function parseRecord(value: string): ReturnType<typeof JSON.parse> {
  if (value.length > MAX_RECORD_LENGTH) throw new RangeError('the record is too long')
  return JSON.parse(value)
}

/** Returns whether a value is whole, and has a version above 1 in its field `kind`. */
export function hasLaterVersion(value: string, kind: string): boolean {
  try {
    const version = JSON.parse(value)[kind]
    return isInteger(version) && version > 1
  } catch {
    return false
  }
}
