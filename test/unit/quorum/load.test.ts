import assert from 'node:assert/strict'
import { test } from 'node:test'
import { createLeases } from '../../../src/index.js'
import type { Clock } from '../../../src/runtime/environment.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { delayReply, faultyStore } from '../../../src/verification/faults/index.js'
import { virtualTest } from './virtual-test.js'

test('the tuning is the most restrictive among the members', () => {
  const tunings = [
    { maxCalls: 16, replaysHints: true },
    { maxRenewals: 9_000, maxWaitersPerKey: 2 },
    { maxRenewEveryMs: 500 },
  ]
  const store = quorumStore(
    tunings.map((tuning) => ({ ...memoryStore(), tuning })),
    { allowLocalMembers: true },
  )
  assert.deepEqual(store.tuning, {
    maxCalls: 16,
    maxRenewals: 2_048,
    maxRenewEveryMs: 500,
    maxWaitersPerKey: 2,
    replaysHints: false,
  })
})

virtualTest(
  'a burst that outlasts the member timeout needs no retry or write-back, and shares timers',
  async (environment) => {
    const { clock } = environment
    const members = ['a', 'b', 'c'].map((name, index) =>
      faultyStore(memoryStore({ environment: environment.machine(name) }), {
        clock,
        plan: () => delayReply(40 + index),
      }),
    )
    let timers = 0
    const counting: Clock = {
      now: () => clock.now(),
      wall: () => clock.wall(),
      timer(ms, callback, options) {
        timers++
        return clock.timer(ms, callback, options)
      },
    }
    const store = quorumStore(members, {
      allowLocalMembers: true,
      memberTimeoutMs: 100,
      environment: { ...environment, clock: counting },
    })
    const leases = createLeases(store, { environment })
    await Promise.all(Array.from({ length: 2_000 }, (_, index) => leases.run(`${index}`, () => {})))
    for (const member of members) assert.deepEqual([member.count('acquire'), member.count('renew')], [2_000, 0])
    assert.ok(timers < 200, `${timers} timers`)
    await leases.close()
  },
)
