import type { Timer } from '../../../runtime/environment.js'
import type { HeldRef, RenewOutcome } from '../../../store.js'
import { formatMs } from '../../../util/message-style.js'
import type { Warn } from '../../../util/warnings.js'
import { keyId } from '../../shared/key-id.js'
import { MAX_BATCH, type TableBackend, type TableRenewal } from '../dialect.js'
import { PoolBatcher, type Submission } from '../pool/batcher.js'
import type { Connections } from '../pool/connections.js'

const GAP_MS = 5
/** The wait is timed in steps, so that a pause of this process counts as one step and is not blamed on the pool. */
const SLOW = { ttlShare: 1 / 6, maxMs: 2_000, steps: 4 }

type Listener = (held: HeldRef, submission: Submission) => void

/** Combines renewals into few statements, and warns if they wait for a connection. */
export class Renewals {
  readonly #backend: TableBackend
  readonly #connections: Connections
  readonly #warn: Warn
  readonly #batcher: PoolBatcher<HeldRef, TableRenewal>
  readonly #onUnrecordedServer: Listener
  /** Times one renewal at a time. */
  #slowTimer: Timer | undefined

  constructor(backend: TableBackend, connections: Connections, warn: Warn, onUnrecordedServer: Listener) {
    this.#backend = backend
    this.#connections = connections
    this.#warn = warn
    this.#onUnrecordedServer = onUnrecordedServer
    this.#batcher = new PoolBatcher(connections, {
      maxSize: MAX_BATCH,
      isRenewal: true,
      isForHolder: true,
      isWrite: true,
      idOf: ({ key }) => keyId(key),
      // A quorum raises the floor as part of an acquisition, so a caller is waiting.
      gapMs: ({ fenceFloor }) => (fenceFloor > 0n ? 0 : GAP_MS),
      send: (sql, batch) => sql.renew(batch),
    })
  }

  submit(held: HeldRef, submission: Submission): Promise<RenewOutcome> {
    const outcome = this.#batcher.submit(held, submission).then(({ isServerUnrecorded, ...result }) => {
      if (isServerUnrecorded) this.#onUnrecordedServer(held, submission)
      return result
    })
    if (this.#slowTimer) return outcome
    this.#timeWait(Math.min(SLOW.maxMs, held.ttlMs * SLOW.ttlShare), SLOW.steps)
    return outcome.finally(() => {
      this.#slowTimer?.cancel()
      this.#slowTimer = undefined
    })
  }

  #timeWait(slowMs: number, stepsLeft: number): void {
    const next = () => (stepsLeft > 1 ? this.#timeWait(slowMs, stepsLeft - 1) : this.#warnOfPool(slowMs))
    this.#slowTimer = this.#connections.clock.timer(slowMs / SLOW.steps, next, { afterIo: true })
  }

  #warnOfPool(waitedMs: number): void {
    // That is normal in a failover, and not the pool's fault. If the lease is lost, its error gives the cause.
    if (this.#connections.isServerSilent) return
    const isExhausted = this.#backend.client.isPoolExhausted()
    if (isExhausted === false) return
    this.#warn(
      'HOLDFAST_POOL_EXHAUSTED',
      `${this.#backend.location}: a renewal has waited ${formatMs(waitedMs)} because the connection pool is ` +
        `exhausted${isExhausted ? '' : ' or the server is slow'}. A lease that is not renewed in time is lost. ` +
        'Enlarge the pool, or give the store a small pool of its own.',
    )
  }
}
