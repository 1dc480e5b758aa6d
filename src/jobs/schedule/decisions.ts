/** Chooses what a schedule does next, and whether a planned time starts. These read no clock and change nothing. */
import type { Ending, PlannedTime } from './planned-time.js'
import { START_POLL } from './waiting.js'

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

/** What a retry needs of its window to take the key. */
export const START_MS = 1_000

/** What the holder of the job's key knows about a planned time, beyond its state. */
export interface StartFacts {
  readonly now: number
  /** What is left of the catch-up window. */
  readonly leftMs: number
  readonly isInSlots: boolean
  /** The latest attempt was the last for its own replica. It stays the last, even if this one allows more. */
  readonly wasLastAttempt: boolean
  /** The history has the time as missed, or a later one as started. */
  readonly isPassed: boolean
  /** An operator has stopped one of its attempts. */
  readonly wasStopped: boolean
  /** The job has been paused while the time was waiting: since it came, or since its last attempt was alive. */
  readonly wasPaused: boolean
  /** See `skips.ts`. */
  readonly isSkipped: boolean
  readonly isScheduleStopped: boolean
}

export type Decision =
  | { readonly kind: 'start'; readonly reason: 'due' | 'retry' }
  | { readonly kind: 'wait'; readonly reason: 'schedule-stopped' | 'window-closed' | 'recovery' | 'backoff' }
  | { readonly kind: 'finished'; readonly reason: Ending }

export function decideStart(time: PlannedTime, facts: StartFacts): Decision {
  if (time.ending) return { kind: 'finished', reason: time.ending }
  if (facts.isInSlots) return { kind: 'finished', reason: 'used' }
  if (facts.isPassed) return { kind: 'finished', reason: 'passed' }
  if (facts.wasStopped) return { kind: 'finished', reason: 'stopped' }
  if (facts.wasPaused) return { kind: 'finished', reason: 'paused' }
  if (facts.isSkipped && time.state === 'due') return { kind: 'finished', reason: 'skipped' }
  if (time.isExhausted || facts.wasLastAttempt)
    return facts.now < time.crashedAt ? { kind: 'wait', reason: 'recovery' } : { kind: 'finished', reason: 'used' }
  if (facts.isScheduleStopped) return { kind: 'wait', reason: 'schedule-stopped' }
  if (facts.leftMs < 0) return { kind: 'wait', reason: 'window-closed' }
  if (time.state === 'due') return { kind: 'start', reason: 'due' }
  // The last attempt may have succeeded during an outage, so its replica gets time to record that. This replica stops
  // waiting for it when a further poll would come too late for the retry to start within its window.
  const hasTimeToPoll = facts.leftMs - START_MS > START_POLL.capMs
  if (facts.now < time.recoversBy && hasTimeToPoll) return { kind: 'wait', reason: 'recovery' }
  return facts.now < time.retryAt ? { kind: 'wait', reason: 'backoff' } : { kind: 'start', reason: 'retry' }
}
