/**
 * A preload with the real OpenTelemetry SDK and instrumentations. It keeps the spans in memory, and appends them to the
 * file in `SPANS_FILE` when its thread exits.
 */
import { appendFileSync } from 'node:fs'
import { createRequire } from 'node:module'
import { consumerTool } from '../host/packaging.js'

const load = (name: string) => createRequire(consumerTool('.package-lock.json'))(`@opentelemetry/${name}`)
const { context, trace } = load('api')
const { TracerProvider, InMemorySpanExporter } = load('sdk-trace')
const exporter = new InMemorySpanExporter()
const processor = { onStart() {}, onEnd: (span) => exporter.export([span], () => {}) }

context.setGlobalContextManager(new (load('context-async-hooks').AsyncLocalStorageContextManager)().enable())
trace.setGlobalTracerProvider(new TracerProvider({ spanProcessors: [processor] }))
load('instrumentation').registerInstrumentations({
  instrumentations: [
    new (load('instrumentation-http').HttpInstrumentation)(),
    new (load('instrumentation-pg').PgInstrumentation)(),
    new (load('instrumentation-mysql2').MySQL2Instrumentation)(),
    new (load('instrumentation-redis').RedisInstrumentation)(),
    new (load('instrumentation-ioredis').IORedisInstrumentation)({ requireParentSpan: false }),
  ],
})

process.on('exit', () => {
  const lines = exporter.getFinishedSpans().map((span) => {
    const { name, attributes, parentSpanContext } = span
    const statement = attributes['db.query.text'] ?? attributes['db.statement'] ?? ''
    return `${JSON.stringify({ name, statement, id: span.spanContext().spanId, parent: parentSpanContext?.spanId })}\n`
  })
  appendFileSync(process.env.SPANS_FILE, lines.join(''))
})
