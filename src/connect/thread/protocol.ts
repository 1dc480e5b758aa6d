/** The messages between the application and its heartbeat thread. All times are on the application's clock. */

import type { MessagePort } from 'node:worker_threads'
import type { RenewalPolicy, RenewerArguments } from '../../core/renewer.js'
import type { HeldRef, LeaseWarning, Life, LossReason, Store } from '../../store.js'
import type { ThreadConfig } from '../thread-common/config.js'
import type { Inherited } from '../thread-common/inherited.js'
import type { EncodedError } from './errors.js'

export interface WorkerData extends ThreadConfig {
  readonly role: string
  readonly port: MessagePort
  readonly memory: SharedArrayBuffer
  /** See `sharedCounters()`. */
  readonly counters: Int32Array
  readonly inherited: Inherited | undefined
}

export interface KeptLease {
  readonly held: HeldRef
  readonly policy: RenewalPolicy
  readonly grant: RenewerArguments[3]
}

/** How the worker renews a grant until the application has read it. */
export interface GrantPolicy extends Omit<RenewalPolicy, 'heartbeat'> {
  readonly maxHoldMs: number | undefined
}

export interface StoreCall {
  readonly method: keyof Store
  readonly args: readonly unknown[]
  /** The call options, without the signal. */
  readonly options: object
  /** For an acquisition or adoption whose grant is to become a lease. */
  readonly grantPolicy?: GrantPolicy | undefined
}

/** A request that gets one reply. `watch` and `iterate` create a subscription, which lasts until it is cancelled. */
export type Question =
  | ({ readonly type: 'call' | 'watch' | 'iterate' } & StoreCall)
  | { readonly type: 'next'; readonly iterator: number }
  | { readonly type: 'renew'; readonly owner: string }
  | { readonly type: 'describe' | 'close' }

export type LeaseCommand =
  | ({ readonly type: 'keep' } & KeptLease)
  | { readonly type: 'stop' | 'dispose' | 'drop-unread'; readonly owner: string }
  | { readonly type: 'join'; readonly owner: string; readonly group: string }
  | { readonly type: 'set-life'; readonly owner: string; readonly life: Life }
  | { readonly type: 'set-max-hold'; readonly owner: string; readonly until: number | undefined }

export type Request =
  | LeaseCommand
  | { readonly type: 'inherited'; readonly changes: Inherited }
  | ((Question | { readonly type: 'cancel' }) & { readonly id: number })

/** `isUnread` is set until the application has sent `keep`. */
export type LeaseReport = { readonly owner: string; readonly isUnread?: boolean } & (
  | { readonly type: 'renewed'; readonly deadline: number; readonly latencyMs: number; readonly at: number }
  | { readonly type: 'at-risk'; readonly error: EncodedError; readonly remainingMs: number }
  | { readonly type: 'lost'; readonly reason: LossReason }
)

/** News about the store as a whole. */
export type Notice =
  | { readonly type: 'data'; readonly name: keyof Store; readonly value: unknown }
  | { readonly type: 'warning'; readonly warning: LeaseWarning }
  | { readonly type: 'backlog'; readonly hasBacklog: boolean }
  | { readonly type: 'delay'; readonly explanation: string | undefined }

/** The worker sends these in arrays. */
export type Report =
  | LeaseReport
  | Notice
  | { readonly type: 'reply'; readonly id: number; readonly value: unknown }
  | { readonly type: 'failure'; readonly id: number; readonly error: EncodedError }
  /** For a watch, the key may have changed. For a call, the store has reported progress. */
  | { readonly type: 'hint'; readonly id: number }
