import assert from 'node:assert/strict'
import test from 'node:test'
import type { Clock } from '../../../src/runtime/environment.js'
import { TimerBatches } from '../../../src/util/timer-batches.js'

function setUp() {
  const pending = new Set<() => void>()
  const clock: Clock = {
    now: () => 0,
    wall: () => 0,
    timer(_ms, callback) {
      pending.add(callback)
      return { cancel: () => void pending.delete(callback) }
    },
  }
  const fired: string[] = []
  const batches = new TimerBatches(clock, {})
  const add = (name: string, dueAt: number, toleranceMs: number, then = () => {}) =>
    batches.add({ onTimer: () => void (fired.push(name) && then()) }, dueAt, toleranceMs)
  const fire = () => {
    for (const callback of [...pending]) callback()
  }
  return { pending, fired, add, fire }
}

test('a target does not join a batch that was emptied or is firing', () => {
  const { pending, fired, add, fire } = setUp()
  add('cancelled', 100, 10).remove()
  assert.equal(pending.size, 0)
  add('first', 101, 10, () => add('later', 103, 10))
  add('second', 102, 10)
  assert.equal(pending.size, 1)
  fire()
  assert.deepEqual(fired, ['first', 'second'])
  fire()
  assert.deepEqual(fired, ['first', 'second', 'later'])
  assert.equal(pending.size, 0)
})

test('an open batch stays shared while batches of many other tolerances come and go', () => {
  const { pending, fired, add, fire } = setUp()
  add('first', 100, 10)
  for (let toleranceMs = 11; toleranceMs < 200; toleranceMs++) add('cancelled', 100, toleranceMs).remove()
  add('second', 105, 10)
  assert.equal(pending.size, 1)
  fire()
  assert.deepEqual(fired, ['first', 'second'])
})
