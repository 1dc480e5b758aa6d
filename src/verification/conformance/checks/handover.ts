import assert from 'node:assert/strict'
import type { Claim, ClaimRef, Store } from '../../../store.js'
import type { Check } from '../check.js'
import type { CheckContext } from '../context.js'

const handsOver = (store: Store) => store.tuning?.handsOver === true

export const handoverChecks: readonly Check[] = [
  {
    name: 'handover: the successor gets a higher token, and keeps it when either call is repeated',
    applies: handsOver,
    async run(context) {
      const store = await context.open()
      const first = await context.hold(store, context.key())
      const fenceFloor = store.traits.fenceFloor ? first.fence + 1_000n : 0n
      const claim = await waitFor(context, store, context.claim(first.key, { queue: true, fenceFloor }))
      const [released, acquired] = await handOver(context, store, first, claim)
      assert.equal(released.kind, 'released')
      let outcome = acquired
      const isGranted = async () => {
        if (outcome.kind !== 'granted') outcome = await store.acquire(claim, context.call)
        return outcome.kind === 'granted'
      }
      await context.eventually(isGranted, context.asyncLimitMs)
      const second = context.held(claim, outcome)
      if (store.traits.fencing !== 'none') assert.ok(second.fence > first.fence, 'the token must increase')
      assert.ok(second.fence >= fenceFloor, "the token is below the successor's floor")
      assert.equal((await context.renew(store, first)).kind, 'lost', 'the former holder was renewed')
      assert.equal((await context.release(store, first)).kind, 'absent')
      assert.equal(context.held(claim, await store.acquire(claim, context.call)).fence, second.fence)
      await context.assertKept(store, second, 'after a handover')
      await context.release(store, second)
      await context.assertFree(first.key, "after the successor's release")
    },
  },
  {
    name: 'handover: a former holder cannot pass on the lease of another',
    applies: handsOver,
    async run(context) {
      const [store, other] = [await context.open(), await context.open()]
      const former = await context.hold(store, context.key())
      // After a revocation, the former holder's client still remembers its lease.
      if (other.revoke && other.traits.expiry !== 'session')
        await other.revoke(former.key, { force: true }, context.call)
      else await context.release(store, former)
      const current = await context.hold(other, former.key)
      const claim = context.claim(former.key, { queue: true })
      const [released, acquired] = await handOver(context, store, former, claim)
      assert.deepEqual([released.kind, acquired.kind], ['absent', 'held'])
      await context.assertKept(other, current, "after a former holder's handover")
    },
  },
  {
    name: 'handover: an earlier waiter of another client keeps its turn',
    applies: (store) => handsOver(store) && store.traits.order === 'fifo',
    async run(context) {
      const [store, other] = [await context.open(), await context.open()]
      const holder = await context.hold(store, context.key())
      const earlier = await waitFor(context, other, context.claim(holder.key, { queue: true }))
      const later = await waitFor(context, store, context.claim(holder.key, { queue: true }))
      const [released, acquired] = await handOver(context, store, holder, later)
      assert.deepEqual([released.kind, acquired.kind], ['released', 'held'])
      const isGranted = async () => (await other.acquire(earlier, context.call)).kind === 'granted'
      assert.ok(await context.eventually(isGranted, context.asyncLimitMs), 'the earlier waiter was refused')
    },
  },
  {
    name: 'handover: a release does not wait for a successor that never comes',
    applies: handsOver,
    async run(context) {
      const store = await context.open()
      const { key, owner } = await context.hold(store, context.key())
      assert.equal((await store.release({ key, owner }, { ...context.call, hasSuccessor: true })).kind, 'released')
      await context.assertFree(key, 'after its release')
    },
  },
]

/** Asks for a held key, and returns the claim for the next attempt. Only a queued waiter keeps its owner token. */
async function waitFor(context: CheckContext, store: Store, claim: Claim): Promise<Claim> {
  const outcome = await store.acquire(claim, context.call)
  assert.ok(outcome.kind === 'held', 'a held key must be refused')
  return outcome.queued ? claim : { ...claim, owner: context.environment.random.id() }
}

function handOver({ call }: CheckContext, store: Store, { key, owner }: ClaimRef, successor: Claim) {
  return Promise.all([store.release({ key, owner }, { ...call, hasSuccessor: true }), store.acquire(successor, call)])
}
