import { StoreError } from '../../errors.js'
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
  ReadRecordOutcome,
  ReleaseOptions,
  ReleaseOutcome,
  RenewOutcome,
  RevokeOutcome,
  Store,
  StoreTraits,
  Watch,
  WriteRecordOutcome,
} from '../../store.js'
import { cancellationOf, unlessAborted } from '../../util/cancellation.js'
import { ABSENT, RELEASED } from '../shared/outcomes.js'
import { type RequestOptions, ScriptBatcher, stallThresholdFor, TooFewReplicasError } from './batcher.js'
import { BACKGROUND_CALL, type Connection } from './connection.js'
import { type ConnectionProvider, RetryCounts } from './connection-manager.js'
import { createDatabaseCheck } from './database.js'
import type { RedisClient } from './drivers/driver.js'
import { replyToList, replyToText } from './errors.js'
import type { KeySpace } from './keys.js'
import type { Operation } from './lua/scripts.js'
import { createTraits, type Settings } from './options.js'
import {
  encodeAcquire,
  encodeAdopt,
  encodeRecord,
  encodeRelease,
  encodeRenew,
  encodeRevoke,
  type Reply,
  type UnusableReply,
  unusableReplyError,
} from './protocol.js'
import { describeRecordedRestart } from './server-info.js'
import type { Notifications } from './subscriber.js'
import { Waiters } from './waiters.js'

/** The stall threshold of requests that have no TTL to derive one from. */
export const DEFAULT_STALL_MS = 1_000
const DEFAULT_REQUEST = { stallMs: DEFAULT_STALL_MS } as const
const LIST_PAGE_SIZE = 64

type Client = Omit<RedisClient, 'connect'>
type Work<T> = (connection: Connection, signal: Cancellation) => Promise<T>

/** Stores leases on one master. A Cluster uses one instance for each bucket. */
export class RedisStore implements Store {
  readonly name = 'redis'
  readonly location: string
  readonly traits: StoreTraits
  readonly onWarning: NonNullable<Store['onWarning']>
  /** Called when the incarnation record shows a recent restart. Assigned by `ClusterStore`. */
  onGracePeriod: () => void = () => {}
  readonly #client: Client
  readonly #settings: Settings
  readonly #keys: KeySpace
  readonly #connections: ConnectionProvider
  readonly #batcher: ScriptBatcher
  readonly #subscriber: Notifications
  readonly #waiters: Waiters
  readonly #touched = new WeakSet<Connection>()
  readonly #checkDatabase: (() => void) | undefined

  constructor(
    client: Client,
    settings: Settings,
    keys: KeySpace,
    connections: ConnectionProvider,
    subscriber: Notifications,
  ) {
    this.location = client.location
    this.traits = createTraits(settings)
    this.onWarning = settings.warnings.subscribe
    this.#client = client
    this.#settings = settings
    this.#keys = keys
    this.#connections = connections
    this.#batcher = new ScriptBatcher(keys, settings)
    this.#subscriber = subscriber
    this.#checkDatabase = createDatabaseCheck(client, settings)
    this.#waiters = new Waiters(subscriber, keys, settings.environment, (lease, entry) =>
      this.#request(BACKGROUND_CALL, 'overdue', lease, entry, DEFAULT_REQUEST, (reply) => reply),
    )
  }

  acquire(claim: Claim, call: CallOptions): Promise<AcquireOutcome> {
    this.#checkDatabase?.()
    const outcome = this.#withConnection(call, (connection, signal) => this.#acquire(connection, claim, signal, 0))
    if (this.#settings.waitReplicas === 0) return outcome
    return outcome.catch((error) => {
      if (!(error instanceof TooFewReplicasError)) throw error
      // The effect 'released' stops the core from reusing this owner token, so a late release cannot end a new lease.
      this.release({ key: claim.key, owner: claim.owner }, BACKGROUND_CALL).catch(() => {})
      throw new StoreError(`${error.message}. The lease was released`, 'released', { cause: error })
    })
  }

  renew(held: HeldRef, call: CallOptions): Promise<RenewOutcome> {
    const lease = this.#keys.lease(held.key)
    const { ttlMs, fence } = held
    const options = { stallMs: stallThresholdFor(ttlMs), when: 'soon' } as const
    return this.#request(call, 'renew', lease, encodeRenew(held), options, (reply) => {
      if (reply.kind === 'unusable') throw this.#unusableError(reply, lease)
      return reply.kind === 'renewed' ? { kind: 'renewed', fence, ttlMs } : reply
    })
  }

  release({ key, owner }: ClaimRef, call: ReleaseOptions): Promise<ReleaseOutcome> {
    this.#waiters.leave(owner)
    const arg = encodeRelease(owner, call.keepMs ?? 0, this.#waiters.channel)
    const lease = this.#keys.lease(key)
    this.#batcher.releaseOnStalledConnections(lease, arg, (reply) => this.#waiters.onReleaseReply(lease, reply))
    return this.#request(call, 'release', lease, arg, DEFAULT_REQUEST, (reply) => {
      if (reply.kind === 'unusable') throw this.#unusableError(reply, lease)
      this.#waiters.onReleaseReply(lease, reply)
      return reply.kind === 'absent' ? ABSENT : RELEASED
    })
  }

  adopt(adoption: Adoption, call: CallOptions): Promise<RenewOutcome> {
    const { key, fence, ttlMs } = adoption
    const lease = this.#keys.lease(key)
    return this.#withConnection(call, async (connection, signal) => {
      // A restart may have undone an earlier adoption, whose holder still considers the lease valid.
      const { unsafeError, readyAt, why } = connection.server
      if (unsafeError) throw connection.retireIfOutdated() ?? unsafeError
      if (this.#settings.environment.clock.now() < readyAt) throw new StoreError(`${this.location}: ${why}`, 'none')
      const options = { signal, stallMs: stallThresholdFor(ttlMs) }
      const reply = await this.#batcher.request(connection, 'adopt', lease, encodeAdopt(adoption), options)
      if (reply.kind === 'unusable') throw this.#unusableError(reply, lease)
      if (reply.kind === 'grace-period')
        throw new StoreError(`${this.location}: ${describeRecordedRestart(this.#settings)}`, 'none')
      return reply.kind === 'renewed' ? { kind: 'renewed', fence, ttlMs } : reply
    })
  }

  readRecord(held: HeldRef, call: CallOptions): Promise<ReadRecordOutcome> {
    const lease = this.#keys.lease(held.key)
    return this.#request(call, 'readRecord', lease, encodeRecord(held), DEFAULT_REQUEST, (reply) => {
      if (reply.kind === 'unusable') throw this.#unusableError(reply, lease)
      return reply
    })
  }

  writeRecord(held: HeldRef, record: KeyRecord, call: CallOptions): Promise<WriteRecordOutcome> {
    const lease = this.#keys.lease(held.key)
    return this.#request(call, 'writeRecord', lease, encodeRecord(held, record), DEFAULT_REQUEST, (reply) => {
      if (reply.kind === 'unusable') throw this.#unusableError(reply, lease)
      return reply
    })
  }

  revoke(key: Key, { force }: { readonly force: boolean }, call: CallOptions): Promise<RevokeOutcome> {
    const lease = this.#keys.lease(key)
    return this.#request(call, 'revoke', lease, encodeRevoke(force, this.#keys.revoked), DEFAULT_REQUEST, (reply) => {
      if (reply.kind === 'unusable') throw this.#unusableError(reply, lease)
      return reply
    })
  }

  async inspect(key: Key, call: CallOptions): Promise<Holding | null> {
    const reply = await this.readLease(key, call)
    if (reply.kind === 'unusable') throw this.#unusableError(reply, this.#keys.lease(key))
    return toHolding(key, reply)
  }

  /** Reads a lease key. Unlike `inspect`, it does not throw if the key contains other data. */
  readLease(key: Key, call: CallOptions): Promise<Reply<'inspect'>> {
    return this.#request(call, 'inspect', this.#keys.lease(key), '', DEFAULT_REQUEST, (reply) => reply)
  }

  /** Starts the grace period of the incarnation record, if one is needed, without waiting for an acquire request. */
  touch(): void {
    const lease = this.#keys.lease({ namespace: '', name: '' })
    this.#request(BACKGROUND_CALL, 'touch', lease, '', DEFAULT_REQUEST, () => {}).catch(() => {})
  }

  async *list(namespace: string, prefix: string, call: CallOptions): AsyncGenerator<Holding> {
    const send = (command: readonly string[]) =>
      this.#withConnection(call, (connection, signal) =>
        unlessAborted(connection.request(command, DEFAULT_STALL_MS), signal),
      )
    const found = await scanKeys(this.#keys.pattern(namespace, prefix), send)
    const names = new Set(found.map((key) => this.#keys.decodeName(namespace, key)))
    yield* readHoldings(namespace, names, (key) => this.readLease(key, call))
  }

  watch(ref: ClaimRef | HeldRef, onHint: () => void, call: CallOptions): Promise<Watch> {
    return this.#subscriber.listen(this.#waiters.subscriptionFor(ref), onHint, call)
  }

  probe(call: CallOptions): Promise<Probe> {
    return this.#withConnection(call, async (connection, signal) => {
      const server = await unlessAborted(connection.inspect(), signal)
      return {
        id: server.runId === null ? this.location : `redis ${server.runId}`,
        ...(server.runId === null && { anonymous: true }),
        incarnation: server.runId ?? 'unknown',
        serverTimeMs: server.serverTimeMs,
        version: server.version,
        // With Sentinel, a promoted replica can have an outdated fence counter even if every server is durable.
        traits: { ...this.traits, fencing: server.durable && !this.#client.findings ? 'durable' : 'volatile' },
        findings: [...server.findings, ...(this.#client.findings?.() ?? [])],
      }
    })
  }

  async close(): Promise<void> {
    this.#waiters.close()
    this.#subscriber.close()
    this.#connections.close()
  }

  #withConnection<T>(call: CallOptions, work: Work<T>): Promise<T> {
    const signal = cancellationOf(call)
    return this.#attempt(signal, work).catch((error) => this.#retry(error, new RetryCounts(), signal, work))
  }

  /** Repeats a request that is known to have had no effect, after a server restart or a Cluster redirection. */
  async #retry<T>(error: unknown, retries: RetryCounts, signal: Cancellation, work: Work<T>): Promise<T> {
    const connection = await this.#connections.reroute(error, retries, signal)
    return work(connection, signal).catch((next) => this.#retry(next, retries, signal, work))
  }

  #attempt<T>(signal: Cancellation, work: Work<T>): Promise<T> {
    const connection = this.#connections.usable
    if (connection && !signal.aborted) return work(connection, signal)
    return this.#connections.use(signal).then((opened) => work(opened, signal))
  }

  #request<O extends Operation, T>(
    call: CallOptions,
    operation: O,
    lease: string,
    arg: string,
    { stallMs, when = 'now' }: Omit<RequestOptions, 'signal'>,
    toOutcome: (reply: Reply<O>) => T,
  ): Promise<T> {
    return this.#withConnection(call, (connection, signal) =>
      this.#batcher.request(connection, operation, lease, arg, { signal, stallMs, when }).then(toOutcome),
    )
  }

  async #reportNotReady(connection: Connection, now: number): Promise<AcquireOutcome> {
    const { unsafeError, readyAt, why } = connection.server
    if (unsafeError) throw connection.retireIfOutdated() ?? unsafeError
    // Let both grace periods run at the same time.
    if (!this.#touched.has(connection)) {
      this.#touched.add(connection)
      this.touch()
    }
    return { kind: 'not-ready', restartGrace: true, why, retryAfterMs: Math.ceil(readyAt - now) }
  }

  #acquire(connection: Connection, claim: Claim, signal: Cancellation, attempts: number): Promise<AcquireOutcome> {
    const { clock } = this.#settings.environment
    const now = clock.now()
    if (connection.server.unsafeError || now < connection.server.readyAt) return this.#reportNotReady(connection, now)
    const { ttlMs } = claim
    const lease = this.#keys.lease(claim.key)
    // A request delayed by more than its TTL would create a lease that the caller cannot use but that blocks others.
    const notAfterUs = Math.ceil(now * 1000 + connection.clockOffsetUs + ttlMs * 1000)
    const queue = this.#waiters.queueRequestFor(claim)
    const arg = encodeAcquire(claim, notAfterUs, queue)
    const options = { signal, stallMs: stallThresholdFor(ttlMs) }
    return this.#batcher.request(connection, 'acquire', lease, arg, options).then((reply) => {
      this.#waiters.onAcquireReply(claim.owner, queue.channel, reply)
      if (reply.kind === 'granted') return { kind: 'granted', fence: reply.fence, ttlMs }
      if (reply.kind === 'held') return reply.outcome
      if (reply.kind === 'grace-period') {
        this.onGracePeriod()
        return {
          kind: 'not-ready',
          restartGrace: true,
          why: describeRecordedRestart(this.#settings),
          retryAfterMs: reply.remainingMs,
        }
      }
      if (reply.kind === 'unusable') throw this.#unusableError(reply, lease)
      // After a fast round trip, "too late" means that the server's clock jumped: correct the offset and retry once.
      if (attempts > 0 || clock.now() - now > ttlMs / 2) {
        throw new StoreError(
          `${this.location}: the acquire request reached the server after its TTL had elapsed. ` +
            'Check network latency and server load, or use a longer TTL',
          'none',
        )
      }
      connection.clockOffsetUs = reply.serverTimeUs - now * 1000
      return this.#acquire(connection, claim, signal, attempts + 1)
    })
  }

  #unusableError(reply: UnusableReply, lease: string): StoreError {
    return unusableReplyError(reply, lease, this.#keys, this.location)
  }
}

const toHolding = ({ namespace, name }: Key, reply: Reply<'inspect'>): Holding | null =>
  reply.kind === 'found' ? { namespace, key: name, ...reply.lease } : null

/** Finds keys with SCAN, which does not block the server but takes time proportional to the size of the database. */
export async function scanKeys(
  pattern: string,
  send: (command: readonly string[]) => Promise<unknown>,
): Promise<readonly string[]> {
  const found: string[] = []
  for (let cursor = ''; cursor !== '0'; ) {
    const [next, keys] = replyToList(await send(['SCAN', cursor || '0', 'MATCH', pattern, 'COUNT', '1000']))
    cursor = replyToText(next)
    found.push(...replyToList(keys).map(replyToText))
  }
  return found
}

/** Yields leases sorted by name, skipping keys that have expired or contain other data. */
export async function* readHoldings(
  namespace: string,
  names: ReadonlySet<string>,
  read: (key: Key) => Promise<Reply<'inspect'>>,
): AsyncGenerator<Holding> {
  const keys = [...names].sort().map((name) => ({ namespace, name }))
  for (let i = 0; i < keys.length; i += LIST_PAGE_SIZE) {
    const page = keys.slice(i, i + LIST_PAGE_SIZE).map(async (key) => toHolding(key, await read(key)))
    for (const holding of await Promise.all(page)) if (holding) yield holding
  }
}
