/** Warns about clients of the same SQL database whose `locks` or schema differs from the store's. */

import type { Clock } from '../../runtime/environment.js'
import type { Finding, Key, ProbeOptions } from '../../store.js'
import type { Warn } from '../../util/warnings.js'
import { finishWithin } from '../../util/within.js'

const EVERY_MS = 60_000
const RECENT_KEYS = 32
const FINISH_MS = 1_000

/** What a store is used for. An empty list means that it is not known, so that every client is relevant. */
export interface Usage {
  readonly keys: readonly Key[]
  readonly namespaces: readonly string[]
  /** Set if the caller has named the keys, so that the locks of other keys are irrelevant. */
  readonly isExact: boolean
}

export type Mismatch = Pick<Finding, 'message' | 'hiddenKeys'>

/** Describes the live clients that disagree with the store. It only reads, and may reject. */
export type FindMismatches = (usage: Usage) => Promise<readonly Mismatch[]>

const TWO_HOLDERS = 'They do not exclude this client, so a key can have two holders'
const HOW_TO_SWITCH = 'To switch, follow docs/stores/changing-stores.md'

/** `held` are the keys of `usage` whose session lock is held. `hasSessions` says that any session client lives. */
export function describeSessionClients(
  locks: 'advisory locks' | 'named locks',
  { isExact }: Usage,
  held: readonly Key[],
  hasSessions: boolean,
): Mismatch[] {
  const message =
    `other clients use ${locks}, but this one uses a lease table. ${TWO_HOLDERS}. ` +
    `Use the same kind of locks in every process. ${HOW_TO_SWITCH}`
  if (isExact) return held.length > 0 ? [{ message, hiddenKeys: held.map(({ name }) => name) }] : []
  return held.length > 0 || hasSessions ? [{ message }] : []
}

export const describeTableClients = (table: string, namespace: string, remedy: string): string =>
  `other clients hold leases of namespace ${JSON.stringify(namespace)} in the table ${table}. ` +
  `${TWO_HOLDERS}. Use the same ${remedy} in every process. ${HOW_TO_SWITCH}`

/** Looks for such clients after a store's first use, and then once a minute while it is used. No call waits for it. */
export class OtherClients {
  readonly #clock: Clock
  readonly #warn: Warn
  readonly #find: FindMismatches
  readonly #keys: Key[] = []
  #uses = 0
  #dueAt = Number.NEGATIVE_INFINITY
  #running: Promise<void> | null = null

  constructor(clock: Clock, warn: Warn, find: FindMismatches) {
    this.#clock = clock
    this.#warn = warn
    this.#find = find
  }

  /** Called when the server has answered a request for `key`. */
  onUse(key: Key): void {
    this.#keys[this.#uses++ % RECENT_KEYS] = key
    if (this.#running || this.#clock.now() < this.#dueAt) return
    this.#dueAt = this.#clock.now() + EVERY_MS
    this.#running = this.#search().then((found) => {
      this.#running = null
      for (const { message } of found) this.#warn('HOLDFAST_CONFIG_MISMATCH', message, message)
    })
  }

  async findings({ brief, namespace, keys }: ProbeOptions): Promise<Finding[]> {
    if (brief) return []
    const named = namespace === undefined ? undefined : keys?.map((name) => ({ namespace, name }))
    const found = await this.#search(namespace, named)
    return found.map((mismatch) => ({ level: 'warning', hidesLeases: true, isIncident: true, ...mismatch }))
  }

  /** Waits briefly for a running search, which a short-lived process would otherwise cut off every time. */
  async finish(): Promise<void> {
    this.#dueAt = Number.POSITIVE_INFINITY
    if (this.#running) await finishWithin(this.#clock, FINISH_MS, this.#running)
  }

  async #search(namespace?: string, named?: readonly Key[]): Promise<readonly Mismatch[]> {
    const keys = named ?? this.#keys.filter((key) => namespace === undefined || key.namespace === namespace)
    const namespaces = namespace === undefined ? [...new Set(keys.map((key) => key.namespace))] : [namespace]
    try {
      return await this.#find({ keys, namespaces, isExact: named !== undefined })
    } catch {
      // The search needs permissions and features that leases do not.
      return []
    }
  }
}
