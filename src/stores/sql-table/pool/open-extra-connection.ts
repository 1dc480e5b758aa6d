import type { Clock, Timer } from '../../../runtime/environment.js'
import { resultWithin } from '../../../util/within.js'
import type { ExtraPool, PooledConnection } from '../client.js'
import { afterHooks } from './hooks.js'

export const OPEN_TIMEOUT_MS = 10_000
const MAX_PENDING = 3

export interface Opening<Reply> {
  /** Resolves with nothing if every attempt has failed, the time is up, or the opening was cancelled. */
  readonly result: Promise<{ pool: ExtraPool<Reply>; connection: PooledConnection<Reply> } | undefined>
  cancel(): void
}

export interface ExtraSource<Reply> {
  create(): ExtraPool<Reply> | undefined
  checkOut(pool: ExtraPool<Reply>): Promise<PooledConnection<Reply> | undefined>
  /** Whether any work is still waiting for a connection. */
  isWanted(): boolean
  hasEnded(): boolean
}

/**
 * Opens the extra connection, with a new attempt after `patienceMs` of silence while work is waiting. The gaps grow, to
 * spare a server that is overloaded or waking up. The first attempt continues beside the latest ones, because it may
 * only be slow.
 */
export function openExtra<Reply>(clock: Clock, patienceMs: number, source: ExtraSource<Reply>): Opening<Reply> {
  const pending = new Set<ExtraPool<Reply>>()
  const drop = (pool?: ExtraPool<Reply>) => pool && pending.delete(pool) && pool.end()
  let retry: Timer | undefined
  let cancel = () => {}
  let checks = 0
  let attemptAtCheck = 0
  const first: Opening<Reply>['result'] = new Promise((resolve, reject) => {
    const check = async () => {
      if (source.hasEnded()) return cancel()
      retry = clock.timer(patienceMs, () => void check().catch(reject), { afterIo: true })
      const index = checks++
      if (index > 0 && (index < attemptAtCheck || !source.isWanted())) return
      attemptAtCheck = index + Math.max(1, Math.floor(index / 2))
      await attempt()
    }
    const attempt = async () => {
      if (pending.size === MAX_PENDING) drop([...pending][1])
      const pool = source.create()
      if (!pool) return cancel()
      pending.add(pool)
      const connection = await source.checkOut(pool)
      if (connection && pending.delete(pool)) resolve({ pool, connection })
      else {
        if (connection) afterHooks(clock, connection, () => connection.discard())
        drop(pool)
        if (pending.size > 0) return
      }
      cancel()
    }
    cancel = () => {
      retry?.cancel()
      pending.forEach(drop)
      resolve(undefined)
    }
    check().catch(reject)
  })
  // The login and the first statement each have the timeout.
  return { result: resultWithin(clock, 2 * OPEN_TIMEOUT_MS, first).finally(cancel), cancel }
}
