/** A scenario about generating fencing tokens without consensus. */

import { Harness, TTL_MS } from './harness.js'
import type { Scenario } from './scenario.js'

const HOUR_MS = 3_600_000

const isIncreasing = <T extends bigint | string>(values: readonly T[]): boolean =>
  values.every((value, i) => i === 0 || value > (values[i - 1] as T))

export const fencesWithoutConsensus: Scenario = {
  name: 'fences-without-consensus',
  claim: 'Kleppmann: Redlock has no fencing tokens, and generating them probably requires a consensus algorithm.',
  experiment:
    'Five clients acquire the key in sequence, on varying majorities of three servers. ' +
    "One server's tokens are an hour ahead, because its clock jumped and it restarted empty.",
  expected: "The fencing tokens increased; Redlock's random tokens did not increase.",
  async run(tampering) {
    const harness = new Harness(tampering)
    const servers = harness.servers(3, { memory: 'lost', silenceMs: 0 })
    const processes = ['A', 'B', 'C', 'D', 'E'].map((name) => harness.process(name, servers))
    const majorities = [
      [1, 2],
      [1, 2],
      [2, 3],
      [1, 3],
      [2, 3],
    ]
    for (const process of processes) await process.probe()
    const fences: bigint[] = []
    const tokens: string[] = []
    for (const [i, process] of processes.entries()) {
      process.connectOnly(...(majorities[i] ?? []))
      const lease = await process.acquire(TTL_MS)
      fences.push(lease.fence)
      tokens.push(lease.owner)
      await harness.runUntil(lease.release())
      if (i > 0) continue
      harness.log('server 1', 'clock jumps an hour forward; restarts empty')
      servers[0]?.environment.clock.jump(HOUR_MS)
      servers[0]?.crash()
      servers[0]?.restart()
    }
    const trend = (values: readonly (bigint | string)[]) => (isIncreasing(values) ? 'increased' : 'did not increase')
    const outcome = `The fencing tokens ${trend(fences)}; Redlock's random tokens ${trend(tokens)}.`
    return { outcome, moments: harness.moments }
  },
}
