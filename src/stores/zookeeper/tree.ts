import type { Clock } from '../../runtime/environment.js'
import type { Key } from '../../store.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import type { Client, Session } from './client.js'
import { codeOf } from './errors.js'
import {
  type Acl,
  createContainer,
  createInLine,
  createLasting,
  createWithFolder,
  deleteNode,
  getChildren,
  getData,
  type Made,
  type Node,
  type Question,
  sync,
} from './messages.js'
import { folderOf, inLine, isWorn, numberOf } from './names.js'

/** The server may remove an empty container just before a child is created in it, so creation is retried. */
const TRIES = 10
/** Above this sequence number, an empty parent is deleted to reset its counter before it overflows. */
const RETIRED_FROM = 2 ** 30
/** The size limit of the cache of parents that are known to exist. */
const KNOWN = 10_000

export const baseOf = (path: string): string => path.slice(path.lastIndexOf('/') + 1)

/** Reads and writes the znodes under the store's root. */
export class Tree {
  readonly root: string
  readonly #client: Client
  readonly #clock: Clock
  readonly #acl: Acl
  readonly #id: () => string
  /** Maps each known parent to its first join. Concurrent joins wait for that one, which preserves their order. */
  readonly #known = new Map<string, Promise<unknown>>()

  /** @param id Generates the ensemble ID if this client is the one that creates the root znode. */
  constructor(client: Client, clock: Clock, root: string, acl: Acl, id: () => string) {
    this.#client = client
    this.#clock = clock
    this.root = root
    this.#acl = acl
    this.#id = id
  }

  folder(key: Key): string {
    return folderOf(this.root, key)
  }

  /** Appends a znode to a queue and returns the queue. Calls `onCreated` first, because the read can still fail. */
async join(folder: string, name: string, data: Buffer, onCreated: (node: Made) => void): Promise<string[]> {
    for (let tries = 1; ; tries++) {
      const firstJoin = this.#known.get(folder)
      if (firstJoin) await firstJoin
      else {
        const first = await this.#found(folder, name, data)
if (first) onCreated(first)
        if (first) return [baseOf(first.path)]
      }
      // Pipeline both requests: the server executes a session's requests in order.
      const created = this.#client.ask(createInLine(`${folder}/${name}-`, data, this.#acl))
      const listed = this.#client.ask(getChildren(folder))
      listed.catch(() => {})
      try {
        const node = await created
onCreated(node)
        const names = await listed
        // If the create was resent after its batch failed, the listing predates it and must be repeated.
        return names.includes(baseOf(node.path)) ? await this.#inOrder(folder, names) : await this.line(folder)
      } catch (error) {
        if (codeOf(error) !== 'no-node' || tries === TRIES) throw error
        this.#known.delete(folder)
        await pauseAfterConflict(this.#clock, tries)
        await this.#make(folder)
      }
    }
  }

  /** Tries to create the parent together with the entry, which is then first without reading the queue. */
  #found(folder: string, name: string, data: Buffer): Promise<Made | null> {
    if (this.#known.size >= KNOWN) this.#known.clear()
    const creation = this.#makeBoth(folder, name, data)
    this.#known.set(
      folder,
      creation.catch(() => {}),
    )
    return creation
  }

  async #makeBoth(folder: string, name: string, data: Buffer): Promise<Made | null> {
    // A read is cheaper than a rejected write.
    if (await nullIfMissing(this.#client.ask(getChildren(folder)))) return null
    try {
      return await this.#client.ask(createWithFolder(folder, `${name}-`, data, this.#acl))
    } catch (error) {
      if (codeOf(error) === 'node-exists' || codeOf(error) === 'no-node') return null
      this.#known.delete(folder)
      throw error
    }
  }

  /** Returns the names in a queue, holder first. With `syncFirst`, the server first catches up with the leader. */
  async line(folder: string, syncFirst = false): Promise<string[]> {
    if (syncFirst) this.#client.ask(sync(folder)).catch(() => {})
    return this.#inOrder(folder, await this.children(folder))
  }

  async children(path: string): Promise<string[]> {
    return (await nullIfMissing(this.#client.ask(getChildren(path)))) ?? []
  }

  /** Reads a znode. Returns `null` if it does not exist. */
  async node(path: string): Promise<Node | null> {
    return nullIfMissing(this.#client.ask(getData(path)))
  }

  /** Finds the znodes with this name that belong to this session, excluding those of earlier sessions (B171). */
  async made(folder: string, name: string, { sessionId }: Session): Promise<Made[]> {
    const paths = (await this.line(folder, true))
      .filter((each) => each.startsWith(name))
      .map((each) => `${folder}/${each}`)
    const nodes = await Promise.all(paths.map(async (path) => ({ path, stat: (await this.node(path))?.stat })))
    return nodes.flatMap(({ path, stat }) => (stat?.ephemeralOwner === sessionId ? [{ path, czxid: stat.czxid }] : []))
  }

  /** Deletes a znode. Returns `false` if it did not exist. */
  async delete(path: string): Promise<boolean> {
    const isDeleted = (await nullIfMissing(this.#client.ask(deleteNode(path)).then(() => true))) ?? false
    const number = numberOf(baseOf(path))
    if (isWorn(number) || number > RETIRED_FROM)
      this.#client.ask(deleteNode(path.slice(0, path.lastIndexOf('/')))).catch(() => {})
    return isDeleted
  }

  /** Returns the ensemble ID stored in the root znode, creating that znode if necessary. */
  async id(): Promise<string> {
    const node = await this.node(this.root)
    if (node) return node.data.toString()
    await this.#make(this.root)
    return (await this.node(this.root))?.data.toString() ?? ''
  }

  /** Sorts entries by sequence number (B180), or by creation transaction if the numbers are overflowing. */
  async #inOrder(folder: string, names: readonly string[]): Promise<string[]> {
    const entries = inLine(names)
    const numbers = new Map(entries.map((name) => [name, numberOf(name)]))
    if (!entries.some((name) => isWorn(numbers.get(name) ?? 0)))
      return entries.sort((a, b) => (numbers.get(a) ?? 0) - (numbers.get(b) ?? 0))
    const nodes = await Promise.all(
      entries.map(async (name) => ({ name, czxid: (await this.node(`${folder}/${name}`))?.stat.czxid })),
    )
    const existing = nodes.flatMap(({ name, czxid }) => (czxid === undefined ? [] : [{ name, czxid }]))
    return existing.sort((a, b) => (a.czxid < b.czxid ? -1 : 1)).map(({ name }) => name)
  }

  /** Creates a znode and any missing ancestors. */
  async #make(path: string): Promise<void> {
const create = () =>
      this.#client.ask(this.#parentAt(path)).catch((error) => {
        if (codeOf(error) !== 'node-exists') throw error
      })
    try {
await create()
    } catch (error) {
      const parent = path.slice(0, path.lastIndexOf('/'))
      if (codeOf(error) !== 'no-node' || parent === '') throw error
      await this.#make(parent)
await create()
    }
  }

  #parentAt(path: string): Question<Made> {
    if (path.length > this.root.length) return createContainer(path, this.#acl)
    return createLasting(path, Buffer.from(path === this.root ? this.#id() : ''), this.#acl)
  }
}

const nullIfMissing = async <T>(response: Promise<T>): Promise<T | null> => {
  try {
    return await response
  } catch (error) {
    if (codeOf(error) === 'no-node') return null
    throw error
  }
}
