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

/** The server removes a folder that has become empty: perhaps between the making of it and of what goes in. */
const TRIES = 10
/** Whose numbers have come so far is to begin anew, when nobody is in it. */
const RETIRED_FROM = 2 ** 30
/** Folders that were there when we last used them. */
const KNOWN = 10_000

export const baseOf = (path: string): string => path.slice(path.lastIndexOf('/') + 1)

/** The nodes below our root. */
export class Tree {
  readonly root: string
  readonly #client: Client
  readonly #clock: Clock
  readonly #acl: Acl
  readonly #id: () => string
  /** Each with what becomes of the first who asked for it: those who come in the same moment stand behind. */
  readonly #known = new Map<string, Promise<unknown>>()

  /** `id`: a name for the ensemble, for whoever comes first. */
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

  /** Makes a node at the end of the line, and tells who stands in it. `made` comes first: the rest may fail. */
  async join(folder: string, name: string, data: Buffer, made: (node: Made) => void): Promise<string[]> {
    for (let tries = 1; ; tries++) {
      const before = this.#known.get(folder)
      if (before) await before
      else {
        const first = await this.#found(folder, name, data)
        if (first) made(first)
        if (first) return [baseOf(first.path)]
      }
      // In one go: what a session asks is done in order.
      const created = this.#client.ask(createInLine(`${folder}/${name}-`, data, this.#acl))
      const listed = this.#client.ask(getChildren(folder))
      listed.catch(() => {})
      try {
        const node = await created
        made(node)
        const names = await listed
        // Where the change was refused together with others, and made by itself, the list is from before it.
        return names.includes(baseOf(node.path)) ? await this.#inOrder(folder, names) : await this.line(folder)
      } catch (error) {
        if (codeOf(error) !== 'no-node' || tries === TRIES) throw error
        this.#known.delete(folder)
        await pauseAfterConflict(this.#clock, tries)
        await this.#make(folder)
      }
    }
  }

  /** Where nobody has wanted the key lately there is no folder, and whoever makes it is the first: no need to look. */
  #found(folder: string, name: string, data: Buffer): Promise<Made | null> {
    if (this.#known.size >= KNOWN) this.#known.clear()
    const found = this.#makeBoth(folder, name, data)
    this.#known.set(
      folder,
      found.catch(() => {}),
    )
    return found
  }

  async #makeBoth(folder: string, name: string, data: Buffer): Promise<Made | null> {
    // A look costs less than a change that is refused.
    if (await absent(this.#client.ask(getChildren(folder)))) return null
    try {
      return await this.#client.ask(createWithFolder(folder, `${name}-`, data, this.#acl))
    } catch (error) {
      if (codeOf(error) === 'node-exists' || codeOf(error) === 'no-node') return null
      this.#known.delete(folder)
      throw error
    }
  }

  /** Who stands in line, the first one first. `isFresh`: as of now, also where another server has told of a change. */
  async line(folder: string, isFresh = false): Promise<string[]> {
    if (isFresh) this.#client.ask(sync(folder)).catch(() => {})
    return this.#inOrder(folder, await this.children(folder))
  }

  async children(path: string): Promise<string[]> {
    return (await absent(this.#client.ask(getChildren(path)))) ?? []
  }

  /** `null` where it is gone. */
  async node(path: string): Promise<Node | null> {
    return absent(this.#client.ask(getData(path)))
  }

  /** What this session has made under this name, and nobody else, be it an earlier session of ours (B171). */
  async made(folder: string, name: string, { sessionId }: Session): Promise<Made[]> {
    const paths = (await this.line(folder, true))
      .filter((each) => each.startsWith(name))
      .map((each) => `${folder}/${each}`)
    const nodes = await Promise.all(paths.map(async (path) => ({ path, stat: (await this.node(path))?.stat })))
    return nodes.flatMap(({ path, stat }) => (stat?.ephemeralOwner === sessionId ? [{ path, czxid: stat.czxid }] : []))
  }

  /** False where it was gone. */
  async delete(path: string): Promise<boolean> {
    const isDeleted = (await absent(this.#client.ask(deleteNode(path)).then(() => true))) ?? false
    const number = numberOf(baseOf(path))
    if (isWorn(number) || number > RETIRED_FROM)
      this.#client.ask(deleteNode(path.slice(0, path.lastIndexOf('/')))).catch(() => {})
    return isDeleted
  }

  /** Read, or made by whoever is the first. */
  async id(): Promise<string> {
    const node = await this.node(this.root)
    if (node) return node.data.toString()
    await this.#make(this.root)
    return (await this.node(this.root))?.data.toString() ?? ''
  }

  /** By number (B180), or by age where the numbers say nothing any more. */
  async #inOrder(folder: string, names: readonly string[]): Promise<string[]> {
    const those = inLine(names)
    const numbers = new Map(those.map((name) => [name, numberOf(name)]))
    if (!those.some((name) => isWorn(numbers.get(name) ?? 0)))
      return those.sort((a, b) => (numbers.get(a) ?? 0) - (numbers.get(b) ?? 0))
    const nodes = await Promise.all(
      those.map(async (name) => ({ name, age: (await this.node(`${folder}/${name}`))?.stat.czxid })),
    )
    const there = nodes.flatMap(({ name, age }) => (age === undefined ? [] : [{ name, age }]))
    return there.sort((a, b) => (a.age < b.age ? -1 : 1)).map(({ name }) => name)
  }

  /** With what is missing above it. */
  async #make(path: string): Promise<void> {
    const ask = () =>
      this.#client.ask(this.#parentAt(path)).catch((error) => {
        if (codeOf(error) !== 'node-exists') throw error
      })
    try {
      await ask()
    } catch (error) {
      const above = path.slice(0, path.lastIndexOf('/'))
      if (codeOf(error) !== 'no-node' || above === '') throw error
      await this.#make(above)
      await ask()
    }
  }

  #parentAt(path: string): Question<Made> {
    if (path.length > this.root.length) return createContainer(path, this.#acl)
    return createLasting(path, Buffer.from(path === this.root ? this.#id() : ''), this.#acl)
  }
}

const absent = async <T>(asked: Promise<T>): Promise<T | null> => {
  try {
    return await asked
  } catch (error) {
    if (codeOf(error) === 'no-node') return null
    throw error
  }
}
