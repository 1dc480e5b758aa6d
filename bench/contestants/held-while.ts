import type { Held } from './contestant.js'

/** Adapts a callback-scoped API such as `using()` to separate acquire and release calls. */
export function heldWhile(using: (work: () => Promise<void>) => Promise<unknown>): Promise<Held> {
  return new Promise((resolve, reject) => {
    const end = using(
      () =>
        new Promise((finish) => {
          resolve({
            release() {
              finish()
              return end
            },
          })
        }),
    )
    end.catch(reject)
  })
}
