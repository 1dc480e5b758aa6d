import { runCalendar, ZONES } from '../../test/support/simulation/calendar-year.js'

export const summary = 'run schedule() on three replicas under faults, in virtual time [days: 365] [seed] [zone]'

export async function run([days = '365', seed = '1', zone]: readonly string[]): Promise<void> {
  for (const timeZone of zone ? [zone] : ZONES) {
    const setting = { seed: `${seed} ${timeZone}`, timeZone, start: '2030-01-01T00:00Z', days: Number(days) }
    const { violations, tally } = await runCalendar(setting)
    console.log(JSON.stringify({ timeZone, ...tally }))
    if (violations.length > 0) throw new Error(violations.join('\n'))
  }
}
