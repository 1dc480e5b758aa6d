/** Formats wall-clock times for display. Lease decisions never depend on them. */

/** Formats as `2026-03-04T05:06:07.089Z`. */
export const isoTime = (wallMs: number): string => new Date(wallMs).toISOString()

/** Formats in the local time zone: `05:06:07` for today, otherwise `2026-03-04 05:06:07`. */
export function localTime(wallMs: number, nowMs: number): string {
  const [day, time] = parts(wallMs)
  return day === parts(nowMs)[0] ? time : `${day} ${time}`
}

/** Formats as `05:06:07` in the local time zone. */
export const clockTime = (wallMs: number): string => parts(wallMs)[1]

/** Formats as `2026-03-04 05:06:07 +0100`. */
export function fullTime(wallMs: number): string {
  const minutes = -new Date(wallMs).getTimezoneOffset()
  const pad2 = (number: number) => String(number).padStart(2, '0')
  const size = Math.abs(minutes)
  return `${parts(wallMs).join(' ')} ${minutes < 0 ? '-' : '+'}${pad2(Math.floor(size / 60))}${pad2(size % 60)}`
}

function parts(wallMs: number): [day: string, time: string] {
  const at = new Date(wallMs)
  const pad2 = (number: number) => String(number).padStart(2, '0')
  const day = `${at.getFullYear()}-${pad2(at.getMonth() + 1)}-${pad2(at.getDate())}`
  return [day, `${pad2(at.getHours())}:${pad2(at.getMinutes())}:${pad2(at.getSeconds())}`]
}
