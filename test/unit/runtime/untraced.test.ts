import assert from 'node:assert/strict'
import { AsyncLocalStorage, AsyncResource } from 'node:async_hooks'
import test from 'node:test'
import { suppressStoreTraces, untraced } from '../../../src/runtime/untraced.js'

const SUPPRESS_TRACING = Symbol.for('OpenTelemetry SDK Context Key SUPPRESS_TRACING')

/** An agent such as New Relic's has methods and fields of its own on each context. */
class AgentContext {
  #values
  #extras = {}
  constructor(values = new Map()) {
    this.#values = values
    this.deleteValue = (key) => new AgentContext(new Map([...values].filter(([each]) => each !== key)))
    Object.freeze(this)
  }
  getValue(key) {
    return this.#values.get(key)
  }
  setValue(key, value) {
    return new AgentContext(new Map([...this.#values, [key, value]]))
  }
  get extras() {
    return this.#extras
  }
  set extras(extras) {
    this.#extras = extras
  }
  enterSegment(segment) {
    return new this.constructor(new Map([...this.#values, ['segment', segment]]))
  }
}

test("a socket that a store has opened keeps the agent's own context, and is traced after the request", async (t) => {
  const storage = new AsyncLocalStorage()
  const root = new AgentContext(new Map([['user', 'ana']]))
  const active = () => storage.getStore() ?? root
  t.after(suppressStoreTraces({ active, with: (context, work) => storage.run(context, work) }))

  const [onSocket, derived] = await untraced(async () => {
    const span = active().setValue('span', 1).deleteValue('other')
    assert.deepEqual([active().getValue(SUPPRESS_TRACING), span.getValue(SUPPRESS_TRACING)], [true, true])
    return [AsyncResource.bind(active), span]
  })

  for (const context of [onSocket(), derived]) {
    assert.equal(context.getValue(SUPPRESS_TRACING), undefined)
    assert.ok(context instanceof AgentContext && context.constructor === AgentContext)
    const segment = context.enterSegment('query')
    assert.deepEqual([segment.getValue('segment'), segment.getValue('user')], ['query', 'ana'])
    context.extras = { id: 7 }
    assert.deepEqual(context.extras, { id: 7 })
  }
})
