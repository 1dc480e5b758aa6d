import { quoteInput } from '../../util/redact.js'
import { usageError } from '../exit.js'

const INSTANT = /^(\d{4}-\d\d-\d\d)(?:[T ](\d\d:\d\d)(?::(\d\d)(?:[.,](\d{1,9}))?)? ?(Z|[+-]\d\d(?::?\d\d)?)?)?$/

/** Parses an ISO 8601 time that has a zone, or the form that `history` prints: `2026-03-04 02:30:00 +0100`. */
export function parseInstant(flag: string, text: string): Date {
  const refusal = (rule: string) =>
    usageError(`${flag} must ${rule}, as in 2026-03-04T01:30Z or 2026-03-04T02:30+01:00, but got ${quoteInput(text)}`)
  const [, day, minute, second = '00', fraction = '', zone] = INSTANT.exec(text.trim().toUpperCase()) ?? []
  if (!day) throw refusal('be an ISO 8601 time')
  if (!zone) throw refusal('have a time of day followed by Z or an offset')
  const local = `${day}T${minute}:${second}.${fraction.padEnd(3, '0').slice(0, 3)}`
  const instant = new Date(local + (zone === 'Z' ? zone : `${zone.slice(0, 3)}:${zone.slice(3).slice(-2) || '00'}`))
  // Date reads 30 February as a day in March.
  if (Number.isNaN(+instant) || new Date(`${local}Z`).toISOString() !== `${local}Z`)
    throw refusal('be a date and time that exist')
  return instant
}
