/** Selects a subset of a schedule's faults, as in `--only 2,5,loss`. */

import { usageError } from '../../../src/cli/exit.js'
import type { Schedule } from '../../simulation/index.js'

/** The fault numbers and network faults to keep. An empty list disables all faults. */
export type FaultFilter = readonly (number | NetworkFault)[]

const NETWORK_FAULTS = ['loss', 'duplicates'] as const
type NetworkFault = (typeof NETWORK_FAULTS)[number]
const NONE = 'none'

/**
 * Parses the value of `--only`.
 * @throws CliError (exit 64) if it is invalid.
 */
export function parseFaultFilter(text: string): FaultFilter {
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

export const formatFaultFilter = (filter: FaultFilter): string => filter.join(',') || NONE

export const listFaults = ({ incidents, weather }: Schedule): FaultFilter => [
  ...incidents.flatMap(({ number }) => number ?? []),
  ...NETWORK_FAULTS.filter((name) => weather[name] > 0),
]

export const applyFaultFilter = (schedule: Schedule, filter: FaultFilter): Schedule => ({
  ...schedule,
  incidents: schedule.incidents.filter(({ number }) => number !== undefined && filter.includes(number)),
  weather: {
    ...schedule.weather,
    ...Object.fromEntries(NETWORK_FAULTS.filter((name) => !filter.includes(name)).map((name) => [name, 0])),
  },
})
