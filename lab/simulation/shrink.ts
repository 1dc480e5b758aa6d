import { type CheckName, check } from './checkers.js'
import type { Incident } from './incidents.js'
import type { Schedule } from './schedule.js'
import { withoutStacks } from './without-stacks.js'
import { play } from './world.js'

/**
 * Removes as many faults as possible from a schedule while the check `name` still fails. Uses delta debugging (Zeller
 * and Hildebrandt, "Simplifying and isolating failure-inducing input").
 * @example
 * ```ts
 * import { scheduleOf, shrink } from 'holdfast/simulation'
 *
 * const schedule = scheduleOf(18, {
 *   members: 3,
 *   memory: 'lost',
 *   breaks: 'failover',
 * })
 * console.log((await shrink(schedule, 'exclusion')).incidents)
 * ```
 */
export function shrink(schedule: Schedule, name: CheckName): Promise<Schedule> {
  return withoutStacks(() => minimize(schedule, name))
}

async function minimize(schedule: Schedule, name: CheckName): Promise<Schedule> {
  const stillFails = async (smaller: Schedule) =>
    check(await play(smaller)).some((violation) => violation.check === name)
  let best = schedule
  for (const weather of [{ loss: 0 }, { duplicates: 0 }]) {
    const candidate = { ...best, weather: { ...best.weather, ...weather } }
    if (await stillFails(candidate)) best = candidate
  }
  let size = Math.ceil(best.incidents.length / 2)
  while (size >= 1) {
    let wasCut = false
    for (let at = 0; at < best.incidents.length; at += size) {
      const incidents: Incident[] = best.incidents.toSpliced(at, size)
      const smaller = { ...best, incidents }
      if (!(await stillFails(smaller))) continue
      best = smaller
      wasCut = true
      at -= size
    }
    if (!wasCut || size > 1) size = size === 1 ? 0 : Math.ceil(size / 2)
  }
  return best
}
