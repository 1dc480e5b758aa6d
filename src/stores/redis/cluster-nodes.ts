import { StoreError } from '../../errors.js'
import type { Clock, Timer } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { type Address, formatAddress } from '../../util/address.js'
import { unlessAborted } from '../../util/cancellation.js'
import { formatMs } from '../../util/message-style.js'
import { asking } from './asking.js'
import type { RedisClient } from './client.js'
import { addressOf, type ClusterSource } from './cluster-clients.js'
import { type ClusterMap, readMap } from './cluster-map.js'
import { Connections } from './connections.js'
import { Hints } from './hints.js'
import type { Settings } from './options.js'

/** An answer that tells who serves what is waited for so long. */
const TOLD_WITHIN_MS = 1_000
/** After this another node is asked beside it. */
const STAGGER_MS = 100
/** While questions are asked, whether the map still holds is looked at this often. */
const FRESH_MS = 1_000
/** An older map than one we have seen is taken after all when there was no better one for so long: the cluster may be a new one. */
const STALE_MS = 5_000

const ignore = (): void => {}

/** One server of the cluster: with its own life, its own wait after a restart, its own connections. */
export interface ClusterNode {
  readonly address: Address
  readonly connections: Connections
  /** For what is about a slot that it does not serve yet. */
  readonly asking: Connections
  /** What is told on this node only. */
  readonly hints: Hints
}

/** The servers of a cluster, and which of them serves which bucket. */
export class ClusterNodes {
  readonly place: string
  /** What is told to the whole cluster. */
  readonly hints: Hints
  readonly #source: ClusterSource
  readonly #settings: Settings
  readonly #nodes = new Map<string, ClusterNode>()
  #map: ClusterMap | null = null
  #id: string | undefined
  /** The owners of the map, and what redirections have told since. */
  #owners: (Address | undefined)[] = []
  #acceptedAt = Number.NEGATIVE_INFINITY
  #lookedAt = Number.NEGATIVE_INFINITY
  #looking: { readonly map: Promise<ClusterMap>; readonly gone: ClusterNode | undefined } | null = null
  #turn = 0
  #closed = false

  constructor(source: ClusterSource, settings: Settings) {
    this.#source = source
    this.#settings = settings
    this.place = `redis cluster at ${source.seeds.map(formatAddress).join(',')}`
    this.hints = new Hints({ place: this.place, connect: (...given) => this.#any().connect(...given) }, settings)
  }

  get clock(): Clock {
    return this.#settings.environment.clock
  }

  /** `undefined` where it is not known. */
  owner(bucket: number): ClusterNode | undefined {
    const address = this.#owners[bucket]
    return address && this.#node(address)
  }

  /** Costs nothing but a look at the clock, most of the time. Somebody else may have taken over from a node that is cut off. */
  keepFresh(bucket: number): void {
    if (this.clock.now() - this.#lookedAt >= FRESH_MS) this.look(this.owner(bucket)).catch(() => {})
  }

  /** What `MOVED slot address`, or `ASK`, has told. `null` where it names no address. */
  named(message: string, teller: ClusterNode | undefined): ClusterNode | null {
    const text = /^\S+ \d+ (\S+)/.exec(message)?.[1]
    const address = text === undefined ? null : addressOf(text, teller?.address.host ?? '')
    return address && this.#node(this.#source.translate(address))
  }

  moved(bucket: number, node: ClusterNode): void {
    this.#owners[bucket] = node.address
  }

  /**
   * Asks who serves what, `suspect` last. `isGone`: who still names it as a master may not have heard yet, so the others are asked
   * too. One look at a time: who comes later has part in it.
   * @throws StoreError `none` when nobody could tell.
   */
  look(suspect?: ClusterNode, isGone = false): Promise<ClusterMap> {
    if (this.#closed) return Promise.reject(new StoreError(`${this.place}: the store is closed`, 'none'))
    const gone = isGone ? suspect : undefined
    if (this.#looking && (!gone || this.#looking.gone === gone)) return this.#looking.map
    if (this.#looking) return this.#looking.map.then(ignore, ignore).then(() => this.look(suspect, isGone))
    const map = this.#askAround(suspect, gone).finally(() => {
      this.#looking = null
      this.#lookedAt = this.clock.now()
    })
    this.#looking = { map, gone }
    return map
  }

  async masters(signal: Cancellation): Promise<readonly ClusterNode[]> {
    const { masters } = await unlessAborted(this.look(), signal)
    if (masters.length === 0) throw new StoreError(`${this.place}: no node serves anything yet`, 'none')
    return masters.map((address) => this.#node(address))
  }

  /** The smallest id of a node stays what it is in a failover, where a master and its replica change places. */
  get id(): string {
    return this.#id ?? 'unknown'
  }

  close(): void {
    this.#closed = true
    this.hints.close()
    for (const { connections, asking, hints } of this.#nodes.values()) {
      connections.close()
      asking.close()
      hints.close()
    }
  }

  /** Another one each time. */
  #any(): RedisClient {
    const known = this.#map?.masters ?? []
    const all = known.length > 0 ? known : this.#source.seeds
    return this.#source.node(all[this.#turn++ % all.length] as Address)
  }

  #node(address: Address): ClusterNode {
    const name = formatAddress(address)
    let node = this.#nodes.get(name)
    if (!node) {
      const client = this.#source.node(address)
      node = {
        address,
        connections: new Connections(client, this.#settings, null),
        asking: new Connections(asking(client), this.#settings, null),
        hints: new Hints(client, this.#settings),
      }
      this.#nodes.set(name, node)
    }
    return node
  }

  /** One after the other, but without waiting long for any: the first that knows of nothing older than we do is believed. */
  #askAround(suspect: ClusterNode | undefined, gone: ClusterNode | undefined): Promise<ClusterMap> {
    const nodes = this.#candidates(suspect)
    return new Promise((resolve, reject) => {
      const errors: unknown[] = []
      let timer: Timer | undefined
      let [next, answered] = [0, 0]
      let known: ClusterMap | null = null
      const askNext = () => {
        timer?.cancel()
        const node = nodes[next++]
        if (!node) return
        timer = this.clock.timer(STAGGER_MS, askNext)
        this.#ask(node).then(
          (map) => {
            answered++
            known = map
            const mayLag = gone && map.masters.some((address) => this.#node(address) === gone)
            if (mayLag && answered < nodes.length) return askNext()
            timer?.cancel()
            next = nodes.length
            resolve(map)
          },
          (error) => {
            errors.push(error)
            if (++answered < nodes.length) askNext()
            else if (known) resolve(known)
            else reject(this.#nobody(errors))
          },
        )
      }
      askNext()
    })
  }

  #candidates(suspect: ClusterNode | undefined): readonly ClusterNode[] {
    const { masters = [], replicas = [] } = this.#map ?? {}
    const turned = [...masters, ...replicas].map((_, i, all) => all[(i + this.#turn) % all.length] as Address)
    this.#turn++
    const all = new Set([...turned, ...this.#source.seeds].map((address) => this.#node(address)))
    if (suspect && all.delete(suspect)) all.add(suspect)
    return [...all]
  }

  async #ask(node: ClusterNode): Promise<ClusterMap> {
    const within = new AbortController()
    // The first request to a node includes connecting to it.
    const timeoutMs = node.connections.usable ? TOLD_WITHIN_MS : this.#settings.connectTimeoutMs
    const timer = this.clock.timer(
      timeoutMs,
      () => within.abort(new Error(`no answer within ${formatMs(timeoutMs)}`)),
      { afterIo: true },
    )
    try {
      const connection = await node.connections.use(within.signal)
      if (!connection.life.isNode && connection.life.refusal) throw connection.outdated() ?? connection.life.refusal
      const ask = (what: string) => connection.request(['CLUSTER', what], TOLD_WITHIN_MS)
      const both = Promise.all([ask('SLOTS'), ask('INFO')])
      within.signal.addEventListener('abort', () => connection.givenUp())
      const [slots, info] = await unlessAborted(both, within.signal)
      return this.#accept(readMap(slots, info, node.address, this.#source.translate))
    } finally {
      timer.cancel()
    }
  }

  #accept(map: ClusterMap): ClusterMap {
    const now = this.clock.now()
    if (this.#map && map.epoch < this.#map.epoch && now - this.#acceptedAt < STALE_MS)
      throw new StoreError(`${this.place}: a node tells of the past (epoch ${map.epoch})`, 'none')
    this.#map = map
    // A dead one is not in the map any more, and may come back.
    this.#id = [...map.ids, ...(this.#id ? [this.#id] : [])].sort()[0]
    this.#acceptedAt = now
    this.#owners = [...map.owners]
    this.#forget(map)
    return map
  }

  /** What has left the cluster. */
  #forget({ masters, replicas }: ClusterMap): void {
    const known = new Set([...masters, ...replicas, ...this.#source.seeds].map(formatAddress))
    for (const [name, { connections, asking, hints }] of this.#nodes) {
      if (known.has(name)) continue
      connections.leave()
      asking.leave()
      hints.close()
      this.#nodes.delete(name)
    }
  }

  #nobody(errors: readonly unknown[]): unknown {
    const [first] = errors
    if (!(first instanceof StoreError)) return first
    const more = errors.length > 1 ? ` (and ${errors.length - 1} more)` : ''
    return new StoreError(`${this.place}: no node tells who serves what: ${first.message}${more}`, 'none', {
      cause: first.cause,
    })
  }
}
