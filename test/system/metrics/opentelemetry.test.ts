/** Uses the real SDK from tools/consumers, which has its own copy of the API package. */
import assert from 'node:assert/strict'
import { createRequire } from 'node:module'
import { test } from 'node:test'
import { setImmediate as nextTurn } from 'node:timers/promises'
import type * as Api from '@opentelemetry/api'
import { createLeases, type LeaseEvent } from '../../../src/index.js'
import { METRICS } from '../../../src/integrations/metrics/table.js'
import { openTelemetry } from '../../../src/integrations/opentelemetry/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { consumerTool } from '../../support/host/packaging.js'

interface EndedSpan extends Api.Span {
  readonly name: string
  readonly parentSpanContext?: Api.SpanContext
  readonly attributes: Api.Attributes
  readonly status: Api.SpanStatus
  readonly events: { name: string; attributes: Api.Attributes }[]
}

const load = (name: string) => createRequire(import.meta.url)(consumerTool(`@opentelemetry/${name}`))
const api: typeof Api = load('api')
const { MeterProvider, MetricReader } = load('sdk-metrics')
const { TracerProvider } = load('sdk-trace')
api.context.setGlobalContextManager(new (load('context-async-hooks').AsyncLocalStorageContextManager)().enable())

function createSdk() {
  const spans: EndedSpan[] = []
  const processor = { onStart() {}, onEnd: (span: EndedSpan) => spans.push(span) }
  const tracers: Api.TracerProvider = new TracerProvider({ spanProcessors: [processor] })
  const reader = new MetricReader()
  const meters: Api.MeterProvider = new MeterProvider({ readers: [reader] })
  /** Returns the value or count of each series, by its name and attribute values. */
  const collect = async () => {
    const series: Record<string, number> = {}
    for (const { descriptor, dataPoints } of (await reader.collect()).resourceMetrics.scopeMetrics[0].metrics)
      for (const { attributes, value } of dataPoints)
        series[[descriptor.name, ...Object.values(attributes)].join(' ')] = value.count ?? value
    return series
  }
  const childrenOf = (parent: Api.Span | undefined) =>
    spans.filter((span) => span.parentSpanContext?.spanId === parent?.spanContext().spanId)
  return { spans, tracers, meters, tracer: tracers.getTracer('app'), collect, childrenOf }
}

const names = (spans: EndedSpan[]) => spans.map(({ name }) => name)

test('with an SDK that is registered later, 100 concurrent requests get their own spans and counts', async (t) => {
  await using leases = createLeases(memoryStore())
  openTelemetry(leases)
  await leases.run('early', () => {})
  const { tracers, meters, tracer, collect, childrenOf } = createSdk()
  api.trace.setGlobalTracerProvider(tracers)
  api.metrics.setGlobalMeterProvider(meters)
  t.after(() => [api.trace.disable(), api.metrics.disable()])
  const events: LeaseEvent[] = []
  leases.observe((event) => events.push(event))
  const handle = (id: number) =>
    tracer.startActiveSpan('request', async (request) => {
      await leases.run(id < 80 ? 'hot' : `key-${id}`, async (lease) => {
        await lease.renew()
        tracer.startSpan(`work-${id}`).end()
      })
      const children = childrenOf(request)
      assert.deepEqual(names(children), ['holdfast.wait', 'holdfast.hold'])
      assert.deepEqual(names(childrenOf(children[1])), [`work-${id}`])
    })
  await Promise.all(Array.from({ length: 100 }, (_, id) => handle(id)))
  const count = (type: string) => events.filter((event) => event.type === type).length
  assert.deepEqual(Object.fromEntries(Object.entries(await collect()).filter(([, value]) => value > 0)), {
    [METRICS.acquired.name]: 100,
    [METRICS.wait.name]: 100,
    [METRICS.hold.name]: 100,
    [`${METRICS.attempts.name} granted`]: 100,
    [`${METRICS.attempts.name} held`]: count('attempt') - 100,
    [METRICS.heartbeat.name]: count('renewed'),
    [METRICS.ttlRatio.name]: count('renewed'),
  })
})

test('a call that gives up after waitMs is counted', async () => {
  const { meters, collect } = createSdk()
  const { leases, hold, runUntil } = testLeases()
  openTelemetry(leases, { meter: meters.getMeter('app') })
  await hold('k')
  for (const waitMs of [0, 5_000]) await assert.rejects(runUntil(leases.acquire('k', { waitMs })))
  assert.equal((await collect()).holdfast_acquire_timeouts_total, 1)
})

test('10,000 keys add no series', async () => {
  const { meters, collect } = createSdk()
  await using leases = createLeases(memoryStore())
  openTelemetry(leases, { meter: meters.getMeter('app') })
  await leases.run('first', () => {})
  const before = Object.keys(await collect())
  for (let i = 0; i < 10_000; i++) await leases.run(`key-${i}`, () => {})
  const after = await collect()
  assert.deepEqual([Object.keys(after), after[METRICS.acquired.name]], [before, 10_001])
})

test('instances are summed, a second call does not count twice, and stopping clears the gauge', async () => {
  const { meters, collect } = createSdk()
  const [one, two] = [createLeases(memoryStore()), createLeases(memoryStore())]
  const options = { meter: meters.getMeter('app'), keyLabel: () => 'group' }
  const stops = [one, one, two].map((leases) => openTelemetry(leases, options))
  const values = () => collect().then((all) => [METRICS.acquired, METRICS.held].map(({ name }) => all[`${name} group`]))
  await Promise.all([one.acquire('a'), two.acquire('b')])
  assert.deepEqual(await values(), [2, 2])
  for (const stop of stops) stop()
  await one.acquire('c')
  assert.deepEqual(await values(), [2, 0])
})

test('every pattern has one wait span, and runs its work in the hold span', async () => {
  const { tracer, childrenOf } = createSdk()
  await using leases = createLeases(memoryStore())
  openTelemetry(leases, { tracer })
  const work = () => nextTurn().then(() => tracer.startSpan('work').end())
  const lead = async () => {
    let election: { stop(): Promise<void> } | undefined
    await new Promise((resolve) => {
      election = leases.elect('elect', () => work().then(resolve))
    })
    await election?.stop()
  }
  const calls: (() => Promise<unknown>)[] = [
    lead,
    () => leases.tryRun('try', work),
    () => leases.once('once', { slot: 'today' }, work),
    () => leases.runAll(['all'], work),
    ...Array(5).fill(() => leases.semaphore('pool', { limit: 2 }).run(work)),
    ...Array(2).fill(() => leases.semaphore('many', { limit: 5 }).runMany(3, work)),
    ...Array(2).fill(() => leases.readWrite('shared').read.run(work)),
    ...Array(2).fill(() => leases.readWrite('shared').write.run(work)),
    ...Array(2).fill(() => leases.readWrite('shared').read.run(work)),
  ]
  const check = (call: () => Promise<unknown>) =>
    tracer.startActiveSpan('request', async (request) => {
      await call()
      const children = childrenOf(request)
      assert.deepEqual(names(children), ['holdfast.wait', 'holdfast.hold'], String(call))
      assert.deepEqual(names(childrenOf(children[1])), ['work'], String(call))
    })
  await Promise.all(calls.map(check))
})

test('a loss and a store failure are errors; a held key and a cancelled wait are not', async () => {
  const { tracer, spans } = createSdk()
  const store = memoryStore()
  await using leases = createLeases(store)
  openTelemetry(leases, { tracer })
  const lease = await leases.acquire('k')
  await leases.tryAcquire('k')
  await assert.rejects(leases.acquire('k', { signal: AbortSignal.timeout(1) }))
  await leases.revoke('k')
  await assert.rejects(lease.renew())
  await lease.release()
  store.acquire = () => Promise.reject(new Error('down'))
  await assert.rejects(leases.tryAcquire('k'))
  assert.deepEqual(
    spans.map(({ attributes, status }) => `${attributes['holdfast.outcome']} ${api.SpanStatusCode[status.code]}`),
    ['acquired UNSET', 'held UNSET', 'cancelled UNSET', 'lost ERROR', 'failed ERROR'],
  )
  assert.deepEqual(
    spans[3]?.events.map(({ name, attributes }) => [name, attributes]),
    [['holdfast.lost', { 'holdfast.reason': 'revoked' }]],
  )
})

test('a span processor that throws does not affect the lease', async (t) => {
  const warn = t.mock.method(process, 'emitWarning', () => {})
  await using leases = createLeases(memoryStore())
  for (const hook of ['onStart', 'onEnd']) {
    const spanProcessors = [{ onStart() {}, [hook]: () => assert.fail('broken') }]
    openTelemetry(leases, { tracer: new TracerProvider({ spanProcessors }).getTracer('app') })
    assert.equal(await leases.run('k', () => 7), 7)
  }
  assert.equal(warn.mock.callCount(), 4)
})

test('rejects arguments of the wrong type', () => {
  const { meters, tracers } = createSdk()
  const leases = createLeases(memoryStore())
  assert.throws(() => openTelemetry(undefined as never), /result of createLeases/)
  assert.throws(() => openTelemetry(leases, { meter: meters as never }), /getMeter/)
  assert.throws(() => openTelemetry(leases, { tracer: tracers as never }), /getTracer/)
})

test('the losses of the first 100 labels start at 0, and those of later labels are still counted', async () => {
  const { meters, collect } = createSdk()
  await using kit = testLeases()
  await kit.leases.acquire('earlier')
  openTelemetry(kit.leases, { meter: meters.getMeter('app'), keyLabel: (key) => key })
  for (let i = 2; i <= 300; i++) await kit.leases.run(`k${i}`, () => {})
  await kit.leases.acquire('last')
  await kit.lose('last')
  const series = await collect()
  assert.deepEqual(
    ['earlier', 'k100', 'k101', 'last'].map((key) => series[`${METRICS.lost.name} ${key} missing`]),
    [0, 0, undefined, 1],
  )
  assert.equal(Object.keys(series).filter((name) => name.startsWith(METRICS.lost.name)).length, 701)
})
