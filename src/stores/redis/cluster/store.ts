import type { Clock } from '../../../runtime/environment.js'
import type {
  AcquireOutcome,
  Adoption,
  CallOptions,
  Claim,
  ClaimRef,
  HeldRef,
  Holding,
  Key,
  KeyRecord,
  Probe,
  ProbeOptions,
  ReadRecordOutcome,
  RecordFilter,
  ReleaseOptions,
  ReleaseOutcome,
  RenewOutcome,
  RevokeOutcome,
  Store,
  StoreTraits,
  StoreTuning,
  Watch,
  WriteRecordOutcome,
} from '../../../store.js'
import { BoundedMap } from '../../../util/bounded-map.js'
import { cancellationOf, NEVER_CANCELLED, unlessAborted } from '../../../util/cancellation.js'
import { finishWithin, resultWithin } from '../../../util/within.js'
import { wantsDataLoss } from '../../shared/data-loss.js'
import { MAX_TTL_ADVICE } from '../../shared/options.js'
import { DEFAULT_STALL_MS } from '../connection.js'
import { type KeySearch, KeySpace } from '../keys.js'
import { type FindNames, readHoldings, readRecords, scanKeys } from '../listing.js'
import { MismatchCheck } from '../mismatch.js'
import type { Settings } from '../options.js'
import { createTraits } from '../options.js'
import { RedisStore, tuningFor } from '../store.js'
import type { ClusterSource } from './drivers.js'
import { probeCluster } from './probe.js'
import { BucketSubscriber, SlotRouter } from './router.js'
import { BUCKET_SLOTS, bucketOf, slotOf, TAGS } from './slots.js'
import { ClusterTopology } from './topology.js'

const FINISH_TOUCHES_MS = 1_000

/** How long the first read waits for the check of other clients' settings, which may be on another node. */
const MISMATCH_WAIT_MS = 250

/** Stores leases on a Redis Cluster by delegating each key to the `RedisStore` of its bucket. */
export class ClusterStore implements Store {
  readonly name = 'redis'
  readonly ttlAdvice = MAX_TTL_ADVICE
  readonly location: string
  readonly traits: StoreTraits
  readonly tuning: StoreTuning
  readonly onWarning: NonNullable<Store['onWarning']>
  readonly #settings: Settings
  readonly #topology: ClusterTopology
  readonly #keys: readonly KeySpace[]
  readonly #buckets: readonly RedisStore[]
  readonly #mismatch: MismatchCheck
  readonly #clock: Clock
  #firstCheck: Promise<unknown> | undefined
  #takesLeases = false

  constructor(source: ClusterSource, settings: Settings) {
    if (settings.database) throw new RangeError(`database must be 0 on a Redis Cluster, but got ${settings.database}`)
    const topology = new ClusterTopology(source, settings)
    this.location = topology.location
    this.traits = createTraits(settings)
    this.tuning = tuningFor(settings)
    this.onWarning = settings.warnings.subscribe
    this.#settings = settings
    this.#topology = topology
    this.#keys = TAGS.map((tag) => new KeySpace(settings.prefix, tag))
    this.#clock = settings.environment.clock
    const router = new SlotRouter(topology, BUCKET_SLOTS[0] as number)
    const placement = { tag: TAGS[0] as string, connect: () => router.use(NEVER_CANCELLED) }
    this.#mismatch = new MismatchCheck(topology.location, settings, placement)
    this.#buckets = this.#keys.map(
      (keys, bucket) =>
        new RedisStore(
          { location: topology.location },
          settings,
          keys,
          new SlotRouter(topology, BUCKET_SLOTS[bucket] as number),
          new BucketSubscriber(topology, BUCKET_SLOTS[bucket] as number),
          this.#mismatch,
          (name) => new SlotRouter(topology, slotOf(name)),
        ),
    )
    // Start the grace periods of all buckets together, so that callers do not wait once for each.
    let nextTouchAt = Number.NEGATIVE_INFINITY
    const touchAll = () => {
      const now = settings.environment.clock.now()
      if (now < nextTouchAt) return
      nextTouchAt = now + settings.maxTtlMs
      for (const bucket of this.#buckets) bucket.touch()
    }
    const promotions = new BoundedMap<string, true>(TAGS.length)
    for (const bucket of this.#buckets) {
      bucket.onGracePeriod = (isRecorded) => {
        this.#touchChanged()
        if (isRecorded) touchAll()
      }
      bucket.onPromotion = (id) => {
        if (promotions.get(id)) return
        promotions.set(id, true)
        for (const each of this.#buckets) each.touch()
      }
    }
  }

  acquire(claim: Claim, call: CallOptions): Promise<AcquireOutcome> {
    this.#takesLeases = true
    // The other records belong to other buckets, and so perhaps to other masters.
    return this.#bucketFor(claim.key).acquire(claim.readAhead ? { ...claim, readAhead: [] } : claim, call)
  }

  renew(ref: HeldRef, call: CallOptions): Promise<RenewOutcome> {
    return this.#bucketFor(ref.key).renew(ref, call)
  }

  release(ref: ClaimRef, call: ReleaseOptions): Promise<ReleaseOutcome> {
    return this.#bucketFor(ref.key).release(ref, call)
  }

  adopt(adoption: Adoption, call: CallOptions): Promise<RenewOutcome> {
    return this.#bucketFor(adoption.key).adopt(adoption, call)
  }

  readRecord(held: HeldRef, call: CallOptions): Promise<ReadRecordOutcome> {
    return this.#bucketFor(held.key).readRecord(held, call)
  }

  writeRecord(held: HeldRef, record: KeyRecord, call: CallOptions): Promise<WriteRecordOutcome> {
    return this.#bucketFor(held.key).writeRecord(held, record, call)
  }

  revoke(key: Key, options: { readonly force: boolean }, call: CallOptions): Promise<RevokeOutcome> {
    return this.#bucketFor(key).revoke(key, options, call)
  }

  revokeGrant(key: Key, fence: bigint, call: CallOptions): Promise<RevokeOutcome> {
    return this.#bucketFor(key).revokeGrant(key, fence, call)
  }

  async inspect(key: Key, call: CallOptions): Promise<Holding | null> {
    const holding = await this.#bucketFor(key).inspect(key, call)
    // A process that only inspects a key may exit next.
    this.#firstCheck ??= resultWithin(this.#clock, MISMATCH_WAIT_MS, this.#mismatch.refresh())
    await this.#firstCheck
    return holding
  }

  watch(ref: ClaimRef | HeldRef, onHint: () => void, call: CallOptions): Promise<Watch> {
    return this.#bucketFor(ref.key).watch(ref, onHint, call)
  }

  list(namespace: string, prefix: string, call: CallOptions): AsyncIterable<Holding> {
    const findNames: FindNames = (search, onName) => this.#findNames(search, onName, call)
    return readHoldings(namespace, prefix, call, findNames, (key) => this.#bucketFor(key).inspect(key, call))
  }

  peekRecord(key: Key, call: CallOptions): Promise<readonly string[]> {
    return this.#bucketFor(key).peekRecord(key, call)
  }

  listRecords(filter: RecordFilter, call: CallOptions): AsyncIterable<string> {
    return readRecords(
      filter,
      call,
      (search, onName) => this.#findNames(search, onName, call),
      (key) => this.peekRecord(key, call),
    )
  }

  /** Scans every master. Fails if one is unreachable, because a partial list would appear complete. */
  async #findNames(search: KeySearch, onName: (name: string) => void, call: CallOptions): Promise<void> {
    const { namespace } = search
    const signal = cancellationOf(call)
    const start = `${this.#settings.prefix}:{`
    const pattern = KeySpace.clusterPattern(this.#settings.prefix, search)
    const onKey = (key: string) => {
      const keys = this.#keys[TAGS.indexOf(key.slice(start.length, key.indexOf('}')))]
      const name = keys?.decodeName(search, key)
      // Skip keys that have the wrong hash tag for their name: the store did not write them.
      if (name !== undefined && this.#keys[bucketOf({ namespace, name })] === keys) onName(name)
    }
    const masters = await this.#topology.masters(signal)
    const scans = masters.map(async ({ connections }) => {
      const connection = await connections.use(signal)
      const send = (command: readonly string[]) => unlessAborted(connection.request(command, DEFAULT_STALL_MS), signal)
      await scanKeys(pattern, call, send, onKey)
    })
    await Promise.all(scans)
  }

  async probe(call: ProbeOptions): Promise<Probe> {
    if (call.asMember) this.#settings.isClusterInQuorum = true
    const probe = await probeCluster(this.#topology, this.#mismatch, call, async (node, server) => {
      // Every bucket records a promotion, so any that the master has will do.
      const bucket = this.#buckets[BUCKET_SLOTS.findIndex((slot) => this.#topology.owner(slot) === node)]
      return wantsDataLoss(call) ? bucket?.findDataLoss(server, call) : server.restartLoss
    })
    this.#touchChanged()
    return { ...probe, traits: { ...this.traits, fencing: 'volatile' } }
  }

  explainTimeout(): string | undefined {
    return this.#topology.explainTimeout()
  }

  async close(): Promise<void> {
    // A process that exits after a refusal must still start every grace period, or each key is refused in its turn.
    const touches = this.#buckets.flatMap(({ touching }) => touching ?? [])
    if (touches.length > 0) await finishWithin(this.#clock, FINISH_TOUCHES_MS, Promise.all(touches))
    for (const bucket of this.#buckets) void bucket.close()
    this.#topology.close()
  }

  /** Otherwise an idle bucket would start its grace period at its next use, and then in several Clusters at once. */
  #touchChanged(): void {
    const { isClusterInQuorum, trustRestart } = this.#settings
    if (isClusterInQuorum && !trustRestart && this.#takesLeases) for (const bucket of this.#buckets) bucket.touchOnce()
  }

  #bucketFor(key: Key): RedisStore {
    return this.#buckets[bucketOf(key)] as RedisStore
  }
}
