/** When an idle schedule uses the store. Schedulers and the readers of their registrations share these rules. */

import { MAX_MS } from '../core/options.js'
import type { Clock } from '../runtime/environment.js'
import type { Registration } from './history/format.js'

/** Stores check a connection that has been idle for 5 s, which would double the requests. */
export const DEFAULT_IDLE_POLL_MS = 4_800
/** A test's clock passes through years, so its polls are this share of the time since a schedule was added apart. */
const TEST_POLL_SHARE = 1 / 40

/** Returns whether a schedule polls so seldom that it must publish when it wakes. */
export const sleepsWhenIdle = (idlePollMs: number): boolean => idlePollMs > 5_000

/** Sleeping schedules wake at multiples of their interval, so that all replicas leave the store the same pauses. */
const nextMultiple = (everyMs: number, wallMs: number): number => (Math.floor(wallMs / everyMs) + 1) * everyMs

/** Returns the time until the first poll of a sleeping schedule that is more than `afterMs` away. */
export function untilWake(clock: Clock, idlePollMs: number, afterMs = 0): number {
  const wallMs = clock.wall()
  return Math.min(Math.ceil(nextMultiple(idlePollMs, wallMs + afterMs) - wallMs), MAX_MS)
}

/** Returns the least pause between polls, which is 0 on a real clock. */
export const testClockPause = (clock: Clock, joinedAt: number): number =>
  clock.hasSteadyWall ? Math.ceil((clock.now() - joinedAt) * TEST_POLL_SHARE) : 0

/** Returns when the schedulers next look for triggers, or `undefined` if they should be awake. */
export function wakeTimeOf({ confirmed, next }: Registration, wallMs: number): number | undefined {
  const everyMs = Number(confirmed?.idlePollMs)
  return everyMs > 0 && next > wallMs ? Math.min(next, nextMultiple(everyMs, wallMs)) : undefined
}
