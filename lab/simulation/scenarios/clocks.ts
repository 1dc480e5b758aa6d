/** Scenarios about clock jumps. */

import { Harness, TTL_MS } from './harness.js'
import { measureOverlap } from './overlap.js'
import type { Finding, Scenario, Tampering } from './scenario.js'

const JUMP_MS = 2 * TTL_MS

interface JumpOptions {
  readonly what?: 'clock' | 'wall clock'
  readonly aReaches?: readonly number[]
  /** Whether B compared the server clocks before the jump, and therefore does not detect it. */
  readonly bHasProbed?: boolean
}

/** Runs Kleppmann's example: the clock of server 3 of 5 jumps, and a second client reaches servers 3 to 5. */
async function runClockJump(options: JumpOptions, tampering?: Tampering): Promise<Finding> {
  const { what = 'clock', aReaches = [1, 2, 3], bHasProbed = true } = options
  const harness = new Harness(tampering)
  const servers = harness.servers(5)
  const [a, b] = [harness.process('A', servers), harness.process('B', servers)]
  if (bHasProbed) await b.probe()
  a.connectOnly(...aReaches)
  b.connectOnly(3, 4, 5)
  const lease = await a.acquire()
  harness.log('server 3', `${what} jumps ${JUMP_MS} ms forward`)
  const clock = servers[2]?.environment.clock
  if (what === 'clock') clock?.jump(JUMP_MS)
  else clock?.stepWall(JUMP_MS)
  return { outcome: await measureOverlap(harness, a, lease, b), moments: harness.moments }
}

export const clockJump: Scenario = {
  name: 'clock-jump',
  claim: "Kleppmann: if one server's clock jumps forward, two clients can hold a Redlock at the same time.",
  experiment: 'A acquires on servers 1 to 3 of 5. The clock of server 3 jumps forward. B tries servers 3 to 5.',
  expected: "The leases overlapped until the first holder's next heartbeat.",
  run: (tampering) => runClockJump({}, tampering),
}

export const clockJumpAllHeld: Scenario = {
  name: 'clock-jump-all-held',
  claim: 'Kleppmann: a clock jump allows two holders. His example assumes that the first has a bare majority.',
  experiment: 'Like clock-jump, but all five servers have granted the key to A.',
  expected: 'The leases did not overlap.',
  run: (tampering) => runClockJump({ aReaches: [1, 2, 3, 4, 5] }, tampering),
}

export const clockJumpNoticed: Scenario = {
  name: 'clock-jump-noticed',
  claim: 'Kleppmann: a clock jump allows two holders. His example assumes that clients do not compare server clocks.',
  experiment: 'Like clock-jump, but B starts after the jump and compares the server clocks first.',
  expected: 'The leases did not overlap.',
  run: (tampering) => runClockJump({ bHasProbed: false }, tampering),
}

export const clockJumpMonotonic: Scenario = {
  name: 'clock-jump-monotonic',
  claim: 'Both authors: Redis should expire keys by a monotonic clock.',
  experiment: 'Like clock-jump, but the servers use a monotonic clock, and only the wall clock jumps.',
  expected: 'The leases did not overlap.',
  run: (tampering) => runClockJump({ what: 'wall clock' }, tampering),
}
