/** Enumerates the cases of an exhaustive test. */

export const permutations = <T>(items: readonly T[]): T[][] =>
  items.length === 0
    ? [[]]
    : items.flatMap((item, index) => permutations(items.toSpliced(index, 1)).map((rest) => [item, ...rest]))

/** Returns every way to take one item from each list. */
export const combinations = (...lists: readonly (readonly unknown[])[]) =>
  lists.reduce((rows, list) => rows.flatMap((row) => list.map((item) => [...row, item])), [[]])
