/** How the wait after a promotion applies to the tables. See "The wait after a promotion" in `sql-table.md`. */

import type { Claim } from '../../store.js'
import { HISTORY_SUFFIX, JOB_RECORD_KEY } from '../../util/reserved-names.js'
import { skipsGrace } from '../../util/trial.js'
import type { NotReady } from '../shared/grace-advice.js'
import { promotionRefusal, promotionWaitMs } from '../shared/promotion-wait.js'
import type { TableSettings } from './options.js'

/** Returns how old a promotion must be before a claim gets a free key. */
export type WaitOf = (claim: Claim) => number

/** The server checks every write under such a lease, and no guard sees its token. */
export const isOnJobRecords = ({ key, label }: Claim): boolean =>
  label === HISTORY_SUFFIX && JOB_RECORD_KEY.test(key.name)

/** A lease on a job's records does not wait, so that a running job can record its end. */
export const promotionWait =
  ({ trustRestart }: Pick<TableSettings, 'trustRestart'>): WaitOf =>
  (claim) =>
    trustRestart || skipsGrace(claim) || isOnJobRecords(claim) ? 0 : Math.ceil(promotionWaitMs(claim))

/** Neither database reveals the time of a promotion, only times that are later. */
export const waitRefusal = (leftMs: number): NotReady => promotionRefusal(leftMs, false)
