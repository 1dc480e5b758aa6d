import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type { Cancellation, Claim } from '../../store.js'
import { cancelledError, unlessAborted } from '../../util/cancellation.js'
import { formatMs, storeOption } from '../../util/message-style.js'
import { silenceError } from '../../util/timeout-error.js'
import { leaseTableInUse } from '../shared/lock-kinds.js'
import { closedError } from '../shared/outcomes.js'
import type { Backend } from './backend.js'
import type { DriverConnection } from './driver.js'
import { Session } from './session.js'

/** After a failed connection attempt, calls reuse its error for this long instead of each reconnecting. */
const FAILED_FOR_MS = 25

/** The lease for which a session is opened. Knowing it in advance saves a round trip. */
export type FirstLease = Pick<Claim, 'ttlMs' | 'label'>

export interface SessionEvents {
  ended(session: Session): void
  notified(text: string, session: Session): void
}

/**
 * Provides the shared session and replaces it when it ends, stalls or has been silent for too long. A replaced session
 * stays open while it has leases that may still be valid.
 */
export class SessionManager {
  readonly #backend: Backend
  readonly #clock: Clock
  readonly #events: SessionEvents
  readonly #all = new Set<Session>()
  /** Each function abandons a connection attempt in progress. */
  readonly #attempts = new Set<(error: Error) => void>()
  #current: Session | null = null
  #opening: Promise<Session> | null = null
  #failed: { readonly error: unknown; readonly until: number } | null = null
  /** Whether the store has found a token table or asked for a lock. A lease table then no longer stops it. */
  #hasPassed = false
  /** The lease for which the latest session was opened. The tables were checked then. */
  #openedFor: FirstLease | undefined
  #recheck: Promise<void> | undefined
  #isClosed = false
  #location: string | undefined

  constructor(backend: Backend, clock: Clock, events: SessionEvents) {
    this.#backend = backend
    this.#clock = clock
    this.#events = events
  }

  /** The server's address for messages, available once a driver connection has been created. */
  get location(): string | undefined {
    return this.#location
  }

  assertOpen(): void {
    if (this.#isClosed) throw closedError(this.#location ?? this.#backend.name)
  }

  /** The shared session, if it can be used immediately. */
  get usable(): Session | null {
    return !this.#isClosed && this.#current?.isUsable ? this.#current : null
  }

  /**
   * Returns the shared session, connecting if necessary.
   * @throws StoreError with effect `none` if connecting fails, the store is closed or `signal` aborts.
   */
  async use(signal: Cancellation, lease?: FirstLease): Promise<Session> {
    this.assertOpen()
    if (signal.aborted) throw cancelledError(signal)
    const { usable } = this
    if (usable) return usable
    if (this.#failed && this.#clock.now() < this.#failed.until) throw this.#failed.error
    this.#opening ??= this.open(lease).then(
      (session) => {
        this.#opening = null
        this.#replace(session)
        return session
      },
      (error) => {
        this.#opening = null
        this.#failed = { error, until: this.#clock.now() + FAILED_FOR_MS }
        throw error
      },
    )
    return unlessAborted(this.#opening, signal)
  }

  /** A lease table can appear between the connection and its first lock. Returns nothing if no check is needed. */
  recheckTables(session: Session, lease: FirstLease): Promise<void> | undefined {
    if (this.#hasPassed || lease === this.#openedFor) return undefined
    this.#recheck ??= this.#checkTables(session).finally(() => {
      this.#recheck = undefined
    })
    return this.#recheck
  }

  /** Call this when the server has granted or refused a lock. */
  pass(): void {
    this.#hasPassed = true
  }

  close(): void {
    this.#isClosed = true
    for (const abandon of this.#attempts) abandon(new Error('the store is closed'))
    for (const session of this.#all) session.end(new Error('the store is closed'))
  }

  #replace(session: Session): void {
    const previous = this.#current
    this.#current = session
    if (previous?.isUnused) previous.end(new Error('the server stopped responding'))
    else previous?.closeWhenIdle()
    if (this.#isClosed) session.end(new Error('the store is closed'))
  }

  /** Opens a new session, which ends at the latest when the store is closed. */
  async open(lease?: FirstLease): Promise<Session> {
    this.assertOpen()
    const backend = this.#backend
    const { connectTimeoutMs, product } = backend
    let abandon: (error: Error) => void = () => {}
    const abandoned = new Promise<never>((_, reject) => {
      abandon = reject
    })
    const timedOut =
      `connection timed out after ${formatMs(connectTimeoutMs)}; ` +
      `check that the address is a ${product} server, or raise ${storeOption('connectTimeoutMs', 'connect-timeout')}`
    const timer = this.#clock.timer(connectTimeoutMs, () => abandon(silenceError(timedOut, 'explained')), {
      keepAlive: true,
      afterIo: true,
    })
    this.#attempts.add(abandon)
    let session: Session | undefined
    try {
      const opening = backend.open({
        ended: (error) => session?.end(error),
        notified: (text) => session && this.#events.notified(text, session),
      })
      // Destroy a connection that arrives after the attempt was abandoned.
      const connection = await Promise.race([opening, abandoned]).catch((error) => {
        opening.then((unwanted) => unwanted.destroy()).catch(() => {})
        throw error
      })
      this.#location = connection.location
      session = this.#createSession(connection)
      if (lease) {
        void session.coverTtl(lease.ttlMs)
        session.setLabel(lease.label)
      }
      await Promise.race([this.#begin(session, connection), abandoned])
      this.#openedFor = lease
      return session
    } catch (error) {
      session?.end(error)
      if (error instanceof StoreUnsafeError) throw error
      const text =
        error instanceof StoreError
          ? error.message
          : `${this.#location ?? backend.name}: ${backend.describeError(error)}`
      // No lease has been requested yet, so the failure has no effect.
      throw new StoreError(text, 'none', { cause: error })
    } finally {
      timer.cancel()
      this.#attempts.delete(abandon)
    }
  }

  /**
   * The setup has shown table stores that this client is connected, before it looks for their tables. They do both in
   * the same order, so one of two first clients sees the other.
   */
  async #begin(session: Session, connection: DriverConnection): Promise<void> {
    await this.#backend.begin(session, connection)
    await this.#checkTables(session)
  }

  async #checkTables(session: Session): Promise<void> {
    if (this.#hasPassed || session.server.refusal) return
    const tables = await this.#backend.findTables(session)
    this.#hasPassed ||= tables === 'token-table'
    if (tables === 'lease-table' && !this.#hasPassed)
      session.refuse(leaseTableInUse(session.location, this.#backend.name))
  }

  #createSession(connection: DriverConnection): Session {
    const session = new Session(connection, this.#backend, this.#clock, () => {
      this.#all.delete(session)
      this.#events.ended(session)
    })
    this.#all.add(session)
    return session
  }
}
