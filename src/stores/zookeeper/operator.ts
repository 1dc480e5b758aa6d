import type { Clock } from '../../runtime/environment.js'
import type { Holding, Key, RevokeOutcome } from '../../store.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import type { Client } from './client.js'
import { codeOf } from './errors.js'
import { dataOf, readData } from './label.js'
import type { Line } from './line.js'
import { type Node, setData } from './messages.js'
import { decode, encode } from './names.js'
import type { Place } from './place.js'
import type { Tree } from './tree.js'

/** The maximum number of waiters whose labels are fetched. */
const SHOWN = 100
/** The number of keys that `list` inspects concurrently. */
const AT_ONCE = 64

/** Implements `inspect`, `list` and `revoke`. */
export class Operator {
  readonly #client: Client
  readonly #tree: Tree
  readonly #line: Line
  readonly #clock: Clock

  constructor(client: Client, tree: Tree, line: Line, clock: Clock) {
    this.#client = client
    this.#tree = tree
    this.#line = line
    this.#clock = clock
  }

  async inspect(key: Key): Promise<Holding | null> {
    const folder = this.#tree.folder(key)
    for (let attempts = 1; ; attempts++) {
      const names = await this.#tree.line(folder, true)
      if (names.length === 0) return null
      const nodes = await Promise.all(names.slice(0, SHOWN + 1).map((name) => this.#tree.node(`${folder}/${name}`)))
      const [first, ...others] = nodes
      // If the first znode is gone, the holder has just released the key, so read the queue again.
      if (first) return this.#holding(key, this.#line.at(`${folder}/${names[0]}`), first, others)
      await pauseAfterConflict(this.#clock, attempts)
    }
  }

  /** Like `inspect`, but returns `null` for a key that this user may not read. */
  async #inspectOurs(key: Key): Promise<Holding | null> {
    return this.inspect(key).catch((error) => {
      if (codeOf(error) === 'denied') return null
      throw error
    })
  }

  async *list(namespace: string, prefix: string): AsyncGenerator<Holding> {
    const nodes = await this.#tree.children(`${this.#tree.root}/${encode(namespace)}`)
    const names = nodes.flatMap((node) => decode(node) ?? []).filter((name) => name.startsWith(prefix))
    names.sort((a, b) => (a < b ? -1 : 1))
    for (let i = 0; i < names.length; i += AT_ONCE) {
      const holdings = names.slice(i, i + AT_ONCE).map((name) => this.#inspectOurs({ namespace, name }))
      for (const holding of await Promise.all(holdings)) if (holding) yield holding
    }
  }

  async revoke(key: Key, force: boolean): Promise<RevokeOutcome> {
    const folder = this.#tree.folder(key)
    for (let attempts = 1; ; attempts++) {
      const [first] = await this.#tree.line(folder, true)
      if (first === undefined) return { kind: 'absent' }
      const path = `${folder}/${first}`
      if (force) {
        if (await this.#tree.delete(path)) return { kind: 'freed' }
      } else {
        const node = await this.#tree.node(path)
        if (node && (await this.#mark(path, node))) return { kind: 'refusing' }
      }
      await pauseAfterConflict(this.#clock, attempts)
    }
  }

  /** Marks a znode as revoked, or returns `false` if it is gone. Renewals then fail because they require version 0. */
  async #mark(path: string, { data }: Node): Promise<boolean> {
    try {
      await this.#client.ask(setData(path, dataOf(readData(data).label, true)))
      return true
    } catch (error) {
      if (codeOf(error) === 'no-node') return false
      throw error
    }
  }

  /**
   * Builds a `Holding`. Times are included only for this store's own leases, because the server does not record them.
   */
  #holding(key: Key, place: Place | undefined, { data, stat }: Node, others: readonly (Node | null)[]): Holding {
    const { label, isRevoked } = readData(data)
    const waiters = others.flatMap((node) => (node ? [readData(node.data).label] : []))
    const now = this.#clock.now()
    return {
      namespace: key.namespace,
      key: key.name,
      fence: stat.czxid,
      state: isRevoked ? 'revoked' : 'held',
      ...(label && { label }),
      ...(waiters.length > 0 && { waiters }),
      ...(place?.isHeld && { heldForMs: now - place.since, remainingMs: Math.max(0, place.until - now) }),
    }
  }
}
