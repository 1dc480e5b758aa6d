/** What a database implements in order to be used by `SessionStore`. */

import { StoreError } from '../../errors.js'
import type {
  Cancellation,
  Claim,
  ClaimRef,
  DataLoss,
  Finding,
  Holding,
  Key,
  RevokeOutcome,
  StoreTuning,
} from '../../store.js'
import type { Usage } from '../shared/other-clients.js'
import type { RecordTable } from '../shared/record-table.js'
import type { ConnectionEvents, Dialect, DriverConnection, Statement } from './driver.js'
import type { AcquireRequest, AcquireResult, Executor, Lock, TurnResult } from './operations.js'
import type { ServerInfo } from './server-info.js'
import type { Session } from './session.js'
import type { CommitWatch } from './stuck-commits.js'

/** A statement that waits for a lock delays the session's renewals. This exceeds the longest such wait. */
export const TABLE_STALL_MS = 2_000

/** The token table of session locks, or else a table of the other kind of locks, or neither. */
export type Tables = 'token-table' | 'lease-table' | 'none'

export interface Backend extends Dialect {
  readonly name: 'postgres' | 'mysql'
  /** The product name for messages, such as `PostgreSQL`. */
  readonly product: string
  readonly tuning: StoreTuning
  readonly connectTimeoutMs: number
  /** Selects the server's time in milliseconds since the Unix epoch. */
  readonly time: Statement
  open(events: ConnectionEvents): Promise<DriverConnection>
  /** Connects, checks the server, and calls `session.begin` and, unless it is unsafe, `session.setUp`. */
  begin(session: Session, connection: DriverConnection): Promise<void>
  /** Returns whether an error means that the fence table is missing or access to it was denied. */
  isFenceTableUnavailable(error: unknown): boolean
  /** Returns whether a statement was rolled back because another session has locked a table or row. */
  isLockConflict(error: unknown): boolean
  /** Returns whether an error means that the server has run out of connections or locks. */
  isServerLimit(error: unknown): boolean
  isLockTableFull?(error: unknown): boolean
  /** Returns the ID of the session that holds the lock. */
  findHolder(session: Executor, lock: Lock): Promise<number | null>
  /**
   * Terminates an earlier session of this store on the same server, unless another client may be using it by now.
   * Returns `false` if it must be asked again later. A commit that waits for a replica is spared, because ending it
   * would publish what has not been replicated, and hide the replica's absence from new sessions.
   */
  terminate(session: Executor, earlier: ServerInfo): Promise<boolean>
  /** `null` if the store's locks never depend on a commit. */
  readonly commitWatch: CommitWatch | null
  records(session: Executor): RecordTable
  /** Returns what the database has, as far as the role can see. */
  findTables(session: Executor): Promise<Tables>
  /** Describes the live clients that use a lease table or another schema. */
  findMismatches(session: Session, usage: Usage): Promise<readonly string[]>
  /** Describes the risks of a failover, if `ServerInfo.findings` cannot without another statement. */
  checkFailover?(session: Executor): Promise<readonly Finding[]>
  /** Reads the latest promotion, if the server shows one. */
  findPromotion?(session: Session): Promise<DataLoss | undefined>
}

/** Another session has locked the fence table or the key's row in it, so even a free key cannot be granted. */
export class FenceTableLockedError extends StoreError {
  readonly why: string

  constructor(location: string, why: string, options?: ErrorOptions) {
    super(`${location}: ${why}`, 'none', options)
    this.why = why
  }
}

/** A local caller that is waiting for a key, with or without a queue entry. */
export interface Waiter {
  readonly lock: Lock
  /** Called when another attempt may succeed. */
  hint: () => void
}

export interface QueueEntry extends Waiter {
  readonly owner: string
  /** The session on which the waiter will acquire the key. */
  readonly session: Session
  readonly queueEntryTtlMs: number
  /** When the entry expires. Each attempt by the waiter extends it. */
  until: number
  /** Whether the waiter may now try to acquire the key. */
  readonly isNext: boolean
  /** Clears `isNext`, and returns how to make the attempt that it allowed. */
  takeTurn(claim: Claim): QueueTurn
}

export interface QueueTurn {
  readonly session: Session
  /** Whether the server has reserved the key for the waiter. Otherwise it competes like a new caller. */
  readonly isReserved: boolean
  /** Replaces the session's `acquire` operation. */
  readonly send?: (request: AcquireRequest, signal: Cancellation) => Promise<AcquireResult>
  /** A token that was issued with the reservation. Unless it is recent, the server must confirm the lock. */
  readonly token?: { readonly fence: bigint; readonly isRecent: boolean }
}

/** Gives a lock of the session to a waiter, or releases it if another session's waiter is first. */
export type HandOver = (request: AcquireRequest, signal: Cancellation) => Promise<TurnResult>

export interface ReleasedLease {
  readonly lock: Lock
  readonly session: Session
  readonly fence: bigint | null
}

/** Tracks a store's waiters and their positions in the server's queues. */
export interface WaitQueue {
  findEntry(ref: ClaimRef): QueueEntry | undefined
  /** Returns whether a local waiter is queued. The server cannot distinguish callers that share a session. */
  hasWaiters(lock: Lock): boolean
  join(claim: Claim, lock: Lock, session: Session, signal: Cancellation): Promise<QueueEntry>
  leave(entry: QueueEntry): void
  /** Removes the entry of a waiter that has acquired the key on `session`. */
  markAcquired(entry: QueueEntry, session: Session): void
  /** Returns `null` unless the entry is the first of this store for its key, and the server suits a handover. */
  handoverTo?(entry: QueueEntry): HandOver | null
  /** Reports that a lease of this store still had the lock at the local time `heldAt`, and has released it. */
  noteRelease?(lease: ReleasedLease, heldAt: number): void
  /** Removes the entries of a session that has ended, and wakes their waiters so that they rejoin. */
  leaveAll(session: Session): void
  /** Notifies a waiter without a queue entry when the key is free. Returns a function that unsubscribes. */
  listen(waiter: Waiter): () => void
  /** Updates `entry.isNext` from the server's current state. */
  refresh(entry: QueueEntry): Promise<void>
  /** Returns `false` if the notification is not about the queue. */
  handleNotification?(payload: string): boolean
  close(): void
}

/** Inspects, lists and revokes leases, including those of other processes. */
export interface Admin {
  /** With `isBrief`, it does not describe the holder, which may have to be asked. */
  inspect(session: Session, key: Key, isBrief?: boolean): Promise<Holding | null>
  revoke(session: Session, key: Key, force: boolean): Promise<RevokeOutcome>
  revokeGrant(session: Session, key: Key, fence: bigint): Promise<RevokeOutcome>
  /** Absent if key names cannot be recovered from their locks. */
  list?(session: Session, namespace: string, prefix: string, onProgress: () => void): Promise<readonly Holding[]>
  handleNotification?(payload: string, session: Session): void
}
