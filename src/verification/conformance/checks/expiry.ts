import assert from 'node:assert/strict'
import type { Key, Store } from '../../../store.js'
import type { Check } from '../check.js'
import { assertShownFence } from '../shown-fence.js'

/** Leases that are bound to a session do not expire individually. */
const expiresByTtl = (store: Store) => store.traits.expiry !== 'session'
const supportsLockDelay = (store: Store) => store.traits.lockDelay

export const expiryChecks: readonly Check[] = [
  {
    name: 'expiry: what nobody renews ends by itself, in time',
    applies: expiresByTtl,
    async run(context) {
      const store = await context.open()
      const { ttlMs, traits } = context
      const half = Math.ceil(ttlMs / 2)
      const plain = await context.holdBriefly(store, context.key())
      const renewed = await context.holdBriefly(store, context.key())
      await context.assertRenewed(store, renewed)
      const holds = [plain, renewed]
      if (traits.revoke === 'refuses-renewal') {
        const revoked = await context.holdBriefly(store, context.key())
        await store.revoke?.(revoked.key, { force: false }, context.call)
        holds.push(revoked)
      }
      if (traits.lockDelay) {
        holds.push(await context.holdBriefly(store, context.key(), { lockDelayMs: half }))
        holds.push(await context.holdBriefly(store, context.key(), { minHoldMs: ttlMs + half }))
        const kept = await context.holdBriefly(store, context.key())
        await context.release(store, kept, ttlMs + half)
        holds.push(kept)
      }
      const remaining = (await store.inspect(plain.key, context.call))?.remainingMs ?? 0
      assert.ok(remaining <= plain.grantedTtlMs, `${remaining} ms are left of a TTL of ${plain.grantedTtlMs} ms`)
      await context.wait(plain.grantedTtlMs + (traits.lockDelay ? half : 0) + context.slackMs)
      for (const { key } of holds) {
        assert.equal(await store.inspect(key, context.call), null, 'inspect() must return null for an expired lease')
        await context.assertFree(key, 'after its lease has expired')
      }
    },
  },
  {
    name: 'expiry: never before the TTL has passed',
    invariant: 'I3',
    async run(context) {
      const store = await context.open()
      const hold = await context.holdBriefly(store, context.key())
      await context.wait(hold.grantedTtlMs * 0.6)
      await context.assertTaken(hold.key, '0.6 of a TTL after the grant')
      const show = (key: Key) => store.inspect(key, context.call)
      await context.whileValid(hold.key, async () => {
        const holding = await show(hold.key)
        assert.equal(holding?.state, 'held')
        await assertShownFence(context, { store, show }, holding, hold)
      })
    },
  },
  {
    name: 'expiry: the lock delay comes after the TTL, of a grant and of a renewal',
    invariant: 'I3',
    applies: supportsLockDelay,
    async run(context) {
      const store = await context.open()
      const lockDelayMs = context.ttlMs * 2
      const granted = await context.holdBriefly(store, context.key(), { lockDelayMs })
      const renewed = await context.holdBriefly(store, context.key(), { lockDelayMs })
      const halfTtlMs = granted.grantedTtlMs / 2
      for (let i = 0; i < 2; i++) {
        await context.wait(halfTtlMs)
        await context.assertRenewed(store, renewed)
      }
      await context.wait(halfTtlMs + context.slackMs)
      await context.assertTaken(granted.key, 'for the TTL and the lock delay after the grant')
      // This outlasts the lock delay of the grant, so only that of a renewal can keep the key taken.
      await context.wait(Math.max(lockDelayMs - halfTtlMs, halfTtlMs))
      await context.assertTaken(renewed.key, 'for the TTL and the lock delay after the renewal')
    },
  },
  {
    name: 'expiry: a minimal hold is kept without its holder, and a renewal does not cut it',
    applies: supportsLockDelay,
    async run(context) {
      const store = await context.open()
      const minHoldMs = context.ttlMs * 2.5
      const hold = await context.holdBriefly(store, context.key(), { minHoldMs })
      await context.renew(store, hold)
      await context.wait(context.ttlMs * 1.5)
      await context.assertTaken(hold.key, 'for minHoldMs')
    },
  },
  {
    name: 'expiry: closing the client that carries a session ends its leases',
    applies: (store) => store.traits.expiry === 'session',
    async run(context) {
      const store = await context.open()
      const { key } = await context.hold(store, context.key())
      await store.close()
      const freed = await context.eventually(() => context.isFree(key), context.asyncLimitMs)
      assert.ok(freed, 'the key must be free once the session is closed')
    },
  },
]
