import assert from 'node:assert/strict'
import type { Store, StoreTraits } from '../../../store.js'
import type { Check } from '../check.js'
import { type CheckContext, type Hold, InconclusiveError } from '../context.js'
import { retryIf } from '../retry.js'

/** The valid values of each trait, weakest first. */
const VALUES = {
  fencing: ['none', 'volatile', 'durable'],
  fenceFloor: [false, true],
  expiry: ['server-clock', 'host-clock', 'session'],
  revoke: ['force-only', 'asks', 'refuses-renewal'],
  order: ['none', 'fifo'],
  wakeup: ['poll', 'notify'],
  scope: ['process', 'host', 'network'],
  lockDelay: [false, true],
  detachable: [false, true],
  listsNames: [false, true],
} as const satisfies Partial<Record<keyof StoreTraits, readonly unknown[]>>

export const traitsChecks: readonly Check[] = [
  {
    name: 'traits: every trait is declared, with a value that it can have',
    async run(context) {
      const { traits } = context
      for (const [name, values] of Object.entries(VALUES)) {
        const value: unknown = traits[name as keyof StoreTraits]
        assert.ok(
          (values as readonly unknown[]).includes(value),
          `${name} is ${String(value)}, expected one of ${values.join(', ')}`,
        )
      }
      const { ttlMinMs, ttlMaxMs, ttlGranularityMs } = traits
      for (const ms of [ttlMinMs, ttlMaxMs, ttlGranularityMs])
        assert.ok(Number.isInteger(ms) && ms > 0, `TTL traits must be positive integers, but got ${ms}`)
      const { longTtlMaxMs = ttlMaxMs } = traits
      assert.ok(
        Number.isInteger(longTtlMaxMs) && longTtlMaxMs >= ttlMaxMs,
        `longTtlMaxMs must be an integer of at least ttlMaxMs, but got ${longTtlMaxMs}`,
      )
      assert.ok(
        ttlMinMs <= context.ttlMs && context.ttlMs <= ttlMaxMs,
        `the suite's TTL of ${context.ttlMs} ms is out of bounds`,
      )
    },
  },
  {
    name: 'traits: what is declared has the members that it takes',
    async run(context) {
      const store = await context.open()
      assert.ok(store.name.length > 0, 'a store needs a name')
      if (context.traits.wakeup === 'notify') assert.ok(store.watch, 'wakeup is "notify", but watch() is missing')
      if (context.traits.listsNames) assert.ok(store.list, 'listsNames is true, but list() is missing')
      if (context.traits.revoke !== 'force-only')
        assert.ok(store.revoke, `the revoke trait is "${context.traits.revoke}", but revoke() is missing`)
    },
  },
  {
    name: 'traits: the granted TTL keeps to the bounds and steps that are declared',
    async run(context) {
      const store = await context.open()
      const { ttlMinMs, ttlMaxMs, ttlGranularityMs } = context.traits
      for (const ttlMs of [ttlMinMs, context.ttlMs, ttlMaxMs]) {
        const hold = await holdInTime(context, store, ttlMs)
        await context.release(store, hold)
        const { grantedTtlMs } = hold
        assert.ok(
          grantedTtlMs >= ttlMinMs && grantedTtlMs <= ttlMaxMs,
          `${grantedTtlMs} ms were granted for ${ttlMs} ms`,
        )
        const isStep = grantedTtlMs % ttlGranularityMs === 0 || grantedTtlMs === ttlMs
        assert.ok(isStep, `${grantedTtlMs} ms is not a multiple of ${ttlGranularityMs} ms`)
      }
    },
  },
  {
    name: 'traits: the time that a probe tells is the time now, however old the connection is',
    async run(context) {
      const store = await context.open()
      const startedAt = context.environment.clock.now()
      const before = (await store.probe(context.call)).serverTimeMs
      if (before === undefined) return
      await context.wait(1_000)
      const after = (await store.probe(context.call)).serverTimeMs
      if (after === undefined) return
      // A store that estimates the server's time can be off by half of a slow round trip.
      await context.before(startedAt + 1_200, async () => {
        assert.ok(after - before >= 900, `serverTimeMs advanced by only ${after - before} ms in 1,000 ms`)
      })
    },
  },
  {
    name: 'traits: a probe tells every client the same, and nothing weaker than was declared',
    async run(context) {
      const probes = [
        await (await context.open()).probe(context.call),
        await (await context.open()).probe(context.call),
      ]
      const [one, two] = probes as [(typeof probes)[0], (typeof probes)[0]]
      assert.ok(one && two && one.id.length > 0 && one.incarnation.length > 0)
      assert.equal(one.id, two.id, 'two clients of one backend must report the same id')
      assert.equal(one.incarnation, two.incarnation, 'the incarnation must not change without a restart')
      for (const name of ['fencing', 'revoke', 'order', 'wakeup', 'fenceFloor', 'lockDelay', 'detachable'] as const) {
        const rank = (traits: StoreTraits) => (VALUES[name] as readonly unknown[]).indexOf(traits[name])
        assert.ok(
          rank(one.traits) >= rank(context.traits),
          `the probe reports ${name} as ${one.traits[name]}, which is weaker than the declared ${context.traits[name]}`,
        )
      }
    },
  },
]

/** Acquires a lease, retrying if the machine was so busy that a very short TTL passed before the response. */
function holdInTime(context: CheckContext, store: Store, ttlMs: number): Promise<Hold> {
  return retryIf(
    () => context.hold(store, context.key(), { ttlMs }),
    (error) => error instanceof InconclusiveError,
  )
}
