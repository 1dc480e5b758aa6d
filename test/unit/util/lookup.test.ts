/** The rules that limit the lookups of an unanswered name, in virtual time and with an imitated resolver. */
import assert from 'node:assert/strict'
import dns from 'node:dns'
import { type TestContext, test } from 'node:test'
import { LookupLimiter } from '../../../src/stores/shared/lookup.js'
import { until } from '../../support/waiting/until.js'

const HOST = 'lock.invalid'
const { lookup } = dns
const FAILURE = new Error('EAI_AGAIN')

/** One attempt to reach `HOST` begins at time 0. */
function setUp(t: TestContext, threads?: string) {
  if (threads === undefined) delete process.env.UV_THREADPOOL_SIZE
  else process.env.UV_THREADPOOL_SIZE = threads
  const time = { now: 0 }
  const limiter = new LookupLimiter(() => time.now)
  const running: ((error: Error | null, address?: string) => void)[] = []
  const resolver = t.mock.method(dns, 'lookup', (_host, _options, done) => void running.push(done)).mock
  const libuv = t.mock.method(process, 'getActiveResourcesInfo', () => running.map(() => 'GetAddrInfoReqWrap')).mock
  const first = limiter.beginAttempt(HOST)
  const ask = (options = {}, host = HOST) => {
    const attempt = limiter.beginAttempt(host)
    const answers: unknown[] = []
    assert.ok(attempt.options)
    attempt.options.lookup(host, options, (error, address) => answers.push(error ?? address))
    return { ...attempt, answers }
  }
  return {
    ...{ time, running, resolver, libuv, first, ask },
    askMany: (length: number) => Array.from({ length }, () => ask()),
    isLimited: (host?: string) => limiter.beginAttempt(host).options !== undefined,
    failOldest: () => running.shift()?.(FAILURE),
    answerOldest: (address: string) => running.shift()?.(null, address),
  }
}

const answersOf = (attempts: readonly { answers: unknown[] }[]) => attempts.map(({ answers }) => answers)

test('a name is limited from 250 ms after an attempt began, until one connects', (t) => {
  const { time, first, isLimited } = setUp(t)
  assert.equal(first.options, undefined)
  time.now = 249
  assert.equal(isLimited(HOST), false)
  time.now = 250
  assert.equal(isLimited(HOST), true)
  assert.equal(isLimited('other.invalid'), false)
  first.connected()
  assert.equal(isLimited(HOST), false)
})

test('a failed attempt counts until a minute has passed without another', (t) => {
  const { time, first, isLimited } = setUp(t)
  first.end()
  for (const pauseMs of [59_999, 59_999, 60_000]) {
    time.now += pauseMs
    assert.equal(isLimited(HOST), pauseMs < 60_000)
  }
})

test('IP addresses and attempts without a name are never limited', (t) => {
  const { time, isLimited } = setUp(t)
  for (; time.now <= 1_000; time.now += 1_000) assert.deepEqual(['127.0.0.1', '::1', undefined].filter(isLimited), [])
})

for (const [runtime, object, mark] of [
  ['Cloudflare Workers', globalThis, 'WebSocketPair'],
  ['Deno', process.versions, 'deno'],
  ['Bun', process.versions, 'bun'],
] as const)
  test(`nothing is limited on ${runtime}`, (t) => {
    const { time, isLimited } = setUp(t)
    Object.assign(object, { [mark]: '1' })
    t.after(() => Reflect.deleteProperty(object, mark))
    time.now = 250
    assert.equal(isLimited(HOST), false)
  })

for (const [threads, usual, reduced] of [
  [undefined, 2, 1],
  ['0', 1, 1],
  ['many', 1, 1],
  ['8', 4, 1],
  ['9', 5, 2],
  ['16', 8, 2],
] as const)
  test(`with UV_THREADPOOL_SIZE ${threads}, the limit is ${usual}, and ${reduced} in a long outage`, (t) => {
    const { time, running, askMany } = setUp(t, threads)
    time.now = 250
    askMany(30)
    assert.equal(running.length, usual)
    time.now = 20_000
    for (const finish of running.splice(0)) finish(FAILURE)
    assert.equal(running.length, reduced)
  })

test('the lower limit needs both 20 s without a connection and a last lookup that failed after 1 s', async (t) => {
  for (const [endsAt, tookMs, error, limit] of [
    [20_000, 1_000, FAILURE, 1],
    [19_999, 1_000, FAILURE, 2],
    [20_000, 999, FAILURE, 2],
    [20_000, 1_000, null, 2],
  ] as const)
    await t.test(`${error ? 'failure' : 'success'} at ${endsAt} ms, after ${tookMs} ms`, (t) => {
      const { time, running, ask, askMany, failOldest } = setUp(t)
      time.now = 250
      ask()
      time.now = endsAt - tookMs
      failOldest()
      ask()
      time.now = endsAt
      running.shift()?.(error, '127.0.0.1')
      askMany(5)
      assert.equal(running.length, limit)
    })
})

for (const otherLookups of [0, 2, 50])
  test(`a resolver that needs no thread is limited only after 20 s, beside ${otherLookups} lookups that do`, (t) => {
    const { time, running, libuv, askMany, failOldest } = setUp(t)
    libuv.mockImplementation(() => Array(otherLookups).fill('GetAddrInfoReqWrap'))
    time.now = 250
    askMany(10)
    time.now = 19_999
    failOldest()
    askMany(10)
    assert.equal(running.length, 19)
    time.now = 20_000
    askMany(10)
    assert.equal(running.length, 19)
    time.now = 25_000
    for (const finish of running.splice(0)) finish(FAILURE)
    assert.equal(running.length, 1)
  })

test("the application's own lookups do not hold back a resolver that needs no thread", async (t) => {
  const { time, running, libuv, askMany } = setUp(t)
  libuv.restore()
  time.now = 250
  const own = Array.from({ length: 10 }, () => {
    askMany(1)
    return dns.promises.lookup('localhost', { family: 4 })
  })
  assert.equal(running.length, 10)
  await Promise.all(own)
})

test("Node.js's own resolver is limited from the start, even behind a wrapper", async (t) => {
  const { time, resolver, libuv, askMany } = setUp(t)
  libuv.restore()
  resolver.mockImplementation((_host, _options, done) => void lookup('localhost', { family: 4 }, done))
  time.now = 250
  const attempts = askMany(10)
  await until('every attempt has an answer', async () => answersOf(attempts).flat().length === 10)
  assert.equal(resolver.callCount(), 2)
})

test('each name has its own places', (t) => {
  const { time, running, ask, askMany, isLimited } = setUp(t)
  isLimited('other.invalid')
  time.now = 250
  askMany(5)
  ask({}, 'other.invalid')
  assert.equal(running.length, 3)
})

test('waiting attempts share a success if they asked for the same kind of address', (t) => {
  const { time, resolver, ask, askMany, answerOldest } = setUp(t)
  time.now = 250
  const attempts = [...askMany(4), ask({ family: 6 })]
  answerOldest('127.0.0.1')
  assert.deepEqual(answersOf(attempts), [['127.0.0.1'], [], ['127.0.0.1'], ['127.0.0.1'], []])
  assert.deepEqual(resolver.calls[2]?.arguments.slice(0, 2), [HOST, { family: 6 }])
})

test('a failure is not shared, and its place goes to the newest attempt that has not ended', (t) => {
  const { time, running, askMany, failOldest, answerOldest } = setUp(t, '2')
  time.now = 250
  const attempts = askMany(4)
  attempts[3]?.end()
  failOldest()
  failOldest()
  answerOldest('127.0.0.1')
  assert.deepEqual(answersOf(attempts), [[FAILURE], ['127.0.0.1'], [FAILURE], []])
  assert.equal(running.length, 0)
})

test('no address is cached, and a replacement of dns.lookup is used at once', (t) => {
  const { time, ask, answerOldest } = setUp(t)
  time.now = 250
  ask()
  answerOldest('127.0.0.1')
  Object.assign(dns, { lookup: (_host, _options, done) => done(null, '127.0.0.2') })
  assert.deepEqual(ask().answers, ['127.0.0.2'])
})

test('a lookup keeps its place for a minute, even if its attempt has ended', (t) => {
  const { time, running, ask, askMany } = setUp(t)
  time.now = 250
  for (const attempt of askMany(2)) attempt.end()
  time.now += 59_999
  askMany(3)
  assert.equal(running.length, 2)
  time.now += 1
  ask()
  assert.equal(running.length, 4)
})

test('a resolver that throws fails the attempt, and keeps no place', (t) => {
  const { time, resolver, askMany } = setUp(t)
  time.now = 250
  resolver.mockImplementation(() => {
    throw FAILURE
  })
  assert.deepEqual(answersOf(askMany(3)), [[FAILURE], [FAILURE], [FAILURE]])
})

test('a driver that reuses the options for another host gets the address of that host', (t) => {
  const { time, resolver, ask } = setUp(t)
  time.now = 250
  ask().options?.lookup('other.invalid', {}, () => {})
  assert.equal(resolver.calls[1]?.arguments[0], 'other.invalid')
})

test('from 30 s on, a name that fails after 5 s leaves a thread to the application', (t) => {
  const { time, running, ask, failOldest } = setUp(t)
  /** When each of the lookups that have a thread will fail. */
  const endings = [5_000]
  running.push(() => {})
  for (time.now = 500; time.now < 300_000; time.now += 500) {
    for (; Number(endings[0]) <= time.now; endings.shift()) failOldest()
    ask()
    while (endings.length < Math.min(running.length, 2)) endings.push(time.now + 5_000)
    if (time.now >= 30_000) assert.equal(running.length, 1)
    else assert.ok(running.length <= 3)
  }
})
