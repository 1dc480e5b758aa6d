import { StoreError } from '../../errors.js'
import { ENGINE } from '../../runtime/engine.js'
import type { Clock } from '../../runtime/environment.js'
import type {
  AcquireOutcome,
  CallOptions,
  Cancellation,
  Claim,
  ClaimRef,
  HeldRef,
  Holding,
  InspectOptions,
  Key,
  KeyRecord,
  Probe,
  ProbeOptions,
  ReadOptions,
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
import {
  awaitResponse,
  cancellationOf,
  cancelledError,
  NEVER_CANCELLED,
  unlessAborted,
} from '../../util/cancellation.js'
import type { GraceFinding } from '../../util/trial.js'
import { StoreWarnings } from '../../util/warnings.js'
import { promotionFor } from '../shared/data-loss.js'
import { graceFinding } from '../shared/grace-advice.js'
import { MAX_TTL_ADVICE } from '../shared/options.js'
import { OtherClients } from '../shared/other-clients.js'
import { ABSENT, RELEASED } from '../shared/outcomes.js'
import { keysToRead, type OutcomeWithRecords, ReadAhead } from '../shared/read-ahead.js'
import { recordFindings, scanTable } from '../shared/record-table.js'
import { ServerLimits } from '../shared/server-limits.js'
import { AbandonedLocks } from './abandoned-locks.js'
import { Acquirer } from './acquire.js'
import type { Admin, Backend, WaitQueue } from './backend.js'
import { type HeldLock, HeldLocks } from './held-locks.js'
import { LockManager } from './lock-manager.js'
import type { LockOf } from './operations.js'
import { SessionRecords } from './records.js'
import type { Session } from './session.js'
import { type FirstLease, SessionManager } from './session-manager.js'

const NO_CARRIER =
  "This runtime cannot pass the store's connection to the watchdog, so if holdfast is killed, the key is free before " +
  'the command is dead. Use Node.js, or Deno with --allow-all and TCP, or follow docs/stores/changing-stores.md to ' +
  'switch every process to the lease table.'

type Lost = Extract<RenewOutcome, { kind: 'lost' }>

/** The database-specific parts of a `SessionStore`. */
export interface SessionStoreParts {
  readonly backend: Backend
  readonly traits: StoreTraits
  /** The server's name in messages until a connection reports its address. */
  readonly location: string | undefined
  readonly clock: Clock
  readonly lockOf: LockOf
  /** `getSession` returns the preferred session if it is usable, and otherwise the shared one. */
  createQueue(
    getSession: (preferred: Session | null) => Promise<Session>,
    sessions: SessionManager,
    heldLocks: HeldLocks,
  ): WaitQueue
  createAdmin(heldLocks: HeldLocks, release: (held: HeldLock) => Promise<boolean>): Admin
}

/** Implements leases as session-level database locks. When a connection ends, all its leases are lost. */
export class SessionStore implements Store {
  readonly name: string
  readonly ttlAdvice = MAX_TTL_ADVICE
  readonly traits: StoreTraits
  readonly tuning: StoreTuning
  readonly list?: NonNullable<Store['list']>
  readonly onWarning: StoreWarnings['subscribe']
  readonly #warn: StoreWarnings['warn']
  readonly #location: string
  readonly #clock: Clock
  readonly #lockOf: LockOf
  readonly #backend: Backend
  readonly #sessions: SessionManager
  readonly #heldLocks: HeldLocks
  readonly #abandoned: AbandonedLocks
  readonly #locks: LockManager
  readonly #acquirer: Acquirer
  readonly #queue: WaitQueue
  readonly #admin: Admin
  readonly #limits: ServerLimits
  readonly #records: SessionRecords
  readonly #others: OtherClients
  readonly #readAhead = new ReadAhead()

  constructor({ backend, traits, location, clock, lockOf, createQueue, createAdmin }: SessionStoreParts) {
    const { warn, subscribe } = new StoreWarnings()
    this.onWarning = subscribe
    backend.tables?.warnings.subscribe(({ code, message }) => warn(code, message, message))
    this.#warn = warn
    this.#records = new SessionRecords(backend, clock, warn)
    this.#limits = new ServerLimits(clock, backend, warn)
    this.#others = new OtherClients(clock, warn, async (usage) => {
      const session = this.#sessions.usable
      if (!session || session.server.refusal) return []
      const found = await backend.findMismatches(session, usage)
      return found.map((text) => ({ message: `${session.location}: ${text}` }))
    })
    this.name = backend.name
    this.traits = traits
    this.tuning = backend.tuning
    this.#location = location ?? backend.name
    this.#clock = clock
    this.#lockOf = lockOf
    this.#backend = backend
    this.#sessions = new SessionManager(backend, clock, {
      ended: (session) => {
        this.#abandoned.add(session, this.#heldLocks.unanswered(session), !this.#heldLocks.hasLiveLease(session))
        this.#heldLocks.loseAll(session)
        this.#queue.leaveAll(session)
      },
      notified: (text, session) => {
        if (!this.#queue.handleNotification?.(text)) this.#admin.handleNotification?.(text, session)
      },
    })
    this.#heldLocks = new HeldLocks(clock, (held) => void this.#locks.expire(held))
    this.#abandoned = new AbandonedLocks(clock, backend, (signal) => this.#use(signal))
    const getSession = async (preferred: Session | null) =>
      preferred?.isUsable ? preferred : this.#use(NEVER_CANCELLED)
    this.#queue = createQueue(getSession, this.#sessions, this.#heldLocks)
    this.#locks = new LockManager(clock, this.#heldLocks, this.#queue)
    this.#acquirer = new Acquirer({
      clock,
      backend,
      lockOf,
      getSession: (signal, claim) => this.#use(signal, claim),
      heldLocks: this.#heldLocks,
      abandoned: this.#abandoned,
      locks: this.#locks,
      queue: this.#queue,
    })
    const admin = createAdmin(this.#heldLocks, (held) => this.#locks.release(held))
    this.#admin = admin
    if (admin.list) {
      this.list = async function* (this: SessionStore, namespace, prefix, call) {
        const holdings = await this.#read(cancellationOf(call), async (session) =>
          admin.list?.(session, namespace, prefix, () => call.reportProgress?.()),
        )
        this.#others.onUse({ namespace, name: prefix })
        yield* holdings ?? []
      }
    }
  }

  get location(): string {
    return this.#sessions.location ?? this.#location
  }

  acquire(claim: Claim, call: CallOptions): Promise<AcquireOutcome> {
    return this.#readAhead.keep(claim, this.#acquire(claim, call))
  }

  async #acquire(claim: Claim, call: CallOptions): Promise<OutcomeWithRecords> {
    const outcome = await this.#limits.observe(this.#acquirer.acquire(claim, cancellationOf(call), call.timeoutMs))
    if (outcome.kind !== 'not-ready') this.#sessions.pass()
    this.#others.onUse(claim.key)
    const held = claim.readAhead?.length && this.#heldLocks.of(claim, this.#lockOf(claim.key))
    if (!held || outcome.kind !== 'granted') return outcome
    // The reads share one statement. Those of the holder would take one for its own record, and one for the others.
    const read = async (recordKey: Key) => {
      const values = await this.#records.read(held, { ...claim, fence: outcome.fence, recordKey }, cancellationOf(call))
      return this.#heldLocks.isCurrent(held) ? values : null
    }
    return { ...outcome, records: keysToRead(claim).map(read) }
  }

  /** Returns the lock of a lease that is valid as far as this process knows. */
  #findHeld(ref: HeldRef, signal: Cancellation): HeldLock | Lost {
    if (signal.aborted) throw cancelledError(signal)
    this.#sessions.assertOpen()
    const lock = this.#lockOf(ref.key)
    const held = this.#heldLocks.of(ref, lock)
    if (!held || held.releasing) return { kind: 'lost', reason: this.#heldLocks.reasonFor(ref, lock) }
    if (this.#clock.now() >= held.until) return { kind: 'lost', reason: 'expired' }
    if (held.isRevoked) return { kind: 'lost', reason: 'revoked' }
    if (held.fence !== ref.fence) return { kind: 'lost', reason: 'taken' }
    return held
  }

  async renew(ref: HeldRef, call: CallOptions): Promise<RenewOutcome> {
    const signal = cancellationOf(call)
    const held = this.#findHeld(ref, signal)
    if ('reason' in held) return held
    const { lock } = held
    const { fence } = ref
    const raised = ref.fenceFloor > fence ? this.#locks.raiseFence(held, ref.fenceFloor, signal) : null
    const [isHeld] = await Promise.all([this.#locks.confirm(held, ref.ttlMs, signal), raised])
    if (held.releasing && this.#clock.now() >= held.until) return { kind: 'lost', reason: 'expired' }
    if (!isHeld) return { kind: 'lost', reason: this.#heldLocks.reasonFor(ref, lock) }
    this.#others.onUse(ref.key)
    return { kind: 'renewed', fence, ttlMs: ref.ttlMs }
  }

  readRecord(held: HeldRef, call: ReadOptions): Promise<ReadRecordOutcome> {
    return this.#readAhead.read(held, call, () => this.#readRecord(held, call))
  }

  async #readRecord(ref: HeldRef, call: CallOptions): Promise<ReadRecordOutcome> {
    const signal = cancellationOf(call)
    const held = this.#findHeld(ref, signal)
    if ('reason' in held) return held
    const values = await awaitResponse(this.#records.read(held, ref, signal), signal)
    return values && this.#heldLocks.isCurrent(held) ? { kind: 'read', values } : this.#explainLoss(held, signal)
  }

  async writeRecord(ref: HeldRef, record: KeyRecord, call: CallOptions): Promise<WriteRecordOutcome> {
    this.#readAhead.forget(ref.owner)
    const signal = cancellationOf(call)
    const held = this.#findHeld(ref, signal)
    if ('reason' in held) return held
    try {
      const isStored = await awaitResponse(this.#records.write(held, { ...ref, ...record }, signal), signal)
      return isStored && this.#heldLocks.isCurrent(held) ? { kind: 'written' } : await this.#explainLoss(held, signal)
    } catch (cause) {
      // The statement that failed may have followed the write.
      throw cause instanceof StoreError ? new StoreError(cause.message, 'unknown', { cause }) : cause
    }
  }

  peekRecord(key: Key, call: ReadOptions): Promise<readonly string[]> {
    return this.#readAhead.peek(key, call, () => this.#peekRecord(key, call))
  }

  async #peekRecord(key: Key, call: CallOptions): Promise<readonly string[]> {
    const signal = cancellationOf(call)
    return this.#read(signal, (session) => awaitResponse(this.#records.peek(session, key, signal), signal))
  }

  listRecords(filter: RecordFilter, call: CallOptions): AsyncIterable<string> {
    const signal = cancellationOf(call)
    return scanTable(this.#clock, call, (range) =>
      this.#read(signal, (session) =>
        awaitResponse(this.#records.page(session, { ...filter, ...range }, signal), signal),
      ),
    )
  }

  /** The check reports the loss to the holder, and ends the session if the server has become read-only. */
  async #explainLoss(held: HeldLock, signal: Cancellation): Promise<Lost> {
    if (this.#heldLocks.isCurrent(held) && (await this.#locks.confirm(held, 0, signal)))
      return { kind: 'lost', reason: 'missing' }
    return { kind: 'lost', reason: this.#heldLocks.reasonFor(held, held.lock) }
  }

  async release(ref: ClaimRef, call: CallOptions): Promise<ReleaseOutcome> {
    this.#readAhead.forget(ref.owner)
    const signal = cancellationOf(call)
    if (signal.aborted) throw cancelledError(signal)
    this.#sessions.assertOpen()
    this.#acquirer.cancel(ref)
    const entry = this.#queue.findEntry(ref)
    if (entry) this.#queue.leave(entry)
    const lock = this.#lockOf(ref.key)
    const held = this.#heldLocks.of(ref, lock)
    if (held && (await awaitResponse(this.#locks.release(held), signal))) return RELEASED
    if (this.#abandoned.has(lock)) await this.#abandoned.free(lock, signal)
    return ABSENT
  }

  async inspect(key: Key, call: InspectOptions): Promise<Holding | null> {
    const holding = await this.#read(cancellationOf(call), (session) => this.#admin.inspect(session, key, call.brief))
    this.#others.onUse(key)
    return holding
  }

  async revoke(key: Key, { force }: { readonly force: boolean }, call: CallOptions): Promise<RevokeOutcome> {
    return this.#admin.revoke(await this.#use(cancellationOf(call)), key, force)
  }

  async revokeGrant(key: Key, fence: bigint, call: CallOptions): Promise<RevokeOutcome> {
    return this.#admin.revokeGrant(await this.#use(cancellationOf(call)), key, fence)
  }

  async watch(ref: ClaimRef | HeldRef, onHint: () => void, call: CallOptions): Promise<Watch> {
    const signal = cancellationOf(call)
    if (signal.aborted) throw cancelledError(signal)
    this.#sessions.assertOpen()
    const lock = this.#lockOf(ref.key)
    if ('fence' in ref) {
      const held = this.#heldLocks.of(ref, lock)
      // The lease may have been lost before the watch began.
      if (!held) onHint()
      held?.listeners.add(onHint)
      return { close: () => void held?.listeners.delete(onHint) }
    }
    const entry = this.#queue.findEntry(ref)
    if (!entry) return { close: this.#queue.listen({ lock, hint: onHint }) }
    return { sinceAsked: true, close: this.#acquirer.listen(entry, onHint) }
  }

  carrier(ref: ClaimRef): number | null {
    const descriptor = this.#heldLocks.of(ref, this.#lockOf(ref.key))?.session.descriptor
    if (descriptor === null && ENGINE !== 'node') this.#warn('HOLDFAST_NO_CARRIER', NO_CARRIER, NO_CARRIER)
    return descriptor ?? null
  }

  async probe(call: ProbeOptions): Promise<Probe> {
    // Bypasses the check in #use, because a probe must also describe an unsafe server.
    const signal = cancellationOf(call)
    const connect = () => this.#sessions.use(signal)
    return this.#read(signal, (session) => this.#describe(session, call), connect)
  }

  async #describe(session: Session, call: ProbeOptions): Promise<Probe> {
    const { id, incarnation, version, isDurable, readyAt, why, warnings = [] } = session.server
    // The findings date from when the session connected, and a grace period has gone on since.
    const leftMs = readyAt - this.#clock.now()
    const current = session.server.findings.flatMap((each: GraceFinding) =>
      !each.restartGrace ? each : leftMs > 0 ? graceFinding(session.location, leftMs, why) : [],
    )
    const findings = [...current, ...(await this.#others.findings(call))]
    if (!call.brief && !session.server.refusal)
      findings.push(
        ...((await this.#backend.checkFailover?.(session)) ?? []),
        ...(await recordFindings(this.#backend.records(session), session.location)),
      )
    for (const { message } of warnings) findings.push({ level: 'warning', message })
    // A quorum compares its members' clocks, so the time read when connecting is too old.
    const serverTimeMs = Number(await session.run(this.#backend.time))
    const fencing = isDurable || this.traits.fencing === 'none' ? this.traits.fencing : 'volatile'
    const dataLoss = await promotionFor(call, async () => this.#backend.findPromotion?.(session))
    return { id, incarnation, serverTimeMs, version, dataLoss, findings, traits: { ...this.traits, fencing } }
  }

  async close(): Promise<void> {
    await Promise.all([this.#records.finish(), this.#others.finish()])
    this.#queue.close()
    this.#sessions.close()
  }

  /**
   * Repeats a read once if its session ends. The idle timeout of a session that has had no lease is only about two
   * seconds, so the server closes it during any longer pause of this process.
   */
  async #read<T>(
    signal: Cancellation,
    read: (session: Session) => Promise<T>,
    connect = () => this.#use(signal),
  ): Promise<T> {
    const session = await connect()
    try {
      return await read(session)
    } catch (error) {
      if (!session.hasEnded || signal.aborted) throw error
      return read(await connect())
    }
  }

  /**
   * Returns the shared session.
   * @throws StoreUnsafeError if the server is unsafe. The next call reconnects and checks it again.
   */
  async #use(signal: Cancellation, lease?: FirstLease): Promise<Session> {
    if (signal.aborted) throw cancelledError(signal)
    const session = this.#sessions.usable ?? (await this.#sessions.use(signal, lease))
    const recheck = lease && this.#sessions.recheckTables(session, lease)
    if (recheck) {
      await unlessAborted(recheck, signal).catch((error: unknown) => {
        // The server closes a connection that has had no lease during any longer pause of this process.
        if (!session.hasEnded || signal.aborted) throw error
      })
      if (session.hasEnded && !session.server.refusal) return this.#use(signal, lease)
    }
    const { refusal, warnings = [] } = session.server
    for (const { code, message } of warnings) this.#warn(code, message, message)
    if (!refusal) return session
    session.end(refusal)
    throw refusal
  }
}
