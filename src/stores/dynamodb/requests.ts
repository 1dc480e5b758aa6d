/** Sends commands through the application's client, and repeats those that get no response. */

import type { Clock, Timer } from '../../runtime/environment.js'
import { untraced } from '../../runtime/untraced.js'
import { deferred } from '../../util/async.js'
import { errorMessage } from '../../util/error-message.js'
import { StoreWarnings } from '../../util/warnings.js'
import { closeIdleConnections, poolState } from './connections.js'
import { explain, isConnectionClosed, type SdkError, statusOf } from './errors.js'

/** The part of a `DynamoDBClient` that the store uses. */
export interface DynamodbClientLike {
  send(command: never, options: never): unknown
  readonly config?: object
}

type Operation = 'GetItem' | 'PutItem' | 'Scan' | 'Query' | `Describe${'Table' | 'GlobalTable' | 'TimeToLive'}`
type Handler = (args: unknown) => Promise<{ output: object; response: { headers?: Record<string, string> } }>
interface Command {
  readonly middlewareStack: { add(middleware: (next: Handler) => Handler, options: object): void }
}
export type Sdk = Record<`${Operation}Command`, new (input: object) => Command>

/**
 * A request is sent again if no request gets a response for this time, which doubles with each try. While others get
 * one, the server is probably overloaded, and more requests and new connections would add to that.
 */
const STALL_MS = 1_000
/** A request that is given up after this time casts doubt on the other connections. */
const SUSPECT_MS = 250

const THROTTLED = /^(?:ProvisionedThroughputExceeded|Throttling|RequestLimitExceeded)/

export class Requests {
  readonly warnings = new StoreWarnings()
  readonly #client: DynamodbClientLike
  readonly #sdk: Sdk | Promise<Sdk>
  readonly #table: string
  readonly #clock: Clock
  readonly #inFlight = new Set<() => void>()
  #responses = 0
  #isClosed = false

  constructor(client: DynamodbClientLike, sdk: Sdk | Promise<Sdk>, table: string, clock: Clock) {
    this.#client = client
    this.#sdk = sdk
    this.#table = table
    this.#clock = clock
  }

  /**
   * Resolves with the output and the time in its `Date` header, which is `NaN` without one. By default, the SDK lets a
   * request on a silent connection keep one of its 50 sockets for minutes or for ever. Every request can be repeated.
   */
  async send<T>(operation: Operation, input: object, signal: AbortSignal): Promise<T & { nowMs: number }> {
    const SdkCommand = (await this.#sdk)[`${operation}Command`]
    signal.throwIfAborted()
    if (this.#isClosed) throw new Error('the store is closed')
    const { promise, resolve, reject } = deferred<unknown>()
    /** The copies of the request that are in flight, oldest first. */
    const copies = new Set<AbortController>()
    let sentCopies = 0
    let hasReconnected = false
    let limitMs = STALL_MS
    let sentAt = this.#clock.now()
    let responses = this.#responses
    let isBackingOff = false
    let timer: Timer | undefined
    const watch = () => {
      timer?.cancel()
      responses = this.#responses
      timer = this.#clock.timer(limitMs, onStall, { afterIo: true })
    }
    const abortCopies = (spared: number) => {
      for (const copy of [...copies].slice(0, copies.size - spared)) {
        copies.delete(copy)
        copy.abort()
      }
    }
    const onStall = () => {
      if (responses !== this.#responses) return watch()
      closeIdleConnections(this.#client.config)
      const pool = poolState(this.#client.config)
      limitMs *= 2
      if (pool === 'opening' && limitMs === 2 * STALL_MS) return watch()
      // The latest copy may be on a connection that is slow to open, so it continues unless the next needs its place.
      abortCopies(pool === 'room' ? 1 : 0)
      sendCopy()
    }
    // The server is not silent while the SDK waits to retry after a response.
    const onBackoff = (hasBegun: boolean) => {
      if (hasBegun) timer?.cancel()
      else if (isBackingOff) {
        sentAt = this.#clock.now()
        watch()
      }
      isBackingOff = hasBegun
    }
    const sendCopy = () => {
      const copy = new AbortController()
      const observer = this.#observeAttempts((hasBegun) => copies.has(copy) && onBackoff(hasBegun))
      const run = async () => {
        const command = new SdkCommand({ TableName: this.#table, ...input })
        command.middlewareStack.add(observer, { step: 'deserialize', priority: 'high' })
        return untraced(() => this.#client.send(command as never, { abortSignal: copy.signal } as never))
      }
      const onError = async (error: SdkError) => {
        if (!copies.delete(copy)) return
        // A server closes a burst's idle connections together, and the SDK's retry quota covers only some of them.
        if (!hasReconnected && isConnectionClosed(error)) {
          hasReconnected = true
          closeIdleConnections(this.#client.config)
          return sendCopy()
        }
        const region = await this.#describeRegion(statusOf(error) !== undefined)
        reject(explain(error, operation, sentCopies === 1, region))
      }
      sentCopies++
      copies.add(copy)
      watch()
      run()
        .then((output) => copies.delete(copy) && resolve(output), onError)
        .catch(reject)
    }
    const giveUp = () => {
      const isSilent = responses === this.#responses && !isBackingOff
      if (isSilent && this.#clock.now() - sentAt >= SUSPECT_MS) closeIdleConnections(this.#client.config)
      abortCopies(0)
      reject(signal.aborted ? signal.reason : new Error('the store is closed'))
    }
    signal.addEventListener('abort', giveUp)
    this.#inFlight.add(giveUp)
    try {
      sendCopy()
      return (await promise) as never
    } finally {
      timer?.cancel()
      abortCopies(0)
      signal.removeEventListener('abort', giveUp)
      this.#inFlight.delete(giveUp)
    }
  }

  /** Ends the requests in flight, whose sockets would keep the process running. */
  close(): void {
    this.#isClosed = true
    for (const giveUp of this.#inFlight) giveUp()
  }

  /** Runs inside the SDK's retry loop, so the time belongs to the attempt that returned the data. */
  readonly #observeAttempts =
    (onBackoff: (hasBegun: boolean) => void) =>
    (next: Handler): Handler =>
    async (args) => {
      onBackoff(false)
      try {
        const result = await next(args)
        this.#responses++
        Object.assign(result.output, { nowMs: Date.parse(result.response.headers?.date ?? '') })
        return result
      } catch (error) {
        if (statusOf(error) !== undefined) {
          this.#responses++
          onBackoff(true)
        }
        // While the SDK backs off, the caller sees only a timeout.
        if (THROTTLED.test((error as Error).name))
          this.warnings.warn(
            'HOLDFAST_THROTTLED',
            `DynamoDB is throttling the table ${this.#table}, so calls may time out and leases may be lost: ` +
              `${errorMessage(error)}. Raise the table's capacity, or use on-demand mode.`,
          )
        throw error
      }
    }

  /** The SDK has resolved the region if it has received a response. */
  async #describeRegion(isAnswered: boolean): Promise<string> {
    const config = this.#client.config as { region?(): Promise<string> } | undefined
    return isAnswered && typeof config?.region === 'function' ? `region ${await config.region()}` : 'region'
  }
}
