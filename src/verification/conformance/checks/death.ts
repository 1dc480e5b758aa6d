import assert from 'node:assert/strict'
import type { Check } from '../check.js'
import type { Harness } from '../harness.js'

const kills = (harness: Harness) => harness.kill !== undefined

export const deathChecks: readonly Check[] = [
  {
    name: 'death: the key of a process killed with -9 is free when its TTL has passed, if not before (B082)',
    applies: (_store, harness) => kills(harness),
    async run(context) {
      const claim = context.claim(context.key(), { ttlMs: context.ttlMs, life: { pids: [] } })
      await context.harness.kill?.(claim)
      const control = await context.holdBriefly(await context.open(), context.key())
      await context.waitForExpiry(control)
      if (await context.isFree(claim.key)) return
      // The control lease shows whether leases expire at all. Session leases end only with their client.
      const ends = context.traits.expiry === 'session' || (await context.isFree(control.key))
      assert.ok(!ends, 'the key of a killed process was not freed after its TTL')
    },
  },
  {
    name: 'death: the key of a killed process is free as soon as its death is seen',
    applies: (_store, harness) => kills(harness) && harness.deathSeenWithinMs !== undefined,
    async run(context) {
      // A long TTL rules out expiry as the cause.
      const ttlMs = context.longTtlMs
      const claim = context.claim(context.key(), { ttlMs, life: { pids: [] } })
      await context.harness.kill?.(claim)
      const freed = await context.eventually(() => context.isFree(claim.key), context.harness.deathSeenWithinMs ?? 0)
      assert.ok(freed, 'the store did not detect that the holder was killed')
    },
  },
  {
    name: 'death: a lease that outlives its process is kept to its end',
    applies: (store, harness) => kills(harness) && store.traits.detachable,
    async run(context) {
      const ttlMs = context.longTtlMs
      const claim = context.claim(context.key(), { ttlMs, life: 'outlives-process' })
      await context.harness.kill?.(claim)
      await context.wait(context.ttlMs)
      await context.assertTaken(claim.key, 'though the process that took it is dead')
    },
  },
]
