import type { Clock } from '../../runtime/environment.js'

/** Resolves with the result of `work`, or with `undefined` if it fails or takes longer than `ms`. */
export function resultWithin<T>(clock: Clock, ms: number, work: Promise<T>, keepAlive = false): Promise<T | undefined> {
  return new Promise((resolve) => {
    const finish = (result?: T) => {
      timer.cancel()
      resolve(result)
    }
    const timer = clock.timer(ms, () => finish(), { afterIo: true, keepAlive })
    work.then(finish, () => finish())
  })
}

/**
 * Gives background work `ms` to end before a store closes. The wait keeps the process running, because the work's own
 * connection does not, and the process would otherwise exit in the middle of `close()`.
 */
export async function finishWithin(clock: Clock, ms: number, work: Promise<unknown>): Promise<void> {
  await resultWithin(clock, ms, work, true)
}
