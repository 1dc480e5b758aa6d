/** How `guard.each()` reads and closes its source, on SQLite. `each-pool.test.ts` has sources beside a slow server. */
import assert from 'node:assert/strict'
import { EventEmitter, on } from 'node:events'
import { createReadStream } from 'node:fs'
import { PassThrough, Readable } from 'node:stream'
import { describe, test } from 'node:test'
import { setImmediate as turn } from 'node:timers/promises'
import { isStaleFence } from '../../../src/fencing/index.js'
import { testLeases } from '../../../src/verification/testing/index.js'
import { failedSteps, failure, lease, never, range, setUp } from '../../support/fencing/sqlite-batch.js'
import { until } from '../../support/waiting/until.js'

test('a slow source does not hold back its items, and its error follows them', async () => {
  const { each, bill, paid } = setUp()
  async function* source() {
    yield 1
    await until('the first item has committed', async () => paid().length === 1)
    yield 2
    throw new Error('the cursor broke')
  }
  await assert.rejects(each(source(), bill), { message: 'the cursor broke' })
  assert.deepEqual(paid(), [1, 2])
})

test('the token precedes the first read, because better-sqlite3 cannot write during a query', async () => {
  const { database, each, bill } = setUp()
  async function* source() {
    yield Number(database.prepare('SELECT fence FROM holdfast_fences').get().fence)
  }
  assert.deepEqual(await each(source(), bill), { done: 1, skipped: 0 })
})

test('a stream is destroyed if the token is refused', async () => {
  const { guard, each } = setUp()
  guard.advance(lease({ fence: 2n }))
  const stream = Readable.from([1])
  await assert.rejects(each(stream, never), isStaleFence)
  assert.equal(stream.destroyed, true)
})

test('a lease that has ended takes no item, and closes its source', async (t) => {
  const { leases, lose, close } = testLeases()
  t.after(close)
  const [lost, released] = [await leases.acquire('lost'), await leases.acquire('released')]
  await Promise.all([lose('lost'), released.release()])
  for (const holder of [lost, released]) {
    const calls = []
    const iterator = { next: () => calls.push('next'), return: () => calls.push('return') }
    const emitter = new EventEmitter()
    const sources = [
      new Readable({ read: () => calls.push('read') }),
      createReadStream(new URL('no such file', import.meta.url)),
      new ReadableStream({ pull: () => calls.push('pull'), cancel: () => calls.push('cancel') }, { highWaterMark: 0 }),
      on(emitter, 'row'),
      { [Symbol.asyncIterator]: () => iterator },
      { [Symbol.iterator]: () => iterator },
    ]
    for (const source of sources) await assert.rejects(setUp().each(source, never, { holder }), { name: /^Lease/ })
    await until('the streams have closed', async () => sources[0].closed && sources[1].closed)
    assert.deepEqual([calls, emitter.listenerCount('row')], [['cancel', 'return', 'return'], 0])
  }
  await lost.release()
})

test('an abort ends the wait for a silent stream, and destroys it', async () => {
  const [stop, stream] = [new AbortController(), new PassThrough()]
  const ended = failure(setUp().each(stream, never, { holder: lease({ signal: stop.signal }) }))
  await turn()
  stop.abort()
  assert.deepEqual([await ended, stream.destroyed], [stop.signal.reason, true])
})

test('a source that has ended or failed is not closed again', async () => {
  for (const next of [async () => ({ done: true }), () => Promise.reject(new Error('broken'))]) {
    let closes = 0
    const source = { [Symbol.asyncIterator]: () => ({ next, return: () => closes++ }) }
    await Promise.allSettled([setUp().each(source, never)])
    assert.equal(closes, 0)
  }
})

describe('a source that reuses an object', () => {
  const REFUSED = { name: 'TypeError', message: /Yield a new object for each item/ }
  const byId = { step: ({ id }) => id }
  function counting() {
    let count = 0
    return { step: () => count++ }
  }

  test('is refused before any work, however few items it has', async () => {
    function* days(count) {
      for (const day = new Date(0); day.getUTCDate() <= count; day.setUTCDate(day.getUTCDate() + 1)) yield day
    }
    async function* chunks(count) {
      const chunk = []
      for (const id of range(2 * count)) {
        if (chunk.push(id) < 2) continue
        yield chunk
        chunk.length = 0
      }
    }
    for (const source of [days, chunks])
      for (const count of [1, 2, 5])
        await assert.rejects(setUp().each(source(count), never, { step: (item) => JSON.stringify(item) }), REFUSED)
  })

  test('is refused if its new step repeats that of another item', async () => {
    function* rows() {
      const row = { id: 2 }
      yield* [{ id: 1 }, row]
      yield Object.assign(row, { id: 1 })
    }
    await assert.rejects(setUp().each(rows(), never, byId), REFUSED)
  })

  test('does not commit an item that was in progress when it changed', async () => {
    const { each, pay, paid } = setUp()
    const [started, changed] = [Promise.withResolvers(), Promise.withResolvers()]
    async function* rows() {
      const row = { id: 1 }
      yield row
      await started.promise
      setImmediate(changed.resolve)
      yield Object.assign(row, { id: 2 })
    }
    async function work(row, commit) {
      started.resolve()
      await changed.promise
      await commit(pay(row.id))
    }
    await assert.rejects(each(rows(), work, byId), REFUSED)
    assert.deepEqual(paid(), [])
  })

  test('has an ordinary repeat if the step is the same', async () => {
    const { each, bill, paid } = setUp()
    const rows = range(4).map((id) => ({ id }))
    const error = await failure(
      each(rows.toSpliced(3, 0, rows[1]).values(), ({ id }, commit) => bill(id, commit), byId),
    )
    assert.deepEqual([failedSteps(error), paid()], [[1], range(4)])
  })

  test('is accepted if it is an array, or if the object cannot change', async () => {
    const twice = (item) => [item, item]
    for (const items of [twice({}), ...[Object.freeze({}), 'line', undefined].map((item) => twice(item).values())])
      assert.equal((await setUp().each(items, (_, commit) => commit(), counting())).done, 2)
  })

  test('is not confused with new objects, which the function or the source may change', async () => {
    const rows = range(3).map((id) => ({ id }))
    const changeAll = (_, commit) => commit(() => rows.map((row) => row.id++))
    assert.equal((await setUp().each(rows.values(), changeAll, counting())).done, 3)
    function* noting() {
      for (const row of rows) {
        yield row
        row.isRead = true
      }
    }
    assert.equal((await setUp().each(noting(), (_, commit) => commit(), byId)).done, 3)
  })
})
