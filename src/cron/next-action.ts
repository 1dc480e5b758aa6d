/** Chooses what a schedule does next. It reads no clock and changes nothing. */

/** `tryAt` is the earliest moment of the next try, on the monotonic clock. */
export interface ScheduleState {
  readonly now: number
  readonly wallMs: number
  readonly nextPlannedAt: number
  /** The latest planned time, unless it is finished or its window has closed. `opensAt` is on the wall clock. */
  readonly time: { readonly opensAt: number; readonly tryAt: number } | undefined
  /** The oldest trigger that may still start. */
  readonly trigger: { readonly tryAt: number } | undefined
}

export type Action = { readonly kind: 'try-time' | 'try-trigger' } | { readonly kind: 'sleep'; readonly ms: number }

const NEVER = Number.POSITIVE_INFINITY

/** Whichever has waited longer goes first, so that a series of triggers cannot keep a planned time from starting. */
export function nextAction({ now, wallMs, nextPlannedAt, time, trigger }: ScheduleState): Action {
  const untilTriggerMs = trigger ? trigger.tryAt - now : NEVER
  const untilTimeMs = time ? Math.max(time.tryAt - now, time.opensAt - wallMs) : NEVER
  const ms = Math.min(untilTriggerMs, untilTimeMs)
  if (ms > 0) return { kind: 'sleep', ms: Math.min(ms, nextPlannedAt - wallMs) }
  return { kind: untilTriggerMs <= untilTimeMs ? 'try-trigger' : 'try-time' }
}
