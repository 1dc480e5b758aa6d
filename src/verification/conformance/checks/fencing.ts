import assert from 'node:assert/strict'
import type { Key, Store } from '../../../store.js'
import type { Check } from '../check.js'
import type { CheckContext, Hold } from '../context.js'

const fences = (store: Store) => store.traits.fencing !== 'none'
const floors = (store: Store) => store.traits.fenceFloor
/** More than a few grants add to the fence, but below any limit that a store with clock-based fences imposes. */
const FLOOR_OFFSET = 1_000n

export const fencingChecks: readonly Check[] = [
  {
    name: 'fencing: every grant of a key has a greater fence than all before it',
    invariant: 'I6',
    applies: fences,
    async run(context) {
      const stores = [await context.open(), await context.open(), await context.open()]
      const key = context.key()
      let last = -1n
      const assertIncreased = (fence: bigint, when: string) => {
        assert.ok(fence > last, `the fence granted ${when} must exceed ${last}, but got ${fence}`)
        last = fence
      }
      for (const store of [...stores, ...stores]) {
        const hold = await context.hold(store, key)
        assertIncreased(hold.fence, 'after a release')
        await context.release(store, hold)
      }
      for (let round = 0; round < 4; round++) {
        const { store, hold } = await race(context, stores, key)
        assertIncreased(hold.fence, 'in a race')
        await context.release(store, hold)
      }
      if (context.traits.fenceFloor) {
        const [store] = stores as [Store]
        const hold = await context.hold(store, key, { fenceFloor: last + FLOOR_OFFSET })
        assertIncreased(hold.fence, 'with a floor')
        await context.release(store, hold)
      }
      for (const [ending, end] of otherEnds(context)) {
        const [store] = stores as [Store]
        const hold = await context.hold(store, key, ending === 'expired' ? { ttlMs: context.ttlMs } : {})
        assertIncreased(hold.fence, 'later')
        await end(store, hold)
        const isGone = (await store.inspect(key, context.call)) === null
        const next = isGone ? await context.hold(store, key) : hold
        if (isGone) assertIncreased(next.fence, `after a lease that was ${ending}`)
        await context.release(store, next)
      }
    },
  },
  {
    name: 'fencing: no grant is below the floor that it was given',
    applies: floors,
    async run(context) {
      const store = await context.open()
      const before = await context.hold(store, context.key())
      const floor = before.fence + FLOOR_OFFSET
      const { fence } = await context.hold(store, context.key(), { fenceFloor: floor })
      assert.ok(fence >= floor, `the fence is ${fence}, and the floor was ${floor}`)
    },
  },
  {
    name: 'fencing: a floor given on a renewal raises later grants, and not the lease itself',
    applies: floors,
    async run(context) {
      const store = await context.open()
      const hold = await context.hold(store, context.key())
      const fenceFloor = hold.fence + FLOOR_OFFSET
      for (const floor of [fenceFloor, 0n]) {
        const outcome = await context.renew(store, hold, { fenceFloor: floor })
        assert.equal(outcome.kind === 'renewed' && outcome.fence, hold.fence, 'the fence of a lease never changes')
      }
      await context.release(store, hold)
      const { fence } = await context.hold(store, hold.key)
      assert.ok(fence > fenceFloor, `the next fence is ${fence}, and the floor was ${fenceFloor}`)
    },
  },
]

/** Acquires the key through all clients concurrently, and returns the winner. */
async function race(context: CheckContext, stores: readonly Store[], key: Key) {
  const attempts = stores.map(async (store) => {
    const claim = context.claim(key)
    return { store, claim, outcome: await store.acquire(claim, context.call) }
  })
  const winner = (await Promise.all(attempts)).find(({ outcome }) => outcome.kind === 'granted')
  assert.ok(winner, 'none of several concurrent attempts on a free key was granted')
  return { store: winner.store, hold: context.held(winner.claim, winner.outcome) }
}

function otherEnds(context: CheckContext): [string, (store: Store, hold: Hold) => Promise<unknown>][] {
  return [
    ['revoked by force', async (store, { key }) => store.revoke?.(key, { force: true }, context.call)],
    ['expired', (_store, hold) => context.waitForExpiry(hold)],
  ]
}
