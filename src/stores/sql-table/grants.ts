import { StoreError } from '../../errors.js'
import type { Clock } from '../../runtime/environment.js'
import type { Claim, ClaimRef } from '../../store.js'
import { deferred } from '../../util/async.js'
import { keyId } from '../shared/key-id.js'
import { resultWithin } from '../shared/within.js'
import { PoolBatcher } from './batcher.js'
import type { KeepRequest, TableDialect, TableGrant } from './dialect.js'

/** How long a release waits for an acquire statement that it has overtaken. */
const OVERTAKEN_WAIT_MS = 2_000
/** Half of the core's limit on calls, so that the client prepares one batch while the server executes another. */
const MAX_BATCH = 128

interface InFlight {
  readonly settled: Promise<void>
  /** Set when a release for the same owner has been sent. */
  keepMs?: number
}

const claimId = ({ key, owner }: ClaimRef): string => `${owner} ${keyId(key)}`

/**
 * Sends acquire and release statements. A pool does not keep them in order, so a release is repeated after any acquire
 * statement that it may have overtaken. The key would otherwise stay locked for a TTL without a holder.
 */
export class Grants {
  readonly #dialect: TableDialect
  readonly #clock: Clock
  readonly #acquires: PoolBatcher<Claim, TableGrant>
  readonly #releases: PoolBatcher<ClaimRef, boolean>
  readonly #keeps: PoolBatcher<KeepRequest, boolean>
  readonly #inFlight = new Map<string, Set<InFlight>>()

  constructor(dialect: TableDialect, clock: Clock) {
    this.#dialect = dialect
    this.#clock = clock
    const byKey = { maxSize: MAX_BATCH, idOf: ({ key }: ClaimRef) => keyId(key) }
    this.#acquires = new PoolBatcher(clock, { maxSize: MAX_BATCH, idOf: claimId, send: dialect.acquire.bind(dialect) })
    this.#releases = new PoolBatcher(clock, { ...byKey, send: dialect.release.bind(dialect) })
    this.#keeps = new PoolBatcher(clock, { ...byKey, send: dialect.keep.bind(dialect) })
  }

  async acquire(claim: Claim, assertWanted: () => void): Promise<TableGrant> {
    const id = claimId(claim)
    const { promise: settled, resolve } = deferred()
    const request: InFlight = { settled }
    const requests = this.#inFlight.get(id) ?? new Set()
    this.#inFlight.set(id, requests.add(request))
    try {
      const result = await this.#acquires.submit(claim, assertWanted)
      if (request.keepMs === undefined) return result
      throw new StoreError(`${this.#dialect.location}: the request was released before it completed`, 'released')
    } finally {
      // If this fails too, the lease expires.
      if (request.keepMs !== undefined) await this.#release(claim, request.keepMs).catch(() => {})
      requests.delete(request)
      if (requests.size === 0) this.#inFlight.delete(id)
      resolve()
    }
  }

  async release(ref: ClaimRef, keepMs: number): Promise<boolean> {
    const overtaken = [...(this.#inFlight.get(claimId(ref)) ?? [])]
    for (const request of overtaken) request.keepMs = keepMs
    const wasHeld = await this.#release(ref, keepMs)
    if (!wasHeld && overtaken.length > 0)
      await resultWithin(this.#clock, OVERTAKEN_WAIT_MS, Promise.all(overtaken.map(({ settled }) => settled)))
    return wasHeld
  }

  #release({ key, owner }: ClaimRef, keepMs: number): Promise<boolean> {
    return keepMs > 0 ? this.#keeps.submit({ key, owner, keepMs }) : this.#releases.submit({ key, owner })
  }
}
