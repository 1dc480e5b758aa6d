import assert from 'node:assert/strict'
import type { Key, Store } from '../../../store.js'
import type { Check } from '../check.js'
import type { CheckContext } from '../context.js'

const canRevoke = (store: Store) => store.revoke !== undefined
const hasRevokeTrait = (what: Store['traits']['revoke']) => (store: Store) =>
  canRevoke(store) && store.traits.revoke === what

export const revokeChecks: readonly Check[] = [
  {
    name: 'revoke: plain refuses renewals, and the key stays taken until its holder lets go',
    invariant: 'I9',
    applies: hasRevokeTrait('refuses-renewal'),
    async run(context) {
      const [store, admin] = [await context.open(), await context.open()]
      const claim = context.claim(context.key())
      const hold = context.held(claim, await store.acquire(claim, context.call))
      for (let i = 0; i < 2; i++) assert.equal((await revoke(context, admin, hold.key, false))?.kind, 'refusing')
      assert.deepEqual(await context.renew(store, hold), { kind: 'lost', reason: 'revoked' })
      assert.equal((await store.inspect(hold.key, context.call))?.state, 'revoked')
      const again = await store.acquire(claim, context.call)
      assert.ok(again.kind === 'held' && !again.queued, 'the owner of a revoked lease acquired the key again')
      await context.assertTaken(hold.key, 'after a plain revoke')
      assert.equal((await context.release(store, hold)).kind, 'released')
      await context.assertFree(hold.key, 'after its holder released it')
    },
  },
  {
    name: 'revoke: plain asks the holder, and takes nothing away',
    applies: hasRevokeTrait('asks'),
    async run(context) {
      const [store, admin] = [await context.open(), await context.open()]
      const hold = await context.hold(store, context.key())
      assert.equal((await revoke(context, admin, hold.key, false))?.kind, 'asked')
      assert.equal((await context.renew(store, hold)).kind, 'renewed')
      await context.assertTaken(hold.key, 'after a plain revoke')
    },
  },
  {
    name: 'revoke: plain is refused where the store can only force',
    applies: hasRevokeTrait('force-only'),
    async run(context) {
      const [store, admin] = [await context.open(), await context.open()]
      const hold = await context.hold(store, context.key())
      await assert.rejects(async () => revoke(context, admin, hold.key, false))
      assert.equal((await context.renew(store, hold)).kind, 'renewed')
    },
  },
  {
    name: 'revoke: force frees the key at once',
    applies: canRevoke,
    async run(context) {
      const [store, admin] = [await context.open(), await context.open()]
      const hold = await context.hold(store, context.key())
      const neighbour = await context.hold(store, context.key())
      const outcome = await revoke(context, admin, hold.key, true)
      assert.equal(outcome?.kind, 'freed')
      // A server ends a session asynchronously.
      const withinMs = context.traits.expiry === 'session' ? context.asyncLimitMs : context.slackMs
      const freed = await context.eventually(() => context.isFree(hold.key), withinMs)
      assert.ok(freed, 'the key must be free after a forced revocation')
      if (!outcome?.alsoFreed)
        assert.equal((await context.renew(store, neighbour)).kind, 'renewed', 'revoking one key ended another lease')
    },
  },
  {
    name: 'revoke: of one grant frees that lease, and never a later one',
    applies: (store) => store.revokeGrant !== undefined && store.traits.fencing !== 'none',
    async run(context) {
      const store = await context.open()
      const key = context.key()
      const earlier = await context.hold(store, key)
      const fence = (await store.inspect(key, context.call))?.fence ?? 0n
      await context.release(store, earlier)
      const later = await context.hold(store, key)
      assert.equal((await store.revokeGrant?.(key, fence, context.call))?.kind, 'absent')
      assert.equal((await context.renew(store, later)).kind, 'renewed', 'revoking one grant ended a later one')
      const revokeShown = async () => {
        const shown = await store.inspect(key, context.call)
        const outcome = await store.revokeGrant?.(key, shown?.fence ?? 0n, context.call)
        // An estimate can change between the two calls.
        if (outcome?.kind === 'absent' && shown?.fenceIsEstimate) return false
        assert.equal(outcome?.kind, 'freed')
        return true
      }
      assert.ok(await context.eventually(revokeShown, context.asyncLimitMs), 'the token that is shown frees nothing')
      assert.ok(await context.eventually(() => context.isFree(key), context.asyncLimitMs), 'the key must be free')
    },
  },
  {
    name: 'revoke: of a free key is absent, and leaves nothing behind',
    applies: canRevoke,
    async run(context) {
      const store = await context.open()
      const key = context.key()
      const modes = context.traits.revoke === 'force-only' ? [true] : [false, true]
      for (const force of modes) {
        assert.equal((await revoke(context, store, key, force))?.kind, 'absent')
        const hold = await context.hold(store, key)
        assert.equal((await context.renew(store, hold)).kind, 'renewed')
        await context.release(store, hold)
      }
    },
  },
]

const revoke = async (context: CheckContext, store: Store, key: Key, force: boolean) =>
  store.revoke?.(key, { force }, context.call)
