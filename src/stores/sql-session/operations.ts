/** The lock operations that each database implements. None of them waits for another holder. */
import type { Cancellation, Key } from '../../store.js'
import type { BatchResults } from './batcher.js'
import type { QueryResult, Statement } from './driver.js'

/** The server-side names of a key. */
export interface Lock {
  readonly id: string
  /** Identifies the key's wait queue. Empty for MySQL, where the server queues waiters itself. */
  readonly queueId: string
}

export type LockOf = (key: Key) => Lock

/** The part of a session that runs statements. */
export interface Executor {
  readonly location: string
  readonly hasEnded: boolean
  /**
   * Runs a statement. The session counts as stalled if the reply takes longer than `stallMs`.
   * @throws StoreError with effect `none` if the server rejected the statement or the session had already ended.
   */
  query(statement: Statement, stallMs?: number): Promise<QueryResult>
  /** Like `query`, but returns only the first value, or the empty string if there is none. */
  run(statement: Statement, stallMs?: number): Promise<string>
  /** Sends a request, batched with concurrent requests for the same operation. `signal` cancels it until it is sent. */
  submit<Request, Result>(
    operation: Operation<Request, Result>,
    request: Request,
    signal?: Cancellation,
  ): Promise<Result>
  /** Closes the connection, which releases all its locks. */
  end(error: unknown): void
}

/** How the requests for an operation share the connection with others. */
export interface Scheduling {
  /** Whether the first statement is an expression. */
  readonly isExpression?: boolean
  /** Whether callers hold a key while they wait for the result. */
  readonly isUrgent?: boolean
  /** Whether callers continue with an expression, which then need not wait for a second turn. */
  readonly precedesExpression?: boolean
  readonly maxBatchSize?: number
}

/** Executes a batch of requests. If it rejects, it must first release any locks that it took. */
export interface Operation<Request, Result> extends Scheduling {
  (session: Executor, requests: readonly Request[]): BatchResults<Result>
}

/** Adds properties to the function of an operation. */
export const operation = <Request, Result>(
  properties: Scheduling,
  execute: (session: Executor, requests: readonly Request[]) => BatchResults<Result>,
): Operation<Request, Result> => Object.assign(execute, properties)

export interface FenceRequest {
  readonly id: string
  /** The minimum fencing token. */
  readonly floor: bigint
}

export interface AcquireRequest extends FenceRequest {
  /** The caller has reached the front of the wait queue. On MySQL, its session already holds the lock. */
  readonly hasReservation: boolean
  /** If false, a refusal need not name the holder. */
  readonly wantsHolder: boolean
  /** The name that other clients should see for the session from now on. */
  readonly label: string | undefined
  readonly leaseLabel: string | undefined
}

export type AcquireResult =
  { readonly kind: 'granted'; readonly fence: bigint } | { readonly kind: 'held'; readonly holder?: string }

export interface TurnRequest extends AcquireRequest, Lock {
  /** The waiter's queue entry, which a grant removes. */
  readonly ticket: number
  /** The session has the lock for a lease that is being released. */
  readonly isHandover: boolean
  /** Called as the statement is sent. Returns how many entries it should add to the queue. */
  collectJoins(): number
  /** Called if a failure has removed all of the session's entries from the queue. */
  onQueueCleared(): void
}

export type TurnResult = AcquireResult & {
  /** The ticket of the added entries. */
  readonly newTicket: number
  /** Whether a refused handover found the lock held, and released it. */
  readonly isReleased?: boolean
}

export interface ReleaseRequest extends Lock {
  readonly hasLocalWaiters: boolean
  readonly leaseLabel?: string | undefined
}

export interface LockOperations {
  readonly acquire: Operation<AcquireRequest, AcquireResult>
  /** Replaces `acquire` for queued waiters, if their queue consists of tickets. */
  readonly turn?: Operation<TurnRequest, TurnResult>
  /** Returns whether the session holds the lock. */
  readonly check: Operation<Lock, boolean>
  /** Returns whether the session held the lock. */
  readonly release: Operation<ReleaseRequest, boolean>
  /** Ensures that later fencing tokens of the key exceed `floor`. */
  readonly raiseFence: Operation<FenceRequest, void>
  /** `null` without fencing tokens. */
  readonly fenceRows: FenceRowOperations | null
}

export interface FenceRowOperations {
  /** How long a write waits for a locked row before it fails with `FenceTableLockedError`. */
  readonly lockWaitMs: number
  bucketOf(id: string): number
  /** Returns whether another session has locked a bucket's row or the whole table. Waits only briefly, if at all. */
  readonly isLocked: Operation<number, boolean>
  describeLocked(bucket: number): string
}
