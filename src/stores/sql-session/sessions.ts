import { StoreError, StoreUnsafeError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { cancelledError, unlessAborted } from '../../util/cancellation.js'
import { formatMs, optionName } from '../../util/message-style.js'
import type { Backend, Wire } from './backend.js'
import { Session } from './session.js'

/** After a failure, calls share its error for this long instead of trying again each by itself. */
const FAILED_FOR_MS = 25

export interface SessionEvents {
  ended(session: Session): void
  notified(text: string, session: Session): void
}

/**
 * The session for what is asked now: one for everything, unless it keeps silent. Then another takes its place, and the silent one is kept for as long
 * as it carries leases that may still be good.
 */
export class Sessions {
  readonly #backend: Backend
  readonly #clock: Clock
  readonly #events: SessionEvents
  readonly #all = new Set<Session>()
  /** Each function abandons a connection attempt in progress. */
  readonly #attempts = new Set<(error: Error) => void>()
  #current: Session | null = null
  #opening: Promise<Session> | null = null
  #failed: { readonly error: unknown; readonly until: number } | null = null
  #isClosed = false
  #place: string | undefined

  constructor(backend: Backend, clock: Clock, events: SessionEvents) {
    this.#backend = backend
    this.#clock = clock
    this.#events = events
  }

  /** For people, without a password; known after the first connection was tried. */
  get place(): string | undefined {
    return this.#place
  }

  refuseWhenClosed(): void {
    if (this.#isClosed) throw new StoreError(`${this.#place ?? this.#backend.name}: the store is closed`, 'none')
  }

  /** Where nothing needs to be waited for. */
  get usable(): Session | null {
    return !this.#isClosed && this.#current?.isUsable ? this.#current : null
  }

  /** @throws StoreError `none` when there is none, the store is closed, or `signal` aborts first. */
  async use(signal: Cancellation): Promise<Session> {
    this.refuseWhenClosed()
    if (signal.aborted) throw cancelledError(signal)
    const { usable } = this
    if (usable) return usable
    if (this.#failed && this.#clock.now() < this.#failed.until) throw this.#failed.error
    this.#opening ??= this.open().then(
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

  close(): void {
    this.#isClosed = true
    for (const abandon of this.#attempts) abandon(new Error('the store was closed'))
    for (const session of this.#all) session.end(new Error('the store was closed'))
  }

  #replace(session: Session): void {
    const before = this.#current
    this.#current = session
    // It answers nobody, and nobody would miss it.
    if (before?.carriesNothing) before.end(new Error('it did not answer'))
    else before?.closeWhenIdle()
    if (this.#isClosed) session.end(new Error('the store was closed'))
  }

  /** One more, for whoever needs one alone. It ends with the store. */
  async open(): Promise<Session> {
    this.refuseWhenClosed()
    const backend = this.#backend
    const { connectTimeoutMs, product } = backend
    let abandon: (error: Error) => void = () => {}
    const abandoned = new Promise<never>((_, reject) => {
      abandon = reject
    })
    const timedOut = `not connected within ${formatMs(connectTimeoutMs)}: check that it is a ${product} server, or raise ${optionName('connectTimeoutMs')}`
    const timer = this.#clock.timer(connectTimeoutMs, () => abandon(new Error(timedOut)), {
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
      // Who is too late is not wanted any more.
      const wire = await Promise.race([opening, abandoned]).catch((error) => {
        opening.then((unwanted) => unwanted.destroy()).catch(() => {})
        throw error
      })
      this.#place = wire.place
      session = this.#sessionOf(wire)
      await Promise.race([backend.begin(session, wire), abandoned])
      return session
    } catch (error) {
      session?.end(error)
      if (error instanceof StoreUnsafeError) throw error
      const text =
        error instanceof StoreError ? error.message : `${this.#place ?? backend.name}: ${backend.textOf(error)}`
      // Nothing that matters was asked.
      throw new StoreError(text, 'none', { cause: error })
    } finally {
      timer.cancel()
      this.#attempts.delete(abandon)
    }
  }

  #sessionOf(wire: Wire): Session {
    const session = new Session(wire, this.#backend, this.#clock, () => {
      this.#all.delete(session)
      this.#events.ended(session)
    })
    this.#all.add(session)
    return session
  }
}
