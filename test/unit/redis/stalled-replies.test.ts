/** A stalled connection stays open beside its replacement, so replies can come in any order, or never. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { Batch } from '../../../src/stores/redis/batch.js'
import { LinkedList } from '../../../src/util/linked-list.js'
import { combinations, permutations } from '../../support/checks/combinations.js'
import { CLOSE, STALL_MS, withHeldReplies } from '../../support/redis/held-replies.js'

const [YES, NO, GRANT, MISSING] = ['ok\ny', 'ok\nn', 'ok\ng 7', 'ok\nm']
const [REFUSED, NO_SCRIPT, RESTARTED] = ['-BUSY running a script', '-NOSCRIPT no such script', '? def']
const [NO_INFO, TOO_LATE] = ['e INFO NOPERM denied', 'ok\nl 5']
/** A method, a reply, and what it means. */
const WRITES = [
  ['acquire', GRANT, 'granted'],
  ['renew', YES, 'renewed'],
  ['adopt', YES, 'renewed'],
  ['writeRecord', YES, 'written'],
]
const LOSS = ['renew', MISSING, 'lost']

const resultsOf = (calls) => calls.map(({ result }) => result)

/** `copies` has the replies that arrived before the original's, and `undefined` for the others. */
function expectedRelease(original: string, copies: (string | undefined)[]): string {
  if (original === CLOSE) return 'effect unknown'
  if (original === YES || copies.includes(YES)) return 'released'
  return copies.every((reply) => reply === NO) ? 'absent' : 'presumed'
}

for (const pending of [[], ['acquire'], ['renew'], ['acquire', 'renew']])
  test(`a release claims only what its replies prove, with stalled calls of [${pending}]`, async () => {
    const ofCopy = pending.length > 1 ? [YES, NO, CLOSE] : [YES, NO, CLOSE, REFUSED, NO_SCRIPT, RESTARTED]
    const original = pending.length
    const allReplies = combinations(...pending.map(() => ofCopy), [YES, NO, CLOSE])
    for (const [replies, order] of combinations(allReplies, permutations([...pending.keys(), original]))) {
      const message = JSON.stringify({ replies, order })
      const { env, sent, call } = withHeldReplies()
      for (const method of pending) await call(method).then(() => env.advance(STALL_MS))
      const release = await call('release', { isAfterLoss: true })
      const [stalled, releases] = [sent.splice(0, pending.length), sent.splice(0)]
      for (const index of order) {
        await stalled[index]?.answer(pending[index] === 'acquire' ? GRANT : YES)
        await releases[index].answer(replies[index])
      }
      const early = pending.map((_, i) => (order.indexOf(i) < order.indexOf(original) ? replies[i] : undefined))
      assert.equal(release.result, expectedRelease(replies[original], early), message)
      assert.equal(sent.length, 0, `a release was repeated: ${message}`)
    }
  })

test("a release is copied once, and only behind its owner's acquire, or the renewal of a lost lease", async () => {
  const states = {
    healthy: ({ env }) => env.advance(STALL_MS - 1),
    stalled: ({ env }) => env.advance(1_000),
    retired: ({ connections }) => connections.usable.retire(),
    replaced: ({ replace }) => replace(),
    answered: ({ replace, sent }) => replace().then(() => sent[0].answer(REFUSED)),
    closed: ({ sent }) => sent[0].answer(CLOSE),
  }
  for (const row of combinations(['acquire', 'renew', 'writeRecord'], Object.keys(states), [false, true])) {
    const [method, state, isAfterLoss] = row
    const redis = withHeldReplies()
    const { sent, call } = redis
    await Promise.all(['ada', 'bob'].map((owner) => call(method, { owner })))
    await states[state](redis)
    const owners = ['eve', 'ada', 'ada', 'bob']
    for (const owner of owners) await call('release', { owner, ...(isAfterLoss && { isAfterLoss }) })
    const copies = sent.filter(({ args, socket }) => args[0] === 'EVAL' && socket === sent[0].socket)
    const mayHold = method === 'acquire' || (method === 'renew' && isAfterLoss)
    const expected = mayHold && ['stalled', 'retired', 'replaced'].includes(state) ? ['ada', 'bob'] : []
    const copied = copies.flatMap(({ args }) => args.filter((each) => owners.includes(each)))
    assert.deepEqual([copied, sent.length], [expected, 1 + owners.length + expected.length], String(row))
  }
})

test('releases that share a batch each get their own replies', async () => {
  for (const replies of combinations(...Array(4).fill([YES, NO]))) {
    const { sent, call, env } = withHeldReplies()
    const both = (method: string) => Promise.all(['ada', 'bob'].map((owner) => call(method, { owner })))
    await both('acquire')
    await env.advance(STALL_MS)
    const [ada, bob] = await both('release')
    await sent[0].answer(GRANT)
    await sent[1].answer(`${replies[0]}\n${replies[1].at(-1)}`)
    await sent[2].answer(`${replies[2]}\n${replies[3].at(-1)}`)
    const expected = [0, 1].map((index) => expectedRelease(replies[index + 2], [replies[index]]))
    assert.deepEqual([ada.result, bob.result], expected, JSON.stringify(replies))
  }
})

test('a late reply counts until the connection closes or the caller cancels, and a grant a second longer', async () => {
  const calls = [...WRITES.slice(0, 2), LOSS, ['acquire', REFUSED, 'effect none']]
  for (const row of combinations(calls, permutations(['reply', 'close', 'cancel', 'second']))) {
    const [[method, reply, meaning], order] = row
    const { sent, call, env, replace } = withHeldReplies()
    const caller = new AbortController()
    const state = await call(method, { signal: caller.signal })
    const events = {
      reply: () => sent[0].answer(reply),
      close: () => sent[0].answer(CLOSE),
      cancel: () => caller.abort() ?? env.advance(1),
      second: replace,
    }
    let expected = 'pending'
    for (const [index, event] of order.entries()) {
      await events[event]()
      const givesUp = method === 'acquire' ? event === 'second' && order.indexOf('cancel') < index : event === 'cancel'
      if (expected === 'pending' && event === 'reply') expected = meaning
      if (expected === 'pending' && (event === 'close' || givesUp)) expected = 'effect unknown'
      assert.deepEqual([state.result, sent.length], [expected, 1], `after ${event} in ${JSON.stringify(row)}`)
    }
  }
})

test('a stalled acquire is sent again only once, if it had no effect and is still wanted', async () => {
  const failures = [
    ...[NO_SCRIPT, RESTARTED, '-NOAUTH log in', NO_INFO, TOO_LATE].map((reply) => [reply, 'none', true]),
    [REFUSED, 'none', false],
    ...[CLOSE, '-ERR from a proxy', 'nonsense', 'ok\nx', `${GRANT}\ng 8`].map((reply) => [reply, 'unknown', false]),
  ]
  for (const row of combinations(failures, [false, true])) {
    const [[reply, effect, isRepeated], isCancelled] = row
    const { sent, call, env } = withHeldReplies()
    const caller = new AbortController()
    const state = await call('acquire', { signal: caller.signal })
    await env.advance(STALL_MS)
    if (isCancelled) caller.abort()
    await sent[0].answer(reply)
    await sent[1]?.answer(reply)
    const expected = [`effect ${effect}`, isRepeated && !isCancelled ? 2 : 1]
    assert.deepEqual([state.result, sent.length], expected, JSON.stringify(row))
  }
})

test('a late write counts only if the replicas and the sentinels confirm it, but a loss always does', async () => {
  for (const row of combinations([...WRITES, LOSS], ['2', '1', REFUSED, CLOSE], [true, false])) {
    const [[method, reply, meaning], acknowledged, isMaster] = row
    const confirmMaster = () => (isMaster ? Promise.resolve() : Promise.reject({ effect: 'unknown' }))
    const { sent, call, replace } = withHeldReplies({ waitReplicas: 2, confirmMaster })
    const state = await call(method)
    await replace()
    await sent[0].answer(reply)
    assert.equal(state.result, 'pending')
    await sent[1].answer(acknowledged)
    const counts = meaning === 'lost' || (acknowledged === '2' && isMaster)
    assert.equal(state.result, counts ? meaning : 'effect unknown', JSON.stringify(row))
  }
})

test('WAIT covers only the earlier writes of its own connection', async () => {
  for (const counts of combinations(...Array(3).fill(['0', '1']))) {
    const { sent, call, replace } = withHeldReplies({ waitReplicas: 1 })
    const [first, second] = [await call('renew'), await call('renew')]
    await replace()
    const elsewhere = await call('renew')
    for (const [index, reply] of [YES, counts[0], YES, YES, counts[1], counts[2]].entries())
      await sent[index].answer(reply)
    const expected = counts.map((count) => (count === '1' ? 'renewed' : 'effect unknown'))
    assert.deepEqual([first.result, elsewhere.result, second.result], expected)
  }
})

test('a connection stalls after an eighth of the shortest TTL in its oldest batch, within limits', async () => {
  for (const [ttl, stallMs] of Object.entries({ 80: 25, 4000: 500, 30000: 2_000 })) {
    const { sent, call, env } = withHeldReplies()
    await Promise.all([60_000, Number(ttl), 60_000].map((ttlMs) => call('renew', { ttlMs })))
    for (const ms of [stallMs - 1, 1]) await env.advance(ms).then(() => call('renew'))
    assert.deepEqual([sent[1].socket === sent[0].socket, sent[2].socket === sent[0].socket], [true, false], ttl)
  }
})

test('a replaced connection closes after its last reply, after 30 s, or when four newer ones wait', async () => {
  const { sent, call, env, replace } = withHeldReplies()
  const states = []
  for (let count = 0; count < 5; count++) {
    states.push(await call('acquire'))
    await replace()
  }
  const summary = () => states.map(({ result }, index) => (sent[index].socket.isOpen ? 'open' : result))
  await sent[2].answer(GRANT)
  assert.deepEqual(summary(), ['effect unknown', 'open', 'granted', 'open', 'open'])
  await env.advance(29_999)
  assert.deepEqual(summary(), ['effect unknown', 'effect unknown', 'granted', 'effect unknown', 'open'])
})

test('a copy follows a request that was sent again, also on a replica and after its caller has cancelled', async () => {
  const { sent, call, replace, server } = withHeldReplies()
  server.role = 'slave'
  await call('renew')
  await call('writeRecord')
  server.role = 'master'
  await replace()
  await call('acquire', { owner: 'bob' })
  await sent[0].answer(NO_SCRIPT)
  const caller = new AbortController()
  await call('release', { isAfterLoss: true, signal: caller.signal })
  caller.abort()
  const onOld = () => sent.filter(({ socket }) => socket === sent[0].socket)
  assert.equal(onOld().length, 4)
  await onOld()[3].answer(NO_INFO)
  assert.equal(onOld().length, 5)
})

test('a cancellation ends only its own call, and stalls the connection once a reply is overdue', async () => {
  for (const [ms, isUsable] of [
    [49, true],
    [50, false],
  ]) {
    const { sent, call, env, connections } = withHeldReplies()
    const caller = new AbortController()
    const states = await Promise.all([call('renew', { signal: caller.signal }), call('renew'), call('renew')])
    await env.advance(ms)
    caller.abort()
    assert.equal(connections.usable !== null, isUsable)
    await sent[0].answer('ok\ny\nm\ne SET OOM full')
    assert.deepEqual(resultsOf(states), ['effect unknown', 'lost', 'effect none'])
  }
})

test('a call that is cancelled before it is sent, or sent again, has no effect', async () => {
  const { sent, call, env, server, connections } = withHeldReplies()
  const [first, second] = [new AbortController(), new AbortController()]
  const [unsent] = await Promise.all([call('renew', { signal: second.signal }), second.abort()])
  assert.equal(connections.usable, null, 'it has opened a connection')
  const repeated = await call('renew', { signal: first.signal })
  server.inspectionMs = 10
  await sent[0].answer(RESTARTED)
  first.abort()
  await env.advance(100)
  assert.deepEqual([...resultsOf([repeated, unsent]), sent.length], ['effect none', 'effect none', 1])
})

test('a connection to a demoted or restarted server takes no new call, and its end fails the others', async () => {
  const signs = [
    ({ sent }) => sent[0].answer('-READONLY replica'),
    ({ sent }) => sent[0].answer('e SET READONLY replica'),
    ({ server, connections }) => Object.assign(server, { runId: 'def' }) && connections.usable.inspect(),
  ]
  for (const sign of signs) {
    const redis = withHeldReplies()
    const { sent, call, connections } = redis
    const [, ...others] = [await call('renew'), await call('acquire'), await call('renew')]
    const connection = connections.usable
    await sign(redis)
    assert.equal(connections.usable, null, String(sign))
    await sent[1].answer(CLOSE)
    assert.deepEqual(resultsOf(others), ['effect unknown', 'effect unknown'])
    await assert.rejects(connection.request(['TIME'], STALL_MS), { effect: 'none' })
  }
})

test('a connection to a distant server stalls only after three round trips', async () => {
  const { call, env, server, connections } = withHeldReplies()
  server.inspectionMs = 100
  await call('renew')
  await env.advance(100 + 299)
  assert.ok(connections.usable)
  await env.advance(1)
  assert.equal(connections.usable, null)
})

test('an acquire that a stall has made too late is not taken for a jump of the clock', async () => {
  const { sent, call, replace } = withHeldReplies()
  const state = await call('acquire')
  await replace()
  await sent[0].answer(TOO_LATE)
  assert.deepEqual([state.result, sent.length], ['effect none', 1])
})

test('the sentinels confirm a late renewal for when it was sent, and any other write for now', async () => {
  for (const [method, reply] of WRITES) {
    const times = []
    const { sent, call, env, replace } = withHeldReplies({ confirmMaster: (at) => void times.push(at) })
    const sentAt = env.clock.now()
    await call(method).then(replace)
    await sent[0].answer(reply)
    assert.deepEqual(times, [method === 'renew' ? sentAt : undefined])
  }
})

test('a batch is forgotten once it has ended', async () => {
  for (const reply of [YES, REFUSED, CLOSE]) {
    const { sent, context, env } = withHeldReplies()
    const holding = new LinkedList()
    const batch = new Batch({ ...context, holding }, { script: 'renew', encode: String, toOutcome() {} })
    batch.add({ path: 'k', signal: new AbortController().signal, resolve() {}, reject() {} })
    batch.send()
    await env.advance(STALL_MS)
    assert.equal(holding.size, 1)
    await sent[0].answer(reply)
    assert.equal(holding.size, 0)
  }
})
