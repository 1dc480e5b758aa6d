import { formatNumber } from '../../scripts/results/table.js'
import { ALL_CONTESTANTS, type AnyId } from '../contestants/index.js'
import { type Median, medianOf } from './median.js'

export type Results<T, I extends AnyId = AnyId> = ReadonlyMap<I, readonly T[]>

/** Measures every contestant once per round. The order rotates and alternates, so that noise affects all alike. */
export async function inRounds<T, I extends AnyId>(
  rounds: number,
  ids: readonly I[],
  what: string,
  measure: (id: I) => Promise<T>,
): Promise<Results<T, I>> {
  const results = new Map(ids.map((id) => [id, [] as T[]]))
  for (let round = 0; round < rounds; round++) {
    console.error(`${what}: round ${round + 1} of ${rounds}`)
    const start = round % ids.length
    const order = [...ids.slice(start), ...ids.slice(0, start)]
    if (round % 2) order.reverse()
    for (const id of order) results.get(id)?.push(await measure(id))
  }
  return results
}

export const nameOf = (id: AnyId): string => ALL_CONTESTANTS[id].name

/** The median of all rounds. */
export const middle = <T>(values: readonly T[], of: (value: T) => number): number => medianOf(values.map(of)).median

/** Formats the median per-round ratio to the baseline `measure`, with its interval: `0.83 (0.79 to 0.90)`. */
export function ratioToBaseline<T, I extends AnyId>(
  results: Results<T, I>,
  id: I,
  of: (value: T) => number,
  measure: AnyId = 'raw',
): string {
  const ratio = pairedRatio(results, id, of, measure)
  if (!ratio) return '-'
  return id === measure ? formatNumber(1) : interval(ratio)
}

/** Returns the median per-round ratio to the baseline, or `undefined` unless both were measured. */
export function pairedRatio<T>(
  results: Results<T>,
  id: AnyId,
  of: (value: T) => number,
  baseline: AnyId = 'raw',
): Median | undefined {
  const [rounds, base] = [results.get(id), results.get(baseline)]
  return rounds && base && medianOf(rounds.map((value, round) => of(value) / of(base[round] as T)))
}

export function interval({ median, low, high }: Median): string {
  const middle = median.toFixed(2)
  return low === high ? middle : `${middle} (${low.toFixed(2)} to ${high.toFixed(2)})`
}
