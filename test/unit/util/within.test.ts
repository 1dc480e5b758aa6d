import assert from 'node:assert/strict'
import { test } from 'node:test'
import { type Clock, nextLoopIteration, type TimerOptions } from '../../../src/runtime/environment.js'
import { finishWithin, resultWithin, within } from '../../../src/util/within.js'

/** A clock with one timer, which the test fires. */
function manualClock() {
  const timer = { fire: () => {}, options: {} as TimerOptions, isCancelled: false }
  const start = (_ms: number, fire: () => void, options: TimerOptions) => {
    Object.assign(timer, { fire, options })
    return { cancel: () => (timer.isCancelled = true) }
  }
  return { clock: { timer: start } as unknown as Clock, timer }
}

for (const [wait, keepAlive, onSuccess, onFailure] of [
  [within, true, 'value', 'rejected'],
  [resultWithin, false, 'value', undefined],
  [finishWithin, true, undefined, undefined],
] as const) {
  test(`${wait.name} ends with the work, and cancels its timer`, async () => {
    for (const fails of [false, true]) {
      const { clock, timer } = manualClock()
      const work = fails ? Promise.reject(new Error('failed')) : Promise.resolve('value')
      assert.equal(await wait(clock, 10, work).catch(() => 'rejected'), fails ? onFailure : onSuccess)
      await nextLoopIteration()
      assert.ok(timer.isCancelled)
    }
  })

  test(`${wait.name} gives undefined at the limit, and ignores a later failure`, async () => {
    const { clock, timer } = manualClock()
    const work = nextLoopIteration().then(() => Promise.reject(new Error('late')))
    const result = wait(clock, 10, work)
    timer.fire()
    assert.equal(await result, undefined)
    assert.deepEqual(timer.options, { keepAlive, afterIo: true })
    await nextLoopIteration()
  })
}
