import { type Clock, type Environment, systemEnvironment } from '../runtime/environment.js'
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
  ReadRecordOutcome,
  RecordFilter,
  ReleaseOutcome,
  RenewOutcome,
  RevokeOutcome,
  Store,
  StoreTraits,
  StoreTuning,
  WriteRecordOutcome,
} from '../store.js'
import type { AllowUndefined } from '../util/allow-undefined.js'
import { cancellationOf, cancelledError } from '../util/cancellation.js'
import { Steps } from '../util/steps.js'
import * as check from '../util/validate.js'
import { keyId } from './shared/key-id.js'
import { closedError } from './shared/outcomes.js'
import { keysToRead, type OutcomeWithRecords, ReadAhead } from './shared/read-ahead.js'
import { listedValues, matchesName } from './shared/record-listing.js'

/** The options of `memoryStore()`. */
export interface MemoryOptions {
  /** Provides the clock that expires leases. Default: the system environment. */
  readonly environment?: Environment
  /**
   * The `fencing` trait to declare. Default `'volatile'`: the counter starts at the wall clock time in microseconds, so
   * tokens increase across restarts unless that clock is set back. Use `'durable'` only in a simulation in which the
   * server object survives restarts.
   */
  readonly fencing?: StoreTraits['fencing']
  /**
   * The `detachable` trait to declare. Set it to use `detach()` and `adopt()` in tests, where clients of one server
   * stand for processes. Default `false`.
   */
  readonly detachable?: boolean
}

/** An in-memory lease table that several stores in one process can share. */
export interface MemoryServer {
  /** Creates an independent client. Closing it neither affects other clients nor releases its leases. */
  connect(): Store
  /** Returns the server's record for a key, including the owner token, for assertions in tests. */
  truth(key: Key): { readonly owner: string | null; readonly fence: bigint } | null
  /** Returns the number of records and watched keys, including expired records that have not been removed yet. */
  size(): number
}

/**
 * Creates a store for tests, which keeps leases in the memory of this process. It does not exclude other processes, so
 * every replica would get every lock and run every job. In an application, use `connect()` from `holdfast/connect`.
 *
 * Each call creates a separate, empty store, which lasts until the process exits. To simulate several processes, use
 * {@link memoryServer}. To make the store slow or unreliable, wrap it with `holdfast/faults`.
 *
 * It supports listing, revocation, jobs, `lockDelayMs`, `minHoldMs` and `fenceFloor`. Its fencing tokens start at the
 * current time in microseconds, so a test should compare them, and not expect particular values.
 *
 * Calls that wait for one key get it in no guaranteed order.
 *
 * This store is also the reference implementation of `Store`.
 * @example
 * ```ts
 * import { createLeases } from 'holdfast'
 * import { memoryStore } from 'holdfast/memory'
 *
 * await using leases = createLeases(memoryStore())
 * await leases.run('report', () => console.log('running'))
 * ```
 */
export function memoryStore(options: AllowUndefined<MemoryOptions> = {}): Store {
  return memoryServer(options).connect()
}

/**
 * Creates an in-memory server, for tests in which several clients compete for the same keys.
 * @example
 * ```ts
 * import { createLeases } from 'holdfast'
 * import { memoryServer } from 'holdfast/memory'
 *
 * const server = memoryServer()
 * await createLeases(server.connect()).acquire('report')
 * console.log(await createLeases(server.connect()).tryAcquire('report')) // null
 * ```
 */
export function memoryServer(options: AllowUndefined<MemoryOptions> = {}): MemoryServer {
  check.notBuiltIn('memoryServer', options)
  const { environment = systemEnvironment(), fencing = memoryTraits.fencing, detachable = false } = options
  check.boolean('detachable', detachable)
  const table = new LeaseTable(environment.clock)
  const traits: StoreTraits = { ...memoryTraits, fencing, detachable }
  const id = environment.random.id()
  const probe = (): Probe => {
    return { id: `memory ${id}`, incarnation: id, serverTimeMs: environment.clock.wall(), traits, findings: [] }
  }
  return {
    connect: () => createClient(table, traits, probe),
    truth: (key) => table.row(key) ?? null,
    size: () => table.size,
  }
}

const memoryTraits: StoreTraits = {
  fencing: 'volatile',
  fenceFloor: true,
  // The store and its clients read the same clock.
  expiry: 'host-clock',
  revoke: 'refuses-renewal',
  order: 'none',
  wakeup: 'notify',
  scope: 'process',
  lockDelay: true,
  // The store, and therefore every lease, ends with the process.
  detachable: false,
  listsNames: true,
  ttlMinMs: 1,
  ttlMaxMs: 2 ** 31 - 1,
  ttlGranularityMs: 1,
}

/** A release wakes every waiter, so only a few should compete at a time. */
const tuning: StoreTuning = { maxWaitersPerKey: 4, replaysHints: true }

interface Row {
  readonly key: Key
  /** `null` marks a tombstone: the lease was released with `keepMs`, and no owner token matches it. */
  owner: string | null
  label: string | undefined
  readonly fence: bigint
  readonly grantedAt: number
  expiresAt: number
  revoked: boolean
}

/** The smallest table size that triggers a sweep for expired rows, so that abandoned leases do not accumulate. */
const SWEEP_THRESHOLD = 1_024

class LeaseTable {
  readonly #clock: Clock
  readonly #rows = new Map<string, Row>()
  readonly #records = new Map<string, { readonly key: Key; readonly value: string; readonly expiresAt: number }>()
  readonly #listeners = new Map<string, Set<() => void>>()
  /** The highest fencing token or floor so far. All keys share it, so a released key needs no row. */
  #counter: bigint
  #sweepAt = SWEEP_THRESHOLD

  constructor(clock: Clock) {
    this.#clock = clock
    this.#counter = BigInt(Math.max(0, Math.floor(clock.wall() * 1000)))
  }

  acquire(claim: Claim): AcquireOutcome {
    const now = this.#clock.now()
    const row = this.row(claim.key)
    const expiresAt = now + Math.max(claim.ttlMs + claim.lockDelayMs, claim.minHoldMs)
    if (!row) {
      this.#sweep()
      this.#counter = max(this.#counter + 1n, claim.fenceFloor)
      const { key, owner, label } = claim
      const fence = this.#counter
      this.#rows.set(keyId(key), { key, owner, label, fence, grantedAt: now, expiresAt, revoked: false })
      return { kind: 'granted', fence, ttlMs: claim.ttlMs }
    }
    // This is a retry after a lost response. Keep the fencing token, which a renewal in flight must still match.
    if (row.owner === claim.owner && !row.revoked) {
      row.expiresAt = Math.max(row.expiresAt, expiresAt)
      return { kind: 'granted', fence: row.fence, ttlMs: claim.ttlMs }
    }
    const retryAfterMs = row.expiresAt - now
    return { kind: 'held', queued: false, retryAfterMs, ...(row.label !== undefined && { holder: row.label }) }
  }

  renew(held: HeldRef): RenewOutcome {
    const row = this.row(held.key)
    // The lease was deleted, has expired, or was released and left a tombstone.
    if (!row || row.owner === null) return { kind: 'lost', reason: 'missing' }
    if (row.owner !== held.owner || row.fence !== held.fence) return { kind: 'lost', reason: 'taken' }
    if (row.revoked) return { kind: 'lost', reason: 'revoked' }
    row.expiresAt = Math.max(row.expiresAt, this.#clock.now() + held.ttlMs + held.lockDelayMs)
    this.#counter = max(this.#counter, held.fenceFloor)
    return { kind: 'renewed', fence: row.fence, ttlMs: held.ttlMs }
  }

  adopt(adoption: Adoption): RenewOutcome {
    const { key, owner, newOwner, label } = adoption
    const row = this.row(key)
    // The row already has the new owner if this is a retry after a lost response.
    const outcome = this.renew({ ...adoption, owner: row?.owner === newOwner ? newOwner : owner })
    if (row && outcome.kind === 'renewed') {
      if (row.owner !== newOwner) row.expiresAt = this.#clock.now() + adoption.ttlMs + adoption.lockDelayMs
      row.owner = newOwner
      row.label = label ?? row.label
    }
    return outcome
  }

  readRecord(held: HeldRef): ReadRecordOutcome {
    const outcome = this.#verify(held)
    return outcome.kind === 'lost' ? outcome : { kind: 'read', values: this.peekRecord(held.key) }
  }

  peekRecord(key: Key): string[] {
    const record = this.#records.get(keyId(key))
    return record && record.expiresAt > this.#clock.now() ? [record.value] : []
  }

  async listRecords(filter: RecordFilter, call: CallOptions): Promise<string[]> {
    const values: string[] = []
    await new Steps(call, this.#clock).forEach(this.#records.values(), ({ key, value, expiresAt }) => {
      const isMatch = key.namespace === filter.namespace && matchesName(key.name, filter)
      if (isMatch && expiresAt > this.#clock.now()) values.push(...listedValues(key.name, [value], filter))
    })
    return values
  }

  writeRecord(held: HeldRef, { value, retainMs }: KeyRecord): WriteRecordOutcome {
    const outcome = this.#verify(held)
    if (outcome.kind === 'lost') return outcome
    this.#records.set(keyId(held.key), { key: held.key, value, expiresAt: this.#clock.now() + retainMs })
    return { kind: 'written' }
  }

  /** Checks ownership. A renewal for no time changes nothing, because renewals never shorten a lease. */
  #verify(held: HeldRef): RenewOutcome {
    return this.renew({ ...held, ttlMs: 0, lockDelayMs: 0, fenceFloor: 0n })
  }

  /**
   * Keeps the key locked for `keepMs` only, regardless of `minHoldMs`, which covers a holder that never releases. The
   * core passes the rest of the minimum hold as `keepMs`, or 0 if the lease was never used.
   */
  release(ref: ClaimRef, keepMs: number): ReleaseOutcome {
    const row = this.row(ref.key)
    if (row?.owner !== ref.owner) return { kind: 'absent' }
    row.owner = null
    row.expiresAt = this.#clock.now() + keepMs
    if (keepMs <= 0) this.#rows.delete(keyId(ref.key))
    this.#notify(ref.key)
    return { kind: 'released' }
  }

  revoke(key: Key, force: boolean, fence?: bigint): RevokeOutcome {
    const row = this.row(key)
    if (!row || row.fence !== (fence ?? row.fence)) return { kind: 'absent' }
    if (force) this.#rows.delete(keyId(key))
    else row.revoked = true
    this.#notify(key)
    return { kind: force ? 'freed' : 'refusing' }
  }

  inspect(key: Key): Holding | null {
    const row = this.row(key)
    return row ? this.#toHolding(row) : null
  }

  async list(namespace: string, prefix: string, call: CallOptions): Promise<Holding[]> {
    const steps = new Steps(call, this.#clock)
    // A key that is released and acquired again during a pause is visited twice.
    const holdings = new Map<string, Holding>()
    await steps.forEach(this.#rows.values(), (row) => {
      const isMatch = row.key.namespace === namespace && row.key.name.startsWith(prefix)
      if (isMatch && row.expiresAt > this.#clock.now()) holdings.set(row.key.name, this.#toHolding(row))
    })
    return steps.sort([...holdings.values()], ({ key }) => key)
  }

  /**
   * Calls `onHint` when a lease on the key is released, revoked or found to have expired. Expiry is detected lazily.
   * A holder that has already lost its lease gets a hint immediately.
   */
  subscribe(ref: ClaimRef | HeldRef, onHint: () => void): () => void {
    const id = keyId(ref.key)
    const row = 'fence' in ref ? this.row(ref.key) : undefined
    const isLost = 'fence' in ref && (!row || row.revoked || row.owner !== ref.owner)
    const listeners = this.#listeners.get(id) ?? new Set()
    const listener = () => onHint() // Keeps two watches with the same callback independent.
    this.#listeners.set(id, listeners.add(listener))
    if (isLost) void Promise.resolve().then(() => listeners.has(listener) && listener())
    return () => {
      if (listeners.delete(listener) && listeners.size === 0) this.#listeners.delete(id)
    }
  }

  /** Returns the key's row, or deletes it if it has expired. */
  row(key: Key): Row | undefined {
    const row = this.#rows.get(keyId(key))
    if (!row || row.expiresAt > this.#clock.now()) return row
    this.#rows.delete(keyId(key))
    this.#notify(key)
    return undefined
  }

  get size(): number {
    return this.#rows.size + this.#records.size + this.#listeners.size
  }

  #sweep(): void {
    if (this.#rows.size + this.#records.size < this.#sweepAt) return
    for (const row of [...this.#rows.values()]) this.row(row.key)
    const now = this.#clock.now()
    for (const [id, record] of this.#records) if (record.expiresAt <= now) this.#records.delete(id)
    this.#sweepAt = Math.max(SWEEP_THRESHOLD, (this.#rows.size + this.#records.size) * 2)
  }

  #notify(key: Key): void {
    const listeners = this.#listeners.get(keyId(key))
    for (const listener of listeners ?? []) {
      // Deliver the hint asynchronously, and only if the watch is still open. Fake timers replace queueMicrotask.
      void Promise.resolve().then(() => listeners?.has(listener) && listener())
    }
  }

  #toHolding(row: Row): Holding {
    const now = this.#clock.now()
    return {
      namespace: row.key.namespace,
      key: row.key.name,
      fence: row.fence,
      state: row.owner === null ? 'kept' : row.revoked ? 'revoked' : 'held',
      ...(row.label !== undefined && { label: row.label }),
      heldForMs: now - row.grantedAt,
      remainingMs: row.expiresAt - now,
    }
  }
}

function createClient(table: LeaseTable, traits: StoreTraits, probe: () => Probe): Store {
  let open = true
  const subscriptions = new Set<() => void>()
  const execute = async <T>(call: CallOptions, operation: () => T): Promise<T> => {
    if (!open) throw closedError('memory')
    if (cancellationOf(call).aborted) throw cancelledError(cancellationOf(call))
    return operation()
  }
  const acquire = (claim: Claim): OutcomeWithRecords => {
    const outcome = table.acquire(claim)
    return claim.readAhead ? { ...outcome, records: keysToRead(claim).map((key) => table.peekRecord(key)) } : outcome
  }
  const readAhead = new ReadAhead()
  return {
    name: 'memory',
    traits,
    tuning,
    acquire: (claim, call) =>
      readAhead.keep(
        claim,
        execute(call, () => acquire(claim)),
      ),
    renew: (held, call) => execute(call, () => table.renew(held)),
    release(ref, call) {
      readAhead.forget(ref.owner)
      return execute(call, () => table.release(ref, call.keepMs ?? 0))
    },
    inspect: (key, call) => execute(call, () => table.inspect(key)),
    async *list(namespace, prefix, call) {
      yield* await execute(call, () => table.list(namespace, prefix, call))
    },
    revoke: (key, { force }, call) => execute(call, () => table.revoke(key, force)),
    revokeGrant: (key, fence, call) => execute(call, () => table.revoke(key, true, fence)),
    watch: (ref, onHint, call) =>
      execute(call, () => {
        const stop = table.subscribe(ref, onHint)
        subscriptions.add(stop)
        return { close: () => void (subscriptions.delete(stop) && stop()) }
      }),
    readRecord: (held, call) => readAhead.read(held, call, () => execute(call, () => table.readRecord(held))),
    writeRecord(held, record, call) {
      readAhead.forget(held.owner)
      return execute(call, () => table.writeRecord(held, record))
    },
    peekRecord: (key, call) => readAhead.peek(key, call, () => execute(call, () => table.peekRecord(key))),
    async *listRecords(filter, call) {
      yield* await execute(call, () => table.listRecords(filter, call))
    },
    adopt: (adoption, call) => execute(call, () => table.adopt(adoption)),
    probe: (call) => execute(call, probe),
    async close() {
      open = false
      for (const stop of subscriptions) stop()
      subscriptions.clear()
    },
  }
}

const max = (a: bigint, b: bigint): bigint => (a > b ? a : b)
