/**
 * What a table store settles about session locks before its first grant or read. Renewals, adoptions and releases never
 * come here. See "One kind of locks" in `docs/internals/stores/sql-table.md`.
 */

import { StoreError, type StoreUnsafeError } from '../../../errors.js'
import type { Finding } from '../../../store.js'
import { sessionLocksInUse } from '../../shared/lock-kinds.js'
import type { TableBackend, TableDialect, TableServer } from '../dialect.js'
import { PoolBatcher, type Submission } from '../pool/batcher.js'
import type { Connections } from '../pool/connections.js'
import { VALID_MS, withoutEffect } from './server-checks.js'

interface Use {
  readonly isGrant: boolean
  /** The latest server check. It is absent if the account may only read. */
  readonly server: TableServer | undefined
}

export class FirstUse {
  /** A quorum's tokens must follow the members' clocks, so a member does not continue those of session locks. */
  isQuorumMember = false
  readonly #backend: TableBackend
  readonly #connections: Connections
  readonly #uses: PoolBatcher<Use, void>
  /** Whether the user has named the table, or the database has shown that it uses it. This never changes back. */
  #isTableChosen: boolean
  #mayGrant = false
  /** A database that has neither kind can be read, but must be asked again. */
  #readableUntil = Number.NEGATIVE_INFINITY

  /** `isAssumed` means that the store comes from a URL without `locks`. */
  constructor(backend: TableBackend, connections: Connections, isAssumed: boolean) {
    this.#backend = backend
    this.#connections = connections
    this.#isTableChosen = !isAssumed
    this.#uses = new PoolBatcher(connections, {
      maxSize: Number.POSITIVE_INFINITY,
      send: async (sql, batch) => {
        const { isGrant, server } = batch.find((use) => use.isGrant) ?? (batch[0] as Use)
        await (isGrant ? this.#admitGrants(sql, server) : this.#admitReads(sql, server)).catch(withoutEffect)
        return batch.map(() => undefined)
      },
    })
  }

  /**
   * Returns nothing if the store may grant at once.
   * @throws StoreUnsafeError if the table was assumed, and session locks may be in use.
   */
  beforeGrant(server: TableServer, submission: Submission): Promise<void> | undefined {
    if (this.#mayGrant) return undefined
    this.#mayGrant = this.#isChosen(server) && !this.#mustContinueTokens(server)
    return this.#mayGrant ? undefined : this.#uses.submit({ isGrant: true, server }, submission)
  }

  /** As `beforeGrant`, but writes nothing. */
  beforeRead(server: TableServer | undefined, submission: Submission): Promise<void> | undefined {
    if (this.#isChosen(server) || this.#connections.clock.now() < this.#readableUntil) return undefined
    return this.#uses.submit({ isGrant: false, server }, submission)
  }

  /** Returns the refusal that a read would meet, for a probe. */
  async findings(sql: TableDialect, server: TableServer): Promise<Finding[]> {
    const refusal = this.#isChosen(server) ? null : await this.#findRefusal(sql, server)
    return refusal ? [{ level: 'unsafe', message: refusal.message }] : []
  }

  #isChosen(server: TableServer | undefined): boolean {
    this.#isTableChosen ||= server?.hasLeaseTable === true && server.hasTokenTable === false
    return this.#isTableChosen
  }

  #mustContinueTokens(server: TableServer | undefined): boolean {
    return server?.hasTokenTable === true && !this.isQuorumMember
  }

  async #admitReads(sql: TableDialect, server: TableServer | undefined): Promise<void> {
    await this.#assertNoSessionLocks(sql, server)
    this.#readableUntil = this.#connections.clock.now() + VALID_MS
  }

  async #admitGrants(sql: TableDialect, server: TableServer | undefined): Promise<void> {
    const write = (statements: () => Promise<void>) => this.#connections.stalledCommits.guard(sql, statements)
    await this.#assertNoSessionLocks(sql, server)
    if (!this.#isTableChosen) {
      // A session client shows that it is connected, and then looks for this table, so one of the two sees the other.
      await write(() => sql.sessionLocks.createCounterTable())
      await this.#assertNoSessionLocks(sql, server)
      this.#isTableChosen = true
    }
    if (this.#mustContinueTokens(server)) await write(() => this.#continueTokens(sql))
    this.#mayGrant = true
  }

  async #continueTokens(sql: TableDialect): Promise<void> {
    try {
      await sql.sessionLocks.continueTokens()
    } catch (cause) {
      if (!this.#backend.isLockWait(cause)) throw cause
      throw new StoreError(
        `${this.#backend.location}: the store must first continue the fencing tokens of session locks, but another ` +
          `session has locked their table or its own. Find the transaction ${this.#backend.transactionView}`,
        'none',
        { cause },
      )
    }
  }

  async #assertNoSessionLocks(sql: TableDialect, server: TableServer | undefined): Promise<void> {
    const refusal = this.#isTableChosen ? null : await this.#findRefusal(sql, server)
    if (refusal) throw refusal
  }

  async #findRefusal(sql: TableDialect, server: TableServer | undefined): Promise<StoreUnsafeError | null> {
    // The clients are read first, because a session client creates its token table before it disconnects.
    const clients = server?.hasLeaseTable ? 'lease-table' : await sql.sessionLocks.findClients()
    const tokenTable = await sql.sessionLocks.findTokenTable()
    if (tokenTable !== 'absent') return sessionLocksInUse(this.#backend.location, tokenTable)
    if (clients === 'sessions') return sessionLocksInUse(this.#backend.location, 'connected')
    this.#isTableChosen ||= clients === 'lease-table'
    return null
  }
}
