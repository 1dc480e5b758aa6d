import assert from 'node:assert/strict'
import { test } from 'node:test'
import { checkHolds, contend } from '../../support/contention.js'

/** `npm run soak -- contention` runs the full-size version. */
const SIZE = { processes: 4, waiters: 3, seconds: 2, ttlMs: 30_000 }

test('4 processes x 3 waiters on one key: no overlaps, increasing fencing tokens, no starvation', async (t) => {
  const result = await contend(SIZE)
  t.diagnostic(JSON.stringify(result))
  assert.deepEqual(result.overlaps, [])
  assert.equal(result.fencesOutOfOrder, 0)
  assert.equal(result.falseLosses, 0)
  assert.ok(result.least >= 1, `the least fortunate waiter was served ${result.least} times`)
})

test('no overlaps or false losses with two SIGKILLs per second', async (t) => {
  const result = await contend({ ...SIZE, killsPerSecond: 2 })
  t.diagnostic(JSON.stringify(result))
  assert.ok(result.kills >= 1)
  assert.deepEqual(result.overlaps, [])
  assert.equal(result.fencesOutOfOrder, 0)
  assert.equal(result.falseLosses, 0)
})

test('control: the checker detects an overlap, an unfinished hold and a decreasing fencing token', () => {
  const hold = (fence: number, entered: number, exited: number | null, pid = fence) => ({
    fence,
    pid,
    waiter: 0,
    entered,
    exited,
  })
  const none = new Map<number, number>()
  assert.equal(checkHolds([hold(1, 0, 10), hold(2, 11, 20)], none, 1).overlaps.length, 0)
  assert.equal(checkHolds([hold(1, 0, 10), hold(2, 9, 20)], none, 1).overlaps.length, 1)
  assert.equal(checkHolds([hold(1, 0, null), hold(2, 9, 20)], none, 1).overlaps.length, 1)
  assert.equal(checkHolds([hold(1, 0, null), hold(2, 9, 20)], new Map([[1, 8]]), 1).overlaps.length, 0)
  assert.equal(checkHolds([hold(2, 0, 1), hold(1, 9, 20)], none, 1).fencesOutOfOrder, 1)
})
