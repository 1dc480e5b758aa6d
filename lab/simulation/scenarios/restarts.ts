/** Scenarios about server restarts. */
import type { ServerOptions } from '../../../src/verification/simulation/server.js'
import { Harness, TTL_MS } from './harness.js'
import { measureOverlap } from './overlap.js'
import type { Finding, Scenario, Tampering } from './scenario.js'

interface Restart extends Partial<ServerOptions> {
  readonly jumpMs?: number
}

/** A holds the key on servers 1 to 3 of 5. Server 3 restarts, and B tries servers 3 to 5. */
async function restart({ jumpMs = 0, ...options }: Restart, tampering?: Tampering): Promise<Finding> {
  const harness = new Harness(tampering)
  const servers = harness.servers(5, { memory: 'lost', ...options })
  const [a, b] = [harness.process('A', servers), harness.process('B', servers)]
  await b.probe()
  a.connectOnly(1, 2, 3)
  b.connectOnly(3, 4, 5)
  const lease = await a.acquire()
  servers[2]?.crash()
  servers[2]?.restart()
  harness.log('server 3', 'restarts')
  if (jumpMs > 0) {
    servers[2]?.environment.clock.jump(jumpMs)
    harness.log('server 3', `clock jumps ${jumpMs} ms forward`)
  }
  return { outcome: await measureOverlap(harness, a, lease, b), moments: harness.moments }
}

export const restartAtOnce: Scenario = {
  name: 'restart-at-once',
  claim: 'Kleppmann: a server that loses its data in a restart can give a second client a majority.',
  experiment:
    'A acquires on servers 1 to 3 of 5. Server 3 restarts empty, with no grace period. B tries servers 3 to 5.',
  expected: "The leases overlapped until the first holder's next heartbeat.",
  run: (tampering) => restart({ silenceMs: 0 }, tampering),
}

export const restartFromDisk: Scenario = {
  name: 'restart-from-disk',
  claim: 'Undisputed: a server that syncs every grant to disk before replying can restart at any time.',
  experiment: 'Like restart-at-once, but server 3 keeps its data.',
  expected: 'The leases did not overlap.',
  run: (tampering) => restart({ memory: 'kept' }, tampering),
}

export const restartDelayed: Scenario = {
  name: 'restart-delayed',
  claim: 'Sanfilippo: a server needs no persistence if its restart is delayed by the longest TTL.',
  experiment: 'Like restart-at-once, but server 3 grants nothing until all earlier leases have expired.',
  expected: 'The leases did not overlap.',
  run: (tampering) => restart({}, tampering),
}

export const restartDelayedClockJump: Scenario = {
  name: 'restart-delayed-clock-jump',
  claim: 'Kleppmann: a delayed restart also depends on a clock, and fails if that clock jumps.',
  experiment: 'Like restart-delayed, but the clock that measures the delay jumps forward.',
  expected: "The leases overlapped until the first holder's next heartbeat.",
  run: (tampering) => restart({ jumpMs: 2 * TTL_MS }, tampering),
}
