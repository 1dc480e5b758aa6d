import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { sleep } from '../../../src/index.js'
import { Poller } from '../../../src/stores/sql-table/waiting/poller.js'

for (const closes of [false, true])
  test(`a poll in flight ${closes ? 'wakes nobody after close()' : 'wakes a waiter'}`, async () => {
    const env = virtualEnvironment('poller')
    const connections = { latencyMs: 0, run: () => sleep(env.clock, 100).then(() => [null]) }
    const poller = new Poller(connections, {}, env)
    let hints = 0
    poller.watch({ namespace: 'default', name: 'k' }, () => hints++)
    await env.advance(50)
    if (closes) poller.close()
    await env.advance(100)
    assert.equal(hints, closes ? 0 : 1)
  })

const young = { fence: 1n, heldForMs: 1 }
const inTurns = (poll) => (poll % 2 ? null : young)

for (const [name, latencyMs, rowAt, least, most] of [
  ['is often found free', 0, inTurns, 150, 400],
  ['is often found free on a distant server', 60, inTurns, 15, 23],
  ['is rarely found free', 0, (poll) => (poll % 10 ? young : null), 50, 62],
  ['stays free', 0, () => null, 50, 62],
  ['is held for long after brief turns', 0, (poll) => (poll < 30 ? inTurns(poll) : { heldForMs: 9_000 }), 31, 40],
])
  test(`a key that ${name} gets ${least} to ${most} polls in a second`, async () => {
    const env = virtualEnvironment('poller')
    let polls = 0
    const turns = { mustYieldTo: () => false, reserve: async () => {}, cancel() {} }
    const poller = new Poller({ latencyMs, run: async () => [rowAt(polls++)] }, turns, env)
    // Each wait is too short for a reservation.
    for (let waits = 0; waits < 4; waits++) {
      const watch = poller.watch({ namespace: 'default', name: 'k' }, () => {})
      await env.advance(250)
      watch.close()
    }
    assert.ok(polls >= least && polls <= most, `${polls} polls`)
  })
