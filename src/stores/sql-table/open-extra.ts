import type { Clock, Timer } from '../../runtime/environment.js'
import { resultWithin } from '../../util/within.js'
import type { ExtraPool, PooledConnection } from './client.js'

export const OPEN_TIMEOUT_MS = 10_000
const MAX_PENDING = 3

export interface Opening<Reply> {
  /** Resolves with nothing if every attempt has failed, the time is up, or the opening was cancelled. */
  readonly result: Promise<{ pool: ExtraPool<Reply>; connection: PooledConnection<Reply> } | undefined>
  cancel(): void
}

/**
 * Opens the extra connection, with a new attempt after each `patienceMs` of silence. The first attempt continues beside
 * the latest ones, because it may only be slow.
 */
export function openExtra<Reply>(
  clock: Clock,
  patienceMs: number,
  create: () => ExtraPool<Reply> | undefined,
  checkOut: (pool: ExtraPool<Reply>) => Promise<PooledConnection<Reply> | undefined>,
): Opening<Reply> {
  const pending = new Set<ExtraPool<Reply>>()
  const drop = (pool?: ExtraPool<Reply>) => pool && pending.delete(pool) && pool.end()
  let retry: Timer | undefined
  let cancel = () => {}
  const first: Opening<Reply>['result'] = new Promise((resolve, reject) => {
    const attempt = async () => {
      if (pending.size === MAX_PENDING) drop([...pending][1])
      const pool = create()
      if (!pool) return cancel()
      pending.add(pool)
      retry = clock.timer(patienceMs, () => void attempt().catch(reject), { afterIo: true })
      const connection = await checkOut(pool)
      if (connection && pending.delete(pool)) resolve({ pool, connection })
      else {
        connection?.discard()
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
    attempt().catch(reject)
  })
  // The login and the first statement each have the timeout.
  return { result: resultWithin(clock, 2 * OPEN_TIMEOUT_MS, first).finally(cancel), cancel }
}
