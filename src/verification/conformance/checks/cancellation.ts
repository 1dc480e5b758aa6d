import assert from 'node:assert/strict'
import type { CallOptions, Store } from '../../../store.js'
import type { Check } from '../check.js'
import { expectStoreError, type Hold } from '../context.js'

export const cancellationChecks: readonly Check[] = [
  {
    name: 'cancellation: a call that is cancelled before it is made has no effect, and says so',
    async run(context) {
      const store = await context.open()
      const hold = await context.hold(store, context.key())
      const free = context.claim(context.key())
      const signal = AbortSignal.abort(new Error('cancelled by the suite'))
      const calls = [['acquire', () => store.acquire(free, { signal })] as const, ...callsOn(store, hold, { signal })]
      for (const [what, call] of calls)
        assert.equal((await expectStoreError(call(), `a cancelled ${what}`)).effect, 'none')
      await context.assertFree(free.key, 'after an acquire that was cancelled before it was made')
      await context.assertTaken(hold.key, 'after cancelled calls')
      assert.equal((await context.renew(store, hold)).kind, 'renewed')
    },
  },
  {
    name: 'cancellation: a call that is cancelled on its way settles, and can be given back (B131, B222)',
    async run(context) {
      const store = await context.open()
      for (let round = 0; round < 10; round++) {
        const claim = context.claim(context.key())
        const cancel = new AbortController()
        const pending = Promise.allSettled([store.acquire(claim, { signal: cancel.signal })])
        for (let i = 0; i < round; i++) await null
        cancel.abort(new Error('cancelled by the suite'))
        const [result] = await context.during(pending)
        if (result?.status === 'rejected') await expectStoreError(Promise.reject(result.reason), 'a cancelled acquire')
        await store.release(claim, context.call)
        await context.assertFree(claim.key, 'after the release of a cancelled claim')
      }
    },
  },
  {
    name: 'cancellation: an acquire that is cancelled after its retry was sent leaves the grant alone',
    invariant: 'I22',
    async run(context) {
      const store = await context.open()
      await store.inspect(context.key(), context.call)
      for (const ticks of [0, 3, 30]) {
        const claim = context.claim(context.key())
        const cancel = new AbortController()
        const pending = Promise.allSettled([
          store.acquire(claim, { signal: cancel.signal }),
          store.acquire(claim, context.call),
        ])
        for (let i = 0; i < ticks; i++) await null
        cancel.abort(new Error('cancelled by the suite'))
        // Either request may fail because of the other, but a grant must stand.
        const grant = (await context.during(pending))
          .map((result) => (result.status === 'fulfilled' ? result.value : undefined))
          .find((outcome) => outcome?.kind === 'granted')
        if (grant) await context.assertKept(store, context.held(claim, grant), 'after the first request was cancelled')
      }
    },
  },
  {
    name: 'cancellation: a closed client answers nothing, closes twice, and disturbs no other',
    async run(context) {
      const [closed, other] = [await context.open(), await context.open()]
      const hold = await context.hold(other, context.key())
      await closed.close()
      await closed.close()
      const free = context.claim(context.key())
      const calls = [
        ['acquire', () => closed.acquire(free, context.call)] as const,
        ...callsOn(closed, hold, context.call),
      ]
      for (const [what, call] of calls) {
        assert.equal((await expectStoreError(call(), `${what} through a closed client`)).effect, 'none')
      }
      await context.assertFree(free.key, 'after an acquire through a closed client')
      assert.equal((await context.renew(other, hold)).kind, 'renewed')
    },
  },
]

/** Returns a call to each store method except `acquire`, for a held lease. */
function callsOn(
  store: Store,
  hold: Hold,
  call: CallOptions,
): (readonly [string, () => Promise<unknown> | undefined])[] {
  const { key, owner, ttlMs, lockDelayMs, fence, fenceFloor } = hold
  const list = async (): Promise<void> => {
    for await (const _ of store.list?.(key.namespace, '', call) ?? []);
  }
  return [
    ['renew', () => store.renew({ key, owner, ttlMs, lockDelayMs, fence, fenceFloor }, call)],
    ['release', () => store.release({ key, owner }, call)],
    ['inspect', () => store.inspect(key, call)],
    ['probe', () => store.probe(call)],
    ...(store.list ? [['list', list] as const] : []),
    ...(store.revoke ? [['revoke', () => store.revoke?.(key, { force: true }, call)] as const] : []),
    ...(store.watch ? [['watch', () => store.watch?.({ key, owner }, () => {}, call)] as const] : []),
  ]
}
