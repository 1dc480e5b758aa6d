import { systemEnvironment } from '../../runtime/environment.js'
import type { Store } from '../../store.js'

/** A memory store counts from its clock in microseconds. This keeps the tokens above those of a clock set to 2030. */
const OFFSET_MS = Date.UTC(2030, 0, 1)

let lastToken = 0n

/** Makes a store on a test's clock grant higher tokens than earlier tests got, in this process or in another. */
export function withRisingTokens(store: Store): Store {
  const first = BigInt(Math.floor(OFFSET_MS + systemEnvironment().clock.wall())) * 1_000n
  return {
    ...store,
    async acquire(claim, call) {
      const fenceFloor = [first, lastToken + 1n, claim.fenceFloor].reduce((a, b) => (a > b ? a : b))
      const outcome = await store.acquire({ ...claim, fenceFloor }, call)
      if (outcome.kind === 'granted' && outcome.fence > lastToken) lastToken = outcome.fence
      return outcome
    },
  }
}
