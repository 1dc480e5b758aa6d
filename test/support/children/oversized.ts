/** Runs the case that its argument names, and fails if holdfast mishandles the input. The parent limits the heap. */
import assert from 'node:assert/strict'
import { createHash } from 'node:crypto'
import { setImmediate as tick } from 'node:timers/promises'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { decodeError, encodeError } from '../../../src/connect/thread/errors.js'
import { encodeToken } from '../../../src/core/detach-token.js'
import { createLeases } from '../../../src/index.js'
import { keyLabels } from '../../../src/integrations/metrics/key-label.js'
import { createTracer } from '../../../src/integrations/opentelemetry/spans.js'
import { shortenMessage } from '../../../src/jobs/archive/format.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { redactedMessage } from '../../../src/stores/redis/errors.js'

const MINUTE = 60_000
const MINUTELY = { cron: '* * * * *' }
const env = virtualEnvironment('oversized', { wallMs: Date.parse('2030-01-01T00:00:30Z') })
const store = memoryStore({ environment: env, detachable: true })
const warnings: string[] = []
const leases = createLeases(store, { environment: env, onWarning: ({ message }) => void warnings.push(message) })
process.removeAllListeners('warning').on('warning', ({ message }) => warnings.push(message))

const during = async <T>(work: Promise<T>) => {
  await Promise.allSettled([work, env.advance(1_000)])
  return work
}
const raise = (value: unknown) => {
  throw value
}

function circular(message = '') {
  const error = new AggregateError([], message)
  error.errors = [error, error, error, error, new Error('inner')]
  return error
}

function revoked() {
  const { proxy, revoke } = Proxy.revocable({}, {})
  revoke()
  return proxy
}

const ODD = [
  () => Object.create(null),
  circular,
  revoked,
  () => Object.assign(new Error(), { message: Symbol('odd') }),
  () => Object.defineProperties(new Error(), { name: { get: raise }, message: { get: raise } }),
  () => ({ toString: raise }),
  () =>
    new AggregateError(
      Array(100_000)
        .fill(0)
        .map(() => new Error('')),
    ),
  () => new Error(`rejected: password=${'a'.repeat(1e7)}`),
  () => new Error('\0'.repeat(1e7)),
  () => Buffer.alloc(3e8),
  () => undefined,
]

/** Throws each odd value in turn, and expects one short warning about each. */
async function eachOdd(pattern: RegExp, provoke: (make: () => unknown, key: string) => unknown) {
  for (const [index, make] of ODD.entries()) {
    warnings.length = 0
    await provoke(make, `key-${index}`)
    await tick()
    assert.equal(warnings.filter((each) => pattern.test(each)).length, 1, `${make}: ${warnings}`)
    assert.ok(warnings.every((each) => each.length < 100_000))
  }
}

async function failOnce(make: () => unknown, key = 'job', options = {}) {
  const job = schedule(leases, key, { ...MINUTELY, catchUpMs: 5_000, recordErrors: true, ...options }, () =>
    raise(make()),
  )
  await env.advance(MINUTE - 1_000)
  await during(job.stop())
}

/** Runs a job that uses every record, and then lets the store answer with a changed value for one of them. */
async function inflate(name: RegExp, change: (stored) => object) {
  const job = schedule(leases, 'job', { ...MINUTELY, recordErrors: true, onError() {}, onAlert() {} }, () => raise(1))
  await env.advance(12 * MINUTE)
  await during(leases.triggerJob('job'))
  await env.advance(10_000)
  const [peek, read] = [store.peekRecord.bind(store), store.readRecord.bind(store)]
  const cache = new Map<string, string>()
  const changed = (key, values: readonly string[]) => {
    if (!name.test(key.name) || values.length === 0) return values
    if (!cache.has(key.name))
      cache.set(key.name, JSON.stringify({ ...JSON.parse(values[0]), ...change(JSON.parse(values[0])) }))
    return [cache.get(key.name)]
  }
  store.peekRecord = async (key, call) => changed(key, await peek(key, call))
  store.readRecord = async (held, call) => {
    const outcome = await read(held, call)
    return outcome.kind === 'read' ? { ...outcome, values: changed(held.key, outcome.values) } : outcome
  }
  return job
}

const many = <T>(make: (index: number) => T, length = 150_000) => Array.from({ length }, (_, index) => make(index))
const history = () => during(leases.history('job', { details: true }))
const BAD_RECORD = { code: 'ERR_LEASE_BAD_RECORD', message: /damaged/ }

const CASES = {
  async 'a job that keeps throwing large errors'() {
    let count = 0
    for (const key of 'abcd')
      schedule(leases, key, MINUTELY, () => raise(new Error(`query ${++count}: ${'x'.repeat(4e6)}`)))
    await env.advance(20 * MINUTE)
    assert.equal(warnings.length, 80)
    for (const warning of warnings) assert.match(warning, /failed: Error: query \d+: x{1,5000}…\n +at .*oversized/)
    globalThis.gc()
    assert.ok(process.memoryUsage().heapUsed < 64e6)
  },
  async 'a job that throws many lines, or an error that contains itself'() {
    await failOnce(() => new Error('17,4\n'.repeat(2e6)), 'lines')
    await failOnce(() => circular('row 1, '.repeat(150_000)), 'circle')
    assert.deepEqual(
      warnings.map((each) => each.length < 20_000),
      [true, true],
    )
    assert.doesNotMatch(warnings[1], /Caused by: Aggregate/)
  },
  'a job that throws odd values': () => eachOdd(/failed/, failOnce),
  'an onError listener that throws odd values': () =>
    eachOdd(/listener that threw/, (make, key) => failOnce(() => 1, key, { onError: () => raise(make()) })),
  'a leader that throws odd values': () =>
    eachOdd(/leader callback/, async (make, key) => {
      const election = leases.elect(key, () => raise(make()))
      await env.advance(10)
      await during(election.stop())
    }),
  'a leader that throws odd values when it is stopped': () =>
    eachOdd(/leader callback/, async (make, key) => {
      const election = leases.elect(key, async ({ signal }) => {
        await new Promise((resolve) => signal.addEventListener('abort', resolve))
        raise(make())
      })
      await env.advance(10)
      await during(election.stop())
    }),
  'an observer that throws odd values': () =>
    eachOdd(/observer threw/, async (make, key) => {
      const stop = leases.observe(async ({ type }) => type === 'acquired' && raise(make()))
      await during(leases.run(key, () => {}))
      stop()
    }),
  async 'integrations and stores that meet odd values'() {
    await eachOdd(/keyLabel threw/, (make) => keyLabels('key', () => raise(make())))
    await eachOdd(/tracer threw/, (make) =>
      createTracer(undefined, { startSpan: () => raise(make()) }).startWait({ namespace: 'n', name: 'k' }, 'memory'),
    )
    assert.equal(redactedMessage(circular()), 'inner')
    assert.deepEqual(decodeError(encodeError(circular())).errors.map(String), ['Error: inner'])
  },
  async 'a cut that falls within a password'() {
    const secret = 'Z'.repeat(20_000)
    const urls = many((index) => `${'x'.repeat(index)} ${'redis://user:ZZZZZZZZ@host '.repeat(1_000)}`, 27)
    const texts = [`redis://user:${secret}@host`, `a?password=${secret}`, ...urls]
    for (const [index, text] of texts.entries()) {
      await failOnce(() => new Error(text), `key-${index}`)
      const { lastFailure } = await during(leases.history(`key-${index}`, { details: true }))
      assert.doesNotMatch(lastFailure.message, /Z/)
    }
    // Masking shortens these outputs, so that their split beginnings would be stored.
    for (const output of [texts[0], `${'Z'.repeat(1_000)} redis://user:${'Z'.repeat(15_500)}@host`])
      assert.doesNotMatch(shortenMessage(output, 'end'), /Z/)
    assert.equal(shortenMessage(`${texts[1]}&b=1 failed`, 'end'), '…&b=1 failed')
    assert.match(shortenMessage(JSON.stringify(many((index) => ({ id: index }), 5_000)), 'end'), /{"id":4999}]$/)
    assert.equal(warnings.length, texts.length)
    assert.doesNotMatch(warnings.join(), /[:=]Z/)
  },
  async 'a record with too many slots'() {
    const now = env.clock.wall()
    const digest = (name: string) => createHash('sha256').update(name).digest('base64url').slice(0, 22)
    const job = await inflate(/^job$/, () => ({
      times: many((index) => now + 13 * MINUTE - index * 7 - 1),
      names: many((index) => [digest(`name ${index}`), now - index], 130_000),
      promised: many((index) => [index, '1', index], 20_000),
    }))
    await during(job.stop())
    assert.equal((await history()).runs.length, 10)
    for (const slot of ['name 129999', new Date(now + 13 * MINUTE - 149_999 * 7 - 1)])
      assert.equal((await during(leases.once('job', { slot }, () => assert.fail('ran again')))).ran, false)
  },
  async 'a history with too many runs'() {
    await inflate(/history$/, ({ runs: [run] }) => ({
      runs: many((index) => ({ ...run, slot: index, order: run.order - index }), 20_000),
    }))
    await assert.rejects(history(), BAD_RECORD)
    await during(leases.clearHistory('job'))
  },
  async 'a record with too many triggers'() {
    await inflate(/control$/, ({ triggers: [trigger] }) => ({
      triggers: many((index) => ({ ...trigger, id: `${index}` }), 20_000),
    }))
    await assert.rejects(history(), BAD_RECORD)
  },
  async 'oversized records that a job can do without'() {
    await inflate(/archive$|alerts$|replica-|inbox/, () => ({ unknown: 'é'.repeat(1e6) }))
    await env.advance(6 * MINUTE)
    const { runs, detailsError } = await history()
    assert.ok(+runs[0].slot > env.clock.wall() - MINUTE)
    assert.match(detailsError, /damaged/)
    assert.match(warnings.join(), /An alert may be repeated/)
  },
  async 'a long slot name'() {
    const once = (bytes: number) => during(leases.once('job', { slot: 'x'.repeat(bytes) }, () => {}))
    assert.equal((await once(65_536)).ran, true)
    await assert.rejects(once(65_537), { name: 'RangeError', message: /slot must be at most 65536 bytes/ })
  },
  async 'a long token'() {
    const token = await during((await during(leases.acquire('\x01'.repeat(1_024)))).detach())
    assert.ok((await during(leases.adopt(token))).held)
    const key = { namespace: 'default', name: 'key' }
    const long = encodeToken({ key, owner: 'o', fence: 1n, ttlMs: 10_000, lockDelayMs: 0, state: 'x'.repeat(65_536) })
    await assert.rejects(during(leases.adopt(long)), /invalid lease token/)
  },
  'an unknown option with a long name': () =>
    assert.throws(() => createLeases(store, { ['x'.repeat(1e7)]: 1 }), /unknown option "x{200}…"/),
}

const [name] = process.argv.slice(2)
if (name === undefined) console.log(Object.keys(CASES).join('\n'))
else {
  await CASES[name]()
  console.log('done')
}
process.exit(0)
