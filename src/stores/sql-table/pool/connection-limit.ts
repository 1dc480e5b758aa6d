/** Limits how many of a pool's connections a store uses at once. */

import type { ConnectionPool } from '../client.js'

/** The store takes half of a shared pool, within these bounds. */
const SHARE = { min: 4, max: 8 }

interface Waiter {
  isWanted(): boolean
  resolve(isAdmitted: boolean): void
}

/** One slot is kept for renewals, which also go ahead of other work. */
export class ConnectionLimit {
  readonly size: number
  readonly #renewals: Waiter[] = []
  readonly #others: Waiter[] = []
  #taken = 0
  #takenByOthers = 0

  constructor(pool: ConnectionPool<unknown> | undefined) {
    const poolSize = pool?.size ?? SHARE.min
    const share = pool?.isDedicated ? poolSize : Math.min(Math.max(Math.floor(poolSize / 2), SHARE.min), SHARE.max)
    // With a pool of one, a renewal waits in the pool's queue.
    this.size = Math.max(Math.min(share, poolSize), 2)
  }

  get isIdle(): boolean {
    return this.#taken === 0
  }

  /** How many more tasks other than renewals could start at once. */
  get room(): number {
    return Math.min(this.size - this.#taken, this.size - 1 - this.#takenByOthers)
  }

  /** Resolves with `false` if the task was dropped from the queue, which would otherwise grow during an outage. */
  take(isRenewal: boolean, isWanted: () => boolean): Promise<boolean> {
    return new Promise((resolve) => {
      const queue = isRenewal ? this.#renewals : this.#others
      for (const waiter of queue.splice(0))
        if (waiter.isWanted()) queue.push(waiter)
        else waiter.resolve(false)
      queue.push({ isWanted, resolve })
      this.#admit()
    })
  }

  free(isRenewal: boolean): void {
    this.#taken--
    if (!isRenewal) this.#takenByOthers--
    this.#admit()
  }

  #admit(): void {
    for (; this.#taken < this.size; this.#taken++) {
      const renewal = this.#renewals.shift()
      const other = !renewal && this.#takenByOthers < this.size - 1 && this.#others.shift()
      if (other) this.#takenByOthers++
      const next = renewal || other
      if (!next) return
      next.resolve(true)
    }
  }
}
