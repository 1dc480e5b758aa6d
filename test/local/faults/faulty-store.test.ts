import assert from 'node:assert/strict'
import test from 'node:test'
import { type VirtualEnvironment, virtualEnvironment } from '../../../lab/simulation/index.js'
import { type Claim, type Store, StoreError } from '../../../src/index.js'
import { type MemoryServer, memoryServer } from '../../../src/stores/memory.js'
import {
  breakOff,
  delayReply,
  delayRequest,
  duplicate,
  type Fault,
  type FaultyStore,
  faultyStore,
  hang,
  loseReply,
  loseRequest,
  pass,
  refuse,
} from '../../../src/verification/faults/index.js'
import { plainClaim } from '../../support/core/claims.js'
import { settling } from '../../support/core/fixture.js'

const KEY = { namespace: 'n', name: 'k' }
const call = { signal: new AbortController().signal }
const claim = (owner: string): Claim => plainClaim(owner, { key: KEY, life: { pids: [1] } })

interface PendingAcquire {
  readonly env: VirtualEnvironment
  readonly server: MemoryServer
  readonly store: FaultyStore
  readonly result: ReturnType<typeof settling<unknown>>
  taken(): boolean
}

/** Starts an acquire with the given fault and returns the state just after it was sent. */
async function startAcquire(fault: Fault): Promise<PendingAcquire> {
  const env = virtualEnvironment(1)
  const server = memoryServer({ environment: env })
  const store = faultyStore(server.connect(), {
    clock: env.clock,
    plan: (operation) => (operation === 'acquire' ? fault : pass),
  })
  const result = settling<unknown>(store.acquire(claim('o'), call))
  await env.advance(0)
  return { env, server, store, result, taken: () => server.truth(KEY) !== null }
}

test('pass: executes and resolves', async () => {
  const { result, taken, store } = await startAcquire(pass)
  assert.deepEqual([result.state, taken(), store.open], ['resolved', true, 0])
})

test('delay-request: executes and resolves after the delay', async () => {
  const { env, result, taken, store } = await startAcquire(delayRequest(50))
  assert.deepEqual([result.state, taken(), store.open], ['pending', false, 1])
  await env.advance(50)
  assert.deepEqual([result.state, taken(), store.open], ['resolved', true, 0])
})

test('delay-reply: executes immediately and resolves after the delay', async () => {
  const { env, result, taken } = await startAcquire(delayReply(50))
  assert.deepEqual([result.state, taken()], ['pending', true])
  await env.advance(50)
  assert.equal(result.state, 'resolved')
})

test('lose-request and lose-reply never settle, and only lose-reply executes', async () => {
  for (const [fault, executed] of [
    [loseRequest, false],
    [loseReply, true],
  ] as const) {
    const { env, result, taken, store } = await startAcquire(fault)
    const before = taken()
    store.heal()
    await env.advance(500)
    assert.deepEqual([result.state, before, taken()], ['pending', executed, executed])
  }
})

test('hang: executes and resolves after heal()', async () => {
  const { env, result, taken, store } = await startAcquire(hang)
  await env.advance(500)
  assert.deepEqual([result.state, taken()], ['pending', false])
  store.heal()
  await env.advance(0)
  assert.deepEqual([result.state, taken()], ['resolved', true])
})

test('fail: rejects with the given effect and executes only if configured to', async () => {
  for (const [fault, effect, executed] of [
    [refuse, 'none', false],
    [breakOff(true), 'unknown', true],
    [breakOff(false), 'unknown', false],
  ] as const) {
    const { result, taken } = await startAcquire(fault)
    assert.ok(result.error instanceof StoreError)
    assert.deepEqual([result.error.effect, taken()], [effect, executed])
  }
})

test('duplicate: arrives a second time, even after a release', async () => {
  const { env, store, result, taken } = await startAcquire(duplicate(50))
  assert.equal(result.state, 'resolved')
  await store.release({ key: KEY, owner: 'o' }, call)
  assert.equal(taken(), false)
  await env.advance(50)
  assert.equal(taken(), true)
})

test('faults and counts are per operation, and heal() removes faults', async () => {
  const env = virtualEnvironment(1)
  const store = faultyStore(memoryServer({ environment: env }).connect(), { clock: env.clock })
  store.fail('none', 'renew', 'inspect')
  assert.equal((await store.acquire(claim('o'), call)).kind, 'granted')
  await assert.rejects(store.inspect(KEY, call), { effect: 'none' })
  store.heal()
  assert.equal((await store.inspect(KEY, call))?.state, 'held')
  assert.deepEqual([store.count('acquire'), store.count('inspect'), store.count('renew')], [1, 2, 0])
  const calls: unknown[] = []
  store.plan((...args) => {
    calls.push(args)
    return pass
  })
  await store.release({ key: KEY, owner: 'o' }, call)
  await store.probe(call)
  assert.deepEqual(calls, [
    ['release', 1, KEY, 'o'],
    ['probe', 1, undefined, undefined],
  ])
})

test('notifications can be dropped, delayed, duplicated or buffered', async () => {
  for (const [fault, expected] of [
    [pass, 1],
    [loseRequest, 0],
    [duplicate(10), 2],
    [delayReply(10), 1],
    [hang, 0],
  ] as const) {
    const env = virtualEnvironment(1)
    const store = faultyStore(memoryServer({ environment: env }).connect(), { clock: env.clock })
    store.plan((operation) => (operation === 'hint' ? fault : pass))
    let hints = 0
    await store.watch?.({ key: KEY, owner: 'w' }, () => hints++, call)
    await store.acquire(claim('o'), call)
    await store.release({ key: KEY, owner: 'o' }, call)
    await env.advance(20)
    assert.equal(hints, expected, fault.kind)
  }
})

test('mirrors the optional members and traits of the wrapped store', () => {
  const env = virtualEnvironment(1)
  const inner = memoryServer({ environment: env }).connect()
  const { list: _list, revoke: _revoke, watch: _watch, ...bare } = inner
  const full = faultyStore(inner, { clock: env.clock })
  const plain = faultyStore({ ...bare, location: '/a/file' } satisfies Store, { clock: env.clock })
  assert.deepEqual(
    ['list', 'revoke', 'watch', 'location'].map((name) => name in full),
    [true, true, true, false],
  )
  assert.deepEqual(
    ['list', 'revoke', 'watch', 'location'].map((name) => name in plain),
    [false, false, false, true],
  )
  assert.deepEqual([full.name, full.traits], ['faulty(memory)', inner.traits])
})
