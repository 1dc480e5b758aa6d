/** Scenarios about process pauses and network delays, before and after the holder checks its lease. */
import { History } from '../history.js'
import { Resource } from '../resource.js'
import type { SimulatedServer } from '../server.js'
import type { Finding, Scenario, Tampering } from './scenario.js'
import { Stage, TTL_MS } from './stage.js'

const PAUSE_MS = 1.2 * TTL_MS

/**
 * A checks its lease, pauses, and writes after B has acquired the key and written. Each write goes to two resources,
 * only one of which checks fencing tokens.
 */
async function runLateWrite(stage: Stage, names: readonly [string, string], servers: readonly SimulatedServer[]) {
  const [a, b] = [stage.process(names[0], servers), stage.process(names[1], servers)]
  const [fenced, unfenced] = [new Resource(new History(false)), new Resource(new History(false))]
  const older = await a.gets()
  const seen = unfenced.read()
  if (!older.held) throw new Error('scenario setup failed: the lease expired before the pause')
  const resumed = a.paused(PAUSE_MS)
  const newer = await b.gets(PAUSE_MS)
  fenced.write(stage.now, b.name, newer.fence, [2], 2)
  unfenced.write(stage.now, b.name, 0n, [...seen, 2], 2)
  await stage.until(resumed)
  const { outcome } = fenced.write(stage.now, a.name, older.fence, [1], 1)
  unfenced.write(stage.now, a.name, 0n, [...seen, 1], 1)
  stage.tell(a.name, `writes with fence ${older.fence}: ${outcome}`)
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
    const stage = new Stage(tampering)
    const quorum = await runLateWrite(stage, ['A', 'B'], stage.servers(3))
    const single = await runLateWrite(stage, ['C', 'D'], stage.servers(1))
    return { outcome: `On a quorum ${quorum}. On one server ${single}.`, moments: stage.moments }
  },
}

/** All servers grant the key to A, but A receives the replies only after the grants expire and B acquires the key. */
async function runLateReply(cause: 'paused' | 'slow', tampering?: Tampering): Promise<Finding> {
  const stage = new Stage(tampering)
  const servers = stage.servers(5)
  const [a, b] = [stage.process('A', servers), stage.process('B', servers)]
  await a.looks()
  const acquiring = a.asks()
  // Advance to just before the replies are received (paused) or sent (slow).
  await stage.pass(cause === 'paused' ? 1.5 : 0.5)
  if (cause === 'paused') void a.paused(PAUSE_MS)
  else a.slow(PAUSE_MS)
  await stage.pass(1)
  const count = servers.filter(({ memory }) => memory.size() > 0).length
  const newer = await b.gets(2 * PAUSE_MS)
  const lease = await stage.until(acquiring)
  const result = lease?.held && newer.held ? 'accepted the expired grants' : 'did not acquire it'
  return {
    outcome: `${count} of 5 servers granted the key; the delayed client ${result}.`,
    moments: stage.moments,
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
