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
import { awaitResponse, cancellationOf, cancelledError } from '../../util/cancellation.js'
import { errorMessage } from '../../util/error-message.js'
import { StoreWarnings } from '../../util/warnings.js'
import { ABSENT, closedError, RELEASED } from '../shared/outcomes.js'
import { Pruner } from '../shared/pruner.js'
import type { RecordWrite } from '../shared/record-table.js'
import { ServerLimits } from '../shared/server-limits.js'
import type { PoolBatcher } from './batcher.js'
import { LocalContention } from './contention.js'
import type { TableDialect } from './dialect.js'
import { Grants } from './grants.js'
import { type TableSettings, tableTraits } from './options.js'
import { Poller } from './poller.js'
import { recordReader, recordWriter } from './records.js'
import { renewalBatcher } from './renewals.js'
import { ServerChecks } from './server-checks.js'

/** A store that keeps each lease in a table row, and nothing in a session. */
export class TableStore implements Store {
  readonly name: string
  readonly location: string
  readonly traits: StoreTraits
  readonly onWarning: StoreWarnings['subscribe']
  readonly #dialect: TableDialect
  readonly #checks: ServerChecks
  readonly #grants: Grants
  readonly #renewals: PoolBatcher<HeldRef, RenewOutcome>
  readonly #recordReads: PoolBatcher<HeldRef, ReadRecordOutcome>
  readonly #recordWrites: PoolBatcher<RecordWrite, WriteRecordOutcome>
  readonly #recordPruner: Pruner
  readonly #poller: Poller
  readonly #contention: LocalContention
  readonly #pruner: Pruner
  readonly #limits: ServerLimits
  #isClosed = false

  constructor(dialect: TableDialect, settings: TableSettings) {
    const { clock } = settings.environment
    const { warn, subscribe } = new StoreWarnings()
    this.name = dialect.name
    this.location = dialect.location
    this.traits = tableTraits(settings.maxTtlMs)
    this.onWarning = subscribe
    this.#dialect = dialect
    this.#checks = new ServerChecks(dialect, settings, warn)
    this.#limits = new ServerLimits(clock, dialect, warn)
    this.#grants = new Grants(dialect, clock)
    this.#renewals = renewalBatcher(dialect, clock, warn)
    this.#recordReads = recordReader(dialect, clock)
    this.#recordWrites = recordWriter(dialect, clock)
    this.#recordPruner = new Pruner('records', clock, warn)
    this.#poller = new Poller(dialect, settings.environment)
    this.#contention = new LocalContention(clock, this.#poller)
    this.#pruner = new Pruner('leases', clock, warn)
  }

  acquire(claim: Claim, call: CallOptions): Promise<AcquireOutcome> {
    return this.#limits.observe(this.#acquire(claim, call))
  }

  #acquire(requested: Claim, call: CallOptions): Promise<AcquireOutcome> {
    return this.#run(call, async (signal) => {
      const claim = this.#limitTtl(requested)
      const server = await this.#checks.recent()
      const notReady = this.#checks.notReady(server, claim)
      if (notReady) return notReady
      const result = await this.#contention.attempt(claim, () =>
        this.#grants.acquire(claim, () => this.#assertWanted(signal)),
      )
      if (result.kind === 'held') return { ...result, queued: false }
      if (this.#checks.needsGrace(server)) await this.#assertNotRestarted(claim)
      this.#poller.onGrant(claim)
      if (!this.#isClosed) this.#pruner.onWrite((limit) => this.#dialect.prune(limit))
      return { ...result, ttlMs: claim.ttlMs }
    })
  }

  renew(held: HeldRef, call: CallOptions): Promise<RenewOutcome> {
    return this.#submit(this.#renewals, this.#limitTtl(held), call)
  }

  adopt(requested: Adoption, call: CallOptions): Promise<RenewOutcome> {
    return this.#run(call, async (signal) => {
      const adoption = this.#limitTtl(requested)
      const server = await this.#checks.recent()
      // A crash may have undone an earlier adoption whose holder is still running.
      const notReady = this.#checks.notReady(server, adoption)
      if (notReady) throw new StoreError(`${this.location}: ${notReady.why}`, 'none')
      this.#assertWanted(signal)
      await this.#dialect.transfer(adoption)
      return this.#confirmAdoption(adoption, this.#checks.needsGrace(server)).catch((cause: unknown) => {
        throw new StoreError(errorMessage(cause), 'unknown', { cause })
      })
    })
  }

  /** A renewal by the new owner succeeds whether this request or an earlier copy of it made the transfer. */
  async #confirmAdoption(adoption: Adoption, needsGrace: boolean): Promise<RenewOutcome> {
    const outcome = await this.#renewals.submit({ ...adoption, owner: adoption.newOwner })
    if (outcome.kind === 'lost')
      return (await this.#dialect.check([adoption]))[0] === 'revoked' ? { kind: 'lost', reason: 'revoked' } : outcome
    if (needsGrace) await this.#assertNotRestarted(adoption)
    return outcome
  }

  readRecord(held: HeldRef, call: CallOptions): Promise<ReadRecordOutcome> {
    return this.#submit(this.#recordReads, held, call)
  }

  async writeRecord(held: HeldRef, record: KeyRecord, call: CallOptions): Promise<WriteRecordOutcome> {
    const outcome = await this.#submit(this.#recordWrites, { ...held, ...record }, call)
    if (!this.#isClosed) this.#recordPruner.onWrite((limit) => this.#dialect.records.prune(limit))
    return outcome
  }

  release(ref: ClaimRef, call: ReleaseOptions): Promise<ReleaseOutcome> {
    return this.#run(call, async () => {
      const keepMs = Math.ceil(call.keepMs ?? 0)
      if (!(await this.#grants.release(ref, keepMs))) return ABSENT
      if (keepMs <= 0) this.#contention.onFreed(ref.key)
      return RELEASED
    })
  }

  inspect(key: Key, call: CallOptions): Promise<Holding | null> {
    return this.#runChecked(call, async () => (await this.#dialect.read([key]))[0] ?? null)
  }

  async *list(namespace: string, prefix: string, call: CallOptions): AsyncIterable<Holding> {
    const holdings = await this.#runChecked(call, () => this.#dialect.list(namespace, prefix))
    yield* holdings.sort((a, b) => (a.key < b.key ? -1 : 1))
  }

  revoke(key: Key, { force }: { readonly force: boolean }, call: CallOptions): Promise<RevokeOutcome> {
    return this.#runChecked(call, async () => {
      if (!(await this.#dialect.revoke(key, force))) return ABSENT
      if (force) this.#poller.wakeOne(key)
      return { kind: force ? 'freed' : 'refusing' }
    })
  }

  async watch(ref: ClaimRef | HeldRef, onHint: () => void, call: CallOptions): Promise<Watch> {
    this.#assertWanted(cancellationOf(call))
    // A holder learns of a revocation from its next renewal.
    return 'fence' in ref ? { close() {} } : this.#poller.watch(ref.key, onHint)
  }

  probe(call: CallOptions): Promise<Probe> {
    return this.#run(call, () => this.#checks.probe())
  }

  async close(): Promise<void> {
    this.#isClosed = true
    this.#poller.close()
    await Promise.all([this.#pruner.finish(), this.#recordPruner.finish()])
  }

  /**
   * Only a check that follows a grant can prove that the server had not just restarted and lost an earlier lease. The
   * caller releases a rejected grant: a release sent from here could arrive late and free the grant of a retry.
   */
  async #assertNotRestarted(claim: Claim | Adoption): Promise<void> {
    const server = await this.#checks.fresh().catch((cause: unknown) => {
      throw new StoreError(errorMessage(cause), 'unknown', { cause })
    })
    if (this.#checks.notReady(server, claim))
      throw new StoreError(`${this.location}: the server has just restarted and may have lost leases`, 'unknown')
  }

  #limitTtl<T extends Claim | HeldRef>(request: T): T {
    const ttlMs = Math.min(Math.max(request.ttlMs, this.traits.ttlMinMs), this.traits.ttlMaxMs)
    return ttlMs === request.ttlMs ? request : { ...request, ttlMs }
  }

  async #run<T>(call: CallOptions, operation: (signal: Cancellation) => Promise<T>): Promise<T> {
    const signal = cancellationOf(call)
    this.#assertWanted(signal)
    try {
      return await awaitResponse(operation(signal), signal)
    } catch (error) {
      if (!signal.aborted) this.#checks.invalidate()
      throw error
    }
  }

  #submit<Request, Result>(
    batcher: PoolBatcher<Request, Result>,
    request: Request,
    call: CallOptions,
  ): Promise<Result> {
    return this.#run(call, (signal) => batcher.submit(request, () => this.#assertWanted(signal)))
  }

  #runChecked<T>(call: CallOptions, operation: () => Promise<T>): Promise<T> {
    return this.#run(call, async (signal) => {
      await this.#checks.recent()
      this.#assertWanted(signal)
      return operation()
    })
  }

  #assertWanted(signal: Cancellation): void {
    if (this.#isClosed) throw closedError(this.location)
    if (signal.aborted) throw cancelledError(signal)
  }
}
