/** `clearHistory()`. */

import { acquireUnlessClosing, leaseOrThrow } from '../core/host.js'
import { checkCallOptions } from '../core/options.js'
import { releaseAfterWork } from '../core/run.js'
import type { AllowUndefined } from '../util/allow-undefined.js'
import * as check from '../util/validate.js'
import { historyRecord, isFromNewerVersion, tryParse } from './history/format.js'
import { HistoryRecord } from './history/record.js'
import { statusOf } from './history/status.js'
import { type Change, HistoryWriter } from './history/writer.js'
import type { Jobs } from './jobs.js'
import { DEFAULT_RETAIN_MS, SlotRecord } from './slot-record.js'

/** Replicas that cannot start a job hold its key only briefly. */
const FREE_WAIT_MS = 30_000

/** The options of `clearHistory()`. */
export interface ClearHistoryOptions {
  /** Also frees the time slots more than a minute ahead of this host's clock, which a wrong clock has used. */
  readonly futureSlots?: boolean
}

export const CLEAR_HISTORY_OPTIONS = ['futureSlots']

/** Also replaces a damaged record. */
export async function clearHistory(
  jobs: Jobs,
  key: string,
  options: AllowUndefined<ClearHistoryOptions>,
): Promise<boolean> {
  jobs.checkCall('clearHistory()', key)
  checkCallOptions('clearHistory', options, CLEAR_HISTORY_OPTIONS)
  const { futureSlots = false } = options
  check.boolean('futureSlots', futureSlots)
  const hasFreed = futureSlots && (await freeFutureSlots(jobs, key))
  const [values, slots] = await Promise.all([jobs.sideRecords.peek(historyRecord(key)), jobs.peekSlots(key)])
  const isIntact = (value: string) => tryParse(value) !== null || isFromNewerVersion(value)
  const wallMs = jobs.clock.wall()
  const isEmpty = values.every(isIntact) && !statusOf(new HistoryRecord(key, values), slots, () => false, wallMs)
  await jobs.archiver.erase(key)
  if (isEmpty && !hasFreed) return false
  const writer = new HistoryWriter(jobs.sideRecords, key, jobs.host.options.resolve('try').options, isIntact)
  const change: Change = (record) => {
    record.clear(slots, wallMs)
    if (futureSlots) record.forgetFuture(wallMs)
  }
  jobs.cache(await writer.update(change))
  return true
}

async function freeFutureSlots({ host, clock }: Jobs, key: string): Promise<boolean> {
  const request = host.options.resolve('wait', { waitMs: FREE_WAIT_MS })
  const lease = leaseOrThrow(await acquireUnlessClosing(host, key, request))
  try {
    const slots = new SlotRecord(key, await lease.readRecord())
    if (!slots.forgetFuture(clock.wall())) return false
    await lease.writeRecord({ value: slots.encode(), retainMs: slots.retainMs || DEFAULT_RETAIN_MS })
    return true
  } finally {
    await releaseAfterWork(lease)
  }
}
