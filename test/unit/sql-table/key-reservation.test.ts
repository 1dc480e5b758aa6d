/** Where a waiter stands when a poll finds another store's reservation. */
import assert from 'node:assert/strict'
import test from 'node:test'
import type { Clock } from '../../../src/runtime/environment.js'
import type { Holding } from '../../../src/store.js'
import { NextTurn } from '../../../src/stores/sql-table/waiting/key-reservation.js'
import type { Turns } from '../../../src/stores/sql-table/waiting/turns.js'

test('a distant waiter does not rest when its turn is a few round trips away', () => {
  const turn = new NextTurn({ mustYieldTo: () => true } as unknown as Turns, { now: () => 2_000 } as Clock)
  const polled = { key: { namespace: '', name: 'k' }, waiters: new Set([{ since: 0 }]), changedAt: 1_900 }
  const rests = (heldForMs: number, latencyMs: number) =>
    (turn.placeOf(polled, { heldForMs } as Holding, latencyMs)?.restMs ?? 0) > 0
  assert.deepEqual([rests(2_300, 1), rests(2_300, 60), rests(3_500, 60)], [true, false, true])
})
