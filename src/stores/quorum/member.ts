import { StoreError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type { CallOptions, ClaimRef, Probe, Store } from '../../store.js'
import { CallContext, cancellationOf } from '../../util/cancellation.js'

/** The result of the latest probe of a member's server. */
export interface ServerInfo extends Probe {
  /** The server's wall clock minus the local monotonic clock, in ms, or `null` if the server reports no time. */
  readonly aheadMs: number | null
}

/** A member and its result, which is an error or a description of its reply. Used to build error messages. */
export type MemberReport = readonly [member: Member, result: unknown]

/** A request that can be sent to several members. Each sending calls exactly one of `onReply` and `onError`. */
export interface MemberRequest<T> {
  readonly call: CallOptions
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
  #probing: Promise<ServerInfo> | null = null

  constructor(store: Store, index: number, clock: Clock) {
    this.store = store
    this.index = index
    this.bit = 1 << index
    this.location = store.location ?? store.name
    this.#clock = clock
  }

  /** Fetches the server's identity and time. Concurrent calls share one request. */
  probe(): Promise<ServerInfo> {
    this.#probing ??= this.#probe().finally(() => {
      this.#probing = null
    })
    return this.#probing
  }

  async #probe(): Promise<ServerInfo> {
    const sentAt = this.#clock.now()
    const call = new CallContext()
    const probe = await this.request(call, (store) => store.probe(call))
    const middle = (sentAt + this.#clock.now()) / 2
    this.server = { ...probe, aheadMs: probe.serverTimeMs === undefined ? null : probe.serverTimeMs - middle }
    return this.server
  }

  /** The promise form of `send`. */
  request<T>(call: CallOptions, operation: (store: Store) => Promise<T>): Promise<T> {
    return new Promise((resolve, reject) =>
      this.send<T>({
        call,
        execute: ({ store }) => operation(store),
        onReply: (_, value) => resolve(value),
        onError: (_, error) => reject(error),
      }),
    )
  }

  /** Executes a request and updates the member's health. It never throws or reports a result synchronously. */
  send<T>(request: MemberRequest<T>): void {
    const fail = (error: unknown) => {
      // A request that the caller cancelled does not indicate a failed member.
      if (!cancellationOf(request.call).aborted) {
        this.isUnresponsive = true
        this.error = error
      }
      request.onError(this, error)
    }
    try {
      request.execute(this).then((value) => {
        if (value === undefined) return fail(new StoreError('the store returned no result', 'unknown'))
        this.isUnresponsive = false
        this.error = null
        request.onReply(this, value)
      }, fail)
    } catch (error) {
      Promise.reject(error).catch(fail)
    }
  }

  /** Sends one release and ignores errors. If it fails, the grant expires with its TTL. */
  releaseQuietly(ref: ClaimRef): Promise<unknown> {
    const { key, owner } = ref
    const call = new CallContext()
    return this.request(call, (store) => store.release({ key, owner }, call)).catch(() => {})
  }
}

export const unsupported = (method: keyof Store): Promise<never> =>
  Promise.reject(new StoreError(`this member does not support ${method}`, 'none'))

/** Returns whether a request that failed with `error` may still have changed the server's state. */
export const mayHaveTakenEffect = (error: unknown): boolean =>
  !(error instanceof StoreError) || error.effect === 'unknown'
