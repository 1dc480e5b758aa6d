import { AsyncLocalStorage } from 'node:async_hooks'
import type { Clock, Timer } from './clock.js'
import { MAX_TIMER_MS, monotonic, realTimeout, stopTimer, wall } from './system-clock.js'

/** Whether timers belong to the request that set them, and are dropped when it ends. */
export const hasRequestTimers = (): boolean =>
  (globalThis as { navigator?: { userAgent?: string } }).navigator?.userAgent === 'Cloudflare-Workers' ||
  // `navigator` can be disabled with a compatibility flag.
  'WebSocketPair' in globalThis

/**
 * The real clock of Cloudflare Workers. Each timer has a native timer of its own, because a shared one would end with
 * the request that happened to set it. A worker has no process to keep running and is never suspended with its host.
 */
export class RequestClock implements Clock {
  readonly now = monotonic
  readonly wall = wall
  readonly #snapshots = new WeakMap<object, (callback: () => void) => void>()

  timer(ms: number, callback: () => void): Timer {
    const due = monotonic() + (ms || 0)
    const arm = () => realTimeout(fire, Math.min(Math.max(Math.ceil(due - monotonic()), 0), MAX_TIMER_MS))
    const fire = (): void => {
      if (monotonic() >= due) callback()
      else handle = arm()
    }
    let handle = arm()
    return { cancel: () => stopTimer(handle) }
  }

  /** The runtime does not identify requests, but refuses to enter a snapshot that another request took. */
  belongsToOtherRequest(resource: object): boolean {
    const enter = this.#snapshots.getOrInsertComputed(resource, () => AsyncLocalStorage.snapshot())
    try {
      enter(() => {})
      return false
    } catch {
      return true
    }
  }
}
