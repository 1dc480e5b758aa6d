import type { Contestant } from '../contestants/contestant.js'

/** Waits for all keys and returns when each was acquired, in wall-clock time to match the server's expiry times. */
export function inherit(contestant: Contestant, { keys }: { readonly keys: readonly string[] }): Promise<number[]> {
  return Promise.all(
    keys.map(async (key) => {
      await contestant.acquire(key)
      return Date.now()
    }),
  )
}
