/** A scenario about automatic expiry. */

import { Harness, TTL_MS } from './harness.js'
import type { Scenario } from './scenario.js'

/** The maximum TTL, about 24 days, which stands in for a lock that never expires. */
const MAX_TTL_MS = 2 ** 31 - 1
const WAIT_MS = 600_000

export const noAutomaticRelease: Scenario = {
  name: 'no-automatic-release',
  claim: 'Sanfilippo: a lock without expiry is of little use, because a crashed holder keeps it forever.',
  experiment: 'The holder is killed and a waiter waits up to ten minutes: with a 1 s TTL, then without expiry.',
  expected: 'With a TTL the waiter acquired the key after 1 s; without one it timed out after ten minutes.',
  async run(tampering) {
    const harness = new Harness(tampering)
    const measureWait = async (names: readonly string[], ttlMs: number) => {
      const servers = harness.servers(3)
      const [holder, waiter] = names.map((name) => harness.process(name, servers, { ttlMs }))
      await holder?.acquire()
      holder?.environment.clock.stop()
      harness.log(holder?.name ?? '', 'is killed')
      const from = harness.now
      const lease = waiter && (await harness.runUntil(waiter.tryAcquire(WAIT_MS)))
      return lease
        ? `acquired the key after ${Math.round((harness.now - from) / 1000)} s`
        : 'timed out after ten minutes'
    }
    const [withTtl, withoutTtl] = [await measureWait(['A', 'B'], TTL_MS), await measureWait(['C', 'D'], MAX_TTL_MS)]
    const outcome = `With a TTL the waiter ${withTtl}; without one it ${withoutTtl}.`
    return { outcome, moments: harness.moments }
  },
}
