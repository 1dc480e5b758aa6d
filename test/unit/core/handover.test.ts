/** A release is sent together with the attempt of the next local waiter. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, StoreError, sleep } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { Handovers } from '../../../src/stores/shared/handovers.js'
import { plainClaim } from '../../support/core/claims.js'
import { settling } from '../../support/core/fixture.js'

const ROUND_TRIP_MS = 60

/** A holder on a distant store. `sent` lists the calls since the last `wait()`. */
async function setUp({ handsOver = true, ...holderOptions } = {}) {
  const env = virtualEnvironment(1)
  const inner = memoryStore({ environment: env })
  const [sent, faults] = [[], { losesRelease: false }]
  const oneWay = () => new Promise((resolve) => env.clock.timer(ROUND_TRIP_MS / 2, resolve))
  const send = (name, execute) => {
    sent.push(name)
    return oneWay().then(execute).finally(oneWay)
  }
  const store = {
    ...inner,
    tuning: { handsOver },
    acquire: (claim, call) => send(`acquire ${claim.label}`, () => inner.acquire(claim, call)),
    release: (ref, call) =>
      send(call.hasSuccessor ? 'hand over' : 'release', () =>
        faults.losesRelease ? Promise.reject(new StoreError('reset', 'unknown')) : inner.release(ref, call),
      ),
    // Without hints, only a handover can serve a waiter before its next poll.
    watch: async () => ({ sinceAsked: true, close() {} }),
  }
  const leases = createLeases(store, { environment: env, ttlMs: 30_000 })
  const holder = await env.runUntil(leases.acquire('k', holderOptions))
  const wait = async (label, options = {}, forMs = ROUND_TRIP_MS + 1) => {
    const waiter = settling(leases.acquire('k', { label, ...options }))
    await env.advance(forMs)
    sent.length = 0
    return waiter
  }
  return { env, sent, faults, holder, wait }
}

test('the first waiter has the key after one round trip, with a deadline that counts from its request', async () => {
  const { env, sent, holder, wait } = await setUp()
  const validMs = holder.remainingMs
  const waiter = await wait('first')
  void holder.release()
  assert.deepEqual(sent, ['hand over', 'acquire first'])
  await env.advance(ROUND_TRIP_MS)
  assert.ok(waiter.value.fence > holder.fence)
  assert.equal(waiter.value.remainingMs, validMs)
})

test('a waiter that has given up is passed over', async () => {
  const { sent, holder, wait } = await setUp()
  const controller = new AbortController()
  await wait('first', { signal: controller.signal }, 0)
  await wait('second', {}, 0)
  await wait('third')
  controller.abort()
  void holder.release()
  assert.deepEqual(sent, ['hand over', 'acquire second'])
})

for (const options of [{ handsOver: false }, { minHoldMs: 5_000 }]) {
  test(`a release is sent alone with ${JSON.stringify(options)}`, async () => {
    const { sent, holder, wait } = await setUp(options)
    await wait('first')
    void holder.release()
    assert.deepEqual(sent, ['release'])
  })
}

test('a waiter asks again at once if the release overtook its refusal', async () => {
  const { env, holder, wait } = await setUp()
  const waiter = await wait('first', {}, ROUND_TRIP_MS / 4)
  void holder.release()
  await env.advance(1.75 * ROUND_TRIP_MS)
  assert.equal(waiter.state, 'resolved')
})

test('a successor keeps waiting while the release fails', async () => {
  const { env, sent, faults, holder, wait } = await setUp()
  const waiter = await wait('first')
  faults.losesRelease = true
  void holder.release()
  await env.advance(1_000)
  assert.equal(waiter.state, 'pending')
  faults.losesRelease = false
  await env.advance(10_000)
  assert.equal(waiter.state, 'resolved')
  assert.equal(sent.filter((name) => name === 'hand over').length, 1)
})

test("the releasing caller continues before the successor's work if both responses arrive together", async () => {
  const env = virtualEnvironment(1)
  const watch = async () => ({ sinceAsked: true, close() {} })
  const store = { ...memoryStore({ environment: env }), tuning: { handsOver: true }, watch }
  const leases = createLeases(store, { environment: env })
  const order: string[] = []
  const takeTurn = async (name: string) => {
    await leases.run('k', () => {
      order.push(`${name} works`)
      return sleep(env.clock, 10)
    })
    // Each layer of a caller's async functions adds a step.
    for (let layer = 0; layer < 20; layer++) await undefined
    order.push(`${name} returns`)
  }
  await env.runUntil(Promise.all(['a', 'b'].map(takeTurn)))
  assert.deepEqual(order, ['a works', 'a returns', 'b works', 'b returns'])
})

test('a store pairs a release only with an attempt for the same key in the same tick', async () => {
  const handovers = new Handovers({
    acquire: async () => 'alone',
    release: async () => 'alone',
    handOver: () => [Promise.resolve('paired'), Promise.resolve('paired')],
  })
  const claim = (name) => plainClaim('owner', { key: { namespace: 'n', name } })
  const releases = ['a', 'b'].map((name) => handovers.release(claim(name), { hasSuccessor: true }))
  const attempts = ['c', 'a', 'a'].map((name) => handovers.acquire(claim(name), {}))
  assert.deepEqual(await Promise.all(releases), ['paired', 'alone'])
  assert.deepEqual(await Promise.all(attempts), ['alone', 'paired', 'alone'])
  assert.equal(await handovers.acquire(claim('b'), {}), 'alone')
})
