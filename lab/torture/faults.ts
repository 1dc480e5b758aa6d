/** Injects and heals each kind of fault. Faults last until their effect is seen, so they also hit on a slow machine. */

import type { Deployment, Restore, ServerFault, ServerFaultName } from './deployments/deployment.js'
import type { FaultContext } from './fault-context.js'
import { FAULTS, type FaultName, isReplicationFault, LASTING_FAULTS } from './names.js'
import { injectReplicationFault, replicationFault } from './partitions/faults.js'
import { SHORT_BLOCK_TTLS } from './thread.js'
import { delay, now } from './time.js'

type Inject = (context: FaultContext) => Promise<void>

/** Every lease expires during a read-only period, so every client has tried to reconnect. */
const READ_ONLY_TTLS = 1.2

const NO_REPLICAS = 'only with --launch of Sentinel, Cluster, PostgreSQL, MySQL, etcd, ZooKeeper or MongoDB'

/** A store need not make progress during a fault, so reaching this limit only ends the fault. */
export const limitMs = ({ ttlMs, sessionMs = 0 }: Deployment) => 3 * ttlMs + sessionMs + 3_000

const takeover = ({ coordinator, successor, deployment }: FaultContext, extraMs = 0) =>
  coordinator.waitFor(() => successor.holder, limitMs(deployment) + extraMs)

/** Releases the key, and waits until the queue has moved past the disturbed waiter. */
async function passWaiter({ coordinator, deployment, workload }: FaultContext): Promise<void> {
  const { holds } = coordinator.history
  const first = holds.length
  coordinator.releaseTraps()
  const hasPassed = () => holds.slice(first).filter((hold) => hold.workload === workload).length >= 2
  await coordinator.waitFor(hasPassed, limitMs(deployment))
}

const PROCESS_FAULTS = {
  async 'kill-holder'(context) {
    const { worker } = context.holder
    await worker.kill(context.begin(worker))
    await context.coordinator.startWorker(worker.index)
    await takeover(context)
  },
  async 'kill-waiter'(context) {
    const { waiter } = context
    await waiter.kill(context.begin(waiter))
    await context.coordinator.startWorker(waiter.index)
    await passWaiter(context)
  },
  /** Stops the holder between its validity check and its write. Only fencing protects against that. */
  async 'pause-holder'(context) {
    const { holder, coordinator, deployment } = context
    holder.check()
    await coordinator.waitFor(() => holder.isChecked || holder.hold.state !== 'open', limitMs(deployment))
    context.begin(holder.worker)
    holder.worker.pause()
    await takeover(context)
    holder.worker.resume()
  },
  async 'pause-waiter'(context) {
    context.begin(context.waiter)
    context.waiter.pause()
    await passWaiter(context)
    context.waiter.resume()
  },
  /** Blocks the holder just before its validity check, which must then fail, unless a thread has kept the lease. */
  async 'block-holder'(context) {
    const { worker } = context.holder
    context.begin(worker)
    worker.send({ type: 'block' })
    const { maxBlockedMs } = context.coordinator.history
    if (maxBlockedMs && context.occurrence % 2 === 0) await delay(SHORT_BLOCK_TTLS * context.deployment.ttlMs)
    else await takeover(context, maxBlockedMs ?? 0)
    worker.unblock()
  },
} satisfies Partial<Record<FaultName, Inject>>

const interrupt =
  (how: 'hang' | 'loseRequests' | 'loseReplies'): Inject =>
  async (context) => {
    const { worker } = context.holder
    context.begin(worker)
    worker.proxy[how]()
    await Promise.all([takeover(context), delay(context.deployment.ttlMs)])
    // A stream with a gap cannot continue. The TTL has passed, so the reset ends no session with a valid lease.
    if (how !== 'hang') worker.proxy.cut()
    worker.proxy.heal()
  }

const NETWORK_FAULTS = {
  partition: interrupt('hang'),
  'lose-requests': interrupt('loseRequests'),
  'lose-replies': interrupt('loseReplies'),
  /** Also delays a waiter, so that grants arrive late as well as renewals. */
  async delay({ holder, waiter, deployment: { ttlMs }, random, begin }) {
    const proxies = [holder.worker.proxy, waiter.proxy]
    begin(holder.worker)
    for (const proxy of proxies) proxy.delay({ requests: random.below(ttlMs / 3), replies: random.below(1.2 * ttlMs) })
    await delay(1.5 * ttlMs)
    for (const proxy of proxies) proxy.heal()
  },
  async silence({ coordinator, begin }) {
    begin(null)
    for (const { proxy } of coordinator.workers) proxy.silence()
  },
} satisfies Partial<Record<FaultName, Inject>>

/** Two times in three, the holder is also partitioned, so that it cannot learn that the server has lost its lease. */
async function injectServerFault(fault: ServerFault, context: FaultContext): Promise<void> {
  const { holder, coordinator, deployment, random } = context
  const isPartitioned = context.occurrence % 3 !== 2
  context.begin(null)
  if (isPartitioned) holder.worker.proxy.hang()
  const heal = await fault.inject({ namespace: coordinator.namespace, name: holder.hold.key }, random)
  const injectedAt = now()
  if (isPartitioned) await takeover(context)
  // Grants from before the fault expire within this cycle.
  await delay(injectedAt + deployment.ttlMs - now())
  holder.worker.proxy.heal()
  await heal?.()
}

/** Injects a fault that the caller leaves in place until it has checked the recovery. */
async function injectLastingFault(fault: ServerFault, context: FaultContext): Promise<Restore | undefined> {
  const { holder, waiter, coordinator, deployment, random } = context
  context.begin(null)
  const key = { namespace: coordinator.namespace, name: holder.hold.key }
  const injected = fault.inject(key, random, READ_ONLY_TTLS * deployment.ttlMs)
  if (context.fault === 'read-only') for (const { proxy } of coordinator.workers) proxy.cut()
  const restore = await injected
  if (context.fault === 'minority-down') {
    // A client that has never seen the missing members must work too.
    await waiter.kill(now())
    await coordinator.startWorker(waiter.index)
  }
  return restore
}

const CLIENT_FAULTS: Partial<Record<FaultName, Inject>> = { ...PROCESS_FAULTS, ...NETWORK_FAULTS }

export function serverFault({ faults }: Deployment, name: FaultName): ServerFault | undefined {
  const fault = faults[name as ServerFaultName]
  return typeof fault === 'object' ? fault : undefined
}

/** Returns what a fault needs beforehand, and what it does to the store's promises. */
export function faultTraits(deployment: Deployment, name: FaultName): Omit<ServerFault, 'inject'> {
  const { replication, ttlMs } = deployment
  if (replication && isReplicationFault(name)) return replicationFault(replication, name, ttlMs)
  return serverFault(deployment, name) ?? {}
}

export const isLasting = (name: FaultName): boolean => LASTING_FAULTS.some((each) => each === name)

export const defaultFaults = (isService = false): readonly FaultName[] =>
  isService ? [...FAULTS, ...LASTING_FAULTS] : FAULTS

/** Returns how long after a fault the store may withhold keys, in addition to one TTL. */
export function graceMs(deployment: Deployment, name: FaultName): number {
  const { ttlMs, sessionMs = 0 } = deployment
  const killsWorker = name.startsWith('kill-') || name === 'minority-down'
  return Math.max(faultTraits(deployment, name).graceMs ?? 0, killsWorker ? sessionMs - ttlMs : 0)
}

/** Resolves when the fault has ended, or only its lasting part remains. */
export async function inject(context: FaultContext): Promise<Restore | undefined> {
  const fault = serverFault(context.deployment, context.fault)
  if (fault && isLasting(context.fault)) return injectLastingFault(fault, context)
  const { replication } = context.deployment
  if (replication && isReplicationFault(context.fault)) await injectReplicationFault(replication, context)
  else await (fault ? injectServerFault(fault, context) : CLIENT_FAULTS[context.fault]?.(context))
  return undefined
}

/** Returns those of `faults` that cannot be injected into a deployment, with the reasons. */
export function unavailableFaults(
  deployment: Deployment,
  faults: readonly FaultName[],
): Partial<Record<FaultName, string>> {
  const reason = (name: FaultName) => {
    if (name in PROCESS_FAULTS) return undefined
    if (deployment.isFile) return 'there is no server'
    if (isReplicationFault(name)) return deployment.replication ? undefined : NO_REPLICAS
    if (name === 'reshard') return deployment.faults.reshard ?? 'only with --launch redlock-cluster'
    return name in NETWORK_FAULTS ? undefined : (deployment.faults[name as ServerFaultName] ?? 'only with --launch')
  }
  return Object.fromEntries(faults.map((name) => [name, reason(name)]).filter(([, why]) => typeof why === 'string'))
}
