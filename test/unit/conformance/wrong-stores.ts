import { StoreError } from '../../../src/errors.js'
import type { Claim, HeldRef, Key, Store } from '../../../src/store.js'
import type { Clients } from './collect.js'

/** Creates a faulty store by overriding methods of a correct one. All clients of a backend share `memo`. */
export const wrong = (change: (right: Store, memo: Memo) => Partial<Store>): Clients => {
  return (server) => {
    const memo: Memo = new Map()
    return () => {
      const right = server.connect()
      // The optional methods would bypass the overrides. They have their own faulty stores.
      const { readRecord: _read, writeRecord: _write, adopt: _adopt, ...basic } = right
      return { ...basic, ...change(right, memo) }
    }
  }
}

/** The additional state of a faulty store. */
type Memo = Map<string, HeldRef>
const id = ({ namespace, name }: Key): string => JSON.stringify([namespace, name])

/** Wraps `acquire` to record each grant under the name that `as` returns. */
export const remember =
  (right: Store, memo: Memo, as: (claim: Claim) => string): Store['acquire'] =>
  async (claim, call) => {
    const outcome = await right.acquire(claim, call)
    if (outcome.kind === 'granted') memo.set(as(claim), { ...claim, fence: outcome.fence })
    return outcome
  }

const HOUR_MS = 3_600_000

/** Renews for any caller that knows the fence. */
export const noOwnerCheck = wrong((right, memo) => ({
  acquire: remember(right, memo, (claim) => id(claim.key)),
  renew: (held, call) => right.renew({ ...held, owner: memo.get(id(held.key))?.owner ?? held.owner }, call),
}))

/** Recreates a missing lease on renewal, like SET without XX. */
export const renewReCreates = wrong((right) => ({
  async renew(held, call) {
    const outcome = await right.renew(held, call)
    const isGone = outcome.kind === 'lost' && (await right.inspect(held.key, call)) === null
    if (!isGone) return outcome
    await right.acquire({ ...held, minHoldMs: 0, queue: false, life: 'outlives-process' }, call)
    return { kind: 'renewed', fence: held.fence, ttlMs: held.ttlMs }
  },
}))

/** Repeats the previous fence unless a floor was set in between. */
export const fenceRepeats = wrong((right, memo) => ({
  async acquire(claim, call) {
    const outcome = await right.acquire(claim, call)
    if (outcome.kind !== 'granted') return outcome
    const before = memo.get(id(claim.key))
    const isNext = before?.owner !== claim.owner && before?.fenceFloor === outcome.fence - 1n
    const fence = before && isNext ? before.fence : outcome.fence
    memo.set(id(claim.key), { ...claim, fence, fenceFloor: outcome.fence })
    return { ...outcome, fence }
  },
  async renew(held, call) {
    // `fenceFloor` holds the fence that the underlying store granted.
    const known = memo.get(id(held.key))
    const right_ = known?.fence === held.fence && known.owner === held.owner ? known.fenceFloor : held.fence
    const outcome = await right.renew({ ...held, fence: right_ }, call)
    return outcome.kind === 'renewed' ? { ...outcome, fence: held.fence } : outcome
  },
}))

/** Keeps every lease for an hour. */
export const ttlIgnored = wrong((right) => ({
  async acquire(claim, call) {
    const outcome = await right.acquire({ ...claim, ttlMs: HOUR_MS }, call)
    return outcome.kind === 'granted' ? { ...outcome, ttlMs: claim.ttlMs } : outcome
  },
}))

/** Joins namespace and name with a colon. */
export const keysShareALease = wrong((right) => {
  const joined = ({ namespace, name }: Key): Key => ({ namespace: '', name: `${namespace}:${name}` })
  return {
    acquire: (claim, call) => right.acquire({ ...claim, key: joined(claim.key) }, call),
    renew: (held, call) => right.renew({ ...held, key: joined(held.key) }, call),
    release: (ref, call) => right.release({ ...ref, key: joined(ref.key) }, call),
    async inspect(key, call) {
      const holding = await right.inspect(joined(key), call)
      return holding && { ...holding, namespace: key.namespace, key: key.name }
    },
    async *list(namespace, prefix, call) {
      for await (const holding of right.list?.('', `${namespace}:${prefix}`, call) ?? []) {
        yield { ...holding, namespace, key: holding.key.slice(namespace.length + 1) }
      }
    },
    ...(right.revoke && { revoke: (key, how, call) => right.revoke?.(joined(key), how, call) ?? Promise.reject() }),
    revokeGrant: (key, fence, call) => right.revokeGrant?.(joined(key), fence, call) ?? Promise.reject(),
    ...(right.watch && {
      watch: (ref, hint, call) => right.watch?.({ ...ref, key: joined(ref.key) }, hint, call) ?? Promise.reject(),
    }),
  }
})

/** Reports a successful renewal to any former holder. */
export const deadOwnerHeld = wrong((right, memo) => ({
  acquire: remember(right, memo, (claim) => claim.owner),
  async renew(held, call) {
    const outcome = await right.renew(held, call)
    const wasGranted = memo.get(held.owner)?.fence === held.fence
    const isOver = outcome.kind === 'lost' && outcome.reason !== 'revoked'
    return isOver && wasGranted ? { kind: 'renewed', fence: held.fence, ttlMs: held.ttlMs } : outcome
  },
}))

/** Deletes the lease without checking its owner. */
export const releaseFreesAnothers = wrong((right, memo) => ({
  acquire: remember(right, memo, (claim) => id(claim.key)),
  release: (ref, call) => right.release({ ...ref, owner: memo.get(id(ref.key))?.owner ?? ref.owner }, call),
}))

/** Allocates a new fence when the same owner retries. */
export const retryChangesFence = wrong((right, memo) => ({
  async acquire(claim, call) {
    const first = await remember(right, memo, (c) => c.owner)(claim, call)
    if (first.kind !== 'granted' || !memo.has(`seen ${claim.owner}`)) {
      memo.set(`seen ${claim.owner}`, { ...claim, fence: 0n })
      return first
    }
    await right.release(claim, call)
    return right.acquire(claim, call)
  },
}))

/** Keeps a released key under the name of its former owner. */
export const tombstoneIgnored = wrong((right) => ({
  async release(ref, { keepMs = 0, ...call }) {
    const outcome = await right.release(ref, call)
    if (outcome.kind === 'absent' || keepMs === 0) return outcome
    const rest = { lockDelayMs: 0, minHoldMs: 0, fenceFloor: 0n, queue: false, life: 'outlives-process' as const }
    await right.acquire({ ...ref, ttlMs: keepMs, ...rest }, call)
    return outcome
  },
}))

/** Frees the key immediately despite `keepMs`. */
export const keepMsIgnored = wrong((right) => ({
  release: (ref, { signal }) => right.release(ref, { signal }),
}))

/** Frees the key at the end of the TTL, without the lock delay. */
export const lockDelayIgnored = wrong((right) => ({
  acquire: (claim, call) => right.acquire({ ...claim, lockDelayMs: 0 }, call),
  renew: (held, call) => right.renew({ ...held, lockDelayMs: 0 }, call),
}))

/** Applies the lock delay to a grant only. */
export const renewalDropsLockDelay = wrong((right) => ({
  renew: (held, call) => right.renew({ ...held, lockDelayMs: 0 }, call),
}))

/** Checks the owner of a plain release, but not of one with `keepMs`. */
export const keepMsEndsAnothers = wrong((right, memo) => ({
  acquire: remember(right, memo, (claim) => id(claim.key)),
  release: (ref, call) => right.release(call.keepMs ? (memo.get(id(ref.key)) ?? ref) : ref, call),
}))

/** Releases the owner token when a request is cancelled, although a retry may have been granted. */
export const releasesWhenCancelled = wrong((right) => ({
  async acquire(claim, call) {
    const outcome = await right.acquire(claim, call)
    if (!call.signal.aborted) return outcome
    await right.release(claim, { signal: new AbortController().signal })
    throw new StoreError('cancelled, so the lease was released', 'released')
  },
}))
