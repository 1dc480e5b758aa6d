import type { AsyncResource } from 'node:async_hooks'
import { channel } from 'node:diagnostics_channel'
import type { LossReason } from '../store.js'
import { displayText } from '../util/display-text.js'
import { errorMessage } from '../util/error-message.js'

interface EventBase {
  readonly namespace: string
  readonly key: string
  readonly store: string
}

/**
 * A lease event for logs and metrics. Avoid `key` as a metric label: the number of keys is unbounded.
 *
 * Every event has the `namespace`, the `key`, the name of the `store`, and one of these values of `type`:
 *
 * - `attempt`: a request for the key has ended after `durationMs`, with an `outcome`. A refusal can name the `holder`,
 *   say `why` the store is not ready, or suggest a `retryAfterMs`. A failure has an `error`.
 * - `acquired`: the call has got the lease, after `waitedMs` and a number of `attempts`.
 * - `renewed`: a renewal has succeeded, and took `latencyMs`.
 * - `at-risk`: a renewal has failed, but the lease is still valid for `remainingMs`.
 * - `lost`: the lease has ended before its release, for a `reason`.
 * - `released`: the holder has given up the lease after `heldForMs`.
 *
 * `readWrite()`, `runMany()` and `acquireMany()` can take several leases in the store for one call. Their events
 * describe a single lease under the key that you passed. `renewed` means that all the leases were renewed, and
 * `attempt` is emitted only for requests that the call waits for. `fence` is `0n`, except for a writer.
 */
export type LeaseEvent = EventBase &
  (
    | {
        readonly type: 'attempt'
        readonly outcome: 'granted' | 'held' | 'not-ready' | 'unavailable'
        readonly durationMs: number
        readonly attempt: number
        readonly holder?: string | undefined
        readonly retryAfterMs?: number | undefined
        readonly why?: string
        /** With `not-ready`: the store pauses only as a precaution, so the call waits regardless of `waitMs`. */
        readonly waitOut?: boolean
        /** With `granted`: the fencing token. */
        readonly fence?: bigint
        /** With `granted`: the TTL that the store granted. */
        readonly ttlMs?: number
        /** With `held`: whether the caller is in the wait queue. */
        readonly queued?: boolean
        /** With `held`: the other owner may be giving up too, so a caller that does not wait asks again. */
        readonly uncertain?: boolean
        /** With `held`: how long the call pauses, so that another contender can complete its attempt. */
        readonly pauseMs?: number
        readonly error?: unknown
      }
    | { readonly type: 'acquired'; readonly fence: bigint; readonly waitedMs: number; readonly attempts: number }
    | {
        readonly type: 'renewed'
        readonly fence: bigint
        readonly latencyMs: number
        /** The TTL that the deadline derives from. holdfast always sets it. */
        readonly ttlMs?: number
      }
    /** A renewal failed or timed out. The lease is still valid for `remainingMs`. */
    | { readonly type: 'at-risk'; readonly fence: bigint; readonly remainingMs: number; readonly error: unknown }
    | {
        readonly type: 'lost'
        readonly fence: bigint
        readonly reason: LossReason
        readonly heldForMs: number
        /** How long after the deadline the loss was detected, because the process was blocked, paused or suspended. */
        readonly lateByMs: number
        /** The length of the block or pause, as in `LeaseLostError`. */
        readonly blockedMs?: number
      }
    | {
        readonly type: 'released'
        readonly fence: bigint
        readonly outcome: 'released' | 'lost' | 'unknown'
        readonly heldForMs: number
        /** The store's last error, if it did not confirm the release. */
        readonly error?: unknown
      }
  )

/** The kinds of `LeaseEvent`. */
export type LeaseEventType = LeaseEvent['type']

/** A listener for lease events. */
export type Observe = (event: LeaseEvent) => void
export type Observers = ReadonlySet<Observe>

/**
 * The observers of a lease that is one part of a `CompositeLease`. The composite reports for all of its parts, so they
 * have no channel messages, spans or entries in `heldKeys()` of their own.
 */
export class PartObservers extends Set<Observe> {}

/** Each event is also published on the diagnostics channel `holdfast:<type>`. */
const channels = {
  attempt: channel('holdfast:attempt'),
  acquired: channel('holdfast:acquired'),
  renewed: channel('holdfast:renewed'),
  'at-risk': channel('holdfast:at-risk'),
  lost: channel('holdfast:lost'),
  released: channel('holdfast:released'),
} as const satisfies Record<LeaseEventType, unknown>

/** Whether an event of this type has a listener. Frequent events are created only then. */
export const isObserved = (observers: Observers, type: LeaseEventType): boolean =>
  observers.size > 0 || channels[type].hasSubscribers

/**
 * Publishes an event in the acquirer's async context. An error in an observer becomes a process warning and does not
 * affect the lease.
 */
export function emit(observers: Observers, context: AsyncResource, event: LeaseEvent): void {
  if (isObserved(observers, event.type)) context.runInAsyncScope(publish, null, observers, event)
}

function publish(observers: Observers, event: LeaseEvent): void {
  if (!(observers instanceof PartObservers)) channels[event.type].publish(event)
  notify(observers, event)
}

export function notify<E>(observers: ReadonlySet<(event: E) => void>, event: E): void {
  // Iterate over a copy, so that adding or removing an observer takes effect with the next event.
  for (const observe of [...observers]) {
    try {
      // TypeScript accepts an async function as an observer. Its rejection must not crash the process.
      const pending: unknown = observe(event)
      if (pending instanceof Promise) pending.catch(warn)
    } catch (error) {
      warn(error)
    }
  }
}

const warn = (error: unknown): void =>
  process.emitWarning(`a holdfast observer threw: ${displayText(errorMessage(error))}`)
