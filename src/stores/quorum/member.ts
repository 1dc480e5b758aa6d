import { StoreError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type { CallOptions, ClaimRef, HeldRef, Probe, ReadOptions, Store, Watch } from '../../store.js'
import { CallContext, cancellationOf } from '../../util/cancellation.js'
import { explainTimeout, markSilence } from '../../util/timeout-error.js'
import { Prober, type ServerInfo } from './prober.js'

/** A request can take this many round trips: SQL members need several, and a busy server adds to each. */
const ROUND_TRIPS_PER_REQUEST = 4
/** A slow reply raises the latency estimate by this fraction of the difference. A fast one lowers it at once. */
const LATENCY_GAIN = 1 / 8
/** An unresponsive member gets no further requests, except probes, while this many are unanswered. */
const MAX_UNANSWERED = 512
const BACKED_UP = 'no response to earlier requests'
const MAX_MISSED_RELEASES = 1_024
const SHARD_CHECK_INTERVAL_MS = 1_000

/** A member and its result, which is an error or a description of its reply. Used to build error messages. */
export type MemberReport = readonly [member: Member, result: unknown]

/** A request that can be sent to several members. Each sending calls exactly one of `onReply` and `onError`. */
export interface MemberRequest<T> {
  readonly call: ReadOptions
  execute(member: Member): Promise<T>
  onReply(member: Member, value: T): void
  onError(member: Member, error: unknown): void
}

/** One store in a quorum, with the identity and health of its server. */
export class Member {
  readonly store: Store
  readonly index: number
  /** This member's mask in a bit set of members. */
  readonly bit: number
  /** The name used in messages. */
  readonly location: string
  readonly #clock: Clock
  /** `null` until the first successful probe. A member cannot vote before then. */
  server: ServerInfo | null = null
  /** The latest request failed or timed out. */
  isUnresponsive = false
  /** The error of the latest request, or `null` if it succeeded. */
  error: unknown = null
  /** Why the member's votes are not counted, or `null` if they are. */
  exclusionReason: string | null = null
  /** The estimated round-trip time, or 0 before the first reply. */
  latencyMs = 0
  readonly #prober: Prober
  /** The requests that were sent since the latest reply and have not failed. */
  #unanswered = 0
  #nextShardCheckAt = Number.NEGATIVE_INFINITY
  /** Failed releases, which are sent once more when the member responds. */
  readonly #missedReleases: ClaimRef[] = []

  /** `onProbed` is called after `server` has been replaced. */
  constructor(store: Store, index: number, clock: Clock, onProbed: (previous: ServerInfo | null) => void) {
    this.store = store
    this.index = index
    this.bit = 1 << index
    this.location = store.location ?? store.name
    this.#clock = clock
    const probe = ({ signal }: CallOptions) => store.probe({ signal, brief: true, asMember: true })
    const send = (call: CallOptions) =>
      new Promise<Probe>((resolve, reject) => this.#execute(toRequest(call, () => probe(call), resolve, reject)))
    this.#prober = new Prober(clock, send, (server) => {
      const previous = this.server
      this.server = server
      onProbed(previous)
    })
  }

  /** The server's ID, or `''` before the first successful probe. */
  get id(): string {
    return this.server?.id ?? ''
  }

  /** Whether the member is likely to reply, whatever the key. */
  get isHealthy(): boolean {
    return !this.isUnresponsive && !this.server?.partial
  }

  /** How long a reply may take at this member's distance. */
  get patienceMs(): number {
    return ROUND_TRIPS_PER_REQUEST * this.latencyMs
  }

  /** Fetches the server's identity and time. */
  probe(): Promise<ServerInfo> {
    return this.#prober.probe()
  }

  /** Records that the caller stopped waiting for a reply. A member that is merely far away remains responsive. */
  recordSilence(waitedMs: number): void {
    this.isUnresponsive ||= waitedMs >= this.patienceMs
  }

  /** Adds the store's explanation, such as a full pool, to the report of a missing response. */
  explain(silence: string): StoreError {
    const explanation = explainTimeout(this.store)
    const error = new StoreError(explanation ? `${silence} (${explanation})` : silence, 'none')
    return markSilence(error, explanation ? 'explained' : 'unexplained')
  }

  /** The promise form of `send`. */
  request<T>(call: CallOptions, operation: (store: Store) => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) => this.send(toRequest(call, operation, resolve, reject)))
  }

  /**
   * Subscribes to hints. The result does not affect the member's health: a store can add a listener without contacting
   * its server, and a server that refuses subscriptions can still vote.
   */
  async watch(ref: ClaimRef | HeldRef, onHint: () => void, call: CallOptions): Promise<Watch> {
    if (this.#isBackedUp) throw markSilence(new StoreError(BACKED_UP, 'none'))
    return this.store.watch?.(ref, onHint, call) ?? unsupported('watch')
  }

  get #isBackedUp(): boolean {
    return this.isUnresponsive && this.#unanswered >= MAX_UNANSWERED
  }

  /** Executes a request and updates the member's health. It never throws or reports a result synchronously. */
  send<T>(request: MemberRequest<T>): void {
    if (!this.#isBackedUp) return this.#execute(request)
    void this.probe()
    const error = markSilence(new StoreError(BACKED_UP, 'none'))
    void Promise.resolve().then(() => request.onError(this, error))
  }

  #execute<T>(request: MemberRequest<T>): void {
    const sentAt = this.#clock.now()
    const fail = (error: unknown) => {
      // A request that the caller cancelled does not indicate a failed member, and may still be in flight.
      if (!cancellationOf(request.call).aborted) {
        this.#unanswered = Math.max(this.#unanswered - 1, 0)
        this.isUnresponsive = true
        this.error = error
      }
      request.onError(this, error)
    }
    this.#unanswered++
    try {
      request.execute(this).then((value) => {
        if (value === undefined) return fail(new StoreError('the store returned no result', 'unknown'))
        // An answer that came with the grant says nothing about the distance.
        this.#onResponse(request.call.sinceGrantTo ? this.latencyMs : this.#clock.now() - sentAt)
        request.onReply(this, value)
      }, fail)
    } catch (error) {
      Promise.reject(error).catch(fail)
    }
  }

  #onResponse(elapsedMs: number): void {
    const isHigher = this.latencyMs > 0 && elapsedMs > this.latencyMs
    this.latencyMs = isHigher ? this.latencyMs + (elapsedMs - this.latencyMs) * LATENCY_GAIN : elapsedMs
    if (this.isUnresponsive) this.#checkShards()
    this.#unanswered = 0
    this.isUnresponsive = false
    this.error = null
    if (this.#missedReleases.length === 0) return
    for (const ref of this.#missedReleases.splice(0)) this.#release(ref).catch(() => {})
  }

  /** A reply after a failure may have come from another shard, so it does not show that the member has recovered. */
  #checkShards(): void {
    if (!this.server?.shards || this.server.partial || this.#clock.now() < this.#nextShardCheckAt) return
    this.#nextShardCheckAt = this.#clock.now() + SHARD_CHECK_INTERVAL_MS
    void this.probe()
  }

  /** Releases in the background, and never rejects. */
  releaseQuietly({ key, owner }: ClaimRef): Promise<unknown> {
    return this.#release({ key, owner }).catch(() => this.releaseLater({ key, owner }))
  }

  /** Repeats a failed release when the member next responds. The grant would otherwise stay until its TTL ends. */
  releaseLater(ref: ClaimRef): void {
    if (this.#missedReleases.length < MAX_MISSED_RELEASES) this.#missedReleases.push(ref)
  }

  #release(ref: ClaimRef): Promise<unknown> {
    const call = new CallContext()
    return this.request(call, (store) => store.release(ref, call))
  }
}

const toRequest = <T>(
  call: CallOptions,
  operation: (store: Store) => Promise<T>,
  resolve: (value: T) => void,
  reject: (error: unknown) => void,
): MemberRequest<T> => ({
  call,
  execute: ({ store }) => operation(store),
  onReply: (_, value) => resolve(value),
  onError: (_, error) => reject(error),
})

export const unsupported = (method: keyof Store): Promise<never> =>
  Promise.reject(new StoreError(`this member does not support ${method}`, 'none'))

/** Returns whether a request that failed with `error` may still have changed the server's state. */
export const mayHaveTakenEffect = (error: unknown): boolean =>
  !(error instanceof StoreError) || error.effect === 'unknown'
