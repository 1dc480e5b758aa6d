/** How the wait after a promotion applies to the tables. See "The wait after a promotion" in `sql-table.md`. */

import type { Claim } from '../../store.js'
import type { NotReady } from '../shared/grace-advice.js'
import { claimWaitMs, promotionRefusal } from '../shared/promotion-wait.js'
import type { TableSettings } from './options.js'

/** Returns how old a promotion must be before a claim gets a free key. */
export type WaitOf = (claim: Claim) => number

export const promotionWait = ({ trustRestart }: Pick<TableSettings, 'trustRestart'>): WaitOf =>
  trustRestart ? () => 0 : claimWaitMs

/** Neither database reveals the time of a promotion, only times that are later. */
export const waitRefusal = (leftMs: number): NotReady => promotionRefusal(leftMs, false)
