/** Formats wall-clock times for display, by default in the local time zone. Lease decisions never depend on them. */
import { BoundedMap } from '../util/bounded-map.js'

/** Formats as `2026-03-04T05:06:07.089Z`. */
export const isoTime = (wallMs: number): string => new Date(wallMs).toISOString()

/** Formats as `05:06:07` for today, and otherwise as `2026-03-04 05:06:07`. */
export function localTime(wallMs: number, nowMs: number, zone?: string): string {
  const [day, time] = parts(wallMs, zone)
  return day === parts(nowMs, zone)[0] ? time : `${day} ${time}`
}

/** Like `localTime`, with the offset: `05:06:07 +0100`. */
export const shortTime = (wallMs: number, nowMs: number, zone?: string): string =>
  `${localTime(wallMs, nowMs, zone)} ${parts(wallMs, zone)[2]}`

/** Formats as `05:06:07`. */
export const clockTime = (wallMs: number): string => parts(wallMs)[1]

/** Formats as `2026-03-04 05:06:07 +0100`. */
export const fullTime = (wallMs: number, zone?: string): string => parts(wallMs, zone).join(' ')

/** Like `fullTime`, with any milliseconds. A planned time identifies its work, so a rerun must name it exactly. */
export function exactTime(wallMs: number, zone?: string): string {
  const [day, time, offset] = parts(wallMs, zone)
  return `${day} ${time}${wallMs % 1_000 ? isoTime(wallMs).slice(-5, -1) : ''} ${offset}`
}

const pad2 = (number: number): string => String(number).padStart(2, '0')

function parts(wallMs: number, zone?: string): [day: string, time: string, offset: string] {
  const minutes = offsetIn(zone, wallMs) ?? -new Date(wallMs).getTimezoneOffset()
  const at = new Date(wallMs + minutes * 60_000)
  const size = Math.abs(minutes)
  return [
    `${at.getUTCFullYear()}-${pad2(at.getUTCMonth() + 1)}-${pad2(at.getUTCDate())}`,
    `${pad2(at.getUTCHours())}:${pad2(at.getUTCMinutes())}:${pad2(at.getUTCSeconds())}`,
    `${minutes < 0 ? '-' : '+'}${pad2(Math.floor(size / 60))}${pad2(size % 60)}`,
  ]
}

const formats = new BoundedMap<string, Intl.DateTimeFormat>(64)

/** In minutes. A scheduler may know a zone that this process does not; the printed offset is right either way. */
function offsetIn(timeZone: string | undefined, wallMs: number): number | undefined {
  if (timeZone === undefined) return undefined
  try {
    const format = formats.get(timeZone) ?? new Intl.DateTimeFormat('en-US', { timeZone, timeZoneName: 'longOffset' })
    formats.set(timeZone, format)
    const [, sign, hours = 0, minutes = 0] = /GMT([+-])(\d\d):(\d\d)/.exec(format.format(wallMs)) ?? []
    return (sign === '-' ? -1 : 1) * (Number(hours) * 60 + Number(minutes))
  } catch {
    return undefined
  }
}
