/** Selects a subset of a schedule's faults, as in `--only 2,5,loss`. */
import type { Schedule } from '../../simulation/index.js'
import { usageError } from '../exit.js'

/** The fault numbers and network faults to keep. An empty list disables all faults. */
export type Culprits = readonly (number | NetworkFault)[]

const NETWORK_FAULTS = ['loss', 'duplicates'] as const
type NetworkFault = (typeof NETWORK_FAULTS)[number]
const NONE = 'none'

/**
 * Parses the value of `--only`.
 * @throws CliError (exit 64) if it is invalid.
 */
export function culpritsOf(text: string): Culprits {
  if (text === NONE) return []
  return text.split(',').map((word) => {
    const weather = NETWORK_FAULTS.find((each) => each === word)
    if (weather) return weather
    if (/^[1-9]\d{0,3}$/.test(word)) return Number(word)
    throw usageError(
      `--only must be a comma-separated list of fault numbers from the timeline, ${NETWORK_FAULTS.join(' and ')}, ` +
      `or "${NONE}", but got ${JSON.stringify(text)}`,
    )
  })
}

export const textOfCulprits = (culprits: Culprits): string => culprits.join(',') || NONE

export const culpritsIn = ({ incidents, weather }: Schedule): Culprits => [
  ...incidents.flatMap(({ number }) => number ?? []),
  ...NETWORK_FAULTS.filter((name) => weather[name] > 0),
]

export const only = (schedule: Schedule, culprits: Culprits): Schedule => ({
  ...schedule,
  incidents: schedule.incidents.filter(({ number }) => number !== undefined && culprits.includes(number)),
  weather: {
    ...schedule.weather,
    ...Object.fromEntries(NETWORK_FAULTS.filter((name) => !culprits.includes(name)).map((name) => [name, 0])),
  },
})
