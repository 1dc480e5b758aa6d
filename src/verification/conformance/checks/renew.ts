import assert from 'node:assert/strict'
import type { Store } from '../../../store.js'
import type { Check } from '../check.js'
import { type CheckContext, formatValue, type Hold } from '../context.js'

export const renewChecks: readonly Check[] = [
  {
    name: 'renew: the owner is renewed with the fence of its grant, and its TTL is restored',
    invariant: 'I3',
    async run(context) {
      const store = await context.open()
      const hold = await context.holdBriefly(store, context.key())
      for (let i = 0; i < 2; i++) {
        await context.wait(hold.grantedTtlMs * 0.6)
        await context.whileValid(hold.key, async () => {
          const outcome = await context.renew(store, hold)
          assert.equal(outcome.kind, 'renewed', `the holder must be renewed, but got ${formatValue(outcome)}`)
          assert.equal(outcome.kind === 'renewed' && outcome.fence, hold.fence)
        })
      }
      await context.wait(hold.grantedTtlMs * 0.6)
      await context.assertTaken(hold.key, '0.6 of a TTL after a renewal')
    },
  },
  {
    name: 'renew: never cuts the time that was already granted',
    applies: (store, harness) => store.traits.ttlMinMs * 4 <= (harness.ttlMs ?? 400),
    async run(context) {
      const store = await context.open()
      const hold = await context.holdBriefly(store, context.key())
      await context.assertRenewed(store, hold, { ttlMs: Math.floor(context.ttlMs / 4) })
      await context.wait(hold.grantedTtlMs * 0.6)
      await context.assertTaken(hold.key, 'for the whole of the longer TTL')
    },
  },
  {
    name: 'renew: only for its owner, whoever knows the fence',
    invariant: 'I7',
    async run(context) {
      const [store, other] = [await context.open(), await context.open()]
      const hold = await context.hold(store, context.key())
      for (const client of [store, other]) {
        const outcome = await context.renew(client, hold, { owner: context.claim(hold.key).owner })
        assert.equal(outcome.kind, 'lost', 'another owner was renewed')
      }
      assert.equal((await context.renew(store, hold)).kind, 'renewed', 'the holder must keep its lease')
    },
  },
  {
    name: 'renew: only with the fence of the grant',
    invariant: 'I5',
    applies: (store) => store.traits.fencing !== 'none',
    async run(context) {
      const store = await context.open()
      const hold = await context.hold(store, context.key())
      for (const fence of [hold.fence - 1n, hold.fence + 1n]) {
        const outcome = await context.renew(store, hold, { fence })
        assert.equal(outcome.kind, 'lost', `a renewal with fence ${fence} succeeded for a lease with ${hold.fence}`)
      }
      assert.equal((await context.renew(store, hold)).kind, 'renewed', 'the holder must keep its lease')
    },
  },
  {
    name: 'renew: never re-creates or revives what is gone',
    invariant: 'I5',
    async run(context) {
      for (const [ending, end] of waysToEnd(context)) {
        const ttlMs = ending === 'expired' ? context.ttlMs : context.longTtlMs
        const store = await context.open()
        const hold = await context.hold(store, context.key(), { ttlMs })
        await end(store, hold)
        if (await store.inspect(hold.key, context.call)) continue
        await context.renew(store, hold)
        await context.assertFree(hold.key, `after renewing a lease that was ${ending}`)
      }
    },
  },
  {
    name: 'renew: an owner whose lease is over is told so',
    async run(context) {
      for (const [ending, end] of waysToEnd(context)) {
        const ttlMs = ending === 'expired' ? context.ttlMs : context.longTtlMs
        const [store, other] = [await context.open(), await context.open()]
        const [left, taken] = [
          await context.hold(store, context.key(), { ttlMs }),
          await context.hold(store, context.key(), { ttlMs }),
        ]
        await end(store, left, taken)

        const { kind } = await other.acquire(context.claim(taken.key), context.call)
        if (kind === 'granted') {
          const outcome = await context.renew(store, taken)
          assert.equal(outcome.kind, 'lost', `a lease that was ${ending} was renewed while another owner held the key`)
        }
        // Another check catches stores that recreate the lease.
        const gone = (await store.inspect(left.key, context.call)) === null
        const outcome = await context.renew(store, left)
        if (gone && (await context.isFree(left.key)))
          assert.equal(outcome.kind, 'lost', `a lease that was ${ending} was reported as renewed`)
      }
      if (context.traits.lockDelay) await assertTombstoneNotRenewed(context)
    },
  },
]

async function assertTombstoneNotRenewed(context: CheckContext): Promise<void> {
  const store = await context.open()
  const hold = await context.hold(store, context.key())
  const keepMs = Math.ceil(context.ttlMs / 4)
  await context.release(store, hold, keepMs)
  const { kind } = await context.renew(store, hold)
  if (kind === 'lost') return
  // Another check catches stores that extend the tombstone.
  await context.wait(keepMs + context.slackMs)
  assert.ok(!(await context.isFree(hold.key)), 'a lease released with keepMs was reported as renewed')
}

/** Returns each way to end a lease, with its description. */
function waysToEnd(context: CheckContext): [string, (store: Store, ...holds: [Hold, ...Hold[]]) => Promise<unknown>][] {
  return [
    ['released', async (store, ...holds) => eachOf(holds, (hold) => context.release(store, hold))],
    [
      'revoked by force',
      async (store, ...holds) => eachOf(holds, ({ key }) => store.revoke?.(key, { force: true }, context.call)),
    ],
    ['expired', (_store, hold) => context.waitForExpiry(hold)],
  ]
}

async function eachOf(holds: readonly Hold[], end: (hold: Hold) => Promise<unknown> | undefined): Promise<void> {
  for (const hold of holds) await end(hold)
}
