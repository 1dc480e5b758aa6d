import type { Clock } from '../../runtime/environment.js'
import type { CallOptions, Holding, Key, RevokeOutcome } from '../../store.js'
import { Steps } from '../../util/steps.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import { readEach } from '../shared/record-listing.js'
import type { Client } from './client/client.js'
import { codeOf } from './client/errors.js'
import { type Node, setData } from './client/messages.js'
import { decode, decodeData, encode, encodeData } from './keys.js'
import type { Tree } from './tree.js'
import type { QueueEntry, WaitQueue } from './wait-queue.js'

/** The maximum number of waiters whose labels are fetched. */
const MAX_WAITERS_SHOWN = 100
/** The number of keys that `list` inspects concurrently. */
const LIST_CONCURRENCY = 64

/** Implements `inspect`, `list` and `revoke`. */
export class Admin {
  readonly #client: Client
  readonly #tree: Tree
  readonly #queue: WaitQueue
  readonly #clock: Clock

  constructor(client: Client, tree: Tree, queue: WaitQueue, clock: Clock) {
    this.#client = client
    this.#tree = tree
    this.#queue = queue
    this.#clock = clock
  }

  async inspect(key: Key): Promise<Holding | null> {
    const parentPath = this.#tree.parentPath(key)
    for (let attempts = 1; ; attempts++) {
      const names = await this.#tree.readQueue(parentPath, true)
      if (names.length === 0) return null
      const nodes = await Promise.all(
        names.slice(0, MAX_WAITERS_SHOWN + 1).map((name) => this.#tree.node(`${parentPath}/${name}`)),
      )
      const [first, ...others] = nodes
      // If the first znode is gone, the holder has just released the key, so read the queue again.
      if (first) return this.#describe(key, this.#queue.findByPath(`${parentPath}/${names[0]}`), first, others)
      await pauseAfterConflict(this.#clock, attempts)
    }
  }

  /** Like `inspect`, but returns `null` for a key that this user may not read. */
  async #inspectIfPermitted(key: Key): Promise<Holding | null> {
    return this.inspect(key).catch((error) => {
      if (codeOf(error) === 'denied') return null
      throw error
    })
  }

  async *list(namespace: string, prefix: string, call: CallOptions): AsyncGenerator<Holding> {
    // The children of a znode cannot be read in pages.
    const nodes = await this.#tree.scanChildren(`${this.#tree.root}/${encode(namespace)}`)
    call.reportProgress?.()
    const steps = new Steps(call, this.#clock)
    const found: string[] = []
    await steps.forEach(nodes, (node) => {
      const name = decode(node)
      if (name?.startsWith(prefix)) found.push(name)
    })
    const names = await steps.sort(found, (name) => name)
    yield* readEach(names, LIST_CONCURRENCY, call, (name) => this.#inspectIfPermitted({ namespace, name }))
  }

  async revoke(key: Key, force: boolean): Promise<RevokeOutcome> {
    const parentPath = this.#tree.parentPath(key)
    for (let attempts = 1; ; attempts++) {
      const [first] = await this.#tree.readQueue(parentPath, true)
      if (first === undefined) return { kind: 'absent' }
      const path = `${parentPath}/${first}`
      if (force) {
        if (await this.#tree.delete(path)) return { kind: 'freed' }
      } else {
        const node = await this.#tree.node(path)
        if (node && (await this.#markRevoked(path, node))) return { kind: 'refusing' }
      }
      await pauseAfterConflict(this.#clock, attempts)
    }
  }

  /** A znode's name is unique to its owner, so the deletion cannot affect another lease. */
  async revokeGrant(key: Key, fence: bigint): Promise<RevokeOutcome> {
    const parentPath = this.#tree.parentPath(key)
    const [first] = await this.#tree.readQueue(parentPath, true)
    const path = `${parentPath}/${first}`
    const node = first === undefined ? null : await this.#tree.node(path)
    const isGrant = node && this.#describe(key, this.#queue.findByPath(path), node, []).fence === fence
    return { kind: isGrant && (await this.#tree.delete(path)) ? 'freed' : 'absent' }
  }

  /** Marks a znode as revoked, or returns `false` if it is gone. Renewals then fail because they require version 0. */
  async #markRevoked(path: string, { data }: Node): Promise<boolean> {
    try {
      await this.#client.send(setData(path, encodeData(decodeData(data).label, true)))
      return true
    } catch (error) {
      if (codeOf(error) === 'no-node') return false
      throw error
    }
  }

  /**
   * Builds a `Holding`. Times are included only for this store's own leases, because the server does not record them.
   */
  #describe(key: Key, entry: QueueEntry | undefined, { data, stat }: Node, others: readonly (Node | null)[]): Holding {
    const { label, isRevoked } = decodeData(data)
    const waiters = others.flatMap((node) => (node ? [decodeData(node.data).label] : []))
    const now = this.#clock.now()
    return {
      namespace: key.namespace,
      key: key.name,
      fence: stat.czxid,
      state: isRevoked ? 'revoked' : 'held',
      ...(label && { label }),
      ...(waiters.length > 0 && { waiters }),
      ...(entry?.isHeld && { heldForMs: entry.heldForMs(now), remainingMs: Math.max(0, entry.expiresAt - now) }),
    }
  }
}
