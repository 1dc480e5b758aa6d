/** A scenario about clock drift. */

import { Harness, type Process } from './harness.js'
import type { Scenario } from './scenario.js'

/** Long enough for small differences between clocks to show. */
const TTL_MS = 10_000

interface Drift {
  /** The speed of the server clocks. */
  readonly rate: number
  /** The holder's allowance for drift. */
  readonly driftRatio: number
}

/** Cuts off the holder and reports whether servers with fast clocks grant the key again before its deadline. */
async function testOverlap(harness: Harness, names: readonly [string, string], { rate, driftRatio }: Drift) {
  const servers = harness.servers(3, { rate })
  const [a, b] = names.map((name) => harness.process(name, servers, { ttlMs: TTL_MS, driftRatio })) as [
    Process,
    Process,
  ]
  const lease = await a.acquire()
  a.connectOnly()
  await b.acquire(2 * TTL_MS)
  return lease.held ? 'yes' : 'no'
}

export const clockDrift: Scenario = {
  name: 'clock-drift',
  claim: 'Sanfilippo: Redlock needs similar clock rates, not synchronized clocks, and can allow for a 10% error.',
  experiment: 'The holder is cut off while the server clocks run fast: by 0.9%, by 8%, and by 8% with driftRatio 0.1.',
  expected: 'Overlap at 0.9% drift: no. At 8%: yes. At 8% with driftRatio 0.1: no.',
  async run(tampering) {
    const harness = new Harness(tampering)
    const small = await testOverlap(harness, ['A', 'B'], { rate: 1.009, driftRatio: 0.01 })
    const large = await testOverlap(harness, ['C', 'D'], { rate: 1.08, driftRatio: 0.01 })
    const allowed = await testOverlap(harness, ['E', 'F'], { rate: 1.08, driftRatio: 0.1 })
    const outcome = `Overlap at 0.9% drift: ${small}. At 8%: ${large}. At 8% with driftRatio 0.1: ${allowed}.`
    return { outcome, moments: harness.moments }
  },
}
