import { StoreError } from '../../errors.js'
import type { Clock, Timer } from '../../runtime/environment.js'
import { untraced } from '../../runtime/untraced.js'
import type { CallOptions } from '../../store.js'
import { shareWhilePending } from '../../util/async.js'
import { NEVER_CANCELLED } from '../../util/cancellation.js'
import { LinkedList, ListNode } from '../../util/linked-list.js'
import { markStaleConnection } from '../../util/stale-connection.js'
import { resultWithin } from '../../util/within.js'
import { Responsiveness } from '../shared/responsiveness.js'
import type { Announcement, DriverConnection, OpeningConnection, RedisClient, ReplyHandler } from './drivers/driver.js'
import { describeDisconnect, isDemoted, isLoggedOut, redactError, toStoreError } from './errors.js'
import type { Settings } from './options.js'
import { PromotionState } from './promotion.js'
import type { ServerInfo } from './server-info.js'
import { detectPlainPort } from './tls.js'

/** Options for calls that are never cancelled. `cancellation` avoids listener leak warnings on the shared signal. */
export const BACKGROUND_CALL: CallOptions = { signal: new AbortController().signal, cancellation: NEVER_CANCELLED }

/** A command that has been sent and has no reply yet. */
class PendingCommand implements ReplyHandler {
  readonly sentAt: number
  stallsAt: number
  readonly handler: ReplyHandler
  readonly node: ListNode<PendingCommand> = new ListNode(this)
  readonly #connection: Connection

  constructor(connection: Connection, handler: ReplyHandler, sentAt: number, stallMs: number) {
    this.#connection = connection
    this.handler = handler
    this.sentAt = sentAt
    this.stallsAt = sentAt + stallMs
  }

  onReply(reply: unknown): void {
    this.#connection.onReply(this, reply)
  }

  onError(error: unknown): void {
    this.#connection.onError(this, error)
  }
}

/** The stall threshold of requests that have no TTL to derive one from. */
export const DEFAULT_STALL_MS = 1_000
/** However short the TTL, a new connection is no faster than one that replies within this many round trips. */
const MIN_STALL_ROUND_TRIPS = 3
/** How long a replaced connection stays open for late replies. */
const RETIRED_TIMEOUT_MS = 30_000
/** How often a connection with pending requests is checked for a stall. */
const STALL_CHECK_MS = 2_500

/** How long to cache the finding that a server's configuration is unsafe. */
const REINSPECT_MS = 1_000
/** How often a server with an eviction policy is inspected while it is in use. */
const EVICTION_CHECK_MS = 5_000
/** After a TLS handshake has taken this long, check whether the port uses TLS at all. */
const SLOW_HANDSHAKE_MS = 400

/** The request was not executed and can be retried on a new connection. */
export class StaleConnectionError extends StoreError {}

interface Check {
  readonly reply: Promise<unknown>
}

/** Sent as the incarnation marker until a script has returned the real one. */
const UNKNOWN_MARKER = '-'

/**
 * One connection to one server process. It never reconnects. When it closes, all pending commands fail immediately with
 * effect `unknown`, even if the driver never settles their promises (B099).
 */
export class Connection {
  readonly location: string
  /** The prefix of the store's keys, which a permission error names. */
  readonly prefix: string
  readonly confirmMaster: RedisClient['confirmMaster']
  readonly #clock: Clock
  readonly #driver: DriverConnection
  readonly #ready: Promise<unknown>
  readonly #announcement: OpeningConnection['announcement']
  readonly #onEnd: () => void
  /** In send order, which is also reply order. */
  readonly #pending = new LinkedList<PendingCommand>()
  readonly #responsiveness: Responsiveness
  #inspectedAt = 0
  #ended: StoreError | null = null
  #rejectReady: (error: StoreError) => void = () => {}
  #stallCheck: Timer | undefined
  #retired = false
  #isCheckingEviction = false
  #hasReplied = false
  #server: ServerInfo | undefined
  /** Lets scripts detect a server restart cheaply; see `lua/restart-checks.ts`. Taken from the first script reply. */
  marker = UNKNOWN_MARKER
  /** Cleared when a script fails to check the `run_id`. Later scripts use the incarnation record instead. */
  scriptsSeeRunId = true
  /** Server time minus local monotonic time, in µs. Updated when a server clock jump is detected. */
  clockOffsetUs = 0
  readonly promotion = new PromotionState()

  /** Refreshes `server`. Assigned by `ConnectionManager`. */
  inspect: () => Promise<ServerInfo> = () =>
    Promise.reject(new Error('cannot inspect the server on a Pub/Sub connection'))

  /** `onEnd` is called once. */
  constructor(
    client: RedisClient,
    { environment: { clock }, prefix }: Pick<Settings, 'environment' | 'prefix'>,
    onEnd: () => void,
    onMessage: (channel: string, text: string) => void = () => {},
  ) {
    this.location = client.location
    this.prefix = prefix
    this.confirmMaster = client.confirmMaster
    this.#clock = clock
    this.#onEnd = onEnd
    this.#responsiveness = new Responsiveness(clock.now())
    const { driver, ready, announcement } = client.connect(
      { ended: (error) => this.end(error), message: onMessage },
      clock,
    )
    this.#driver = driver
    this.#ready = ready
    this.#announcement = announcement
    ready.catch((error) => this.end(error))
  }

  /** Resolves when connected and authenticated. Rejects with a StoreError with effect `none`. */
  async ready(): Promise<void> {
    const stopWatching = this.#watchHandshake()
    await new Promise<unknown>((resolve, reject) => {
      this.#rejectReady = reject
      if (this.#ended) reject(this.#ended)
      this.#ready.then(resolve, () => {})
    }).finally(stopWatching)
    if (this.#ended) throw this.#ended
    // Only pending commands keep the process alive; holding a lease does not.
    this.#driver.keepProcessAlive(false)
  }

  /** Ends the connection if its TLS handshake stalls on a plain port. Returns a function that stops watching. */
  #watchHandshake(): () => void {
    let cancelCheck: (() => void) | undefined
    const check = () => {
      const address = this.#driver.pendingTlsAddress?.()
      if (address)
        cancelCheck = detectPlainPort(address, (error) => this.#driver.pendingTlsAddress?.() && this.end(error))
    }
    const timer = this.#clock.timer(SLOW_HANDSHAKE_MS, check, { afterIo: true })
    return () => {
      timer.cancel()
      cancelCheck?.()
    }
  }

  /** Inspects the server in the background, periodically or after a lost lease, for evictions or a new memory limit. */
  checkEviction(hasLostLease: boolean): void {
    const now = this.#clock.now()
    if (this.#isCheckingEviction || (!hasLostLease && now - this.#inspectedAt < EVICTION_CHECK_MS) || !this.usable)
      return
    this.#isCheckingEviction = true
    this.#inspectedAt = now
    const finish = () => {
      this.#isCheckingEviction = false
    }
    this.inspect().then(finish, finish)
  }

  set server(server: ServerInfo) {
    // After a hidden restart, a pending acquire must not be resent with the new run_id: it would skip the grace period.
    if (this.#server && this.#server.runId !== server.runId) {
      this.retire()
      return
    }
    this.#server = server
    this.#inspectedAt = this.#clock.now()
    this.#driver.useDirectSocket?.()
    this.clockOffsetUs = server.clockOffsetUs
  }

  get server(): ServerInfo {
    if (!this.#server) throw new Error('internal error: the connection was used before the server was inspected')
    return this.#server
  }

  /** Set while the connection leads to an address that another server announced, and nothing there has replied. */
  get unansweredAnnouncement(): Announcement | undefined {
    return this.#hasReplied ? undefined : this.#announcement?.()
  }

  /** Whether new requests may use this connection. */
  get usable(): boolean {
    return this.#ended === null && !this.#retired && !this.#isStalled()
  }

  /** Whether the connection has been idle for so long that it may have been dropped without notice. */
  get needsCheck(): boolean {
    return this.#responsiveness.needsCheck(this.#clock.now())
  }

  /** Sends TIME, which the store's ACL permits. Resolves when its reply has arrived or is overdue. */
  readonly check = shareWhilePending(() => this.#check())

  async #check(): Promise<Check> {
    const reply = this.request(['TIME'], DEFAULT_STALL_MS)
    await resultWithin(this.#clock, this.#responsiveness.replyDueMs, reply)
    if (this.needsCheck) this.abandonRequest()
    return { reply }
  }

  /**
   * Sends a command. The connection counts as stalled if the reply takes longer than `stallMs`. Failures are reported
   * as a StoreError, with effect `none` if the connection was already closed.
   */
  send(args: readonly string[], stallMs: number, handler: ReplyHandler): void {
    const command = this.#begin(stallMs, handler)
    if (!command) return
    try {
      this.#driver.send(args, command)
    } catch (error) {
      command.onError(error)
    }
  }

  request(args: readonly string[], stallMs: number): Promise<unknown> {
    return new Promise((onReply, onError) => this.send(args, stallMs, { onReply, onError }))
  }

  subscribe(channel: string, stallMs: number): Promise<unknown> {
    return this.#track(() => untraced(() => this.#driver.subscribe(channel)), stallMs)
  }

  unsubscribe(channel: string, stallMs: number): Promise<unknown> {
    return this.#track(() => untraced(() => this.#driver.unsubscribe(channel)), stallMs)
  }

  /** Whether no commands are pending. */
  get idle(): boolean {
    return this.#pending.size === 0
  }

  /** Whether the server will have nothing to do after its current command. */
  get isNearlyIdle(): boolean {
    return this.#pending.size <= 1
  }

  /** Stops using the connection, but keeps it open for pending replies so that late grants are not lost. */
  retire(): void {
    this.#retired = true
    if (this.#pending.size === 0) this.end(new Error('the connection was replaced'))
    else this.#clock.timer(RETIRED_TIMEOUT_MS, () => this.end(new Error('the connection stalled and was replaced')))
  }

  /** Retires the connection if its server information is old, because the configuration may have been fixed. */
  retireIfOutdated(): StaleConnectionError | null {
    if (this.#clock.now() - this.#inspectedAt < REINSPECT_MS) return null
    this.retire()
    return this.#staleError('reconnecting to check the server configuration again')
  }

  /** If the error shows that the server has become a replica, retires the connection and notes that on the error. */
  retireIfDemoted(error: StoreError): void {
    if (!isDemoted(error)) return
    this.retire()
    markStaleConnection(error)
  }

  /** Closes the connection after detecting that it now leads to a different server process. */
  endAfterRestart(cause?: unknown): StaleConnectionError {
    const error = this.#staleError(
      'the server restarted while the connection stayed open, probably behind a proxy',
      cause,
    )
    this.end(error)
    return error
  }

  #staleError(reason: string, cause?: unknown): StaleConnectionError {
    return new StaleConnectionError(`${this.location}: ${reason}`, 'none', { cause })
  }

  /** Treats the connection as stalled after a caller gives up, so that it delays neither new requests nor exit. */
  abandonRequest(): void {
    const now = this.#clock.now()
    const oldest = this.#pending.first
    // A caller can cancel at any time, also before a reply is due.
    if (!oldest || now - oldest.sentAt < this.#responsiveness.replyDueMs) return
    oldest.stallsAt = Math.min(oldest.stallsAt, now)
    this.#driver.keepProcessAlive(false)
  }

  end(error: unknown): void {
    if (this.#ended) return
    const reason = describeDisconnect(error, this.#hasReplied)
    const cause = { cause: redactError(error) }
    this.#ended = new StoreError(`${this.location}: ${reason}`, 'none', cause)
    const lost = new StoreError(
      `${this.location}: connection lost before the reply arrived: ${reason}`,
      'unknown',
      cause,
    )
    while (this.#pending.size > 0) this.#pending.shift()?.handler.onError(lost)
    this.#stallCheck?.cancel()
    this.#driver.destroy()
    this.#rejectReady(this.#ended)
    this.#onEnd()
  }

  #begin(stallMs: number, handler: ReplyHandler): PendingCommand | null {
    if (this.#ended) {
      handler.onError(this.#retired ? this.#staleError('the connection was replaced') : this.#ended)
      return null
    }
    const minStallMs = MIN_STALL_ROUND_TRIPS * this.#responsiveness.roundTripMs
    const command = new PendingCommand(this, handler, this.#clock.now(), Math.max(stallMs, minStallMs))
    if (this.#pending.size === 0) this.#driver.keepProcessAlive(true)
    this.#pending.append(command.node)
    this.#stallCheck ??= this.#scheduleStallCheck()
    return command
  }

  /**
   * Background and abandoned requests may never get a reply, so a stalled connection must not keep the process alive.
   * A caller that is still waiting is kept alive by its call timeout.
   */
  #scheduleStallCheck(): Timer {
    const oldest = this.#pending.first
    return this.#clock.timer(STALL_CHECK_MS, () => {
      this.#stallCheck = undefined
      if (oldest?.node.list && this.#isStalled()) this.#driver.keepProcessAlive(false)
      else if (!this.idle) this.#stallCheck = this.#scheduleStallCheck()
    })
  }

  #track(send: () => Promise<unknown>, stallMs: number): Promise<unknown> {
    return new Promise((onReply, onError) => {
      const command = this.#begin(stallMs, { onReply, onError })
      if (command)
        send().then(
          (reply) => command.onReply(reply),
          (error) => command.onError(error),
        )
    })
  }

  /** Called only by `PendingCommand`. */
  onReply(command: PendingCommand, reply: unknown): void {
    this.#hasReplied = true
    if (this.#settle(command)) command.handler.onReply(reply)
  }

  onError(command: PendingCommand, error: unknown): void {
    if (!this.#settle(command)) return
    // This connection has already authenticated, so NOAUTH means that a proxy reconnected it.
    const failure = this.#server && isLoggedOut(error) ? this.endAfterRestart(error) : toStoreError(error, this)
    if (this.#server) this.retireIfDemoted(failure)
    command.handler.onError(failure)
  }

  /** Removes a pending command. Returns `false` if it was already settled. */
  #settle(command: PendingCommand): boolean {
    if (!command.node.remove()) return false
    this.#responsiveness.recordReply(command.sentAt, this.#clock.now())
    if (this.#pending.size === 0) {
      if (this.#retired) this.end(new Error('the connection was replaced'))
      else this.#driver.keepProcessAlive(false)
    }
    return true
  }

  #isStalled(): boolean {
    const oldest = this.#pending.first
    return oldest !== undefined && this.#clock.now() >= oldest.stallsAt
  }
}
