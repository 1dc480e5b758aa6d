/** Describes a Cluster by inspecting each of its masters. */
import { createHash } from 'node:crypto'
import type { Clock } from '../../../runtime/environment.js'
import type { Cancellation, DataLoss, Finding, Probe, ProbeOptions } from '../../../store.js'
import { formatAddress } from '../../../util/address.js'
import { cancellationOf, unlessAborted } from '../../../util/cancellation.js'
import { errorMessage } from '../../../util/error-message.js'
import { resultWithin } from '../../../util/within.js'
import { newestFirst } from '../../shared/data-loss.js'
import type { MismatchCheck } from '../mismatch.js'
import type { ServerInfo } from '../server-info.js'
import type { ClusterNode, ClusterTopology } from './topology.js'

/** Once one master has replied to a brief probe, the others get `ms` plus `times` the longest reply time. */
const STRAGGLER_GRACE = { ms: 200, times: 3 }

/** How long each master took to reply, unless it has missed a probe since. A slow one votes, so it must be checked. */
const replyTimes = new WeakMap<ClusterNode, number>()

class Inspection {
  readonly node: ClusterNode
  readonly location: string
  readonly done: Promise<void>
  server: ServerInfo | undefined
  problem = 'no response'

  constructor(node: ClusterNode, clock: Clock, signal: Cancellation) {
    this.node = node
    this.location = formatAddress(node.address)
    this.done = this.#run(clock, signal)
  }

  async #run(clock: Clock, signal: Cancellation): Promise<void> {
    const startedAt = clock.now()
    try {
      this.server = await (await this.node.connections.use(signal)).inspect()
      replyTimes.set(this.node, clock.now() - startedAt)
    } catch (error) {
      this.problem = errorMessage(error)
      throw error
    }
  }
}

/** A brief probe, or a quorum's, needs only one master, so that a failed one affects its own keys only. */
export async function probeCluster(
  topology: ClusterTopology,
  mismatch: MismatchCheck,
  call: ProbeOptions,
  findDataLoss: (node: ClusterNode, server: ServerInfo) => Promise<DataLoss | undefined>,
): Promise<Omit<Probe, 'traits'>> {
  const { clock, location } = topology
  const signal = cancellationOf(call)
  const masters = (await topology.masters(signal)).map((node) => new Inspection(node, clock, signal))
  const replies = masters.map(({ done }) => done)
  const work = [...replies, mismatch.refresh()]
  const awaitPromptReplies = async () => {
    await Promise.any(replies).catch(({ errors }: AggregateError) => Promise.reject(errors[0]))
    const knownMs = masters.map(({ node }) => replyTimes.get(node) ?? 0)
    const graceMs = STRAGGLER_GRACE.ms + STRAGGLER_GRACE.times * Math.max(...knownMs)
    await resultWithin(clock, graceMs, Promise.allSettled(work))
    // A master that has meanwhile answered an earlier probe is slow, not silent, so the next probe must wait for it.
    for (const [index, { node, server }] of masters.entries())
      if (!server && replyTimes.get(node) === knownMs[index]) replyTimes.delete(node)
  }
  await unlessAborted<unknown>(call.asMember || call.brief ? awaitPromptReplies() : Promise.all(work), signal)
  const foreignSeeds = call.brief ? [] : await unlessAborted(topology.describeForeignSeeds(), signal)

  const servers = masters.flatMap((master) => (master.server ? [{ ...master.server, address: master.location }] : []))
  const losses = await Promise.all(masters.map(({ node, server }) => server && findDataLoss(node, server)))
  const [first] = servers
  const runIds = servers.map(({ runId }) => runId).sort()
  const summary = `${location}: ${masters.length} masters (${masters.map((master) => master.location).join(', ')})`
  return {
    // A quorum orders its members by ID, so old and new processes must see the same one.
    id: `redis cluster ${call.asMember ? topology.currentId : topology.id}`,
    ...(runIds.includes(null) && { anonymous: true }),
    incarnation: createHash('sha1').update(runIds.join(' ')).digest('hex'),
    ...(first && { serverTimeMs: first.serverTimeMs }),
    shards: servers.map(({ runId, address, serverTimeMs }) => ({
      id: `redis ${runId ?? address}`,
      location: address,
      serverTimeMs,
    })),
    ...(servers.length < masters.length && { partial: true }),
    version: [...new Set(servers.map(({ version }) => version))].sort().join(', '),
    dataLoss: newestFirst(losses)[0],
    findings: [
      ...masters.flatMap((master) => master.server?.findings ?? describeMissing(location, master)),
      ...mismatch.findings,
      ...foreignSeeds.map((message) => ({ level: 'warning', message }) as const),
      // Members of a quorum should have no replicas. Elsewhere, assume that a provider hides them.
      call.asMember && !topology.hasReplicas
        ? { level: 'info', message: summary }
        : {
            level: 'warning',
            message: `${summary}. A failover can lose recent leases; use the fencing token to protect writes`,
          },
    ],
  }
}

const describeMissing = (cluster: string, { location, problem }: Inspection): Finding => ({
  level: 'warning',
  message: `${cluster}: the master ${location} is unavailable (${problem}), so its keys get no vote from this Cluster`,
})
