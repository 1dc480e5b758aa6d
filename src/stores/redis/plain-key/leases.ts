/**
 * Implements the `plainKey` option. A lease is granted and renewed first, and its plain key second, with a separate
 * command because the two can be on different nodes. The caller holds the key only while it has both.
 */

import { StoreError } from '../../../errors.js'
import type { AcquireOutcome, CallOptions, Claim, HeldRef, Key, RenewOutcome, Store } from '../../../store.js'
import { cancellationOf } from '../../../util/cancellation.js'
import { errorMessage } from '../../../util/error-message.js'
import { isPermanent } from '../../../util/permanent-error.js'
import { ABSENT } from '../../shared/outcomes.js'
import { BACKGROUND_CALL } from '../connection.js'
import type { Settings } from '../options.js'
import { type ShortenedClaim, waitOf } from '../promotion.js'
import type { PlainKeyReply } from '../protocol.js'
import { digest, type PlainKey } from './key.js'

/** Other libraries announce no release. The jitter keeps a waiter out of step with their retries. */
const POLL = { minMs: 10, jitterMs: 30 }
const READ = { action: 'read' } as const

/** The methods of a store that a plain key affects. */
export type LeaseMethods = Required<
  Pick<Store, 'acquire' | 'renew' | 'adopt' | 'release' | 'inspect' | 'revoke' | 'revokeGrant'>
>
type Found = Extract<PlainKeyReply, { kind: 'found' }>

const isForeign = (reply: PlainKeyReply): reply is Found & { fence: null } =>
  reply.kind === 'found' && reply.fence === null

const foreignLabel = ({ name }: PlainKey): string => `another client (plain key ${name})`

const shorten = (claim: Claim): ShortenedClaim => ({
  ...claim,
  lockDelayMs: 0,
  minHoldMs: 0,
  promotionWaitMs: waitOf(claim),
})

const partlyDone = (cause: unknown): StoreError => new StoreError(errorMessage(cause), 'unknown', { cause })

/** Returns methods that call those of `leases`, and also act on the plain key if `find` returns one. */
export function withPlainKeys(
  leases: LeaseMethods,
  settings: Settings,
  find: (key: Key) => PlainKey | undefined,
): LeaseMethods {
  /** The owners with pending acquire requests. `keepMs` is set once the owner has been released. */
  const acquiring = new Map<string, { requests: number; keepMs?: number }>()

  async function acquireBoth(plain: PlainKey, claim: Claim, call: CallOptions): Promise<AcquireOutcome> {
    const { owner, ttlMs, lockDelayMs, minHoldMs } = claim
    // The lease's label can be that of a waiter. This read only improves the refusal.
    let holder: string | undefined
    const reading = plain.send(READ, call).then(
      (reply) => {
        if (isForeign(reply)) holder = foreignLabel(plain)
      },
      () => {},
    )
    const expiryMs = Math.max(ttlMs + lockDelayMs, minHoldMs)
    // A waiter that dies must not leave a long lease behind, so it gets the full term only with the plain key.
    const startsShort = claim.queue && expiryMs > 2 * ttlMs
    const outcome = await leases.acquire(startsShort ? shorten(claim) : claim, call)
    if (outcome.kind === 'not-ready') return outcome
    if (outcome.kind === 'held') {
      // A queued waiter could miss its notification meanwhile.
      if (!outcome.queued) await reading
      return holder === undefined ? outcome : { ...outcome, holder }
    }
    const keepMs = acquiring.get(owner)?.keepMs
    if (keepMs !== undefined) {
      // Nobody would delete a plain key that is set after the release, which may also have overtaken the grant.
      await leases.release(claim, { ...BACKGROUND_CALL, keepMs })
      return { kind: 'held', queued: false }
    }
    const reply = await plain.send({ action: 'take', owner, fence: outcome.fence, ttlMs, expiryMs }, call)
    if (reply.kind === 'written') {
      if (!startsShort) return outcome
      const fullTerm = { ...claim, fence: outcome.fence, lockDelayMs: expiryMs - ttlMs }
      const { kind } = await leases.renew(fullTerm, call).catch((cause) => Promise.reject(partlyDone(cause)))
      if (kind === 'renewed') return outcome
    }
    // The lease serves as the first place in the queue. Even a caller that does not wait must release it itself: a
    // release from here could remove what a retry with the same owner token is granted (invariant I22).
    const retryAfterMs = Math.ceil(POLL.minMs + POLL.jitterMs * settings.environment.random.next())
    return { kind: 'held', queued: true, retryAfterMs, ...(isForeign(reply) && { holder: foreignLabel(plain) }) }
  }

  async function extendBoth(
    { key, owner, fence, ttlMs, lockDelayMs }: HeldRef,
    newOwner: string,
    call: CallOptions,
    extendLease: () => Promise<RenewOutcome>,
  ): Promise<RenewOutcome> {
    const plain = find(key)
    const outcome = await extendLease()
    if (!plain || outcome.kind === 'lost') return outcome
    const [expiryMs, argument] = [ttlMs + lockDelayMs, digest(newOwner)]
    const { kind } = await plain.send({ action: 'pass', owner, fence, ttlMs, expiryMs, argument }, call)
    return kind === 'written' ? outcome : { kind: 'lost', reason: kind === 'missing' ? 'missing' : 'taken' }
  }

  return {
    async acquire(claim, call) {
      const plain = find(claim.key)
      if (!plain) return leases.acquire(claim, call)
      const pending = acquiring.getOrInsertComputed(claim.owner, () => ({ requests: 0 }))
      pending.requests++
      try {
        return await acquireBoth(plain, claim, call)
      } finally {
        if (--pending.requests === 0) acquiring.delete(claim.owner)
      }
    },
    renew: (held, call) => extendBoth(held, held.owner, call, () => leases.renew(held, call)),
    adopt: (held, call) => extendBoth(held, held.newOwner, call, () => leases.adopt(held, call)),

    async release(ref, call) {
      const plain = find(ref.key)
      if (!plain || cancellationOf(call).aborted) return leases.release(ref, call)
      const { keepMs = 0 } = call
      const pending = acquiring.get(ref.owner)
      if (pending) pending.keepMs = keepMs
      const releasing = plain.send({ action: 'release', owner: ref.owner, expiryMs: keepMs }, call)
      const hadEffect = releasing.then(
        () => true,
        (error) => error.effect !== 'none',
      )
      // The next grant would replace the plain key, which looks like a loss. A pending acquire is followed at once.
      if (!pending) await hadEffect
      const outcome = await leases.release(ref, call).catch(async (cause) => {
        throw (await hadEffect) ? partlyDone(cause) : cause
      })
      // Repeating a release that was denied would only delay `close()`.
      const { kind } = await releasing.catch((cause) =>
        isPermanent(cause) ? ABSENT : Promise.reject(partlyDone(cause)),
      )
      return kind === 'written' ? outcome : ABSENT
    },

    async inspect(key, call) {
      const plain = find(key)
      if (!plain) return leases.inspect(key, call)
      const [lease, reply] = await Promise.all([leases.inspect(key, call), plain.send(READ, call)])
      if (!isForeign(reply)) return lease
      return {
        namespace: key.namespace,
        key: key.name,
        fence: 0n,
        state: 'held',
        isForeign: true,
        label: foreignLabel(plain),
        ...(reply.remainingMs >= 0 && { remainingMs: reply.remainingMs }),
        waiters: [...(lease?.state === 'held' ? [lease.label ?? '?'] : []), ...(lease?.waiters ?? [])],
      }
    },

    async revoke(key, how, call) {
      const plain = find(key)
      if (!plain) return leases.revoke(key, how, call)
      const reply = await plain.send(READ, call)
      if (isForeign(reply) && !how.force)
        throw new StoreError(
          `${foreignLabel(plain)} holds it and cannot be notified; stop it, or revoke with force`,
          'none',
        )
      const outcome = await leases.revoke(key, how, call)
      if (!how.force || reply.kind !== 'found') return outcome
      const { kind } = await plain.send({ action: 'delete', argument: reply.digest }, call)
      return kind === 'written' ? { kind: 'freed' } : outcome
    },

    async revokeGrant(key, fence, call) {
      const plain = find(key)
      if (!plain) return leases.revokeGrant(key, fence, call)
      const reply = await plain.send(READ, call)
      if (isForeign(reply)) return ABSENT
      const outcome = await leases.revokeGrant(key, fence, call)
      if (reply.kind === 'found' && reply.fence === fence)
        await plain.send({ action: 'delete', argument: reply.digest }, call)
      return outcome
    },
  }
}
