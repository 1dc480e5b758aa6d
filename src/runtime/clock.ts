/** The source of time and timers. */
export interface Clock {
  /**
   * Returns monotonic time in milliseconds from an arbitrary origin. It is unaffected by changes to the wall clock, and
   * every reading includes the time spent in system suspend.
   */
  now(): number
  /** Returns milliseconds since the Unix epoch. Used for fencing tokens and display, never for deadlines. */
  wall(): number
  /** Set if `wall()` always advances exactly as `now()` does, so that a long wait need not read it again. */
  readonly hasSteadyWall?: boolean
  /** Calls `callback` once, after `now()` has advanced by at least `ms`. */
  timer(ms: number, callback: () => void, options?: TimerOptions): Timer
  /**
   * Returns the longest time for which the process was blocked or paused since `now()` returned `since`, or 0. It is
   * measured only while a `prompt` timer is pending, and used only in diagnostics.
   */
  longestPauseSince?(since: number): number
  /** Present if timers end with the request that set them. Returns whether another request passed `resource` first. */
  belongsToOtherRequest?(resource: object): boolean
}

/** A pending callback of `Clock.timer()`. */
export interface Timer {
  cancel(): void
}

/** The options of `Clock.timer()`. */
export interface TimerOptions {
  /** Keeps the process running. Default `false`. */
  readonly keepAlive?: boolean
  /**
   * For lease deadlines. After a system suspend the timer is at most 100 ms late, whereas other timers can be late by
   * the whole time suspended. This costs ten clock readings per second. Default `false`.
   */
  readonly prompt?: boolean
  /**
   * For timeouts on I/O, never for lease deadlines. Pending I/O is processed before the callback, so a reply that has
   * arrived can still cancel the timer. If the event loop was blocked, the timer is first extended once, by at most
   * half its duration. Default `false`.
   */
  readonly afterIo?: boolean
}
