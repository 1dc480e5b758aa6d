import assert from 'node:assert/strict'
import test from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import { createLeases, type LeaseWarning, type Store } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { observedStore } from '../../../src/stores/observed.js'
import { StoreWarnings } from '../../../src/util/warnings.js'
import { faultyStore } from '../../../src/verification/faults/index.js'

function fixture() {
  const { warn, subscribe } = new StoreWarnings()
  const store: Store = { ...memoryStore(), onWarning: subscribe }
  const messages: string[] = []
  const onWarning = ({ message }: LeaseWarning) => void messages.push(message)
  return { warn, subscribe, store, messages, onWarning }
}

test('a store reports each code and cause once, and replays warnings to later listeners', () => {
  const { warn, subscribe, messages, onWarning } = fixture()
  warn('HOLDFAST_A', 'early')
  subscribe(onWarning)
  warn('HOLDFAST_A', 'repeated')
  warn('HOLDFAST_A', 'other cause', 'server 1')
  warn('HOLDFAST_B', 'other code', 'server 1')
  assert.deepEqual(messages, ['early', 'other cause', 'other code'])
})

test('two subscriptions of one function end independently', () => {
  const { warn, subscribe, messages, onWarning } = fixture()
  subscribe(onWarning)
  subscribe(onWarning)()
  warn('HOLDFAST_A', 'a')
  assert.deepEqual(messages, ['a'])
})

test('a listener that subscribes during a warning receives it once', () => {
  const { warn, subscribe, messages, onWarning } = fixture()
  subscribe(() => subscribe(onWarning))
  warn('HOLDFAST_A', 'a')
  assert.deepEqual(messages, ['a'])
})

test('instances that share a store and a listener warn once, until the last is closed', async () => {
  const { warn, store, messages, onWarning } = fixture()
  const [first, second] = [createLeases(store, { onWarning }), createLeases(store, { onWarning })]
  warn('HOLDFAST_A', 'a')
  await first.close()
  warn('HOLDFAST_B', 'b')
  await second.close()
  warn('HOLDFAST_C', 'c')
  assert.deepEqual(messages, ['a', 'b'])
})

for (const [name, options] of Object.entries({
  'is not set': {},
  throws: { onWarning: () => assert.fail('listener failed') },
  rejects: { onWarning: () => Promise.reject(new Error('listener failed')) },
})) {
  test(`the process receives the warning if onWarning ${name}`, async (t) => {
    const { mock } = t.mock.method(process, 'emitWarning', () => {})
    const { warn, store } = fixture()
    createLeases(store, options)
    warn('HOLDFAST_A', 'a')
    await nextTurn()
    assert.deepEqual(
      mock.calls.map((call) => call.arguments),
      [['a', { type: 'HoldfastWarning', code: 'HOLDFAST_A' }]],
    )
  })
}

test('onWarning must be a function', () => {
  assert.throws(() => createLeases(memoryStore(), { onWarning: 'log' as never }), {
    name: 'TypeError',
    message: /onWarning/,
  })
})

test('faultyStore and observedStore forward warnings', () => {
  const { warn, store, messages, onWarning } = fixture()
  createLeases(faultyStore(observedStore(store, () => {})), { onWarning })
  warn('HOLDFAST_A', 'a')
  assert.deepEqual(messages, ['a'])
})
