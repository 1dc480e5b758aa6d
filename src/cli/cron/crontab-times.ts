/** Rewrites five time fields that Debian's cron reads differently from `schedule()`. */

const RANGES = [
  { first: 0, size: 60, unit: 'm' },
  { first: 0, size: 24, unit: 'h' },
  { first: 1, size: 31, unit: 'd' },
  { first: 1, size: 12 },
  { first: 0, size: 7 },
]

export function followDebian(given: readonly string[], warn: (message: string) => void): string {
  const fields = RANGES.map(({ first, size, unit }, index) =>
    (given[index] ?? '').replace(/(?<=^|,)(?:\*|(\w+)-\w+)\/(\d+)/g, (step, start = first, length) => {
      if (Number(length) <= size) return step
      const advice = adviceOnLongStep(given, unit)
      warn(`the step in "${step}" is longer than its field, so it matches only ${start}, as in cron. ${advice}`)
      // A star in the minute or hour decides what happens when the clocks change.
      return index < 2 && step.startsWith('*') ? `*/${size}` : String(start)
    }),
  )
  const days = [given[2] ?? '', given[4] ?? '']
  if (days.some((field) => field.startsWith('*')) && !days.some((field) => /^(?:[*?]$|\+)/.test(field))) {
    warn(
      "a day must match both day fields, as in Debian's cron, because one begins with a star. " +
        `If you mean that, write +${fields[4]} for the day of the week`,
    )
    fields[4] = `+${fields[4]}`
  }
  return fields.join(' ')
}

function adviceOnLongStep(fields: readonly string[], unit: string | undefined): string {
  // An interval would ignore what the other fields require.
  const step = /^(?:0 )*[*0]\/(\d+)(?: [*?])+$/.exec(fields.join(' '))?.[1]
  if (!unit || !step) return 'List the times, or schedule the job more often and let it return early in between'
  return `For that interval, counted from 1970 in UTC, write "@every ${step}${unit}" instead of all the time fields`
}
