/** Scenarios about process pauses and network delays, before and after the holder checks its lease. */

import type { SimulatedServer } from '../../../src/verification/simulation/server.js'
import { History } from '../history.js'
import { Resource } from '../resource.js'
import { Harness, TTL_MS } from './harness.js'
import type { Finding, Scenario, Tampering } from './scenario.js'

const PAUSE_MS = 1.2 * TTL_MS

/**
 * A checks its lease, pauses, and writes after B has acquired the key and written. Each write goes to two resources,
 * only one of which checks fencing tokens.
 */
async function runLateWrite(harness: Harness, names: readonly [string, string], servers: readonly SimulatedServer[]) {
  const [a, b] = [harness.process(names[0], servers), harness.process(names[1], servers)]
  const [fenced, unfenced] = [new Resource(new History(false)), new Resource(new History(false))]
  const older = await a.acquire()
  const seen = unfenced.read()
  if (!older.held) throw new Error('scenario setup failed: the lease expired before the pause')
  const resumed = a.pause(PAUSE_MS)
  const newer = await b.acquire(PAUSE_MS)
  fenced.write(harness.now, b.name, newer.fence, [2], 2)
  unfenced.write(harness.now, b.name, 0n, [...seen, 2], 2)
  await harness.runUntil(resumed)
  const { outcome } = fenced.write(harness.now, a.name, older.fence, [1], 1)
  unfenced.write(harness.now, a.name, 0n, [...seen, 1], 1)
  harness.log(a.name, `writes with fence ${older.fence}: ${outcome}`)
  const when = newer.held ? 'while another held the key' : 'while the key was free'
  const harm = unfenced.value.includes(2) ? 'did no harm' : "undid the other's update"
  return `the late write came ${when} and ${harm}; with a fence it was ${outcome}`
}

export const pauseAfterCheck: Scenario = {
  name: 'pause-after-check',
  claim:
    'Kleppmann: a process can pause between checking its lock and writing, ' +
    'so a lock service alone cannot prevent conflicting writes.',
  experiment:
    'A checks its lease, pauses for longer than the TTL, and writes after B has acquired the key. ' +
    'This runs on a quorum, then on one server.',
  expected:
    "On a quorum the late write came while another held the key and undid the other's update; " +
    'with a fence it was refused. ' +
    "On one server the late write came while another held the key and undid the other's update; " +
    'with a fence it was refused.',
  async run(tampering) {
    const harness = new Harness(tampering)
    const quorum = await runLateWrite(harness, ['A', 'B'], harness.servers(3))
    const single = await runLateWrite(harness, ['C', 'D'], harness.servers(1))
    return { outcome: `On a quorum ${quorum}. On one server ${single}.`, moments: harness.moments }
  },
}

/** All servers grant the key to A, but A receives the replies only after the grants expire and B acquires the key. */
async function runLateReply(cause: 'paused' | 'slow', tampering?: Tampering): Promise<Finding> {
  const harness = new Harness(tampering)
  const servers = harness.servers(5)
  const [a, b] = [harness.process('A', servers), harness.process('B', servers)]
  await a.probe()
  const acquiring = a.tryAcquire()
  // Advance to just before the replies are received (paused) or sent (slow).
  await harness.advance(cause === 'paused' ? 1.5 : 0.5)
  if (cause === 'paused') void a.pause(PAUSE_MS)
  else a.setDelay(PAUSE_MS)
  await harness.advance(1)
  const count = servers.filter(({ memory }) => memory.size() > 0).length
  const newer = await b.acquire(2 * PAUSE_MS)
  const lease = await harness.runUntil(acquiring)
  const result = lease?.held && newer.held ? 'accepted the expired grants' : 'did not acquire it'
  return {
    outcome: `${count} of 5 servers granted the key; the delayed client ${result}.`,
    moments: harness.moments,
  }
}

export const pauseBeforeCheck: Scenario = {
  name: 'pause-before-check',
  claim:
    'Kleppmann: a client that pauses while its grants are in flight accepts them after they expire. ' +
    'Sanfilippo: it does not, because it checks the clock after receiving the replies.',
  experiment: 'All servers grant the key to A, which pauses before the replies arrive and until B has the key.',
  expected: '5 of 5 servers granted the key; the delayed client did not acquire it.',
  run: (tampering) => runLateReply('paused', tampering),
}

export const slowReplies: Scenario = {
  name: 'slow-replies',
  claim: 'Kleppmann: Redlock is safe only if network delay is bounded.',
  experiment: 'Like pause-before-check, but the network delays the replies.',
  expected: '5 of 5 servers granted the key; the delayed client did not acquire it.',
  run: (tampering) => runLateReply('slow', tampering),
}
