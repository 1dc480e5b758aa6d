/** Brief faults that overlap each other. They last about as long as a timeout, so that retries cross late replies. */
import type { SeededRandom } from '../../../src/verification/simulation/random.js'
import type { Coordinator } from '../../torture/coordinator.js'
import type { Deployment } from '../../torture/deployments/deployment.js'
import type { Replication } from '../../torture/deployments/replication.js'
import type { LaunchKind } from '../../torture/names.js'
import { type Endpoint, type Peer, UNDISTURBED } from '../../torture/servers/network.js'
import { delay, now } from '../../torture/time.js'
import type { WorkerProcess } from '../../torture/worker-process.js'
import { pick } from './choices.js'

/** Begins a fault whose delay is `ms`, and returns the function that ends it. */
type WorkerPulse = (worker: WorkerProcess, ms: number) => () => void

const slow =
  (direction: 'requests' | 'replies'): WorkerPulse =>
  ({ proxy }, ms) => {
    proxy.delay({ [direction]: ms })
    return proxy.heal
  }

const WORKER_PULSES = {
  'slow-replies': slow('replies'),
  'slow-requests': slow('requests'),
  hang({ proxy }) {
    proxy.hang()
    return proxy.heal
  },
  reset({ proxy }) {
    proxy.loseReplies()
    return () => {
      proxy.cut()
      proxy.heal()
    }
  },
  pause(worker) {
    worker.pause()
    return () => worker.resume()
  },
} satisfies Record<string, WorkerPulse>

const REPLICA_PULSES = ['stall-replicas', 'lag-replicas'] as const
export type PulseName = keyof typeof WORKER_PULSES | (typeof REPLICA_PULSES)[number]

export const isReplicaPulse = (name: PulseName): boolean => REPLICA_PULSES.some((each) => each === name)

export function availablePulses(kind: LaunchKind, { isFile, replication }: Deployment): PulseName[] {
  if (isFile) return ['pause']
  // Session locks assume that no session ends before its holder knows.
  const isAssumedAway = (name: string) => name === 'reset' && (kind === 'postgres' || kind === 'mysql')
  const names = Object.keys(WORKER_PULSES).filter((name) => !isAssumedAway(name)) as PulseName[]
  return replication ? [...names, ...REPLICA_PULSES] : names
}

export interface Storm {
  readonly pulses: readonly PulseName[]
  readonly latencyMs: number
  readonly callTimeoutMs: number
  readonly renewEveryMs: number
  readonly validityMs: number
  readonly until: number
}

/** Returns a delay that makes a reply arrive near the call's timeout, that of its retry, or the lease's deadline. */
function aim(random: SeededRandom, { callTimeoutMs, renewEveryMs, validityMs, latencyMs }: Storm): number {
  const timeouts = [1, 1, 1, 1.5, 2, 2].map((count) => count * callTimeoutMs)
  const targetMs = pick(random, [...timeouts, validityMs - renewEveryMs, validityMs])
  return Math.max(targetMs * (0.75 + 0.45 * random.next()) - latencyMs, 1)
}

/** Each storm hits the worker with its index, and is aimed at that worker's timeouts. */
export async function runStorm(
  { workers }: Coordinator,
  { replication }: Deployment,
  storms: readonly Storm[],
  random: SeededRandom,
): Promise<void> {
  await Promise.all([
    ...storms.map((storm, index) => disturbWorker(workers[index] as WorkerProcess, storm, random.fork(`${index}`))),
    replication && disturbReplicas(replication, pick(random.fork('aim'), storms), random.fork('replicas')),
  ])
}

async function disturbWorker(worker: WorkerProcess, storm: Storm, random: SeededRandom): Promise<void> {
  const names = storm.pulses.filter((name) => !isReplicaPulse(name)) as (keyof typeof WORKER_PULSES)[]
  while (names.length > 0 && now() < storm.until) {
    const [name, ms] = [pick(random, names), aim(random, storm)]
    const end = WORKER_PULSES[name](worker, ms)
    // A slow link affects either one request or its retry too.
    const lastsMs = name.startsWith('slow') ? pick(random, [1, 3, 6]) * storm.callTimeoutMs : ms
    await delay(lastsMs)
    end()
    await delay(Math.min(random.below(2 * storm.callTimeoutMs), storm.until - now()))
  }
}

async function disturbReplicas(replication: Replication, storm: Storm, random: SeededRandom): Promise<void> {
  const names = storm.pulses.filter(isReplicaPulse)
  if (names.length === 0) return
  const groups = await replication.groups()
  while (now() < storm.until) {
    const [name, ms, count] = [pick(random, names), aim(random, storm), pick(random, [1, Infinity, Infinity])]
    const isHit = (from: Endpoint, to: Endpoint) =>
      groups.some(({ primary, replicas }) => primary === from && replicas.slice(0, count).includes(to as Peer))
    const lagMs = name === 'stall-replicas' ? Infinity : ms * pick(random, [0.25, 0.5, 1])
    replication.network.apply((from, to) => (isHit(from, to) ? lagMs : 0))
    await delay(ms)
    replication.network.apply(UNDISTURBED)
    await delay(random.below(2 * storm.callTimeoutMs))
  }
}
