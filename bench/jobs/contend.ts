import { setTimeout as sleep } from 'node:timers/promises'
import type { Contestant } from '../contestants/contestant.js'
import { hostNow } from '../support/host-clock.js'

/** One acquisition by one waiter, timed by the host's monotonic clock. */
export interface Acquisition {
  readonly waiter: string
  readonly requested: number
  /** When the key was acquired, or `Number.MAX_VALUE` if that was after the measurement ended. */
  readonly held: number
  /** When the release began. */
  readonly freed: number
}

export interface Contention {
  readonly key: string
  readonly waiters: number
  readonly holdMs: number
  readonly thinkMs: number
  readonly until: number
}

/** Runs waiters that repeatedly acquire one key. A lease acquired after `until` is released immediately. */
export async function contend(
  contestant: Contestant,
  { key, waiters, holdMs, thinkMs, until }: Contention,
): Promise<Acquisition[]> {
  const acquisitions: Acquisition[] = []

  async function wait(waiter: string): Promise<void> {
    for (;;) {
      if (thinkMs > 0) await sleep(thinkMs * (0.5 + Math.random()))
      const requested = hostNow()
      if (requested >= until) return
      const lease = await contestant.acquire(key)
      const held = hostNow()
      const isLate = held >= until
      if (!isLate && holdMs > 0) await sleep(holdMs)
      const freed = hostNow()
      await lease.release()
      acquisitions.push(
        isLate ? { waiter, requested, held: Number.MAX_VALUE, freed } : { waiter, requested, held, freed },
      )
    }
  }
  await Promise.all(Array.from({ length: waiters }, (_, number) => wait(`${process.pid}:${number}`)))
  return acquisitions
}
