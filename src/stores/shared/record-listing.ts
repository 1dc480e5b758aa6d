/** The part of a listing that is common to the stores that find names first and then read their values. */

import type { CallOptions, Key, RecordFilter } from '../../store.js'
import { isDamagedRecord, type StandInFilter } from '../../util/damaged-record.js'

/** The most values that are read at once. Lease requests on the same connection wait for at most 2 MB of them. */
export const MAX_RECORD_READS = 256

export const matchesName = (name: string, { nameIncludes, namePrefixes = [''] }: RecordFilter): boolean =>
  name.includes(nameIncludes) && namePrefixes.some((prefix) => name.startsWith(prefix))

/** Reads `size` names at once, and yields the results that are not `null`, in the order of the names. */
export async function* readEach<T>(
  names: readonly string[],
  size: number,
  call: CallOptions,
  read: (name: string) => Promise<T | null>,
): AsyncGenerator<T> {
  for (let at = 0; at < names.length; at += size) {
    const results = await Promise.all(names.slice(at, at + size).map((name) => read(name)))
    call.reportProgress?.()
    for (const result of results) if (result !== null) yield result
  }
}

/** Returns what a listing shows of a record whose name matches the filter. */
export const listedValues = (
  name: string,
  values: readonly string[],
  { nameIncludes, valuePrefix, standIn }: RecordFilter & StandInFilter,
): string[] =>
  values.flatMap((value) => {
    if (value.startsWith(valuePrefix)) return value
    if (!standIn || !name.endsWith(nameIncludes)) return []
    return standIn.replace('*', encodeURIComponent(name.slice(0, -nameIncludes.length).toWellFormed()))
  })

/** Yields the values that match the filter, given the names that match it. */
export async function* readMatching(
  names: readonly string[],
  filter: RecordFilter & StandInFilter,
  call: CallOptions,
  peek: (key: Key) => Promise<readonly string[]>,
): AsyncGenerator<string> {
  const onError = (error: unknown) => (isDamagedRecord(error) ? (filter.standIn ? [''] : []) : Promise.reject(error))
  const read = async (name: string) =>
    listedValues(name, await peek({ namespace: filter.namespace, name }).catch(onError), filter)
  for await (const values of readEach(names, MAX_RECORD_READS, call, read)) yield* values
}
