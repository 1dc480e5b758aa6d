/** Lists leases and records, on one server or on a Cluster. */

import type { CallOptions, Holding, Key, RecordFilter } from '../../store.js'
import type { StandInFilter } from '../../util/damaged-record.js'
import { Steps } from '../../util/steps.js'
import { MAX_RECORD_READS, matchesName, readEach, readMatching } from '../shared/record-listing.js'
import { replyToList, replyToText } from './errors.js'
import type { KeySearch } from './keys.js'
import { ForeignDataError } from './protocol.js'

const LIST_PAGE_SIZE = 256
/** The keys that one SCAN examines, which takes the server a few milliseconds. */
const SCAN_COUNT = '4000'

/** Passes each name that the search finds to `onName`, possibly more than once. */
export type FindNames = (search: KeySearch, onName: (name: string) => void) => Promise<unknown>

/** Finds keys with SCAN, which does not block the server but takes time proportional to the size of the database. */
export async function scanKeys(
  pattern: string,
  call: CallOptions,
  send: (command: readonly string[]) => Promise<unknown>,
  onKey: (key: string) => void,
): Promise<void> {
  for (let cursor = ''; cursor !== '0';) {
    const [next, keys] = replyToList(await send(['SCAN', cursor || '0', 'MATCH', pattern, 'COUNT', SCAN_COUNT]))
    call.reportProgress?.()
    cursor = replyToText(next)
    for (const key of replyToList(keys)) onKey(replyToText(key))
  }
}

function skipForeignData(error: unknown): null {
  if (error instanceof ForeignDataError) return null
  throw error
}

/** Yields leases sorted by name, skipping keys that have expired or contain other data. */
export async function* readHoldings(
  namespace: string,
  prefix: string,
  call: CallOptions,
  findNames: FindNames,
  inspect: (key: Key) => Promise<Holding | null>,
): AsyncGenerator<Holding> {
  const found = new Set<string>()
  await findNames({ kind: 'lease', namespace, text: prefix }, (name) => found.add(name))
  const names = await new Steps(call).sort([...found], (name) => name)
  yield* readEach(names, LIST_PAGE_SIZE, call, (name) => inspect({ namespace, name }).catch(skipForeignData))
}

/**
 * Yields the values that match the filter. `peekAll` reads a page in one request, or resolves with nothing if the
 * server refuses that or a key contains other data.
 */
export async function* readRecords(
  filter: RecordFilter & StandInFilter,
  call: CallOptions,
  findNames: FindNames,
  peek: (key: Key) => Promise<readonly string[]>,
  peekAll?: (keys: readonly Key[]) => Promise<readonly string[] | undefined>,
): AsyncGenerator<string> {
  const names = new Set<string>()
  // A pattern has no alternatives, and a scan for each prefix would take that many times as long.
  const search = { kind: 'record', namespace: filter.namespace, text: filter.nameIncludes } as const
  await findNames(search, (name) => matchesName(name, filter) && names.add(name))
  const all = [...names]
  for (let at = 0; at < all.length; at += MAX_RECORD_READS) {
    const page = all.slice(at, at + MAX_RECORD_READS)
    const values = await peekAll?.(page.map((name) => ({ namespace: filter.namespace, name })))
    call.reportProgress?.()
    const matching = values?.filter((value) => value.startsWith(filter.valuePrefix))
    // Only separate reads show which name a damaged value has.
    if (matching && (!filter.standIn || matching.length === values?.length)) yield* matching
    else yield* readMatching(page, filter, call, peek)
  }
}
