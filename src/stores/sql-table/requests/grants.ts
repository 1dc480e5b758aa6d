import { StoreError } from '../../../errors.js'
import type { Cancellation, Claim, ClaimRef } from '../../../store.js'
import { deferred } from '../../../util/async.js'
import { cancelledError } from '../../../util/cancellation.js'
import { resultWithin } from '../../../util/within.js'
import { keyId } from '../../shared/key-id.js'
import {
  claimId,
  type KeepRequest,
  type Postponed,
  type TableBackend,
  type TableClaim,
  type TableGrant,
} from '../dialect.js'
import { PoolBatcher, type Submission, type Submit, twoQueues } from '../pool/batcher.js'
import { isLoginTimeout } from '../pool/checkouts.js'
import type { Connections } from '../pool/connections.js'
import { HandoverWrites, type Predecessor } from './handover-writes.js'
import { PossibleLeases } from './possible-leases.js'
import { Preparation } from './postponed-grants.js'
import type { RowLocks } from './row-locks.js'

/** How long a release waits for an acquire statement that it has overtaken. */
const OVERTAKEN_WAIT_MS = 2_000
/** Half of the core's limit on calls, so that the client prepares one batch while the server executes another. */
const MAX_BATCH = 128

interface InFlight {
  readonly settled: Promise<void>
  wasSent: boolean
  /** Set when a release for the same owner has been sent. */
  release?: { readonly keepMs: number; readonly ended: Promise<unknown> }
}

/**
 * The unfinished releases of one key. Every call that times out adds some, and a statement carries only one of them.
 * After an outage, they would hold up the release of the next real lease until it had expired.
 */
interface Backlog {
  size: number
  /** The releases up to this number began before a request that was granted, so their owners do not hold the key. */
  obsoleteUpTo: number
}

interface ReleaseCall {
  readonly timeoutMs?: number | undefined
  readonly signal?: Cancellation
}

const OBSOLETE = new Error('the key has been granted again')

/**
 * Sends acquire and release statements. A pool does not keep them in order, so a release is repeated after any acquire
 * statement that it may have overtaken. The key would otherwise stay locked for a TTL without a holder.
 */
export class Grants {
  readonly possible: PossibleLeases
  readonly #location: string
  readonly #connections: Connections
  readonly #rowLocks: RowLocks
  readonly #submitClaim: Submit<TableClaim, TableGrant | Postponed>
  readonly #preparation: Preparation
  readonly #releases: PoolBatcher<ClaimRef, boolean>
  readonly #keeps: PoolBatcher<KeepRequest, boolean>
  readonly #handoverWrites: HandoverWrites
  readonly #inFlight = new Map<string, Set<InFlight>>()
  readonly #backlogs = new Map<string, Backlog>()
  #releaseCount = 0

  constructor(backend: TableBackend, connections: Connections, rowLocks: RowLocks) {
    this.possible = new PossibleLeases(connections.clock)
    this.#rowLocks = rowLocks
    this.#location = backend.location
    this.#handoverWrites = new HandoverWrites(backend, connections)
    this.#connections = connections
    const byKey = { maxSize: MAX_BATCH, isWrite: true, idOf: ({ key }: ClaimRef) => keyId(key) }
    // One connection is for renewals, and one for releases and everything else.
    const byClaim = { ...byKey, idOf: claimId, concurrency: Math.max(connections.size - 2, 1) }
    this.#preparation = new Preparation(backend.location, connections)
    this.#submitClaim = twoQueues(connections, { ...byClaim, send: (sql, batch) => sql.acquire(batch) }, (claim) =>
      connections.heldKeys?.needsLease(claim.key),
    )
    const ending = { ...byKey, isForHolder: true }
    this.#releases = new PoolBatcher(connections, { ...ending, send: (sql, batch) => sql.release(batch) })
    this.#keeps = new PoolBatcher(connections, { ...ending, send: (sql, batch) => sql.keep(batch) })
  }

  /**
   * Registers an acquire request for as long as `attempt` runs. A release for its owner, which the core sends after a
   * timeout, keeps it from being sent.
   */
  async acquire<T>(
    claim: Claim,
    predecessor: Predecessor | undefined,
    attempt: (send: (claim: TableClaim, submission: Submission) => Promise<TableGrant>) => Promise<T>,
  ): Promise<T> {
    const id = claimId(claim)
    const { promise: settled, resolve } = deferred()
    const request: InFlight = { settled, wasSent: false }
    const requests = this.#inFlight.get(id) ?? new Set()
    this.#inFlight.set(id, requests.add(request))
    let isRefused = false
    const assertNotReleased = () => {
      if (request.release)
        throw new StoreError(`${this.#location}: the request was released before it completed`, 'released')
    }
    const send = async (each: TableClaim, submission: Submission) => {
      const assertWanted = () => {
        submission.assertWanted?.()
        assertNotReleased()
      }
      const onSend = () => {
        request.wasSent = true
      }
      const hooks = { assertWanted, onSend }
      const earlierReleases = this.#releaseCount
      const handed = predecessor && (await this.#handoverWrites.send(predecessor, each, { ...submission, ...hooks }))
      const result =
        handed ??
        (await this.#rowLocks.run(claim.key, submission, (retry) => this.#sendClaim(each, { ...retry, ...hooks })))
      isRefused = result.kind !== 'granted'
      const backlog = result.kind === 'granted' && this.#backlogs.get(keyId(claim.key))
      if (backlog) backlog.obsoleteUpTo = Math.max(backlog.obsoleteUpTo, earlierReleases)
      assertNotReleased()
      return result
    }
    try {
      return await attempt(send)
    } finally {
      if (request.wasSent && !isRefused) this.possible.add(claim)
      if (request.wasSent && request.release) {
        // The caller's release goes first, because it would report a loss if it found the key free.
        await request.release.ended
        // If this fails too, the lease expires.
        await this.#release(claim, request.release.keepMs, {}).catch(() => {})
      }
      requests.delete(request)
      if (requests.size === 0) this.#inFlight.delete(id)
      resolve()
    }
  }

  /** Does the work for which grants would be postponed. */
  prepare(terms: Pick<Claim, 'fenceFloor'>, submission: Submission): Promise<void> {
    return this.#preparation.finish(terms, submission)
  }

  async #sendClaim(claim: TableClaim, submission: Submission): Promise<TableGrant> {
    for (;;) {
      const result = await this.#submitClaim(claim, submission)
      if (result.kind !== 'postponed') return result
      await this.#preparation.finish(claim, submission)
    }
  }

  /** Sends no statement if `handedOver` reports that a successor has ended the lease. */
  async release(ref: ClaimRef, keepMs: number, call: ReleaseCall, handedOver?: Promise<boolean>): Promise<boolean> {
    const send = () => this.#release(ref, keepMs, call)
    const released = handedOver?.then((wasEnded) => wasEnded || send()) ?? send()
    const requests = [...(this.#inFlight.get(claimId(ref)) ?? [])]
    for (const request of requests) request.release = { keepMs, ended: released.catch(() => {}) }
    const overtaken = requests.filter(({ wasSent }) => wasSent).map(({ settled }) => settled)
    const wasHeld = await released
    this.possible.delete(ref)
    if (!wasHeld && overtaken.length > 0)
      await resultWithin(this.#connections.clock, OVERTAKEN_WAIT_MS, Promise.all(overtaken))
    return wasHeld
  }

  close(): void {
    this.#preparation.close()
  }

  /**
   * If the owner may hold the key, its release is sent even after the call has ended, because the key would otherwise
   * stay locked without a holder.
   */
  async #release(ref: ClaimRef, keepMs: number, { timeoutMs, signal }: ReleaseCall): Promise<boolean> {
    const { key, owner } = ref
    const id = keyId(key)
    const number = ++this.#releaseCount
    const backlog = this.#backlogs.get(id) ?? { size: 0, obsoleteUpTo: 0 }
    if (backlog.size++ === 0) this.#backlogs.set(id, backlog)
    const assertWanted = () => {
      if (number <= backlog.obsoleteUpTo) throw OBSOLETE
      if (signal?.aborted && !this.possible.has(ref)) throw cancelledError(signal)
    }
    const submit = (each: Submission) =>
      keepMs > 0 ? this.#keeps.submit({ key, owner, keepMs }, each) : this.#releases.submit({ key, owner }, each)
    const send = (): Promise<boolean> =>
      this.#rowLocks.run(key, { timeoutMs, assertWanted }, submit).catch((error: unknown) => {
        if (!signal?.aborted || !isLoginTimeout(error)) throw error
        // More logins for this release alone would keep the process running for as long as the TTL.
        return this.#connections.nextReply().then(send)
      })
    try {
      return await send()
    } catch (error) {
      if (error === OBSOLETE) return false
      throw error
    } finally {
      if (--backlog.size === 0) this.#backlogs.delete(id)
    }
  }
}
