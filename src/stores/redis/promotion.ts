/** The client side of the check for a promotion. The server side is in `lua/promotion-check.ts`. */
import type { Claim } from '../../store.js'
import { BoundedMap } from '../../util/bounded-map.js'
import { claimWaitMs } from '../shared/promotion-wait.js'

/**
 * A connection outlives changes of its server's role, so one check is not enough, and a check in every script would
 * slow a busy server. Within this time, a master cannot be replaced and then be promoted again.
 */
const RECHECK_MS = 100

/** What a script has found. `id` is the server's replication ID, or `-` if the server shows no promotion. */
export interface PromotionReport {
  readonly id: string
  /** The server time in its record. */
  readonly noticedAtMs: number
  /** Whether even a caller with the longest TTL need not wait. */
  readonly isOver: boolean
}

/** A claim that asks for less than its caller's terms carries the wait for those terms. */
export type ShortenedClaim = Claim & { readonly promotionWaitMs?: number }

export const waitOf = (claim: ShortenedClaim): number => claim.promotionWaitMs ?? claimWaitMs(claim)

/** The earliest time in a record for each ID, from all connections. No two promotions have the same ID. */
const noticedAt = /* @__PURE__ */ new BoundedMap<string, number>(64)

/** What one connection knows about the promotion of its server. */
export class PromotionState {
  /** The ID of the latest promotion whose wait was still running when a script reported it. */
  runningId: string | undefined
  /**
   * Promotions that the process has seen, as `<time>:<ID>`. A script looks for its server's ID here if the record is
   * missing, as after `FLUSHALL` or in a hash slot that has moved, so that the wait does not start again.
   */
  seen = [...noticedAt].map(([id, ms]) => `${ms}:${id}`).join() || '-'
  #recheckAt = Number.NEGATIVE_INFINITY

  onReport({ id, noticedAtMs, isOver }: PromotionReport, sentAt: number): void {
    this.#recheckAt = isOver ? sentAt + RECHECK_MS : Number.NEGATIVE_INFINITY
    this.runningId = isOver ? undefined : id
    const earliest = Math.min(noticedAtMs, noticedAt.get(id) ?? noticedAtMs)
    if (id !== '-') noticedAt.setNewest(id, earliest)
    this.seen = id === '-' ? id : `${earliest}:${id}`
  }

  /** Returns the server time in µs until which a script may skip the check. A delayed script therefore makes it. */
  skipUntil(sentAt: number, clockOffsetUs: number): string {
    return sentAt < this.#recheckAt ? String(Math.floor(this.#recheckAt * 1000 + clockOffsetUs)) : '0'
  }
}
