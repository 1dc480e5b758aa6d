import assert from 'node:assert/strict'
import type { Check } from '../check.js'
import { formatValue } from '../context.js'

export const acquireChecks: readonly Check[] = [
  {
    name: 'acquire: a free key is granted, with a fence and the TTL it will have',
    async run(context) {
      const store = await context.open()
      const hold = await context.hold(store, context.key())
      assert.equal(typeof hold.fence, 'bigint')
      assert.ok(hold.grantedTtlMs > 0, `the granted TTL is ${hold.grantedTtlMs} ms`)
      await context.assertTaken(hold.key, 'after the grant')
      const truth = await context.harness.truth?.(hold.key)
      if (truth?.owner !== undefined) assert.equal(truth.owner, hold.owner, 'the backend has another owner')
      if (truth?.fence !== undefined) assert.equal(truth.fence, hold.fence, 'the backend has another fence')
    },
  },
  {
    name: 'acquire: a held key is refused to everybody else, through the same client and through others',
    async run(context) {
      const store = await context.open()
      const { key } = await context.hold(store, context.key())
      for (const client of [store, await context.open()]) {
        const outcome = await client.acquire(context.claim(key), context.call)
        assert.equal(outcome.kind, 'held')
        assert.ok(outcome.kind === 'held' && !outcome.queued, 'a claim with queue: false must not be queued')
      }
    },
  },
  {
    name: 'acquire: a losing attempt changes nothing for the holder (B090, B188)',
    invariant: 'I10',
    async run(context) {
      const [store, other] = [await context.open(), await context.open()]
      const [watched, control] = [
        await context.holdBriefly(store, context.key()),
        await context.holdBriefly(store, context.key()),
      ]
      const steps = 4
      for (let step = 0; step < steps; step++) {
        // The refused claims request a long TTL, a short TTL and a high fence floor.
        const longest = Math.min(context.ttlMs * 10, context.traits.ttlMaxMs)
        for (const ttlMs of [longest, context.traits.ttlMinMs]) {
          const fenceFloor = context.traits.fenceFloor ? watched.fence + 10n : 0n
          await context.whileTaken(watched.key, async () => {
            const outcome = await other.acquire(
              context.claim(watched.key, { ttlMs, fenceFloor, label: 'loser' }),
              context.call,
            )
            assert.equal(outcome.kind, 'held', `the holder must have its key ${step}/${steps} of a TTL after the grant`)
          })
        }
        if (step === 1) for (const hold of [watched, control]) await context.assertRenewed(store, hold)
        await context.wait(context.ttlMs / (2 * steps))
      }
      const holding = await store.inspect(watched.key, context.call)
      assert.notEqual(holding?.label, 'loser')
      await context.waitForExpiry(watched)
      // The uncontended control lease shows whether this one should have expired by now.
      if (await context.isFree(control.key))
        await context.assertFree(watched.key, 'after its TTL, despite refused attempts')
    },
  },
  {
    name: 'acquire: asking again with the same owner is a grant whose fence has not changed',
    async run(context) {
      const store = await context.open()
      const claim = context.claim(context.key())
      const first = context.held(claim, await store.acquire(claim, context.call))
      const again = await store.acquire(claim, context.call)
      assert.equal(again.kind, 'granted', `a retry by the same owner must be granted, but got ${formatValue(again)}`)
      assert.equal(again.kind === 'granted' && again.fence, first.fence, 'a retry must return the original fence')
      const renewed = await context.renew(store, first)
      assert.equal(renewed.kind, 'renewed', 'the original fence must remain valid')
    },
  },
  {
    name: 'acquire: asking again with the same owner restores the TTL',
    invariant: 'I3',
    async run(context) {
      const store = await context.open()
      const hold = await context.holdBriefly(store, context.key())
      await context.wait(hold.grantedTtlMs * 0.6)
      await context.whileValid(hold.key, () => context.holdBriefly(store, hold.key, { owner: hold.owner }))
      await context.wait(hold.grantedTtlMs * 0.6)
      await context.assertTaken(hold.key, '0.6 of a TTL after the retry')
    },
  },
  {
    name: 'acquire: nobody is shown the owner token of another',
    async run(context) {
      const store = await context.open()
      const { key, owner } = await context.hold(store, context.key(), { label: 'worker-1' })
      const refusal = await store.acquire(context.claim(key), context.call)
      const holding = await store.inspect(key, context.call)
      for (const result of [refusal, holding])
        assert.ok(!formatValue(result).includes(owner), `the owner token is in ${formatValue(result)}`)
      assert.equal(holding?.namespace, key.namespace)
      assert.equal(holding?.state, 'held')
      if (holding?.label !== undefined) assert.equal(holding.label, 'worker-1')
    },
  },
  {
    name: 'acquire: inspect of a free key is null, and looking changes nothing',
    async run(context) {
      const store = await context.open()
      const key = context.key()
      assert.equal(await store.inspect(key, context.call), null)
      const hold = await context.hold(store, key)
      for (let i = 0; i < 3; i++) assert.ok(await store.inspect(key, context.call))
      assert.equal((await context.renew(store, hold)).kind, 'renewed')
    },
  },
]
