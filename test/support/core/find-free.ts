import type { Store } from '../../../src/store.js'

/** Gives a store without `findFree` one that takes a single round of inspections. */
export const searchByInspection =
  (store: Store): NonNullable<Store['findFree']> =>
  async ({ key, prefix, size, start, count }, call) => {
    const numbers = Array.from({ length: size }, (_, n) => (start + n) % size)
    const holdings = await Promise.all(numbers.map((n) => store.inspect(n ? { ...key, name: prefix + n } : key, call)))
    return numbers.filter((_, n) => !holdings[n]).slice(0, count)
  }
