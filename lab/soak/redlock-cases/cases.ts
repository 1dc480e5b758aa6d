/** The simulator's scenarios on real servers. Each describes what it observed in the simulator's words. */

import { History } from '../../simulation/history.js'
import { Resource } from '../../simulation/resource.js'
import type { RedisServer } from '../../torture/servers/redis.js'
import { delay, now } from '../../torture/time.js'
import { ensure, grantedBy, onStage, type Setup, type Stage, TTL_MS } from './stage.js'

export interface Observation {
  readonly outcome: string
  /** The errors of the client that did not get the key. */
  readonly refusals?: readonly (string | undefined)[]
}

const PAUSE_MS = 1.2 * TTL_MS
const RETRY_MS = 250
const NO_OVERLAP = 'The leases did not overlap.'

/** A checks its lease, is stopped, and writes after B has acquired the key and written. */
async function lateWrite({ a, b }: Stage): Promise<string> {
  const [fenced, unfenced] = [new Resource(new History(false)), new Resource(new History(false))]
  const older = await a.acquire()
  const seen = unfenced.read()
  ensure(older.held, 'A passes its check')
  a.child.kill('SIGSTOP')
  const newer = await b.acquire()
  fenced.write(now(), 'B', newer.fence ?? 0n, [2], 2)
  unfenced.write(now(), 'B', 0n, [...seen, 2], 2)
  a.child.kill('SIGCONT')
  const { fence } = await a.send('check')
  const { outcome } = fenced.write(now(), 'A', fence ?? 0n, [1], 1)
  unfenced.write(now(), 'A', 0n, [...seen, 1], 1)
  ensure(await b.isHolder(), "A writes during B's lease")
  const harm = unfenced.value.includes(2) ? 'did no harm' : "undid the other's update"
  return `the late write came while another held the key and ${harm}; with a fence it was ${outcome}`
}

/** All servers grant the key to A, which receives the replies after the grants have expired. */
const lateReply = (cause: 'paused' | 'slow') => () =>
  onStage({ memberTimeoutMs: 2 * PAUSE_MS }, async (stage): Promise<Observation> => {
    const { a, b } = stage
    for (const proxy of a.proxies) proxy.delay({ replies: PAUSE_MS })
    const limit = now() + TTL_MS / 3
    const acquiring = a.send('acquire')
    while ((await grantedBy(stage)).length < 5 && now() < limit) await delay(RETRY_MS)
    if (cause === 'paused') a.child.kill('SIGSTOP')
    else for (const proxy of a.proxies) proxy.delay(PAUSE_MS)
    const { length } = await grantedBy(stage)
    ensure(now() < limit, 'the fault begins while A waits for five grants')
    await Promise.all([b.acquire(), delay(PAUSE_MS)])
    a.child.kill('SIGCONT')
    const { fence, error } = await acquiring
    const result = fence === null ? 'did not acquire it' : 'accepted the expired grants'
    const outcome = `${length} of 5 servers granted the key; the delayed client ${result}.`
    return { outcome, refusals: [error?.message] }
  })

/** B tries until A's deadline. A sends no heartbeat before B succeeds, which is the worst case. */
async function measureOverlap({ a, b }: Stage): Promise<Observation> {
  const refusals: (string | undefined)[] = []
  for (; ; await delay(RETRY_MS)) {
    const { held, error } = await b.send('acquire')
    // A is asked second, so if both hold the key, they did so at the same time.
    if (!(await a.isHolder())) break
    if (held) {
      const after = await a.send('heartbeat')
      ensure(after.error?.reason !== 'expired', "A's heartbeat precedes its deadline")
      return {
        outcome: `The leases overlapped until the first holder's ${after.held ? 'deadline' : 'next heartbeat'}.`,
      }
    }
    refusals.push(error?.message)
  }
  ensure(refusals.length >= 3, "B tries three times during A's lease")
  return { outcome: NO_OVERLAP, refusals }
}

interface Split extends Setup {
  readonly aReaches?: readonly number[]
  readonly bHasProbed?: boolean
}

/** Kleppmann's example: A holds the key on servers 1 to 3, server 3 has a fault, and B reaches servers 3 to 5. */
function split(fault: (server: RedisServer) => unknown, options: Split = {}) {
  const { aReaches = [1, 2, 3], bHasProbed = true } = options
  return () =>
    onStage(options, async (stage) => {
      const { a, b, servers } = stage
      const probedAt = now()
      if (bHasProbed) ensure(!(await b.send('probe')).error, 'B can use the servers')
      a.connectOnly(aReaches)
      b.connectOnly([3, 4, 5])
      await a.acquire()
      ensure(`${await grantedBy(stage)}` === `${aReaches}`, `exactly servers ${aReaches} grant the key to A`)
      await fault(servers[2] as RedisServer)
      // Clients compare the clocks every ten seconds.
      ensure(now() - probedAt < 6_000, 'B tries before it compares the clocks again')
      return measureOverlap(stage)
    })
}

const jump = (server: RedisServer) => server.stepClock(2 * TTL_MS)
/** The server loses its data unless the setup has `fsync`. */
const restart = (server: RedisServer) => server.kill().then(() => server.start())

/** `clock-jump-monotonic` is missing because Redis cannot expire keys by a monotonic clock. */
export const CASES: Record<string, () => Promise<Observation>> = {
  async 'pause-after-check'() {
    const [quorum, single] = await Promise.all([onStage({}, lateWrite), onStage({ count: 1 }, lateWrite)])
    return { outcome: `On a quorum ${quorum}. On one server ${single}.` }
  },
  'pause-before-check': lateReply('paused'),
  'slow-replies': lateReply('slow'),
  'clock-jump': split(jump),
  'clock-jump-all-held': split(jump, { aReaches: [1, 2, 3, 4, 5] }),
  // The skew would also start a grace period, which would hide whether the clocks are compared.
  'clock-jump-noticed': split(jump, { bHasProbed: false, trustRestart: true }),
  'restart-at-once': split(restart, { trustRestart: true }),
  // Without a grace period, only the data on disk can prevent an overlap.
  'restart-from-disk': split(restart, { fsync: true, trustRestart: true }),
  'restart-delayed': split(restart),
  'restart-delayed-clock-jump': split((server) => restart(server).then(() => jump(server))),
}

/** The outcomes that are known to differ from the simulator's. */
export const DIFFERENCES: Record<string, { readonly outcome: string; readonly cause: string }> = {
  'restart-delayed-clock-jump': {
    outcome: NO_OVERLAP,
    cause: "A simulated server times its own grace period. On Redis, the client's monotonic clock times it.",
  },
}
