import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type {
  AcquireOutcome,
  CallOptions,
  Cancellation,
  Claim,
  ClaimRef,
  HeldRef,
  Holding,
  Key,
  KeyRecord,
  Probe,
  ReadRecordOutcome,
  RecordFilter,
  ReleaseOutcome,
  RenewOutcome,
  RevokeOutcome,
  Store,
  StoreTraits,
  StoreTuning,
  Watch,
  WriteRecordOutcome,
} from '../../store.js'
import { formatAddress } from '../../util/address.js'
import { awaitResponse, cancellationOf, cancelledError } from '../../util/cancellation.js'
import { formatMs, optionMs, optionName } from '../../util/message-style.js'
import { markPermanent } from '../../util/permanent-error.js'
import { finishWithin } from '../../util/within.js'
import { pauseAfterConflict } from '../shared/conflict-retry.js'
import { closedError, withUnknownEffect } from '../shared/outcomes.js'
import { readMatching } from '../shared/record-listing.js'
import { Admin } from './admin.js'
import { Client, type ZooKeeperSession } from './client/client.js'
import { DisconnectedError, toStoreError } from './client/errors.js'
import { getChildren } from './client/messages.js'
import { decodeData } from './keys.js'
import { ROOT_ZNODE, type Settings, TTL_ADVICE, traitsOf } from './options.js'
import { Records } from './records.js'
import { probe } from './server-info.js'
import { Tree } from './tree.js'
import type { QueueEntry } from './wait-queue.js'
import { WaitQueue } from './wait-queue.js'

/**
 * If less than the TTL and less than this fraction of the session timeout is guaranteed, confirm before granting.
 * The tolerated pause of `holdfast tune` assumes this fraction.
 */
const MIN_GRANT_FRACTION = 1 / 2
/** The client switches servers if a request takes longer than the TTL divided by this number. */
const REQUESTS_PER_TTL = 4
/** How long `close` waits for pruning to finish, and then for the server to acknowledge the end of the session. */
const CLOSE_TIMEOUT_MS = 1_000

/** Queues claims as ephemeral sequential znodes; the first holds the key. All leases share one session. */
export class ZookeeperStore implements Store {
  readonly name = 'zookeeper'
  readonly ttlAdvice = TTL_ADVICE
  readonly location: string
  readonly traits: StoreTraits
  readonly tuning: StoreTuning = { maxCalls: 128, maxRenewals: 1_024 }
  readonly #clock: Clock
  readonly #settings: Settings
  readonly #client: Client
  readonly #tree: Tree
  readonly #queue: WaitQueue
  readonly #admin: Admin
  readonly #records: Records
  readonly #watches = new Set<{ isOpen: boolean }>()
  #isClosed = false

  constructor(settings: Settings) {
    const { servers, root, tls, credentials, sessionTimeoutMs, environment } = settings
    this.location = `zookeeper at ${servers.map(formatAddress).join(',')}${root.slice(0, -ROOT_ZNODE.length)}`
    this.traits = traitsOf(sessionTimeoutMs)
    this.#settings = settings
    this.#clock = environment.clock
    this.#client = new Client({
      ...{ servers, tls, credentials, timeoutMs: sessionTimeoutMs, environment },
      onExpired: (session) => this.#queue.onSessionExpired(session),
      onShortened: (session) => this.#queue.onSessionShortened(session),
      onResumed: () => this.#queue.onSessionResumed(),
    })
    const acl = credentials === null ? 'anyone' : 'creator'
    this.#tree = new Tree(this.#client, this.#clock, root, acl, () => environment.random.id())
    this.#queue = new WaitQueue(this.#client, this.#tree, this.#clock, settings.maxSessionBytes)
    this.#records = new Records(this.#client, this.#tree, this.#queue, acl, environment)
    this.#admin = new Admin(this.#client, this.#tree, this.#queue, this.#clock)
  }

  acquire(claim: Claim, call: CallOptions): Promise<AcquireOutcome> {
    const enteredAt = this.#clock.now()
    return this.#withSession(call, (session, signal) => this.#acquire(claim, session, signal, enteredAt))
  }

  renew(held: HeldRef, call: CallOptions): Promise<RenewOutcome> {
    const enteredAt = this.#clock.now()
    return this.#asHolder(held, call, async (entry, signal) => {
      if (!(await awaitResponse(this.#queue.confirm(entry), signal))) return null
      return { kind: 'renewed', fence: entry.fence, ttlMs: this.#extend(entry, held.ttlMs, enteredAt) }
    })
  }

  readRecord(held: HeldRef, call: CallOptions): Promise<ReadRecordOutcome> {
    return this.#asHolder(held, call, async (entry, signal) => {
      const values = await awaitResponse(this.#records.read(entry), signal)
      return values && { kind: 'read', values }
    })
  }

  writeRecord(held: HeldRef, record: KeyRecord, call: CallOptions): Promise<WriteRecordOutcome> {
    return this.#asHolder(held, call, async (entry, signal) =>
      (await awaitResponse(this.#records.write(entry, record), signal)) ? { kind: 'written' } : null,
    )
  }

  peekRecord(key: Key, call: CallOptions): Promise<readonly string[]> {
    return this.#withSession(call, (_session, signal) => awaitResponse(this.#records.peek(key), signal))
  }

  async *listRecords(filter: RecordFilter, call: CallOptions): AsyncGenerator<string> {
    const names = await this.#withSession(call, () => this.#records.findNames(filter, call))
    yield* readMatching(names, filter, call, (key) => this.peekRecord(key, call))
  }

  async release(ref: ClaimRef, call: CallOptions): Promise<ReleaseOutcome> {
    this.#beginCall(call)
    const entry = this.#queue.get(ref)
    if (!entry) return { kind: 'absent' }
    entry.isReleased = true
    return this.#withSession<ReleaseOutcome>(call, async (_session, signal) => ({
      kind: (await awaitResponse(this.#queue.release(entry), signal)) ? 'released' : 'absent',
    })).catch((error: unknown) => {
      // The entry will be deleted in the background, and the caller's next attempt must not take that for a loss.
      throw withUnknownEffect(error)
    })
  }

  inspect(key: Key, call: CallOptions): Promise<Holding | null> {
    return this.#withSession(call, () => this.#admin.inspect(key))
  }

  async *list(namespace: string, prefix: string, call: CallOptions): AsyncGenerator<Holding> {
    const holdings = await this.#withSession(call, async () => this.#admin.list(namespace, prefix, call))
    try {
      yield* holdings
    } catch (error) {
      throw toStoreError(error)
    }
  }

  revoke(key: Key, { force }: { readonly force: boolean }, call: CallOptions): Promise<RevokeOutcome> {
    return this.#withSession(call, () => this.#admin.revoke(key, force))
  }

  revokeGrant(key: Key, fence: bigint, call: CallOptions): Promise<RevokeOutcome> {
    return this.#withSession(call, () => this.#admin.revokeGrant(key, fence))
  }

  watch(ref: ClaimRef | HeldRef, onHint: () => void, call: CallOptions): Promise<Watch> {
    return this.#withSession(call, async () => {
      const entry = this.#queue.get(ref)
      const watch = { isOpen: true }
      const hint = () => watch.isOpen && onHint()
      this.#watches.add(watch)
      let unwatch: () => void = () => {}
      const close = () => {
        watch.isOpen = false
        this.#watches.delete(watch)
        unwatch()
      }
      if ('fence' in ref) {
        // The lease may have been lost before the watch was requested.
        if (!entry) hint()
        else unwatch = await this.#queue.watchHolder(entry, hint)
        return { close }
      }
      if (!entry) {
        await this.#watchKey(ref.key, watch, hint)
        return { close }
      }
      unwatch = this.#queue.watchWaiter(entry, hint)
      return { sinceAsked: true, close }
    })
  }

  /** The watchdog needs no socket: a session outlives its process by the session timeout in any case. */
  carrier(): null {
    return null
  }

  probe(call: CallOptions): Promise<Probe> {
    return this.#withSession(call, (session) => probe(session, this.#tree, this.#settings, this.traits))
  }

  async close(): Promise<void> {
    if (this.#isClosed) return
    this.#isClosed = true
    for (const watch of this.#watches) watch.isOpen = false
    this.#queue.close()
    const pruning = [...this.#records.pruning, this.#tree.idleParents.close()].filter((each) => each !== null)
    if (pruning.length > 0) await finishWithin(this.#clock, CLOSE_TIMEOUT_MS, Promise.all(pruning))
    await this.#client.close(CLOSE_TIMEOUT_MS)
  }

  async #acquire(
    claim: Claim,
    session: ZooKeeperSession,
    signal: Cancellation,
    enteredAt: number,
  ): Promise<AcquireOutcome> {
    assertTtlFitsSession(claim.ttlMs, session, this.#settings)
    this.#client.lowerStallThreshold(claim.ttlMs / REQUESTS_PER_TTL)
    const recordPaths = claim.readAhead && this.#records.locate(claim.key)
    if (!this.#queue.get(claim) && !claim.queue) {
      const holder = await awaitResponse(this.#readHolder(claim.key), signal)
      if (holder !== null) return { kind: 'held', queued: false, ...(holder && { holder }) }
      if (signal.aborted) throw cancelledError(signal)
    }
    // A repeated acquire by the same owner reuses its queue entry.
    const known = this.#queue.get(claim)
    const entry = known ?? this.#queue.join(claim, session)
    if (known) this.#queue.refresh(entry)
    await awaitResponse(entry.joined, signal)
    const { holder } = entry
    const held = { kind: 'held', queued: false, ...(holder && { holder }) } as const
    if (entry.isRevoked) return held
    if (entry.isReleased || this.#queue.get(claim) !== entry) throw entryLostError()
    if (entry.isFirst) {
      // A waiter may have learned its position from a partitioned server, and a repeated acquire may follow a loss.
      const leftMs = session.lifetime.certainUntil - this.#clock.now()
      const isCertain =
        !entry.isHeld && leftMs >= Math.min(claim.ttlMs, session.lifetime.timeoutMs * MIN_GRANT_FRACTION)
      if (!isCertain && !(await awaitResponse(this.#queue.confirm(entry), signal))) {
        if (entry.isRevoked) return held
        throw entryLostError()
      }
      if (recordPaths) this.#records.expect(entry, recordPaths)
      return { kind: 'granted', fence: entry.fence, ttlMs: this.#extend(entry, claim.ttlMs, enteredAt) }
    }
    if (claim.queue) return { ...held, queued: true, retryAfterMs: Math.ceil(entry.queueEntryTtlMs / 3) }
    // Another client joined between the check and the create, and this caller does not want to wait.
    await awaitResponse(this.#queue.release(entry), signal)
    return held
  }

  /** Extends a lease by `ttlMs`, capped at the session's guaranteed lifetime. Returns the granted TTL. */
  #extend(entry: QueueEntry, ttlMs: number, enteredAt: number): number {
    const certainMs = entry.session.lifetime.certainUntil - enteredAt
    const grantedMs = Math.max(1, Math.floor(Math.min(ttlMs, certainMs)))
    this.#queue.hold(entry, enteredAt + grantedMs)
    return grantedMs
  }

  /** Returns the holder's label, which may be empty, or `null` if the key is free. */
  async #readHolder(key: Key): Promise<string | null> {
    const parentPath = this.#tree.parentPath(key)
    for (let attempts = 1; ; attempts++) {
      const [first] = await this.#tree.readQueue(parentPath, true)
      if (first === undefined) return null
      const node = await this.#tree.node(`${parentPath}/${first}`)
      if (node) return decodeData(node.data).label
      await pauseAfterConflict(this.#clock, attempts)
    }
  }

  /** Watches for a waiter without a queue entry. Any change to the queue may have freed the key. */
  async #watchKey(key: Key, watch: { readonly isOpen: boolean }, hint: () => void): Promise<void> {
    const parentPath = this.#tree.parentPath(key)
    const changed = () => {
      if (!watch.isOpen) return
      hint()
      this.#watchKey(key, watch, hint).catch(() => {})
    }
    await this.#client.watch(getChildren(parentPath, true), 'children', parentPath, changed).catch(hint)
  }

  /** Runs `work` unless the lease is known to be lost. `work` returns `null` if the server reports the loss. */
  #asHolder<const T>(
    held: HeldRef,
    call: CallOptions,
    work: (entry: QueueEntry, signal: Cancellation) => Promise<T | null>,
  ): Promise<T | Extract<RenewOutcome, { kind: 'lost' }>> {
    const outlasted = { kind: 'lost', reason: 'session' } as const
    // The holder must learn of this even if the connection has failed again.
    if (this.#queue.get(held)?.outlastsSession) return Promise.resolve(outlasted)
    return this.#withSession(call, async (_session, signal) => {
      const entry = this.#queue.get(held)
      if (entry?.outlastsSession) return outlasted
      if (!entry?.isHeld || entry.isReleased) return { kind: 'lost', reason: this.#queue.lossReason(held) }
      if (entry.fence !== held.fence) return { kind: 'lost', reason: 'taken' }
      if (this.#clock.now() >= entry.expiresAt) return { kind: 'lost', reason: 'expired' }
      const outcome = await work(entry, signal)
      if (outcome) return outcome
      if (entry.isReleased && this.#clock.now() >= entry.expiresAt) return { kind: 'lost', reason: 'expired' }
      return { kind: 'lost', reason: entry.isRevoked ? 'revoked' : this.#queue.lossReason(held) }
    })
  }

  /** Runs `work` with a connected session, and retries once if the connection is lost. `work` must be idempotent. */
  async #withSession<T>(
    call: CallOptions,
    work: (session: ZooKeeperSession, signal: Cancellation) => Promise<T>,
  ): Promise<T> {
    const signal = this.#beginCall(call)
    let broken: DisconnectedError | null = null
    for (;;) {
      try {
        const session = this.#client.connectedSession ?? (await this.#client.ensureConnected(signal))
        return await work(session, signal)
      } catch (error) {
        const isBroken = error instanceof DisconnectedError && error.wasSent
        if (!isBroken || broken || this.#isClosed || signal.aborted) throw toStoreError(broken ?? error)
        broken = error
      }
    }
  }

  #beginCall(call: CallOptions): Cancellation {
    const signal = cancellationOf(call)
    if (this.#isClosed) throw closedError(this.name)
    if (signal.aborted) throw cancelledError(signal)
    return signal
  }
}

/** The key may be free, so this is not `held`. The effect makes the core repeat the request, which then joins anew. */
const entryLostError = (): StoreError =>
  new StoreError('zookeeper: the queue entry expired or was deleted before the lease was granted; try again', 'unknown')

function assertTtlFitsSession(ttlMs: number, { timeoutMs }: ZooKeeperSession, { sessionTimeoutMs }: Settings): void {
  if (ttlMs <= timeoutMs) return
  throw markPermanent(
    new StoreUnsafeError(
      `zookeeper: ${optionName('ttlMs')} ${optionMs(ttlMs)} exceeds the session timeout of ${formatMs(timeoutMs)} ` +
        `that the servers allow (requested: ${formatMs(sessionTimeoutMs)}); ` +
        'use a shorter TTL, or raise maxSessionTimeout on the servers',
    ),
  )
}
