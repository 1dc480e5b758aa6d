import { sharesKey } from './check-holds.js'
import type { Hold } from './records.js'
import type { World } from './world.js'

/** Returns the most attempts that the time of a run can get, once that run has ended. */
export function maxAttemptsAfter(world: World, { call, slot, attempt = 0 }: Hold): number {
  const { retries = 0 } = call.options
  const holds = world.calls.flatMap((each) => (sharesKey(each, call) ? each.holds : []))
  // A shutdown can also interrupt an attempt before its work has begun, which then leaves no hold.
  const mayBeShutdown = (number: number) => {
    const hold = holds.find((each) => each.slot === slot && each.attempt === number)
    return hold ? hold.loss?.reason === 'closed' : world.plan.clients.some(({ close }) => close)
  }
  const shutdowns = Array.from({ length: attempt }, (_, index) => index + 1).filter(mayBeShutdown)
  return retries === 0 ? 1 : retries + 1 + Math.min(shutdowns.length, 5)
}
