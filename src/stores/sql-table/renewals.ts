import type { Clock } from '../../runtime/environment.js'
import type { HeldRef, RenewOutcome } from '../../store.js'
import { formatMs } from '../../util/message-style.js'
import type { Warn } from '../../util/warnings.js'
import { keyId } from '../shared/key-id.js'
import { PoolBatcher } from './batcher.js'
import { MAX_BATCH, type TableDialect } from './dialect.js'

const GAP_MS = 5
const SLOW = { ttlShare: 1 / 6, maxMs: 2_000 }

/** Combines renewals into few statements, and warns if they wait for a connection. */
export const renewalBatcher = (dialect: TableDialect, clock: Clock, warn: Warn): PoolBatcher<HeldRef, RenewOutcome> =>
  new PoolBatcher(clock, {
    maxSize: MAX_BATCH,
    concurrency: 1,
    idOf: ({ key }) => keyId(key),
    // A quorum raises the floor as part of an acquisition, so a caller is waiting.
    gapMs: ({ fenceFloor }) => (fenceFloor > 0n ? 0 : GAP_MS),
    send(batch) {
      const slowMs = Math.min(SLOW.maxMs, ...batch.map(({ ttlMs }) => ttlMs * SLOW.ttlShare))
      const timer = clock.timer(slowMs, () => warnIfExhausted(dialect, warn, slowMs), { afterIo: true })
      return dialect.renew(batch).finally(() => timer.cancel())
    },
  })

function warnIfExhausted(dialect: TableDialect, warn: Warn, waitedMs: number): void {
  const isExhausted = dialect.isPoolExhausted()
  if (isExhausted === false) return
  warn(
    'HOLDFAST_POOL_EXHAUSTED',
    `${dialect.location}: a renewal has waited ${formatMs(waitedMs)} because the connection pool is ` +
      `exhausted${isExhausted ? '' : ' or the server is slow'}. A lease that is not renewed in time is lost. ` +
      'Enlarge the pool, or give the store a small pool of its own.',
  )
}
