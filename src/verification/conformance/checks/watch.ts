import assert from 'node:assert/strict'
import type { Store } from '../../../store.js'
import type { Check } from '../check.js'

const notifies = (store: Store) => store.traits.wakeup === 'notify'

export const watchChecks: readonly Check[] = [
  {
    name: 'watch: those who wait hear of a release through another client',
    applies: notifies,
    async run(context) {
      const [store, waiting] = [await context.open(), await context.open()]
      const hold = await context.hold(store, context.key())
      let hints = 0
      const watch = await waiting.watch?.(context.claim(hold.key), () => hints++, context.call)
      await context.release(store, hold)
      assert.ok(await context.eventually(() => hints > 0, context.asyncLimitMs), 'the watch did not report the release')
      watch?.close()
    },
  },
  {
    name: 'watch: the holder hears that its lease was revoked',
    applies: (store) => notifies(store) && store.revoke !== undefined && store.traits.revoke !== 'force-only',
    async run(context) {
      const [store, admin] = [await context.open(), await context.open()]
      const hold = await context.hold(store, context.key())
      let hints = 0
      const watch = await store.watch?.(hold, () => hints++, context.call)
      await admin.revoke?.(hold.key, { force: false }, context.call)
      assert.ok(
        await context.eventually(() => hints > 0, context.asyncLimitMs),
        'the watch did not report the revocation',
      )
      watch?.close()
    },
  },
  {
    name: 'watch: with replaysHints, reports a revocation that came before the watch',
    applies: (store) => notifies(store) && store.revoke !== undefined && store.tuning?.replaysHints === true,
    async run(context) {
      const [store, admin] = [await context.open(), await context.open()]
      const hold = await context.hold(store, context.key())
      await admin.revoke?.(hold.key, { force: context.traits.revoke === 'force-only' }, context.call)
      let hints = 0
      const watch = await store.watch?.(hold, () => hints++, context.call)
      assert.ok(await context.eventually(() => hints > 0, context.asyncLimitMs), 'the watch missed the revocation')
      watch?.close()
    },
  },
  {
    name: 'watch: is silent once closed, and does not hold up its client',
    applies: (store) => store.watch !== undefined,
    async run(context) {
      const [store, waiting] = [await context.open(), await context.open()]
      const [first, second] = [await context.hold(store, context.key()), await context.hold(store, context.key())]
      let hints = 0
      const closed = await waiting.watch?.(context.claim(first.key), () => hints++, context.call)
      await waiting.watch?.(context.claim(second.key), () => hints++, context.call)
      closed?.close()
      closed?.close()
      hints = 0
      await context.release(store, first)
      await context.wait(context.slackMs)
      assert.equal(hints, 0, 'a closed watch fired')
      await waiting.close()
      hints = 0
      await context.release(store, second)
      await context.wait(context.slackMs)
      assert.equal(hints, 0, 'the watch of a closed client fired')
    },
  },
]
