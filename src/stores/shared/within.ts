import type { Clock } from '../../runtime/environment.js'

/** Resolves with the result of `work`, or with `undefined` if it fails or takes longer than `ms`. */
export function resultWithin<T>(clock: Clock, ms: number, work: Promise<T>): Promise<T | undefined> {
  return new Promise((resolve) => {
    const finish = (result?: T) => {
      timer.cancel()
      resolve(result)
    }
    const timer = clock.timer(ms, () => finish(), { afterIo: true })
    work.then(finish, () => finish())
  })
}
