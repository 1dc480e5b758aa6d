/** Compares `guard.each()` with a plain loop, over generated sources that may be slow, fail or be aborted. */
import assert from 'node:assert/strict'
import { EventEmitter, on } from 'node:events'
import { createInterface } from 'node:readline'
import { PassThrough, Readable } from 'node:stream'
import { test } from 'node:test'
import { setTimeout as sleep, setImmediate as turn } from 'node:timers/promises'
import { SeededRandom } from '../../../src/verification/simulation/random.js'
import { lease, range, setUp } from '../../support/fencing/sqlite-batch.js'
import { until } from '../../support/waiting/until.js'

const BROKEN = new Error('the source broke')

async function* produce({ ids, pauses, fails }) {
  for (const id of ids) {
    if (pauses.has(id)) await (pauses.get(id) ? sleep(pauses.get(id)) : turn())
    yield id
  }
  if (fails) throw BROKEN
}

/** Sends the items whether or not anybody listens. */
async function push(plan, emit) {
  try {
    for await (const id of produce(plan)) emit('row', id)
    emit('end')
  } catch (error) {
    emit('error', error)
  }
}

const SOURCES = {
  generator: produce,
  *'sync generator'({ ids, fails }) {
    yield* ids
    if (fails) throw BROKEN
  },
  *promises({ ids, fails }) {
    for (const id of ids) yield Promise.resolve(id)
    if (fails) yield Promise.reject(BROKEN)
  },
  // A stream that fails discards what it has buffered, so these buffer nothing.
  stream: (plan) => Readable.from(produce(plan), { highWaterMark: 0 }),
  'web stream': (plan) => ReadableStream.from(produce(plan)),
  events(plan) {
    const emitter = new EventEmitter().on('error', () => {})
    void push(plan, (name, value) => emitter.emit(name, value))
    return { [Symbol.asyncIterator]: () => on(emitter, 'row', { close: ['end'] }) }
  },
  readline(plan) {
    const input = new PassThrough()
    const end = (error) => (error ? turn().then(() => input.destroy(error)) : input.end())
    void push(plan, (name, value) => (name === 'row' ? input.write(`${value}\n`) : end(value)))
    return createInterface({ input }).on('error', () => {})
  },
}

function generate(random: SeededRandom) {
  const ids = range(random.chance(0.1) ? random.pick([499, 500, 501, 1_100]) : random.below(12))
  const some = (probability) => ids.filter(() => random.chance(probability))
  const pauses = new Map(some(random.pick([0, 0.3])).map((id) => [id, 0]))
  // Longer than each() waits before it starts an incomplete page.
  if (random.chance(0.15)) pauses.set(random.below(ids.length), 130)
  return {
    kind: random.pick(Object.keys(SOURCES)),
    isWrapped: random.chance(0.4),
    ids,
    pauses,
    fails: random.chance(0.3),
    committed: some(random.pick([0, 0.4])),
    declined: some(random.pick([0, 0.2])),
    slow: some(0.3),
    abortAt: random.chance(0.3) ? random.below(ids.length) : undefined,
    concurrency: random.pick([1, 2, 8]),
  }
}

function open(plan) {
  const source = SOURCES[plan.kind](plan)
  const state = { isClosed: !plan.isWrapped }
  async function* wrapper() {
    try {
      for await (const item of source) yield item
    } finally {
      state.isClosed = true
    }
  }
  return { items: plan.isWrapped ? wrapper() : source, state }
}

async function plainLoop(plan) {
  const read = []
  try {
    for await (const item of open(plan).items) read.push(Number(item))
    return { read }
  } catch (error) {
    return { read, error }
  }
}

async function compare(plan) {
  const { committed, declined, slow, abortAt, concurrency } = plan
  const plain = await plainLoop(plan)
  assert.deepEqual(plain.read, plan.ids)
  const { each, bill, paid } = setUp()
  await each(committed, bill)

  const [stop, called] = [new AbortController(), []]
  async function work(item, commit) {
    const id = Number(item)
    called.push(id)
    if (id === abortAt) stop.abort()
    if (slow.includes(id)) await turn().then(() => stop.signal.throwIfAborted())
    if (declined.includes(id)) throw new Error('declined')
    await bill(id, commit)
  }
  const { items, state } = open(plan)
  const options = { holder: lease({ signal: stop.signal }), step: Number, concurrency }
  const outcome = await each(items, work, options).catch((error) => error)
  await until('the source is closed', async () => state.isClosed)

  const due = plain.read.filter((id) => !committed.includes(id))
  const good = due.filter((id) => !declined.includes(id))
  const sorted = (ids) => ids.toSorted((a, b) => a - b)
  if (due.includes(abortAt)) {
    assert.deepEqual(called, due.slice(0, due.indexOf(abortAt) + 1))
    // An abort during the last item need not fail the call, but a call that succeeds has done everything.
    if (outcome instanceof Error) assert.ok([stop.signal.reason, plain.error].includes(outcome), outcome)
    else assert.deepEqual([plain.error, paid()], [undefined, plain.read])
    await each(good, bill)
  } else {
    assert.deepEqual(called, due)
    if (plain.error) assert.equal(outcome, plain.error)
    else {
      const { done, skipped, failed = 0 } = outcome
      assert.deepEqual([done, skipped, failed], [good.length, committed.length, due.length - good.length])
    }
  }
  assert.deepEqual(paid(), sorted([...committed, ...good]))
}

test('each() has the items and the error of a plain loop, and commits each item once', async () => {
  for (const round of range(6))
    await Promise.all(
      range(30).map(async (index) => {
        const seed = `${round}/${index}`
        const plan = generate(new SeededRandom(seed))
        await compare(plan).catch((cause) => Promise.reject(new Error(`seed ${seed}, ${plan.kind}`, { cause })))
      }),
    )
})
