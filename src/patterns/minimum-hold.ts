import type { ActiveLease } from '../core/active-lease.js'
import { unlessAborted } from '../util/cancellation.js'

/**
 * A store counts `minHoldMs` from each grant, so a crash would free the early parts of a lease too soon. Extends those
 * that need it. Returns nothing if there are none, and never rejects.
 */
export function extendEarlyParts(parts: readonly ActiveLease[], signal: AbortSignal): Promise<unknown> | undefined {
  if (signal.aborted) return undefined
  const completedAt = parts.reduce((at, { sentAt }) => Math.max(at, sentAt), Number.NEGATIVE_INFINITY)
  const extensions = parts.flatMap((part) => part.secureMinHold(completedAt) ?? [])
  return extensions.length > 0 ? unlessAborted(Promise.all(extensions), signal).catch(() => {}) : undefined
}
