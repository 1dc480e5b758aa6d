import { createHash } from 'node:crypto'
import { StoreError } from '../../errors.js'
import { nextEventLoopTurn } from '../../runtime/environment.js'
import type { Cancellation } from '../../store.js'
import { cancellationOf, cancelledError, cancelledInFlightError } from '../../util/cancellation.js'
import { errorMessage } from '../../util/error-message.js'
import { formatMs, optionName } from '../../util/message-style.js'
import { BACKGROUND_CALL, type Connection } from './connection.js'
import type { ReplyHandler } from './drivers/driver.js'
import { isDemoted, replyToText, scriptCommandError } from './errors.js'
import { isSharded, type KeySpace } from './keys.js'
import { CHECK_RECORD, checkRunId, type RestartCheck } from './lua/restart-checks.js'
import { buildScript, type Operation } from './lua/scripts.js'
import type { Settings } from './options.js'
import { type BatchReply, type CommandFailure, decodeBatch, extractOwner, type Reply } from './protocol.js'
import { gracePeriodMs } from './server-info.js'

/** How long to wait for a reply after the caller cancels, so that a late grant can be released. */
const LINGER_MS = 1_000

/** One operation on one key. It can be cancelled independently of the rest of its batch. */
class PendingRequest {
  readonly connection: Connection
  readonly key: string
  readonly arg: string
  readonly signal: Cancellation
  readonly stallMs: number
  readonly sendSource: boolean
  /** Set for acquire requests only. */
  readonly #inFlightAcquires: InFlightAcquires | null
  readonly #resolve: (reply: Reply) => void
  readonly #reject: (error: unknown) => void
  #isSent = false

  constructor(
    connection: Connection,
    key: string,
    arg: string,
    inFlightAcquires: InFlightAcquires | null,
    { signal, stallMs, sendSource = false }: RequestOptions,
    resolve: (reply: Reply) => void,
    reject: (error: unknown) => void,
  ) {
    this.connection = connection
    this.key = key
    this.arg = arg
    this.#inFlightAcquires = inFlightAcquires
    this.signal = signal
    this.stallMs = stallMs
    this.sendSource = sendSource
    this.#resolve = resolve
    this.#reject = reject
    signal.addEventListener('abort', this.#onAbort)
  }

  resolve(reply: Reply): void {
    this.#cleanUp()
    this.#resolve(reply)
  }

  reject(error: unknown): void {
    this.#cleanUp()
    this.#reject(error)
  }

  #cleanUp(): void {
    this.signal.removeEventListener('abort', this.#onAbort)
    if (this.#isSent) this.#inFlightAcquires?.delete(this)
  }

  markSent(): void {
    this.#isSent = true
    this.#inFlightAcquires?.add(this)
  }

  /** Records that the server did not execute the request. */
  markUnsent(): void {
    this.#inFlightAcquires?.delete(this)
    this.#isSent = false
    if (this.signal.aborted) this.reject(cancelledError(this.signal))
  }

  readonly #onAbort = (): void => {
    if (!this.#isSent) return this.reject(cancelledError(this.signal))
    this.connection.abandonRequest()
    const unknown = cancelledInFlightError(this.signal)
    if (!this.#inFlightAcquires) return this.reject(unknown)
    // If a grant arrives within this delay, the caller releases it (B173). A later grant is undone by the release that
    // follows it on the same connection.
    this.connection.schedule(LINGER_MS, () => this.#reject(unknown))
  }
}

/**
 * Tracks acquire requests that have no reply yet. The server may still grant one after its caller has given up. Redis
 * executes a connection's commands in order, so a release sent on the same connection undoes that grant even if this
 * process has exited.
 *
 * Requests are indexed by owner token. When a server hangs, thousands can be released at once, and a linear search for
 * each would block the event loop for seconds.
 */
class InFlightAcquires {
  readonly #claims = new Map<string, PendingRequest[]>()

  add(claim: PendingRequest): void {
    const owner = extractOwner(claim.arg)
    const others = this.#claims.get(owner)
    if (others) others.push(claim)
    else this.#claims.set(owner, [claim])
  }

  delete(claim: PendingRequest): void {
    const owner = extractOwner(claim.arg)
    const left = this.#claims.get(owner)?.filter((each) => each !== claim)
    if (left && left.length > 0) this.#claims.set(owner, left)
    else this.#claims.delete(owner)
  }

  /** Removes and returns the requests that have the same owner token as the given release argument. */
  take(release: string): readonly PendingRequest[] {
    const owner = extractOwner(release)
    const claims = this.#claims.get(owner) ?? []
    this.#claims.delete(owner)
    return claims
  }
}

export interface RequestOptions {
  readonly signal: Cancellation
  /** If the reply takes longer than this, later requests use a new connection. */
  readonly stallMs: number
  /**
   * When to send. `now` (the default) sends immediately on an idle connection, otherwise at the end of the tick. `soon`
   * waits one event loop iteration, so that requests made by consecutive timers share a batch.
   */
  readonly when?: 'now' | 'soon'
  /** Use EVAL instead of EVALSHA, because the process may exit before it could retry after NOSCRIPT. */
  readonly sendSource?: boolean
}

/** Returns a stall threshold well below the default call timeout, so that a retry uses a new connection. */
export const stallThresholdFor = (ttlMs: number): number => Math.min(Math.max(ttlMs / 8, 25), 2_000)

/** Limits a script call so that it blocks the server for well under a millisecond. */
const MAX_BATCH_SIZE = 64
const MAX_CACHED_RUN_IDS = 4

const FINAL_RELEASE: RequestOptions = { signal: cancellationOf(BACKGROUND_CALL), stallMs: 1_000, sendSource: true }

/** Requests that are sent in one script call. */
class Batch implements ReplyHandler {
  readonly connection: Connection
  readonly operation: Operation
  requests: PendingRequest[]
  readonly #batcher: ScriptBatcher
  #sendSource = false
  /** The check in the script that was sent last. */
  restartCheck: RestartCheck = 'none'

  constructor(batcher: ScriptBatcher, connection: Connection, operation: Operation, request: PendingRequest) {
    this.#batcher = batcher
    this.connection = connection
    this.operation = operation
    this.requests = [request]
  }

  send(): void {
    this.requests = this.requests.filter(({ signal }) => !signal.aborted)
    if (this.requests.length === 0) return
    let stallMs = Number.POSITIVE_INFINITY
    for (const request of this.requests) {
      request.markSent()
      this.#sendSource ||= request.sendSource
      if (request.stallMs < stallMs) stallMs = request.stallMs
    }
    this.restartCheck = this.#batcher.restartCheckFor(this)
    const command = this.#batcher.command(this, this.#sendSource)
    const replicas = ['acquire', 'renew', 'adopt', 'writeRecord'].includes(this.operation)
      ? this.#batcher.waitReplicas
      : 0
    if (replicas === 0) this.connection.send(command, stallMs, this)
    else new ReplicatedCommand(this.connection, replicas, this).send(command, stallMs)
  }

  /** If `replicationError` is set, successful acquisitions and renewals are rejected with it. */
  onReply(reply: unknown, replicationError: StoreError | null = null): void {
    try {
      const result = decodeBatch(this.operation, replyToText(reply), this.requests.length)
      if (this.restartCheck === 'run-id' && this.#batcher.cannotCheckRunId(result)) {
        this.connection.scriptsSeeRunId = false
        this.#resend()
      } else deliver(this, result, replicationError)
    } catch (error) {
      this.#reject(error)
    }
  }

  /** Resends the batch with EVAL if the server has not cached the script. */
  onError(error: unknown): void {
    if (this.#sendSource || !isUnknownScript(error)) return this.#reject(error)
    this.#sendSource = true
    this.#resend()
  }

  /** Repeats a batch that the server did not execute. */
  #resend(): void {
    for (const request of this.requests) request.markUnsent()
    this.send()
  }

  #reject(error: unknown): void {
    for (const request of this.requests) request.reject(error)
  }
}

/** Combines concurrent requests for the same operation into one script call. */
export class ScriptBatcher {
  readonly #keys: KeySpace
  readonly #openBatches = new Map<Operation, Batch>()
  readonly #scripts = new Map<string, Map<Operation, { readonly text: string; readonly sha: string }>>()
  readonly #inFlightAcquires = new InFlightAcquires()
  readonly #settings: Settings

  readonly waitReplicas: number

  constructor(keys: KeySpace, settings: Settings) {
    this.#keys = keys
    this.#settings = settings
    this.waitReplicas = settings.waitReplicas
  }

  /**
   * Runs an operation on one key. `arg` comes from an encoder in `protocol.ts`.
   * @throws StoreError. After a StaleConnectionError, the request can be retried on a new connection.
   */
  request<O extends Operation>(
    connection: Connection,
    operation: O,
    key: string,
    arg: string,
    options: RequestOptions,
  ): Promise<Reply<O>> {
    if (options.signal.aborted) return Promise.reject(cancelledError(options.signal))
    return new Promise((resolve, reject) => {
      const inFlightAcquires = operation === 'acquire' ? this.#inFlightAcquires : null
      // A batch has one operation and decodes its replies accordingly, so the cast is safe.
      const request = new PendingRequest(
        connection,
        key,
        arg,
        inFlightAcquires,
        options,
        resolve as (reply: Reply) => void,
        reject,
      )
      this.#enqueue(connection, operation, request, options.when)
    })
  }

  /** Sends a release on every stalled or retired connection on which the same owner has a pending acquire. */
  releaseOnStalledConnections(key: string, arg: string, onReply: (reply: Reply<'release'>) => void): void {
    for (const { connection } of this.#inFlightAcquires.take(arg))
      if (!connection.usable) this.request(connection, 'release', key, arg, FINAL_RELEASE).then(onReply, () => {})
  }

  #enqueue(
    connection: Connection,
    operation: Operation,
    request: PendingRequest,
    when: RequestOptions['when'] = 'now',
  ): void {
    const open = this.#openBatches.get(operation)
    if (open?.connection === connection && open.requests.length < MAX_BATCH_SIZE) {
      open.requests.push(request)
      return
    }
    const batch = new Batch(this, connection, operation, request)
    if (when === 'now' && connection.idle) return batch.send()
    this.#openBatches.set(operation, batch)
    const flush = () => {
      if (this.#openBatches.get(operation) === batch) this.#openBatches.delete(operation)
      batch.send()
    }
    if (when === 'now') process.nextTick(flush)
    else void nextEventLoopTurn().then(flush)
  }

  restartCheckFor({ connection, operation }: Batch): RestartCheck {
    if (!this.#settings.serverChecks) return 'none'
    if (connection.scriptsSeeRunId) return 'run-id'
    // Only grants wait for the grace period. The other operations cannot create a lease.
    return ['acquire', 'touch', 'adopt'].includes(operation) && !this.#settings.trustRestart ? 'record' : 'none'
  }

  /** Whether INFO is forbidden in scripts, or the endpoint may have sent INFO and the script to different shards. */
  cannotCheckRunId(result: BatchReply): boolean {
    if (result.kind === 'restarted') return this.#settings.hashTag
    return result.kind === 'command-failed' && result.command === 'INFO'
  }

  /** Builds the EVAL or EVALSHA command for a batch. */
  command({ connection, operation, requests, restartCheck }: Batch, sendSource: boolean): string[] {
    const { text, sha } = this.#script(restartCheck, connection.server.runId ?? '', operation)
    const usesRecord = restartCheck === 'record'
    const usesCounter = operation === 'acquire' || operation === 'renew'
    const keys = requests.length * (operation === 'renew' ? 1 : 2) + (usesCounter ? 1 : 0) + (usesRecord ? 1 : 0)
    const command = [sendSource ? 'EVAL' : 'EVALSHA', sendSource ? text : sha, String(keys)]
    if (usesCounter) command.push(this.#keys.counter.value)
    for (const { key } of requests) command.push(key)
    if (operation !== 'renew')
      for (const { key } of requests)
        command.push(operation.endsWith('Record') ? this.#keys.record(key) : this.#keys.queue(key))
    if (usesRecord) command.push(this.#keys.incarnation)
    for (const { arg } of requests) command.push(arg)
    command.push(usesRecord ? String(gracePeriodMs(this.#settings)) : connection.marker)
    return command
  }

  #script(check: RestartCheck, runId: string, operation: Operation): { readonly text: string; readonly sha: string } {
    const variant = check === 'run-id' ? runId : check
    let scripts = this.#scripts.get(variant)
    if (!scripts) {
      if (this.#scripts.size >= MAX_CACHED_RUN_IDS) this.#scripts.delete(this.#scripts.keys().next().value as string)
      scripts = new Map()
      this.#scripts.set(variant, scripts)
    }
    let script = scripts.get(operation)
    if (!script) {
      const source = { 'run-id': checkRunId(runId), record: CHECK_RECORD, none: '' }[check]
      const text = buildScript(operation, source, isSharded(this.#keys.counter.value) ? 'SPUBLISH' : 'PUBLISH')
      script = { text, sha: createHash('sha1').update(text).digest('hex') }
      scripts.set(operation, script)
    }
    return script
  }
}

const isUnknownScript = (error: unknown): boolean =>
  error instanceof StoreError && error.cause instanceof Error && error.cause.message.startsWith('NOSCRIPT')

function handleCommandFailure(connection: Connection, { command, message }: CommandFailure): StoreError {
  const error = scriptCommandError(command, message, connection.location)
  if (isDemoted(error)) connection.retire()
  return error
}

/** Settles each request with its reply. Throws a StoreError if the whole batch failed. */
function deliver({ connection, requests }: Batch, result: BatchReply, replicationError: StoreError | null): void {
  if (result.kind === 'restarted') throw connection.endAfterRestart()
  if (result.kind === 'command-failed') throw handleCommandFailure(connection, result)
  if (result.marker !== undefined) connection.marker = result.marker
  for (let i = 0; i < requests.length; i++) {
    const request = requests[i] as PendingRequest
    const reply = result.replies[i] as Reply | CommandFailure
    if (reply.kind === 'command-failed') request.reject(handleCommandFailure(connection, reply))
    else if (replicationError && (reply.kind === 'granted' || reply.kind === 'renewed' || reply.kind === 'written'))
      request.reject(replicationError)
    else request.resolve(reply)
  }
  if (connection.server.monitorsEviction) connection.checkEviction(result.replies.some(({ kind }) => kind === 'lost'))
}

/** The master executed the command, but fewer than `waitReplicas` replicas acknowledged it. */
export class TooFewReplicasError extends StoreError {}

interface ReplicatedReplyHandler {
  onReply(reply: unknown, replicationError: StoreError | null): void
  onError(error: unknown): void
}

/** The timeout of WAIT, as a fraction of the stall threshold. */
const WAIT_TIMEOUT_RATIO = 0.5

/** Pipelines a command with WAIT and calls the handler when both replies have arrived. */
class ReplicatedCommand implements ReplyHandler {
  readonly #connection: Connection
  readonly #replicas: number
  readonly #handler: ReplicatedReplyHandler
  #reply: unknown
  #failed = false

  constructor(connection: Connection, replicas: number, handler: ReplicatedReplyHandler) {
    this.#connection = connection
    this.#replicas = replicas
    this.#handler = handler
  }

  send(command: readonly string[], stallMs: number): void {
    const waitMs = Math.max(1, Math.floor(stallMs * WAIT_TIMEOUT_RATIO))
    this.#connection.send(command, stallMs, this)
    // If the command has already failed, WAIT fails too; `#failed` prevents a second callback.
    this.#connection.send(['WAIT', String(this.#replicas), String(waitMs)], stallMs, {
      onReply: (count) => this.#onWaitReply(Number(count), waitMs),
      onError: (error) => this.#onWaitError(error),
    })
  }

  onReply(reply: unknown): void {
    this.#reply = reply
  }

  onError(error: unknown): void {
    this.#failed = true
    this.#handler.onError(error)
  }

  #onWaitReply(count: number, waitMs: number): void {
    if (this.#failed) return
    const replicationError =
      count >= this.#replicas
        ? null
        : new TooFewReplicasError(
            `${this.#connection.location}: only ${count} of ${this.#replicas} replicas ` +
              `(${optionName('waitReplicas')}) ` +
              `acknowledged the write within ${formatMs(waitMs)}. Check that the replicas are connected and in sync`,
            'unknown',
          )
    this.#handler.onReply(this.#reply, replicationError)
  }

  #onWaitError(error: unknown): void {
    if (this.#failed) return
    const message = `${errorMessage(error)} (while running WAIT for ${optionName('waitReplicas')})`
    this.#handler.onReply(this.#reply, new TooFewReplicasError(message, 'unknown', { cause: error }))
  }
}
