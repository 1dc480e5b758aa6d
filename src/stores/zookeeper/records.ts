/**
 * The records that holders leave for later holders. A record is a persistent znode that is named after its writer's
 * fencing token. No other holder reuses the name, so deleting an expired record cannot remove a successor's.
 */

import { StoreError } from '../../errors.js'
import type { Environment } from '../../runtime/environment.js'
import type { CallOptions, Key, KeyRecord, RecordFilter } from '../../store.js'
import { cancellationOf, unlessAborted } from '../../util/cancellation.js'
import { markDamaged } from '../../util/damaged-record.js'
import { Steps } from '../../util/steps.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import { matchesName } from '../shared/record-listing.js'
import type { Client } from './client/client.js'
import { codeOf } from './client/errors.js'
import { type Acl, createPersistent, deleteNode, ifUnchanged, sync } from './client/messages.js'
import { decode, recordPath, recordsPath } from './keys.js'
import { PruneCandidates } from './prune-candidates.js'
import type { Tree } from './tree.js'
import type { QueueEntry, WaitQueue } from './wait-queue.js'

/** Pruning takes about seven round trips. A write waits for it only if more than this many are in progress. */
const MAX_BACKGROUND_PRUNES = 16
/** Renewals wait behind the names that a listing reads at once. The buckets have similar sizes. */
const NAMES_PER_READ = 8_192
const BUCKETS_PER_READ = { first: 8, max: 32 }
const CONFLICTS = ['no-node', 'node-exists', 'bad-version']

interface StoredRecord {
  readonly path: string
  readonly value: string
  /** On the servers' wall clock. */
  readonly expiresAt: number
}

const unexpired = (records: readonly StoredRecord[], now: number): string[] =>
  records.filter(({ expiresAt }) => expiresAt > now).map(({ value }) => value)

export class Records {
  /** The pruning that is in progress. It never rejects. */
  readonly pruning = new Set<Promise<unknown>>()
  readonly #client: Client
  readonly #tree: Tree
  readonly #queue: WaitQueue
  readonly #acl: Acl
  readonly #environment: Environment
  readonly #candidates: PruneCandidates
  /**
   * The record's znodes at each holder's latest read or write. Only pruning and the holder's own writes can change
   * them while it holds the key, and either makes a write that relies on this list fail.
   */
  readonly #knownPaths = new WeakMap<QueueEntry, readonly string[]>()
  readonly #expectedPaths = new WeakMap<QueueEntry, Promise<string[]>>()

  constructor(client: Client, tree: Tree, queue: WaitQueue, acl: Acl, environment: Environment) {
    this.#client = client
    this.#tree = tree
    this.#queue = queue
    this.#acl = acl
    this.#environment = environment
    this.#candidates = new PruneCandidates(tree, environment.random)
  }

  /** Finds the record's znodes before the key is held. Never rejects. */
  locate(key: Key): Promise<string[]> {
    return this.#childPaths(recordPath(this.#tree.root, key)).catch(() => [])
  }

  /** Lets the holder's first read fetch these znodes together with the listing that shows whether they are current. */
  expect(entry: QueueEntry, paths: Promise<string[]>): void {
    this.#expectedPaths.set(entry, paths)
  }

  /**
   * Returns `null` if the lease is lost. The listing need not wait for the confirmation: earlier holders wrote before
   * their znodes were deleted, and this session has already seen those deletions.
   */
  async read(entry: QueueEntry): Promise<string[] | null> {
    const parentPath = recordPath(this.#tree.root, entry.key)
    const explain = (error: unknown) => this.#explainDenial(entry.key, error)
    // The holder's znode is read last: while it exists, no successor can have replaced the record.
    const fetch = (paths: string[]) => Promise.all([this.#readNodes(paths).catch(explain), this.#serverTime(entry)])
    const expected = await this.#expectedPaths.get(entry)
    this.#expectedPaths.delete(entry)
    for (let attempts = 1; ; attempts++) {
      const [isHeld, paths, early] = await Promise.all([
        this.#queue.confirm(entry),
        this.#childPaths(parentPath).catch(explain),
        attempts === 1 && expected && fetch(expected),
      ])
      if (!isHeld) return null
      const [records, now] = early && paths.join() === expected?.join() ? early : await fetch(paths)
      if (now === null) return null
      if (records) {
        this.#knownPaths.set(entry, paths)
        return unexpired(records, now)
      }
      await pauseAfterConflict(this.#environment.clock, attempts)
    }
  }

  /** Judges expiry by the local wall clock, because only a write reveals that of the servers. */
  async peek(key: Key): Promise<string[]> {
    const parentPath = recordPath(this.#tree.root, key)
    const [, records] = await Promise.all([
      this.#client.send(sync(parentPath)),
      this.#readAll(parentPath).catch((error) => this.#explainDenial(key, error, 'r')),
    ])
    return unexpired(records, this.#environment.clock.wall())
  }

  /** Returns the names that match the filter and may have a record. */
  async findNames(filter: RecordFilter, call: CallOptions): Promise<string[]> {
    const root = recordsPath(this.#tree.root, filter.namespace)
    const steps = new Steps(call, this.#environment.clock)
    const names: string[] = []
    const add = (child: string) => {
      const name = decode(child)
      if (name !== null && matchesName(name, filter)) names.push(name)
    }
    try {
      const [, buckets] = await Promise.all([this.#client.send(sync(root)), this.#childPaths(root)])
      for (let count = BUCKETS_PER_READ.first; buckets.length > 0;) {
        const reads = buckets.splice(0, count).map((path) => this.#tree.children(path))
        const children = (await unlessAborted(Promise.all(reads), cancellationOf(call))).flat()
        call.reportProgress?.()
        count = Math.min(Math.ceil((count * NAMES_PER_READ) / children.length), BUCKETS_PER_READ.max)
        await steps.forEach(children, add)
      }
    } catch (error) {
      this.#explainDenial(filter, error, 'r')
    }
    return names
  }

  /** Returns `false` if the lease is lost. */
  async write(entry: QueueEntry, record: KeyRecord): Promise<boolean> {
    const written = this.#replace(entry, record).catch((error) => this.#explainDenial(entry.key, error))
    const pruned: Promise<unknown> = this.#prune(entry)
      .catch(() => {})
      .finally(() => this.pruning.delete(pruned))
    this.pruning.add(pruned)
    const [isWritten] = await Promise.all([written, this.pruning.size > MAX_BACKGROUND_PRUNES && pruned])
    return isWritten
  }

  async #replace(entry: QueueEntry, { value, retainMs }: KeyRecord): Promise<boolean> {
    const parentPath = recordPath(this.#tree.root, entry.key)
    const path = `${parentPath}/${entry.fence}`
    const create = createPersistent(path, Buffer.from(`${retainMs} ${value}`), this.#acl)
    for (let attempts = 1; entry.node; attempts++) {
      try {
        const isFirst = attempts === 1
        const previous = (isFirst && this.#knownPaths.get(entry)) || (await this.#childPaths(parentPath))
        if (previous.length === 0) {
          if (isFirst) this.#tree.requestContainers(parentPath)
          else await this.#tree.createPath(parentPath)
        }
        await this.#client.send(ifUnchanged(entry.node.path, [...previous.map(deleteNode), create]))
        this.#knownPaths.set(entry, [path])
        return true
      } catch (error) {
        if (!CONFLICTS.includes(codeOf(error) ?? '')) throw error
      }
      // The error does not say whether the lease was lost or a znode was pruned.
      if (!(await this.#queue.confirm(entry))) break
      await pauseAfterConflict(this.#environment.clock, attempts)
    }
    return false
  }

  /** Deletes some expired records, together with their parents. */
  async #prune(entry: QueueEntry): Promise<void> {
    const [now, parents] = await Promise.all([this.#serverTime(entry), this.#candidates.take(entry.key.namespace)])
    if (now === null) return
    const expiredUnder = async (parentPath: string) => {
      const records = await this.#readAll(parentPath)
      const expired = records.filter(({ expiresAt }) => expiresAt <= now).map(({ path }) => path)
      return expired.length === records.length ? [...expired, parentPath] : expired
    }
    await this.#tree.discard((await Promise.all(parents.map((path) => expiredUnder(path).catch(() => [])))).flat())
  }

  async #readAll(parentPath: string): Promise<StoredRecord[]> {
    for (let attempts = 1; ; attempts++) {
      const records = await this.#readNodes(await this.#childPaths(parentPath))
      if (records) return records
      await pauseAfterConflict(this.#environment.clock, attempts)
    }
  }

  /** Sends all reads at once. Returns `null` if a record was pruned, or replaced by one with another name. */
  async #readNodes(paths: readonly string[]): Promise<StoredRecord[] | null> {
    const nodes = await Promise.all(paths.map((path) => this.#tree.node(path)))
    const records: StoredRecord[] = []
    for (const [index, path] of paths.entries()) {
      const node = nodes[index]
      if (!node) return null
      const [, retainMs, value = ''] = /^(\S+) (.*)$/s.exec(node.data.toString()) ?? []
      const expiresAt = node.stat.ctimeMs + Number(retainMs)
      if (Number.isNaN(expiresAt))
        throw markDamaged(
          new StoreError(`zookeeper: ${path} is damaged; find out what wrote it, then delete it`, 'none'),
        )
      records.push({ path, value, expiresAt })
    }
    return records
  }

  async #childPaths(path: string): Promise<string[]> {
    return (await this.#tree.children(path)).map((name) => `${path}/${name}`)
  }

  /** Returns a lower bound of the servers' wall clock, or `null` if the holder's znode is gone. */
  async #serverTime(entry: QueueEntry): Promise<number | null> {
    const found = entry.node && (await this.#tree.node(entry.node.path))
    return found && found.stat.ctimeMs + entry.heldForMs(this.#environment.clock.now())
  }

  #explainDenial({ namespace }: Pick<Key, 'namespace'>, cause: unknown, permissions = 'cdr'): never {
    if (codeOf(cause) !== 'denied') throw cause
    throw new StoreError(
      `zookeeper: permission denied for the records under ${recordsPath(this.#tree.root, namespace)}; ` +
        'create that znode if it is missing, ' +
        `and grant this user the permissions ${permissions} on it and its descendants`,
      'none',
      { cause },
    )
  }
}
