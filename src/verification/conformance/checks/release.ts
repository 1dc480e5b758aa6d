import assert from 'node:assert/strict'
import type { Store } from '../../../store.js'
import type { Check } from '../check.js'
import { type CheckContext, formatValue, type Hold } from '../context.js'

const keeps = (store: Store) => store.traits.lockDelay

export const releaseChecks: readonly Check[] = [
  {
    name: 'release: frees the key at once, and the answer says so',
    async run(context) {
      const store = await context.open()
      const hold = await context.hold(store, context.key())
      assert.equal((await context.release(store, hold)).kind, 'released')
      await context.assertFree(hold.key, 'after its release')
    },
  },
  {
    name: 'release: of what is not there is absent, however often it is asked (B004)',
    async run(context) {
      const store = await context.open()
      const hold = await context.hold(store, context.key())
      await context.release(store, hold)
      for (let i = 0; i < 2; i++) assert.equal((await context.release(store, hold)).kind, 'absent')
      const never = context.claim(context.key())
      assert.equal((await store.release(never, context.call)).kind, 'absent')

      const expired = await context.holdBriefly(store, context.key())
      await context.waitForExpiry(expired)
      const isGone = (await store.inspect(expired.key, context.call)) === null
      if (isGone) assert.equal((await context.release(store, expired)).kind, 'absent')
    },
  },
  {
    name: "release: never frees another's lease (B025, B224)",
    invariant: 'I7',
    async run(context) {
      const [store, other] = [await context.open(), await context.open()]
      const key = context.key()
      const former = await context.hold(store, key)
      await context.release(store, former)
      const holder = await context.hold(other, key)
      // Tries both a late release by the former owner and a release with an unknown owner token.
      for (const client of [store, other]) {
        for (const owner of [former.owner, context.claim(key).owner]) {
          for (const keepMs of keeps(store) ? [0, context.ttlMs] : [0]) {
            const outcome = await client.release({ key, owner }, { ...context.call, keepMs })
            const message = `a release by another owner with keepMs ${keepMs} returned ${formatValue(outcome)}`
            assert.equal(outcome.kind, 'absent', message)
          }
          await context.assertTaken(key, 'after a release by another owner')
        }
      }
      assert.equal((await context.renew(other, holder)).kind, 'renewed', 'the holder must keep its lease')
    },
  },
  {
    name: 'release: keepMs keeps the key taken that long, also when the lease was revoked',
    applies: keeps,
    async run(context) {
      const store = await context.open()
      const [plain, revoked] = [
        await context.holdBriefly(store, context.key()),
        await context.holdBriefly(store, context.key()),
      ]
      if (context.traits.revoke === 'refuses-renewal') await store.revoke?.(revoked.key, { force: false }, context.call)
      for (const hold of [plain, revoked]) await release(context, store, hold, context.ttlMs * 2)
      // This exceeds the lease's TTL, so only `keepMs` can keep the key taken.
      await context.wait(context.ttlMs * 1.5)
      for (const hold of [plain, revoked]) await context.assertTaken(hold.key, 'while it is kept')
    },
  },
  {
    name: 'release: a kept key matches nobody, its former owner least of all',
    invariant: 'I9',
    applies: keeps,
    async run(context) {
      const store = await context.open()
      const claim = context.claim(context.key())
      const hold = context.held(claim, await store.acquire(claim, context.call))
      const control = await context.hold(store, context.key())
      const keepMs = Math.ceil(context.ttlMs / 2)
      await release(context, store, hold, keepMs)
      await release(context, store, control, keepMs)
      // Another check tests that `keepMs` keeps the key.
      const holding = await store.inspect(claim.key, context.call)
      if (holding === null) return

      await context.whileTaken(claim.key, async () => {
        assert.equal(holding.state, 'kept')
        const again = await store.acquire(claim, context.call)
        assert.equal(again.kind, 'held', 'the former owner acquired the key again during keepMs')
        assert.equal(
          (await context.release(store, hold)).kind,
          'absent',
          'the former owner must have nothing to release',
        )
        const renewal = await context.renew(store, hold)
        const { state } = (await store.inspect(claim.key, context.call)) ?? {}
        assert.equal(
          state,
          'kept',
          `a release or a renewal (${formatValue(renewal)}) by the former owner changed a kept key`,
        )
      })
      await context.wait(keepMs + context.slackMs)
      // The untouched control key shows whether this one should be free by now.
      if (await context.isFree(control.key)) await context.assertFree(claim.key, 'after keepMs')
    },
  },
]

async function release(context: CheckContext, store: Store, hold: Hold, keepMs: number): Promise<void> {
  await context.whileValid(hold.key, async () => {
    const outcome = await context.release(store, hold, keepMs)
    assert.equal(
      outcome.kind,
      'released',
      `a release with keepMs must return "released", but got ${formatValue(outcome)}`,
    )
  })
}
