import assert from 'node:assert/strict'
import { getEventListeners } from 'node:events'
import test from 'node:test'
import { type CallOptions, createLeases, type Store } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { CallContext, LazyAbortController } from '../../../src/util/cancellation.js'

test('the native signal has the abort reason, whether it is created before or after the abort', () => {
  const reason = new Error('cancelled')
  const early = new LazyAbortController()
  const signal = early.realSignal()
  let notified = 0
  signal.addEventListener('abort', () => notified++)
  early.abort(reason)
  early.abort(new Error('later'))
  assert.deepEqual([notified, signal.aborted, signal.reason, early.realSignal() === signal], [1, true, reason, true])
  const late = new LazyAbortController()
  late.abort(reason)
  assert.ok(late.realSignal() instanceof AbortSignal)
  assert.deepEqual([late.realSignal().aborted, late.realSignal().reason, late.reason], [true, reason, reason])
})

test('the reason defaults to a single AbortError', () => {
  const controller = new LazyAbortController()
  assert.ok(!controller.reason)
  controller.abort()
  const { reason } = controller
  assert.ok(reason instanceof DOMException && reason.name === 'AbortError')
  assert.deepEqual([controller.reason === reason, controller.realSignal().reason === reason], [true, true])
})

test('listeners are called once, unless removed before or during the abort', () => {
  const controller = new LazyAbortController()
  const notified: string[] = []
  const removed = () => notified.push('removed')
  const removedMeanwhile = () => notified.push('removed meanwhile')
  controller.addEventListener('abort', removed)
  controller.removeEventListener('abort', removed)
  controller.addEventListener('abort', () => {
    notified.push('first')
    controller.removeEventListener('abort', removedMeanwhile)
    controller.abort()
  })
  controller.addEventListener('abort', removedMeanwhile)
  controller.addEventListener('abort', () => notified.push('last'))
  controller.removeEventListener('abort', () => {})
  controller.abort()
  assert.deepEqual(notified, ['first', 'last'])
})

test('a spread copy of the call options keeps the signal, and a wrapper can replace it', () => {
  const call = new CallContext(7)
  const { keepMs, ...rest }: CallOptions & { keepMs?: number } = { ...call }
  assert.equal(keepMs, 7)
  assert.equal(rest.signal, call.signal)
  assert.deepEqual(Object.keys(rest), ['timeoutMs', 'waitMs', 'signal'])
  const never = new AbortController().signal
  const other: CallOptions = { ...call, signal: never }
  call.abort()
  assert.deepEqual([rest.signal.aborted, (other.cancellation ?? other.signal).aborted], [true, false])
})

test('the core passes a signal and a cancellation in the same state', async () => {
  const calls: [string, CallOptions][] = []
  const inner = memoryStore()
  const store: Store = {
    ...inner,
    acquire: (claim, call) => {
      calls.push(['acquire', call])
      return inner.acquire(claim, call)
    },
    release: (ref, call) => {
      calls.push(['release', call])
      return inner.release(ref, call)
    },
    watch: async (ref, onHint, call) => {
      calls.push(['fence' in ref ? 'watch of a holder' : 'watch', call])
      return (await inner.watch?.(ref, onHint, call)) ?? { close() {} }
    },
  }
  const leases = createLeases(store)
  await leases.run('k', () => {})
  await leases.close()
  assert.deepEqual(
    calls.map(([name]) => name),
    ['acquire', 'watch of a holder', 'release'],
  )
  for (const [name, { signal, cancellation }] of calls) {
    assert.ok(signal instanceof AbortSignal && cancellation, name)
    assert.equal(signal.aborted, cancellation.aborted, name)
    assert.equal(getEventListeners(signal, 'abort').length, 0)
  }
})
