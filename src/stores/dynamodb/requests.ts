/** Sends commands through the application's client, and explains their failures. */
import { StoreError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import { errorMessage } from '../../util/error-message.js'
import { markPermanent } from '../../util/permanent-error.js'
import { StoreWarnings } from '../../util/warnings.js'

/** The part of a `DynamoDBClient` that the store uses. */
export interface DynamodbClientLike {
  send(command: never, options: never): unknown
  readonly config?: object
}

type Operation = 'GetItem' | 'PutItem' | 'Scan' | 'DescribeTable' | 'DescribeTimeToLive'
type Handler = (args: unknown) => Promise<{ output: object; response: { headers?: Record<string, string> } }>
interface Command {
  readonly middlewareStack: { add(middleware: (next: Handler) => Handler, options: object): void }
}
export type Sdk = Record<`${Operation}Command`, new (input: object) => Command>

type SdkError = Error & { readonly $metadata?: { readonly httpStatusCode?: number; readonly attempts?: number } }
type Agent = { readonly freeSockets?: Record<string, { destroy(): void }[]> }
type Config = {
  region?(): Promise<string>
  readonly requestHandler?: { httpHandlerConfigs?(): { httpAgent?: Agent; httpsAgent?: Agent } }
}

/**
 * A request is sent again if no request gets a response for this time, which doubles with each try. While others get
 * one, the server is probably overloaded, and more requests and new connections would add to that.
 */
const STALL_MS = 1_000
/** A request that is given up after this time casts doubt on the other connections. */
const SUSPECT_MS = 250

const THROTTLED = /^(?:ProvisionedThroughputExceeded|Throttling|RequestLimitExceeded)/
const CHECK_LOGIN = 'check the AWS credentials'
/** Failures that retrying does not fix, by the error's name and message. */
const REMEDIES: readonly [RegExp, (operation: Operation, region: string) => string][] = [
  [
    /^ResourceNotFound/,
    (_, region) => `the table does not exist in this account and ${region}; create it, or check its name`,
  ],
  [/^Validation.*\bkey\b/i, () => 'the table must have the string partition key "id" and no sort key'],
  [/^AccessDenied/, (operation) => `allow dynamodb:${operation} on the table`],
  [/^(?:UnrecognizedClient|InvalidSignature|IncompleteSignature|MissingAuthenticationToken)/, () => CHECK_LOGIN],
  [/Region is missing/, () => 'set AWS_REGION, or the region of the client or store URL'],
]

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
    for (let limitMs = STALL_MS; ; limitMs *= 2) {
      signal.throwIfAborted()
      if (this.#isClosed) throw new Error('the store is closed')
      const command = new SdkCommand({ TableName: this.#table, ...input })
      command.middlewareStack.add(this.#observeAttempt, { step: 'deserialize', priority: 'high' })
      const controller = new AbortController()
      const sentAt = this.#clock.now()
      let responses = this.#responses
      const giveUp = () => {
        if (responses === this.#responses && this.#clock.now() - sentAt >= SUSPECT_MS) this.#closeIdleConnections()
        controller.abort()
      }
      const onStall = () => {
        if (responses === this.#responses) return giveUp()
        responses = this.#responses
        timer = this.#clock.timer(limitMs, onStall, { afterIo: true })
      }
      let timer = this.#clock.timer(limitMs, onStall, { afterIo: true })
      signal.addEventListener('abort', giveUp)
      this.#inFlight.add(giveUp)
      try {
        return (await this.#client.send(command as never, { abortSignal: controller.signal } as never)) as never
      } catch (error) {
        const isAnswered = (error as SdkError).$metadata?.httpStatusCode !== undefined
        const isCutOff = controller.signal.aborted && (!isAnswered || (error as Error).name === 'AbortError')
        if (!isCutOff)
          throw explain(error as SdkError, operation, limitMs === STALL_MS, await this.#describeRegion(isAnswered))
      } finally {
        timer.cancel()
        signal.removeEventListener('abort', giveUp)
        this.#inFlight.delete(giveUp)
      }
    }
  }

  /** Ends the requests in flight, whose sockets would keep the process running. */
  close(): void {
    this.#isClosed = true
    for (const giveUp of this.#inFlight) giveUp()
  }

  /** Runs inside the SDK's retry loop, so the time belongs to the attempt that returned the data. */
  readonly #observeAttempt =
    (next: Handler): Handler =>
    async (args) => {
      try {
        const result = await next(args)
        this.#responses++
        Object.assign(result.output, { nowMs: Date.parse(result.response.headers?.date ?? '') })
        return result
      } catch (error) {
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
    const config = this.#client.config as Config | undefined
    return isAnswered && typeof config?.region === 'function' ? `region ${await config.region()}` : 'region'
  }

  /** Connections usually fall silent together, and each would otherwise cost one request its time. */
  #closeIdleConnections(): void {
    const { httpAgent, httpsAgent } = (this.#client.config as Config)?.requestHandler?.httpHandlerConfigs?.() ?? {}
    for (const agent of [httpAgent, httpsAgent])
      for (const socket of Object.values(agent?.freeSockets ?? {}).flat()) socket.destroy()
  }
}

function explain(error: SdkError, operation: Operation, isFirstTry: boolean, region: string): Error {
  if (error.name === 'ConditionalCheckFailedException') return error
  const { httpStatusCode: status = 0, attempts } = error.$metadata ?? {}
  // The SDK adds lines of debugging advice to some messages.
  const [message] = errorMessage(error).split('\n')
  const text = status && error.name !== 'Error' ? `${error.name}: ${message}` : `${message}`
  const remedy = REMEDIES.find(([pattern]) => pattern.test(text))?.[1](operation, region)
  const isForeign = status > 0 && status < 500 && /^(?:Syntax|Unknown)(?:Error)?$/.test(error.name)
  const advice = remedy ?? (isForeign && `the response (HTTP ${status}) is not from DynamoDB; check the endpoint`)
  // An earlier copy of a refused request may have been executed.
  const effect = status >= 400 && status < 500 && attempts === 1 && isFirstTry ? 'none' : 'unknown'
  const explained = new StoreError(advice ? `${text} (${advice})` : text, effect, { cause: error })
  return remedy ? markPermanent(explained) : explained
}
