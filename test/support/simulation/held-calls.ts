/** Lets a test change the facts while one request of a fleet's replica is under way. */
import type { createFleet } from './fleet.js'

type Fleet = ReturnType<typeof createFleet>
type Call = Parameters<Fleet['intercept']>[0]

const LIMIT_MS = 3_600_000

/** Advances time to the `nth` matching call, and keeps it from the store. Resolves with a function that delivers it. */
export function holdBack(fleet: Fleet, matches: (call: Call) => boolean, nth = 1): Promise<() => void> {
  const { env, intercept } = fleet
  let count = 0
  return env.runUntil(
    new Promise((resolve, reject) => {
      const timer = env.clock.timer(LIMIT_MS, () => reject(new Error('the call to hold back was never made')))
      fleet.intercept = (call) => {
        if (!matches(call) || ++count < nth) return intercept(call)
        timer.cancel()
        fleet.intercept = intercept
        return new Promise<void>(resolve)
      }
    }),
  )
}

/** Matches the calls of a method for a key or record, from one replica or from any. */
export const callTo =
  (method: string, name: string, replica?: Call['replica']) =>
  (call: Call): boolean =>
    call.method === method && call.name === name && call.replica === (replica ?? call.replica)
