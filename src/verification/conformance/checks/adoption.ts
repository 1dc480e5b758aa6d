import assert from 'node:assert/strict'
import type { Adoption, HeldRef, Store } from '../../../store.js'
import type { Check } from '../check.js'
import { type CheckContext, formatValue } from '../context.js'

const DETACHABLE = { life: 'outlives-process' } as const

const canAdopt = (store: Store) => store.adopt !== undefined && store.traits.detachable

export const adoptionChecks: readonly Check[] = [
  {
    name: 'adopt: moves the lease to the new owner, keeps the fence, and can be repeated',
    applies: canAdopt,
    async run(context) {
      const [first, second, third] = [await context.open(), await context.open(), await context.open()]
      const adoption = await detach(context, first, await context.hold(first, context.key(), DETACHABLE))
      await first.close()
      await assertAdopted(context, third, { ...adoption, newOwner: adoption.owner })
      await assertAdopted(context, second, adoption)
      const held = await assertAdopted(context, second, adoption)
      assert.equal((await context.renew(third, adoption)).kind, 'lost', 'the former owner renewed the lease')
      await context.release(third, adoption)
      await context.assertRenewed(second, held)
      const last = await assertAdopted(context, third, await detach(context, second, held))
      assert.equal((await context.release(third, last)).kind, 'released')
      await context.assertFree(held.key, 'after its new owner released it')
    },
  },
  {
    name: 'adopt: succeeds for at most one new owner',
    applies: canAdopt,
    async run(context) {
      const [one, two] = [await context.open(), await context.open()]
      const adoption = await detach(context, one, await context.hold(one, context.key(), DETACHABLE))
      const attempt = async (store: Store) =>
        (await store.adopt?.({ ...adoption, newOwner: context.environment.random.id() }, context.call))?.kind
      const kinds = [...(await context.during(Promise.all([one, two].map(attempt)))), await attempt(two)]
      assert.ok(kinds.filter((kind) => kind === 'renewed').length <= 1, `the adoptions returned ${kinds.join(', ')}`)
    },
  },
  {
    name: 'adopt: refuses a wrong owner, a revoked lease and a released lease',
    applies: canAdopt,
    async run(context) {
      const [store, other] = [await context.open(), await context.open()]
      const adoption = await detach(context, store, await context.hold(store, context.key(), DETACHABLE))
      const adopt = (owner: string) =>
        other.adopt?.({ ...adoption, owner, newOwner: context.environment.random.id() }, context.call)
      assert.equal((await adopt(context.environment.random.id()))?.kind, 'lost', 'a wrong owner token was accepted')
      const held = await assertAdopted(context, store, { ...adoption, newOwner: adoption.owner })
      if (store.revoke && context.traits.revoke === 'refuses-renewal') {
        await store.revoke(held.key, { force: false }, context.call)
        assert.deepEqual(await adopt(held.owner), { kind: 'lost', reason: 'revoked' })
      }
      await context.release(store, held)
      assert.equal((await adopt(held.owner))?.kind, 'lost', 'a released lease was adopted')
      await context.assertFree(held.key, 'after a refused adoption')
    },
  },
  {
    name: 'adopt: restores the TTL, and refuses an expired lease',
    applies: canAdopt,
    async run(context) {
      const [store, other] = [await context.open(), await context.open()]
      const hold = await context.holdBriefly(store, context.key(), DETACHABLE)
      const abandoned = await context.holdBriefly(store, context.key(), DETACHABLE)
      const late = await context.whileValid(abandoned.key, () => detach(context, store, abandoned))
      const held = await context.whileValid(hold.key, async () =>
        assertAdopted(context, other, { ...(await detach(context, store, hold)), ttlMs: context.longTtlMs }),
      )
      await context.waitForExpiry(abandoned)
      assert.equal((await context.renew(other, held)).kind, 'renewed', 'the adopted lease kept its old expiry time')
      if (await other.inspect(late.key, context.call)) return
      assert.equal((await other.adopt?.(late, context.call))?.kind, 'lost', 'an expired lease was adopted')
    },
  },
]

/** Detaches a lease and returns a request to adopt it under a new owner token. */
async function detach(context: CheckContext, store: Store, held: HeldRef): Promise<Adoption> {
  const state = (await store.detach?.(held, context.call)) ?? ''
  return { ...held, ...DETACHABLE, newOwner: context.environment.random.id(), label: 'adopter', state }
}

async function assertAdopted(context: CheckContext, store: Store, adoption: Adoption): Promise<HeldRef> {
  const { key, newOwner, ttlMs, lockDelayMs, fence, fenceFloor } = adoption
  const outcome = await store.adopt?.(adoption, context.call)
  assert.ok(outcome?.kind === 'renewed', `a detached lease must be adopted, but got ${formatValue(outcome)}`)
  assert.equal(outcome.fence, fence, 'an adoption must keep the fencing token')
  return { key, owner: newOwner, ttlMs, lockDelayMs, fence, fenceFloor }
}
