/** The runtime's clocks and timers, captured at load time so that later fake timers cannot affect lease deadlines. */

interface TimeSource {
  readonly monotonic: () => number
  readonly wall: () => number
  readonly setTimeout: (callback: () => void, ms: number) => NodeJS.Timeout
  readonly setInterval: (callback: () => void, ms: number) => NodeJS.Timeout
  readonly setImmediate: (callback: () => void) => unknown
  readonly nextTick: (callback: () => void) => void
  readonly clearTimeout: (timer: NodeJS.Timeout | undefined) => void
  /** Set if fake timers were installed. Returns whether they have been removed since, which stops them for good. */
  readonly isStale: (() => boolean) | undefined
}

/** Jest and Vitest mark their fakes with a `clock`. Those of `node:test` are bound private methods, or have a flag. */
const isFake = (value: { readonly name: string }): boolean =>
  'clock' in value || 'isMock' in value || value.name.startsWith('bound #')

/** The monotonic clock goes on from `notBefore`, which a fake one may have passed. */
function capture(notBefore?: number): TimeSource {
  const [timeout, date] = [setTimeout, Date]
  const now = performance.now.bind(performance)
  const offset = notBefore === undefined ? 0 : Math.max(notBefore - now(), 0)
  const isStale = () => setTimeout !== timeout || Date !== date
  return {
    ...{ setTimeout, setInterval, setImmediate, clearTimeout },
    nextTick: process.nextTick,
    monotonic: offset === 0 ? now : () => now() + offset,
    wall: date.now.bind(date),
    isStale: isFake(timeout) || isFake(date) ? isStale : undefined,
  }
}

let source = capture()

/** Returns another object once the fake timers that were present at load time have been removed. */
export function timeSource(): TimeSource {
  if (source.isStale?.()) source = capture(source.monotonic())
  return source
}

/** As a promise callback, passes on its value once no other promise callback is ready, and before any timer or I/O. */
export const afterMicrotasks = <T>(value: T): Promise<T> =>
  new Promise((resolve) => timeSource().nextTick(() => resolve(value)))

/** Cancels a timer that a database driver has set. */
export const cancelDriverTimer = (timer: NodeJS.Timeout): void => clearTimeout(timer)
