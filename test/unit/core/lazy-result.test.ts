/** Work that returns a generator or a child process. `integration/redis/first-hour.test.ts` has RxJS's Observables. */
import assert from 'node:assert/strict'
import { execFile } from 'node:child_process'
import { once } from 'node:events'
import { PassThrough, Readable } from 'node:stream'
import { test } from 'node:test'
import { promisify } from 'node:util'
import { Redis } from 'ioredis'
import { createClient } from 'redis'
import { runWork, TAKES_WORK } from '../../support/core/lazy-work.js'

async function* pages() {
  yield 1
}
function* rows() {
  yield 1
}

for (const method of Object.keys(TAKES_WORK))
  test(`${method} warns once of a generator`, async () => {
    for (const work of [pages, rows, async () => pages()]) {
      const { warnings } = await runWork(method, work)
      assert.match(warnings.join('\n'), /^HOLDFAST_LAZY_RESULT The work for "k.*for await.*$/)
    }
  })

test('a scheduled run fails, whereas once() and run() return the generator untouched', async () => {
  assert.deepEqual((await runWork('schedule', pages)).outcomes, ['failed'])
  const { outcomes, result } = await runWork('once', rows)
  assert.deepEqual([outcomes, [...result.value]], [['succeeded'], [1]])
  assert.deepEqual([...(await runWork('run', rows)).result], [1])
})

test('other results do not warn, and none of their code is called', async () => {
  const calls = []
  const trap = (name) => () => {
    calls.push(name)
    throw new Error(name)
  }
  const getters = ['subscribe', 'pipe', 'next', Symbol.toStringTag].map((name) => [name, { get: trap(name) }])
  const strict = { has: trap('has'), getPrototypeOf: trap('getPrototypeOf'), ownKeys: trap('ownKeys') }
  const noop = () => {}
  const results = [
    ...[null, 0, 'text', [1], new Map([[1, 2]]), new Set([1]).values(), Object.create(null), pages],
    ...[Readable.from(pages()), new PassThrough(), new ReadableStream(), new Response('')],
    ...[new Redis({ lazyConnect: true }), createClient()],
    { subscribe: noop, getState: noop, '@@observable': noop },
    Object.defineProperties({}, Object.fromEntries(getters)),
    new Proxy({}, strict),
    new Proxy({}, { has: () => true, get: (_target, name) => (name === 'then' ? undefined : noop) }),
    Object.create(new Proxy({}, { has: () => assert.fail('unknown member') })),
  ]
  for (const [index, value] of results.entries()) {
    const { warnings, result } = await runWork('run', () => value)
    assert.ok(result === value && warnings.length === 0, `result ${index}: ${warnings}`)
    assert.deepEqual((await runWork('once', () => value)).warnings, [])
  }
  assert.deepEqual(calls, [])
  assert.deepEqual((await runWork('schedule', () => Readable.from([1]))).outcomes, ['succeeded'])
})

test('only jobs warn of a running child process, and their result and outcome are unchanged', async (t) => {
  const child = execFile(process.execPath, ['-e', 'process.stdin.resume()'])
  t.after(() => child.kill())
  for (const method of Object.keys(TAKES_WORK)) {
    const { warnings, outcomes, result } = await runWork(method, () => child)
    if (method === 'once') assert.equal(result.value, child)
    // The coordinator for node-cron calls once().
    if (/^once$|^schedule$|node-cron/.test(method)) {
      assert.match(warnings.join('\n'), /^HOLDFAST_LAZY_RESULT The work for "k" returned a child.*its exit code.*$/)
      assert.deepEqual(outcomes, ['succeeded'])
    } else assert.doesNotMatch(warnings.join('\n'), /LAZY_RESULT/, method)
  }
})

test('a job gets no warning if its child process has ended', async () => {
  const children = ['', 'process.stdin.resume()'].map((code) => execFile(process.execPath, ['-e', code]))
  children[1].kill()
  await Promise.all(children.map((child) => once(child, 'exit')))
  const output = await promisify(execFile)(process.execPath, ['-v'])
  for (const method of ['once', 'schedule'])
    for (const value of [...children, output, { exitCode: null, signalCode: null }]) {
      const { warnings, outcomes } = await runWork(method, () => value)
      assert.deepEqual([warnings, outcomes], [[], ['succeeded']])
    }
})
