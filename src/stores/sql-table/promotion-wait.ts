/** How the wait after a promotion applies to the tables. See "The wait after a promotion" in `sql-table.md`. */

import type { Claim } from '../../store.js'
import { claimWaitMs } from '../shared/promotion-wait.js'
import type { TableSettings } from './options.js'

/** Returns the wait that a claim's own terms need, or 0 if it is exempt from any wait. */
export type WaitOf = (claim: Claim) => number

export const promotionWait = ({ trustRestart }: Pick<TableSettings, 'trustRestart'>): WaitOf =>
  trustRestart ? () => 0 : claimWaitMs
