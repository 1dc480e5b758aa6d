/** Time limits on waiting for a promise. The work itself continues after the limit. */
import type { Clock } from '../runtime/environment.js'

/**
 * Settles like `work`, or resolves with `undefined` after `ms`. A reply that is already waiting in a socket at that
 * time still counts. The wait keeps the process running unless `keepAlive` is false.
 */
export function within<T>(clock: Clock, ms: number, work: Promise<T>, keepAlive = true): Promise<T | undefined> {
  return new Promise((resolve, reject) => {
    const timer = clock.timer(ms, () => resolve(undefined), { keepAlive, afterIo: true })
    work.then(resolve, reject).finally(() => timer.cancel())
  })
}

const ignore = (): undefined => undefined

/** For optional work: a failure also gives `undefined`, and the wait does not keep the process running. */
export function resultWithin<T>(clock: Clock, ms: number, work: Promise<T>): Promise<T | undefined> {
  return within(clock, ms, work.catch(ignore), false)
}

/**
 * Gives background work `ms` to end before a store closes. The wait keeps the process running, because the work's own
 * connection does not, and the process would otherwise exit in the middle of `close()`.
 */
export function finishWithin(clock: Clock, ms: number, work: Promise<unknown>): Promise<void> {
  return within(clock, ms, work.then(ignore, ignore))
}
