/** The faults between servers: an isolated primary, and replicas that lag or stall. */
import type { ServerFault } from '../deployments/deployment.js'
import type { ReplicaGroup, Replication } from '../deployments/replication.js'
import type { FaultContext } from '../fault-context.js'
import { type Cycle, type Hold, nextByNewPrimary, type Partition, workerName } from '../history.js'
import type { ReplicationFaultName } from '../names.js'
import { type Endpoint, type Peer, type Rule, UNDISTURBED } from '../servers/network.js'
import { delay, now } from '../time.js'

/** Longer than a holder has had its lease when a fault begins, so a lagging replica does not know that lease. */
const LAG_MS = 2_000
/** A replica that must acknowledge every write lags by only this part of the TTL, or nothing would be granted. */
const ACKNOWLEDGED_LAG_TTLS = 0.1
/** From less than a call's timeout to more than a lease lasts. */
const STALL_TTLS = { min: 0.25, max: 1.5 }
/** How long both sides run freely at least, so that they can repeat each other's slots and tokens. */
const BOTH_SIDES_MS = 1_000
/** How long two holders are kept beyond the time by which the old one must have lost its lease. */
const OVERLAP_MARGIN_MS = 2_000

export function replicationFault(
  replication: Replication,
  name: ReplicationFaultName,
  ttlMs: number,
): Omit<ServerFault, 'inject'> {
  const { waives, graceMs, acknowledgements, network } = replication
  const prepare = async () => {
    await replication.prepare()
    // A takeover is timed as users see it, whose settings did not change just before the failover.
    if (replication.noticeMs && name !== 'stalled-replica') await delay(replication.noticeMs)
    if (name === 'lagging-replica') network.apply(lag(await replication.groups(), acknowledgements, ttlMs))
  }
  return name === 'stalled-replica' ? { prepare } : { prepare, waives, graceMs }
}

export async function injectReplicationFault(replication: Replication, context: FaultContext): Promise<void> {
  await (context.fault === 'stalled-replica' ? stallReplicas : isolatePrimary)(replication, context)
  await replication.restore?.()
  replication.network.apply(UNDISTURBED)
}

/** Delays the replicas that their primary need not wait for, or all of them if there is no such replica. */
function lag(groups: readonly ReplicaGroup[], acknowledgements: number, ttlMs: number): Rule {
  return (from, to) => {
    const replicas = groups.find(({ primary }) => primary === from)?.replicas ?? []
    const index = replicas.indexOf(to as Peer)
    if (index === -1) return 0
    if (replicas.length <= acknowledgements) return ACKNOWLEDGED_LAG_TTLS * ttlMs
    return index < acknowledgements ? 0 : LAG_MS
  }
}

/** Stops all replication while the workers take turns. Every second time, one of several replicas keeps working. */
async function stallReplicas(replication: Replication, context: FaultContext): Promise<void> {
  const { coordinator, deployment, random, occurrence } = context
  const groups = await replication.groups()
  const stalledOf = (replicas: readonly Peer[]) => (occurrence % 2 === 0 ? replicas : replicas.slice(0, 1))
  const isStalled = (one: Endpoint, other: Endpoint) =>
    groups.some(({ primary, replicas }) => primary === one && stalledOf(replicas).includes(other as Peer))
  context.begin(null)
  replication.network.apply((from, to) => (isStalled(from, to) || isStalled(to, from) ? Infinity : 0))
  coordinator.releaseTraps()
  const { min, max } = STALL_TTLS
  await delay(min * deployment.ttlMs + random.below((max - min) * deployment.ttlMs))
}

/** Cuts off the primary with the holder. One other worker stays with the majority, and the third reaches both sides. */
async function isolatePrimary(replication: Replication, context: FaultContext): Promise<void> {
  const { coordinator, deployment, holder, waiter, successor, waiver, timeoutMs } = context
  const { history, namespace, workers } = coordinator
  const [isolated, majority] = [holder.worker.index, waiter.index]
  const bridge = workers.findIndex(({ index }) => index !== isolated && index !== majority)
  const { minority, replace } = await replication.isolate({ namespace, name: holder.hold.key }, isolated)
  context.begin(null)
  replication.network.apply(split([...minority, isolated], bridge))
  await replace()
  const { overlapMs = Infinity } = replication
  const [promotedAt, oldSideGrants] = [now(), replication.waives.includes('exclusion')]
  const oldGrantsUntil = oldSideGrants ? promotedAt + overlapMs - deployment.ttlMs : -Infinity
  const partition: Partition = { isolated, majority, promotedAt, oldGrantsUntil }
  const cycle = Object.assign(history.cycles.at(-1) as Cycle, { partition })
  waiver.overlapsUntil = partition.promotedAt + overlapMs

  // Both holders stay until the old one has lost its lease, or has clearly kept it for too long.
  const hasSuccessor = await coordinator.waitFor(() => successor.holder, timeoutMs)
  const keepMs = Math.min(overlapMs, 2 * deployment.ttlMs) + OVERLAP_MARGIN_MS
  await coordinator.waitFor(() => holder.hold.state !== 'open', keepMs)
  const releasedAt = now()
  coordinator.releaseTraps()

  // Where an old primary goes on granting without limit, a worker that still reaches it has no reason to leave.
  const mayStay = oldSideGrants && overlapMs === Infinity
  const connected = mayStay ? [majority] : [majority, bridge]
  // One worker may win every slot.
  const teams = holder.hold.slot === undefined ? connected.map((worker) => [worker]) : [[majority, bridge]]
  const hasWorked = (team: readonly number[]) =>
    history.holds.some(({ worker, from }) => team.includes(worker) && from > partition.promotedAt)
  // The successor's lease may be from the old primary.
  const hasMoved = () => teams.every(hasWorked) && nextByNewPrimary(history.holds, cycle, partition)
  if (hasSuccessor) await coordinator.waitFor(hasMoved, timeoutMs)
  for (const team of teams.filter((each) => !hasWorked(each)))
    coordinator.report('progress', `${team.map(workerName).join(' and ')} got no lease from the new primary`)
  await delay(releasedAt + BOTH_SIDES_MS - now())
  if (replication.hasHigherTokens) checkTokens(context, cycle.from, partition)
}

function split(minority: readonly Endpoint[], bridge: number): Rule {
  return (from, to) =>
    from === bridge || to === bridge || minority.includes(from) === minority.includes(to) ? 0 : Infinity
}

function checkTokens({ coordinator }: FaultContext, from: number, { isolated, majority, promotedAt }: Partition): void {
  const { holds } = coordinator.history
  const oldSide = holds.filter((hold) => hold.worker === isolated && hold.until >= from)
  const isAbove = (old: Hold, { key, fence }: Hold) => old.key === key && fence !== null && (old.fence ?? -1n) >= fence
  for (const hold of holds.filter((each) => each.worker === majority && each.from > promotedAt)) {
    const old = oldSide.find((each) => isAbove(each, hold))
    if (!old) continue
    coordinator.report(
      'fences',
      `the old primary granted "${old.key}" with ${old.fence}, the new one with ${hold.fence}`,
    )
    return
  }
}
