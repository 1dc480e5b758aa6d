import { StoreError } from '../../errors.js'
import { sleep } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { unlessAborted } from '../../util/cancellation.js'
import type { ClusterNode, ClusterNodes } from './cluster-nodes.js'
import { type Connection, OtherLifeError } from './connection.js'
import type { Servers, Tries } from './connections.js'
import { codeOf, isDemoted } from './replies.js'
import { BUCKET_SLOTS } from './slots.js'

/** Redirections that one call follows. */
const MAX_REDIRECTED = 5
/** For how long keys are waited for that are on their way from one node to another, in pauses of so much. */
const MAX_PAUSES = 100
const PAUSE_MS = 10
/** A failover takes longer than any call; what is over sooner is the moment in which nodes do not agree yet. */
const MAX_DOWN = 3

/** Where the questions of one bucket go: to the node that serves its slot. */
export class Bucket implements Servers {
  readonly #nodes: ClusterNodes
  readonly #bucket: number

  constructor(nodes: ClusterNodes, bucket: number) {
    this.#nodes = nodes
    this.#bucket = bucket
  }

  get usable(): Connection | null {
    this.#nodes.keepFresh(this.#bucket)
    return this.#nodes.owner(this.#bucket)?.connections.usable ?? null
  }

  async use(signal: Cancellation): Promise<Connection> {
    if (!this.#nodes.owner(this.#bucket)) await unlessAborted(this.#nodes.look(), signal)
    const node = this.#owner()
    try {
      return await node.connections.use(signal)
    } catch (error) {
      if (signal.aborted) throw error
      // It may have been replaced by another, which the others know by now.
      await unlessAborted(this.#nodes.look(node, true), signal).catch(() => {})
      const next = this.#owner()
      if (next === node) throw error
      return next.connections.use(signal)
    }
  }

  /** What a node refuses in one of these ways, it has not carried out. */
  async instead(error: unknown, tries: Tries, signal: Cancellation): Promise<Connection> {
    const mayAsk = error instanceof StoreError && error.effect === 'none' && !signal.aborted
    if (!mayAsk) throw error
    const code = codeOf(error)
    if (code === 'TRYAGAIN' && tries.later++ < MAX_PAUSES) return this.#after(PAUSE_MS, error, signal)
    if (tries.elsewhere++ >= MAX_REDIRECTED) throw error
    if (code === 'MOVED' || code === 'ASK') {
      const node = this.#nodes.named((error.cause as Error).message, this.#nodes.owner(this.#bucket))
      if (!node) throw error
      if (code === 'ASK') return node.asking.use(signal)
      this.#nodes.moved(this.#bucket, node)
      return this.use(signal)
    }
    if (error instanceof OtherLifeError) return this.use(signal)
    if ((code !== 'CLUSTERDOWN' && !isDemoted(error)) || tries.elsewhere > MAX_DOWN) throw error
    await unlessAborted(this.#nodes.look(this.#nodes.owner(this.#bucket)), signal).catch(() => {})
    return this.#after(PAUSE_MS, error, signal)
  }

  /** The nodes are shared, and closed by who made them. */
  close(): void {}

  async #after(ms: number, error: unknown, signal: Cancellation): Promise<Connection> {
    await sleep(this.#nodes.clock, ms, { signal, keepAlive: true })
    if (signal.aborted) throw error
    return this.use(signal)
  }

  #owner(): ClusterNode {
    const node = this.#nodes.owner(this.#bucket)
    if (node) return node
    throw new StoreError(
      `${this.#nodes.place}: no node serves slot ${BUCKET_SLOTS[this.#bucket]}, in which the lease lies (see CLUSTER SLOTS)`,
      'none',
    )
  }
}
