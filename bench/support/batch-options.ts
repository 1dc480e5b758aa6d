/** Parses the options that the benchmarks of `each()` share. */

export function parseItems(text: string, least: number): number {
  if (/^\d+$/.test(text) && Number(text) >= least) return Number(text)
  throw new Error(`--items must be an integer of at least ${least}, but got ${JSON.stringify(text)}`)
}

export function parseOnly<Id extends string>(text: string | undefined, ids: readonly Id[]): readonly Id[] {
  const unknown = text?.split(',').find((id) => !ids.includes(id as Id))
  if (unknown === undefined) return (text?.split(',') as Id[] | undefined) ?? ids
  throw new Error(`--only must name some of ${ids.join(', ')}, but got ${JSON.stringify(unknown)}`)
}
