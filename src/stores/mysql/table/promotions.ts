/**
 * Counts promotions, for which MySQL has no equivalent of PostgreSQL's timeline. One row of the lease table has the
 * count and the `server_id` of the primary. A server that has replicated another's ID has been promoted since.
 *
 * The count advances the clock in new tokens, which does nothing for a counter that is further ahead. The row therefore
 * also has a floor for all keys, which each promotion puts well above every stored token. No lease's row changes.
 */

import type { Clock } from '../../../runtime/environment.js'
import type { Claim, DataLoss, Key } from '../../../store.js'
import { optionName } from '../../../util/message-style.js'
import { StoreWarnings } from '../../../util/warnings.js'
import { pauseAfterConflict } from '../../shared/conflict-retry.js'
import { SHORTEST_WAIT_MS } from '../../shared/promotion-wait.js'
import { MAX_PROMOTIONS, MAX_SKIPS, PROMOTION_US, SKIPPED_TOKENS } from '../../sql-table/promotions.js'
import type { TableExecutor } from './executor.js'
import * as sql from './statements.js'

/** Ten minutes. A grant reads the server's clock before it writes, so even an ordinary token is a little ahead. */
const CLOCK_MARGIN_US = 600_000_000n
const SCANNED_ROWS = 20_000
/** How many rows are searched for a grant which shows that a promotion is older. */
const SAMPLED_ROWS = 2_000
/** A scan stores its position this often, so that it does not depend on any one call or process to finish. */
const PAGES_PER_SAVE = 5
/** If a scan has received no page for this long, a timeout probably has another cause. */
const SCAN_EXPLAINS_MS = 3_000

export interface Promotions {
  readonly count: bigint
  /** The lowest token that a new grant may have. */
  readonly floor: bigint
  /** At least this much time has passed since the latest promotion. */
  readonly ageMs: number
  /** The longest wait after a promotion that the table has recorded for a lease. */
  readonly longestWaitMs: number
  /** The server for which all this holds. Absent if it is unknown, or has yet to be recorded. */
  readonly serverId?: bigint
  /** Present if a scan is due. `count` and `floor` do not include the latest promotion then. */
  readonly countAfterScan?: bigint
  /** Present if a step of that scan has read a page without storing its position. */
  readonly unsaved?: UnsavedScan
  /** Whether the promotion came to light only after the grant had been written. */
  readonly isLate?: boolean
}

export const NO_PROMOTIONS: Promotions = { count: 0n, floor: 0n, ageMs: Number.POSITIVE_INFINITY, longestWaitMs: 0 }

const max = (a: bigint, b: bigint): bigint => (a > b ? a : b)
const min = (a: bigint, b: bigint): bigint => (a < b ? a : b)

/** A search of the lease table for the highest token. */
interface Scan {
  readonly highest: bigint
  /** The last ID that has been read. It is empty before the first page, and after the last. */
  readonly after: string
}

/** A position that is only in memory. It is valid only for the same promotion, and while the row has the same label. */
interface UnsavedScan extends Scan {
  readonly promotion: string
  readonly label: string
  readonly pages: number
}

interface ScanStep {
  /** The skip also passes this floor, in case the replica has missed every grant with it. */
  readonly fenceFloor: bigint
  readonly unsaved: UnsavedScan | undefined
}

interface Label {
  /** A stored row's count can have risen without a skip, so this has the count for which the skip was made. */
  readonly skip: Pick<Promotions, 'count' | 'floor'>
  /** An unfinished scan. It is valid only for the count and the server ID in `promotion`. */
  readonly scan: (Scan & { readonly promotion: string }) | undefined
}

function parseLabel({ label }: sql.LeaseRow): Label {
  const [, count = 0, floor = 0, promotion, highest = 0, after = ''] =
    /^(\d+) (\d+)(?: (\d+ \d+) (\d+) ([0-9A-F]{64}))?$/.exec(label) ?? []
  return {
    skip: { count: BigInt(count), floor: BigInt(floor) },
    scan: promotion ? { promotion, highest: BigInt(highest), after } : undefined,
  }
}

/** Returns `undefined` unless the row was read from the writable server that it names, and no skip is due. */
function completedSkip(row: sql.LeaseRow): Label['skip'] | undefined {
  if (row.fenceFloor !== row.serverId) return undefined
  const { skip, scan } = parseLabel(row)
  return skip.count === row.fence && !scan ? skip : undefined
}

/** Returns `undefined` if `recordPrimary` has something to do. */
export function knownPromotions(row: sql.LeaseRow | undefined): Promotions | undefined {
  const skip = row && completedSkip(row)
  if (!skip) return undefined
  const known = { ...skip, serverId: row.fenceFloor, longestWaitMs: sql.longestWaitOf(row) }
  if (skip.count === 0n) return { ...NO_PROMOTIONS, ...known }
  const ageMs = (row.readAtUs - row.grantedAtUs) / 1_000
  // A time in the future is replaced, or a clock that was set back would prolong the wait without limit.
  return row.owner === sql.promotionId(row) && ageMs >= 0 ? { ...known, ageMs } : undefined
}

/** Returns the latest promotion that the row shows. */
export function latestPromotion(row: sql.LeaseRow | undefined): DataLoss | undefined {
  if (row?.serverId === undefined || row.fenceFloor === sql.NO_SERVER) return undefined
  const known = knownPromotions(row)
  if (known) return known.count === 0n ? undefined : { cause: 'promotion', agoMs: known.ageMs }
  return row.fence > 0n || row.fenceFloor !== row.serverId ? { cause: 'promotion' } : undefined
}

/** Returns what the row says, even if it does not yet include the latest promotion. */
export const storedPromotions = (row: sql.LeaseRow): Promotions => ({
  count: row.fence,
  floor: parseLabel(row).skip.floor,
  ageMs: 0,
  longestWaitMs: sql.longestWaitOf(row),
})

/** Returns what remains of the wait of a claim whose own terms need `waitMs`. */
export const waitLeftMs = (waitMs: number, { longestWaitMs, ageMs }: Promotions): number =>
  waitMs === 0 ? 0 : Math.max(waitMs, longestWaitMs) - ageMs

/** Returns whether the table must record `waitMs` before it grants such a lease. */
export const isNewLongestWait = (waitMs: number, { serverId, longestWaitMs }: Promotions): boolean =>
  serverId !== undefined && waitMs > Math.max(longestWaitMs, SHORTEST_WAIT_MS)

export const withFloor = <T extends Claim>(claim: T, { floor }: Promotions): T =>
  floor > claim.fenceFloor ? { ...claim, fenceFloor: floor } : claim

/**
 * Records this server as the primary. Unlike an ordinary read, which a proxy may have sent to a replica, these
 * statements reach the primary. They contain its ID as a literal, so that a replica which executes them again stores
 * the same one.
 *
 * A promotion can be recorded only after a scan. If `step` is given, this function scans the next page of the table.
 * Each step reads the server's ID again, because a pool can have connections to both the old primary and the new one.
 */
export async function recordPrimary(
  executor: TableExecutor,
  clock: Clock,
  watch: PromotionWatch,
  step?: ScanStep,
): Promise<Promotions> {
  for (let attempts = 0, firstLabel: string | undefined; ; attempts++) {
    await pauseAfterConflict(clock, attempts)
    const [row] = (await executor.select(sql.readWithServerId([sql.PRIMARY_ID], 'FOR UPDATE'))).map(sql.parseRow)
    if (row?.serverId === undefined) return NO_PROMOTIONS
    const known = knownPromotions(row)
    if (known) return known
    if (completedSkip(row)) {
      await recordTime(executor, row)
      continue
    }
    const wasRecorded = row.fenceFloor === row.serverId
    const isCounted = wasRecorded || row.fenceFloor === sql.NO_SERVER || row.fence >= MAX_PROMOTIONS
    const count = isCounted ? row.fence : row.fence + 1n
    if (count === 0n) {
      await executor.write(sql.updatePrimary(row, count, row.serverId, ''))
      return { ...NO_PROMOTIONS, serverId: row.serverId }
    }
    watch.onScanDue(row.fence, wasRecorded && parseLabel(row).skip.count !== count)
    firstLabel ??= row.label
    const due = { ...storedPromotions(row), countAfterScan: count }
    // A new label means that this client or another has advanced the scan.
    if (!step || row.label !== firstLabel) return due
    // Another client may be first. Only the stored floor counts, because the next promotion continues from it.
    const unsaved = await advanceSkip(executor, watch, row, { count, serverId: row.serverId }, step)
    if (unsaved) return { ...due, unsaved }
  }
}

/** 0.9.5 may have recorded the promotion long ago, without a time. Its grants since then show that. */
async function recordTime(executor: TableExecutor, row: sql.LeaseRow): Promise<void> {
  const [[grantedAtUs] = []] = await executor.select(sql.earliestGrant(row.fence, SAMPLED_ROWS))
  await executor.write(sql.recordPromotionTime(row, Math.min(Number(grantedAtUs) || row.readAtUs, row.readAtUs)))
}

/** Raises the floor for all keys, after `recordPrimary`. An unfinished scan starts again, so that it includes it. */
export async function raiseFloor(executor: TableExecutor, clock: Clock, floor: bigint): Promise<void> {
  for (let attempts = 0; ; attempts++) {
    await pauseAfterConflict(clock, attempts)
    const [row] = (await executor.select(sql.readCommitted([sql.PRIMARY_ID]))).map(sql.parseRow)
    const skip = row && parseLabel(row).skip
    if (!skip || skip.floor >= floor) return
    await executor.write(sql.updatePrimary(row, row.fence, row.fenceFloor, `${skip.count} ${floor}`))
  }
}

/**
 * Scans the next page. Stores the promotion and its floor if that was the last, or else stores or returns the position.
 */
async function advanceSkip(
  executor: TableExecutor,
  watch: PromotionWatch,
  row: sql.LeaseRow,
  { count, serverId }: { readonly count: bigint; readonly serverId: bigint },
  { fenceFloor, unsaved }: ScanStep,
): Promise<UnsavedScan | undefined> {
  const { skip, scan } = parseLabel(row)
  const promotion = `${count} ${serverId}`
  const saved: Scan = scan?.promotion === promotion ? scan : { highest: skip.floor, after: '' }
  const from = unsaved?.promotion === promotion && unsaved.label === row.label ? unsaved : { ...saved, pages: 0 }
  const [[fence = 0, after = ''] = []] = await executor.select(
    sql.highestFence({ after: from.after, rows: SCANNED_ROWS }),
  )
  watch.onScannedPage()
  const highest = [from.highest, BigInt(fence), fenceFloor].reduce(max)
  if (after) {
    const pages = from.pages + 1
    if (pages < PAGES_PER_SAVE) return { promotion, label: row.label, highest, after, pages }
    const label = `${skip.count} ${skip.floor} ${promotion} ${highest} ${after}`
    return void (await executor.write(sql.updatePrimary(row, row.fence, row.fenceFloor, label)))
  }
  // This is read last, so that it covers the rows that were pruned during the scan.
  const [[pruned = 0] = []] = await executor.select(sql.READ_PRUNED_FENCE)
  // Each promotion since the latest skip adds its share, in case a former primary's own skip was not replicated.
  const skips = min(max(count - skip.count, 1n), MAX_SKIPS)
  const floor = max(highest, BigInt(pruned)) + skips * SKIPPED_TOKENS
  return void (await executor.write(sql.updatePrimary(row, count, serverId, `${count} ${floor}`)))
}

/**
 * Tells the user about the effects of a promotion. It explains the timeouts that a scan causes. It also warns once if
 * tokens are so far ahead that the clock cannot advance them, and the skip has missed some.
 */
export class PromotionWatch {
  readonly warnings = new StoreWarnings()
  readonly #location: string
  readonly #clock: Clock
  /** Only later promotions give a warning. The former primaries of earlier ones are presumably gone. */
  #firstCount: bigint | undefined
  /** The count of a promotion that was recorded without a skip, so that the server may have granted tokens since. */
  #lateCount: bigint | undefined
  #scannedAt = Number.NEGATIVE_INFINITY

  constructor(location: string, clock: Clock) {
    this.#location = location
    this.#clock = clock
  }

  onScanDue(storedCount: bigint, isLate: boolean): void {
    this.#firstCount ??= storedCount
    if (isLate) this.#lateCount = storedCount
  }

  onScannedPage(): void {
    this.#scannedAt = this.#clock.now()
  }

  explainTimeout(): string | undefined {
    if (this.#clock.now() >= this.#scannedAt + SCAN_EXPLAINS_MS) return undefined
    return (
      'a replica was promoted, so the store must read its whole lease table once before it grants a lease. ' +
      `It saves its progress, so try again, or set ${optionName('waitForStore')}`
    )
  }

  /** `primary` was read before the grant. A token far above the floor comes from one that the skip did not know. */
  onGrant(key: Key, fence: bigint, primary: sql.LeaseRow | undefined, promotions: Promotions): void {
    const count = promotions.countAfterScan ?? promotions.count
    // A grant shows that the scan is over.
    this.#scannedAt = Number.NEGATIVE_INFINITY
    this.#firstCount ??= primary?.fence ?? count
    if (!primary || count <= this.#firstCount) return
    const isLate = promotions.isLate || count === this.#lateCount
    const isAhead = fence > BigInt(primary.readAtUs) + CLOCK_MARGIN_US + count * PROMOTION_US
    if (isAhead && (isLate || fence >= promotions.floor + SKIPPED_TOKENS)) this.#warn(key.name)
  }

  #warn(key: string): void {
    const floor = optionName('fenceFloor')
    this.warnings.warn(
      'HOLDFAST_FENCE_WENT_BACK',
      `${this.#location}: a replica was promoted, but that may not have advanced every fencing token of ` +
        `${JSON.stringify(key)}, which ${floor} has put far ahead of the server's clock. Unless replication was ` +
        'synchronous, the former primary may have granted higher tokens, and guards then accept its holders instead ' +
        `of the current ones. Other keys may be affected too. Stop that server, and raise ${floor} above its tokens.`,
    )
  }
}
