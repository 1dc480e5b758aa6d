/** How the wait after a promotion applies to the tables. See "The wait after a promotion" in `sql-table.md`. */

import type { Claim } from '../../store.js'
import { claimWaitMs } from '../shared/promotion-wait.js'
import type { TableSettings } from './options.js'

/** Returns how old a promotion must be before a claim gets a free key. */
export type WaitOf = (claim: Claim) => number

export const promotionWait = ({ trustRestart }: Pick<TableSettings, 'trustRestart'>): WaitOf =>
  trustRestart ? () => 0 : claimWaitMs
