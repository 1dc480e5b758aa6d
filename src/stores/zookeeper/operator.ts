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

/** Of so many of those in line the label is asked. */
const SHOWN = 100
/** Keys that are looked at side by side. */
const AT_ONCE = 64

/** What people ask: who holds what, and to have it back. */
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
      // It has let go in the meantime, and another one is the first.
      if (first) return this.#holding(key, this.#line.at(`${folder}/${names[0]}`), first, others)
      await pauseAfterConflict(this.#clock, attempts)
    }
  }

  /** `null` also for what another user has written. */
  async #inspectOurs(key: Key): Promise<Holding | null> {
    return this.inspect(key).catch((error) => {
      if (codeOf(error) === 'no-rights') return null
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

  /** False where it has gone. Every change of its data ends the lease: renewals ask for a node that was never changed. */
  async #mark(path: string, { data }: Node): Promise<boolean> {
    try {
      await this.#client.ask(setData(path, dataOf(readData(data).label, true)))
      return true
    } catch (error) {
      if (codeOf(error) === 'no-node') return false
      throw error
    }
  }

  /** `place`: ours. When somebody else's turn came, nobody has written down. */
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
