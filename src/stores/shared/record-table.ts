/** The record table of the SQL stores. Session locks and table leases use the same one. */
import type { Clock } from '../../runtime/environment.js'
import type { CallOptions, Finding, HeldRef, Key, KeyRecord, RecordFilter } from '../../store.js'
import { errorMessage } from '../../util/error-message.js'
import { MAX_RECORD_READS } from './record-listing.js'

export interface RecordRef extends HeldRef {
  /** For a session lock, the server's ID of the session that took it. */
  readonly sessionId?: number
  /** For a read under a session lock: the key whose record is wanted, if it is not the locked one. */
  readonly recordKey?: Key
}

export type RecordWrite = RecordRef & KeyRecord

export interface PageRange {
  /** The hexadecimal ID after which the page starts. Empty for the first page. */
  readonly after: string
  /** The most rows to examine. */
  readonly rows: number
}

export type PageRequest = PageRange & Pick<RecordFilter, 'valuePrefix' | 'valueField'>

export interface Page<T> {
  readonly values: readonly T[]
  /** Where the next page starts, or `null` at the end of the table. */
  readonly next: string | null
}

export type RecordPage = Page<string>

/**
 * `read` and `write` create the table if it is missing, and take one owner per key. Results are in the order of the
 * requests.
 */
export interface RecordTable {
  /** Returns zero or one value for each lease, or `null` if the same statement does not find the lease held. */
  read(batch: readonly RecordRef[]): Promise<(string[] | null)[]>
  /**
   * Durably writes each record whose lease is held, and keeps the key from changing hands until the commit. Returns
   * `true` if the value is stored and the lease was found held. The keys must be distinct.
   */
  write(batch: readonly RecordWrite[]): Promise<boolean[]>
  /** Reads without a lease. Needs only the SELECT privilege, locks nothing, and treats a missing table as empty. */
  peek(keys: readonly Key[]): Promise<string[][]>
  /** Scans the table in ID order, under the same rules as `peek`. Returns at most `MAX_RECORD_READS` values. */
  page(request: PageRequest): Promise<RecordPage>
  /** Deletes up to `limit` expired records, and returns their number. */
  prune(limit: number): Promise<number>
  /** Returns the remedy if the user can neither use the table nor create it. Changes and locks nothing. */
  checkAccess(): Promise<AccessProblem | null>
}

export interface AccessProblem {
  readonly remedy: string
  /** Whether the table is known not to exist. Otherwise, the user may be one that is meant only to read. */
  readonly isMissing: boolean
}

/** Leases work without the record table, so a problem with it is only a warning. */
export async function recordFindings(table: RecordTable, location: string): Promise<Finding[]> {
  const finding = (text: string): Finding => ({ level: 'warning', topic: 'records', message: `${location}: ${text}` })
  try {
    const problem = await table.checkAccess()
    if (!problem) return []
    const text = `jobs and once() need the record table, which this user cannot create or fully use. ${problem.remedy}`
    return [{ ...finding(text), ...(problem.isMissing && { isIncident: true }) }]
  } catch (error) {
    return [finding(`could not check the record table, which jobs and once() need: ${errorMessage(error)}`)]
  }
}

/** Keeps a statement under 1 MB. MySQL closes a connection that exceeds `max_allowed_packet`. */
export const MAX_RECORD_BATCH = 48

/** The most leases in one page of a listing. */
export const MAX_PAGE_HOLDINGS = 1_024

/** The rows that one page examines. The time per row differs a hundredfold between cached and uncached tables. */
const PAGE_ROWS = { min: 512, max: 32_768 }
/** Pages grow within this time. The fastest one stands for a round trip, and a page may wait for other requests. */
const PAGE_BUDGET = { roundTrips: 3, ms: 25 }

/** Lists values in pages that are short enough to share a connection with leases. */
export async function* scanTable<T>(
  clock: Clock,
  call: CallOptions,
  readPage: (range: PageRange) => Promise<Page<T>>,
): AsyncGenerator<T> {
  let rows = PAGE_ROWS.min
  let fastestMs = Number.POSITIVE_INFINITY
  for (let after: string | null = ''; after !== null;) {
    const startedAt = clock.now()
    const page: Page<T> = await readPage({ after, rows })
    call.reportProgress?.()
    const elapsedMs = clock.now() - startedAt
    fastestMs = Math.min(fastestMs, elapsedMs)
    const isFast = elapsedMs < PAGE_BUDGET.roundTrips * fastestMs + PAGE_BUDGET.ms
    // A page that has many matches may end early, and MySQL has then counted off the other rows in vain.
    rows =
      isFast && page.values.length < MAX_RECORD_READS
        ? Math.min(rows * 2, PAGE_ROWS.max)
        : Math.max(rows / 2, PAGE_ROWS.min)
    after = page.next
    yield* page.values
  }
}
