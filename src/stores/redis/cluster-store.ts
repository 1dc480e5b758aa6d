import { createHash } from 'node:crypto'
import type {
  AcquireOutcome,
  CallOptions,
  Claim,
  ClaimRef,
  Finding,
  HeldRef,
  Holding,
  Key,
  Probe,
  ReleaseOptions,
  ReleaseOutcome,
  RenewOutcome,
  RevokeOutcome,
  Store,
  StoreTraits,
  Watch,
} from '../../store.js'
import { formatAddress } from '../../util/address.js'
import { cancellationOf, unlessAborted } from '../../util/cancellation.js'
import { Bucket } from './bucket.js'
import { BucketHints } from './bucket-hints.js'
import type { ClusterSource } from './cluster-clients.js'
import { ClusterNodes } from './cluster-nodes.js'
import type { Servers } from './connections.js'
import type { Ears } from './hints.js'
import { KeySpace } from './keys.js'
import { held, keysLike } from './listing.js'
import type { Settings } from './options.js'
import { bucketOf, TAGS } from './slots.js'
import { traitsOf } from './traits.js'

const PATIENCE_MS = 1_000

/** A store for the leases of one bucket. */
interface BucketStore extends Store {
  revoke(key: Key, how: { readonly force: boolean }, call: CallOptions): Promise<RevokeOutcome>
  watch(ref: ClaimRef | HeldRef, onHint: () => void, call: CallOptions): Promise<Watch>
  look(key: Key, call: CallOptions): Promise<{ readonly holding: Holding | null | undefined }>
}

type MakeStore = (
  client: { readonly place: string },
  settings: Settings,
  keys: KeySpace,
  servers: Servers,
  hints: Ears,
) => BucketStore

/** Leases on a Redis Cluster: what one server does for all of them, here the node does for each bucket that serves its slot. */
export class ClusterStore implements Store {
  readonly name = 'redis'
  readonly location: string
  readonly traits: StoreTraits
  readonly onWarning: NonNullable<Store['onWarning']>
  readonly #prefix: string
  readonly #nodes: ClusterNodes
  readonly #keys: readonly KeySpace[]
  readonly #buckets: readonly BucketStore[]

  constructor(source: ClusterSource, settings: Settings, make: MakeStore) {
    if (settings.database) throw new RangeError(`database must be 0 on a Redis Cluster, but got ${settings.database}`)
    const nodes = new ClusterNodes(source, settings)
    this.location = nodes.place
    this.traits = traitsOf(settings)
    this.onWarning = settings.warnings.subscribe
    this.#prefix = settings.prefix
    this.#nodes = nodes
    this.#keys = TAGS.map((tag) => new KeySpace(settings.prefix, tag))
    this.#buckets = this.#keys.map((keys, bucket) =>
      make({ place: nodes.place }, settings, keys, new Bucket(nodes, bucket), new BucketHints(nodes, bucket)),
    )
  }

  acquire(claim: Claim, call: CallOptions): Promise<AcquireOutcome> {
    return this.#of(claim.key).acquire(claim, call)
  }

  renew(ref: HeldRef, call: CallOptions): Promise<RenewOutcome> {
    return this.#of(ref.key).renew(ref, call)
  }

  release(ref: ClaimRef, call: ReleaseOptions): Promise<ReleaseOutcome> {
    return this.#of(ref.key).release(ref, call)
  }

  revoke(key: Key, how: { readonly force: boolean }, call: CallOptions): Promise<RevokeOutcome> {
    return this.#of(key).revoke(key, how, call)
  }

  inspect(key: Key, call: CallOptions): Promise<Holding | null> {
    return this.#of(key).inspect(key, call)
  }

  watch(ref: ClaimRef | HeldRef, onHint: () => void, call: CallOptions): Promise<Watch> {
    return this.#of(ref.key).watch(ref, onHint, call)
  }

  /** Of all masters: an answer that lacks those of one would look like a whole one. */
  async *list(namespace: string, prefix: string, call: CallOptions): AsyncGenerator<Holding> {
    const signal = cancellationOf(call)
    const start = `${this.#prefix}:{`
    const pattern = KeySpace.patternOfAll(this.#prefix, namespace, prefix)
    const names = new Set<string>()
    const masters = await this.#nodes.masters(signal)
    const scanned = masters.map(async ({ connections }) => {
      const connection = await connections.use(signal)
      return keysLike(pattern, (command) => unlessAborted(connection.request(command, PATIENCE_MS), signal))
    })
    for (const key of (await Promise.all(scanned)).flat()) {
      const keys = this.#keys[TAGS.indexOf(key.slice(start.length, key.indexOf('}')))]
      const name = keys?.nameIn(namespace, key)
      // Whatever else somebody has put there, in a slot that is not its own.
      if (name !== undefined && this.#keys[bucketOf({ namespace, name })] === keys) names.add(name)
    }
    yield* held(namespace, names, (key) => this.#of(key).look(key, call))
  }

  async probe(call: CallOptions): Promise<Probe> {
    const signal = cancellationOf(call)
    const masters = await this.#nodes.masters(signal)
    const lives = await Promise.all(
      masters.map(async ({ connections }) => unlessAborted((await connections.use(signal)).look(), signal)),
    )
    const [first] = lives
    const runIds = lives.map(({ runId }) => runId).sort()
    const versions = new Set(lives.map(({ version }) => version))
    return {
      id: `redis cluster ${this.#nodes.id}`,
      incarnation: createHash('sha1').update(runIds.join(' ')).digest('hex'),
      ...(first && { serverTimeMs: first.serverTimeMs }),
      version: [...versions].sort().join(', '),
      traits: { ...this.traits, fencing: 'volatile' },
      findings: [
        ...lives.flatMap(({ findings }) => findings),
        this.#bestEffort(masters.map(({ address }) => formatAddress(address))),
      ],
    }
  }

  async close(): Promise<void> {
    for (const bucket of this.#buckets) void bucket.close()
    this.#nodes.close()
  }

  #bestEffort(masters: readonly string[]): Finding {
    const message = `${this.location}: ${masters.length} masters (${masters.join(', ')}); a failover to a replica may lose the last leases (use the fence)`
    return { level: 'warning', message }
  }

  #of(key: Key): BucketStore {
    return this.#buckets[bucketOf(key)] as BucketStore
  }
}
