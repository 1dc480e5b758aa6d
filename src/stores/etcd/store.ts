import type { Environment, Timer } from '../../runtime/environment.js'
import type {
  AcquireOutcome,
  Adoption,
  CallOptions,
  Cancellation,
  Claim,
  ClaimRef,
  HeldRef,
  Holding,
  Key,
  KeyRecord,
  Probe,
  ReadOptions,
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
} from '../../store.js'
import { deferred } from '../../util/async.js'
import { cancellationOf, cancelledError, unlessAborted } from '../../util/cancellation.js'
import { Handovers } from '../shared/handovers.js'
import { withUnknownEffect } from '../shared/outcomes.js'
import { ReadAhead } from '../shared/read-ahead.js'
import { acquire } from './acquire.js'
import { Admin } from './admin.js'
import { adopt, detach } from './adopt.js'
import { ClaimRegistry } from './claims.js'
import type { Client } from './client/client.js'
import { Handover } from './handover.js'
import type { KeySpace } from './keys.js'
import { LateReleases } from './late-releases.js'
import { etcdTraits, TTL_ADVICE } from './options.js'
import { listRecords, peekRecord, readRecord, writeRecord } from './records.js'
import { release, renew } from './renew-release.js'
import { probe } from './server-info.js'

/** Delay before an ended key watch is re-established for a waiter that is not queued. */
const WATCH_RETRY_MS = 500
/** How long a caller that is waiting for a watch to be established keeps the process alive. */
const WATCH_SETUP_MS = 30_000

/** Stores each claim as an etcd key attached to its own etcd lease. The oldest claim on a key is the holder. */
export class EtcdStore implements Store {
  readonly name = 'etcd'
  readonly ttlAdvice = TTL_ADVICE
  readonly traits: StoreTraits = etcdTraits
  /** Acquisitions are not batched. More of them in flight would only wait in the server, ahead of the renewals. */
  readonly tuning: StoreTuning = { maxCalls: 64, maxRenewals: 512, replaysHints: true, handsOver: true }
  readonly #client: Client
  readonly #environment: Environment
  readonly #space: KeySpace
  readonly #claims: ClaimRegistry
  readonly #admin: Admin
  readonly #lateReleases: LateReleases
  readonly #readAhead = new ReadAhead()
  readonly #handovers = new Handovers({
    acquire: (claim, call) => acquire(this.#claims, claim, call),
    release: (ref, call) => release(this.#claims, ref, call.keepMs ?? 0, cancellationOf(call)),
    handOver: ({ ref, releaseCall, claim, acquireCall }) => {
      const signal = cancellationOf(releaseCall)
      const handover = Handover.between(this.#claims, ref, claim, signal)
      const acquired = acquire(this.#claims, claim, acquireCall, handover)
      return [release(this.#claims, ref, 0, signal, handover?.deletion), acquired]
    },
  })

  constructor(client: Client, space: KeySpace, environment: Environment) {
    this.#client = client
    this.#environment = environment
    this.#space = space
    this.#claims = new ClaimRegistry(client, environment, space)
    this.#lateReleases = new LateReleases(this.#claims)
    this.#admin = new Admin(client, environment.clock, space)
  }

  get location(): string {
    return this.#client.location
  }

  acquire(claim: Claim, call: CallOptions): Promise<AcquireOutcome> {
    this.#lateReleases.cancel(claim)
    return this.#readAhead.keep(claim, this.#handovers.acquire(claim, call))
  }

  renew(held: HeldRef, call: CallOptions): Promise<RenewOutcome> {
    return renew(this.#claims, held, cancellationOf(call))
  }

  release(ref: ClaimRef, call: ReleaseOptions): Promise<ReleaseOutcome> {
    const signal = cancellationOf(call)
    // A release that is cancelled before it is made must have no effect, so it must not be repeated like a failed one.
    if (signal.aborted) return Promise.reject(cancelledError(signal))
    this.#readAhead.forget(ref.owner)
    this.#lateReleases.cancel(ref)
    return this.#handovers.release(ref, call).catch((error: unknown) => {
      // If the repeated release succeeds, the caller's next attempt finds no entry, and must not take that for a loss.
      throw this.#lateReleases.add(ref, call.keepMs ?? 0) ? withUnknownEffect(error) : error
    })
  }

  readRecord(held: HeldRef, call: ReadOptions): Promise<ReadRecordOutcome> {
    return this.#readAhead.read(held, call, () => readRecord(this.#claims, held, cancellationOf(call)))
  }

  writeRecord(held: HeldRef, record: KeyRecord, call: CallOptions): Promise<WriteRecordOutcome> {
    this.#readAhead.forget(held.owner)
    return writeRecord(this.#claims, held, record, cancellationOf(call))
  }

  peekRecord(key: Key, call: ReadOptions): Promise<readonly string[]> {
    return this.#readAhead.peek(key, call, () => peekRecord(this.#claims, key, cancellationOf(call)))
  }

  listRecords(filter: RecordFilter, call: CallOptions): AsyncIterable<string> {
    return listRecords(this.#claims, filter, call)
  }

  async detach(held: HeldRef): Promise<string> {
    return detach(this.#claims, held)
  }

  adopt(adoption: Adoption, call: CallOptions): Promise<RenewOutcome> {
    this.#lateReleases.cancel(adoption)
    return adopt(this.#claims, adoption, cancellationOf(call))
  }

  inspect(key: Key, call: CallOptions): Promise<Holding | null> {
    return this.#admin.inspect(key, cancellationOf(call))
  }

  list(namespace: string, prefix: string, call: CallOptions): AsyncIterable<Holding> {
    return this.#admin.list(namespace, prefix, call)
  }

  revoke(key: Key, { force }: { readonly force: boolean }, call: CallOptions): Promise<RevokeOutcome> {
    return this.#admin.revoke(key, force, cancellationOf(call))
  }

  revokeGrant(key: Key, fence: bigint, call: CallOptions): Promise<RevokeOutcome> {
    return this.#admin.revoke(key, true, cancellationOf(call), fence)
  }

  async watch(ref: ClaimRef | HeldRef, onHint: () => void, call: CallOptions): Promise<Watch> {
    const signal = cancellationOf(call)
    if (signal.aborted) throw cancelledError(signal)
    this.#client.throwIfClosed()
    const state = this.#claims.get(ref)
    if (!state || (!state.isHeld && !state.queueEntry)) return this.#watchKey(ref, onHint, signal)
    const close = state.subscribe(onHint)
    if (state.isHeld) state.watchOwnEntry()
    return { sinceAsked: true, close }
  }

  async probe(call: CallOptions): Promise<Probe> {
    return probe(this.#client, this.#space, cancellationOf(call))
  }

  async close(): Promise<void> {
    this.#lateReleases.close()
    this.#claims.watches.close()
    this.#client.close()
  }

  /** Watches for a waiter with no known queue entry. Any deletion under the key may have freed it. */
  async #watchKey({ key }: ClaimRef, onHint: () => void, signal: Cancellation): Promise<Watch> {
    const { clock } = this.#environment
    let isClosed = false
    let timer: Timer | undefined
    let stop = () => {}
    const { promise, resolve } = deferred()
    const listen = () => {
      stop = this.#claims.watches.watch({
        range: this.#space.lease(key).all,
        startRevision: 0n,
        deletesOnly: true,
        onReady: () => resolve(),
        onChange: (hasEnded) => {
          if (hasEnded && !isClosed) timer = clock.timer(WATCH_RETRY_MS, listen)
          onHint()
        },
      })
    }
    const close = () => {
      isClosed = true
      timer?.cancel()
      stop()
    }
    listen()
    const keepAlive = clock.timer(WATCH_SETUP_MS, () => {}, { keepAlive: true })
    try {
      await unlessAborted(promise, signal)
      return { close }
    } catch (error) {
      close()
      throw error
    } finally {
      keepAlive.cancel()
    }
  }
}
