export interface Median {
  readonly median: number
  /** The bounds of a confidence interval for the median: at least 95% from six values, 94% for five. */
  readonly low: number
  readonly high: number
}

/** Computes the median and a rank-based confidence interval, which assumes no particular distribution. */
export function medianOf(values: readonly number[]): Median {
  const sorted = [...values].sort((a, b) => a - b)
  const middle = sorted.length / 2
  const at = (index: number) => sorted[index] ?? Number.NaN
  const cut = ranksToCut(sorted.length)
  return {
    median: (at(Math.ceil(middle) - 1) + at(Math.floor(middle))) / 2,
    low: at(cut),
    high: at(sorted.length - 1 - cut),
  }
}

/** Returns how many values to exclude at each end. The number of values below the true median is binomial. */
function ranksToCut(count: number): number {
  let probability = 0.5 ** count
  let below = probability
  let cut = 0
  for (; below <= 0.025 && cut < count / 2; cut++) {
    probability *= (count - cut) / (cut + 1)
    below += probability
  }
  return Math.max(0, cut - 1)
}
