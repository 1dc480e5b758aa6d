/** What happens to requests that the store does not answer. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, type LeasesOptions, type Store } from '../../../src/index.js'
import { sleep } from '../../../src/runtime/environment.js'
import { memoryStore } from '../../../src/stores/memory.js'

/** A store that keeps the next `stalls` acquisitions and renewals in a queue, as a pool without connections does. */
function stallingStore(options: LeasesOptions = {}) {
  const env = virtualEnvironment(1)
  const memory = memoryStore({ environment: env })
  const state = { stalls: 0, queue: [] as AbortSignal[] }
  const stall = (operation: 'acquire' | 'renew') => (ref, call) =>
    state.stalls-- > 0 ? new Promise(() => state.queue.push(call.signal)) : memory[operation](ref, call)
  const store = { ...memory, tuning: { maxCalls: 1 }, acquire: stall('acquire'), renew: stall('renew') } as Store
  const wanted = () => state.queue.filter(({ aborted }) => !aborted).length
  return { env, state, wanted, leases: createLeases(store, { ...options, environment: env, onWarning() {} }) }
}

test('the requests of an attempt that has failed are cancelled', async () => {
  const { env, state, wanted, leases } = stallingStore()
  await leases.run('k', () => {})
  state.stalls = 100
  const waiter = leases.acquire('k', { waitMs: 9_000 })
  await env.advance(8_000)
  assert.ok(state.queue.length >= 4 && wanted() <= 2)
  await assert.rejects(env.runUntil(waiter), { code: 'ERR_LEASE_UNAVAILABLE' })
  assert.equal(wanted(), 0)
})

test('the first call may spend a timeout on connecting, even without a wait', async () => {
  const { env, state, leases } = stallingStore()
  state.stalls = 1
  assert.ok(await env.runUntil(leases.tryAcquire('first')))
  state.stalls = 1
  await assert.rejects(env.runUntil(leases.tryAcquire('second')), { code: 'ERR_LEASE_UNAVAILABLE' })
})

test('a store that reports progress gets twice the timeout for its one request, and no more', async () => {
  const env = virtualEnvironment(1)
  const memory = memoryStore({ environment: env })
  const requests = []
  async function acquire(claim, call) {
    const [ms, reports] = claim.key.name.split(' ')
    requests.push(claim.key.name)
    for (let step = 0; step < 10; step++) {
      if (reports) call.reportProgress()
      await sleep(env.clock, Number(ms) / 10)
    }
    return memory.acquire(claim, call)
  }
  const leases = createLeases({ ...memory, acquire }, { environment: env, callTimeoutMs: 1_000 })
  const lease = await env.runUntil(leases.tryAcquire('1900 reports'))
  assert.ok(lease.remainingMs <= 10_000 - 1_900, 'the TTL counts from the request')
  for (const key of ['1900', '2100 reports'])
    await assert.rejects(env.runUntil(leases.tryAcquire(key)), { code: 'ERR_LEASE_UNAVAILABLE' })
  assert.deepEqual(requests, ['1900 reports', '1900', '2100 reports'])
})

for (const [options, stalls] of [
  [{}, 4],
  [{ callTimeoutMs: 6_000 }, 3],
] as const) {
  test(`${JSON.stringify(options)}: a lease survives ${stalls} hung renewals, and cancels them`, async () => {
    const { env, state, wanted, leases } = stallingStore(options)
    const lease = await leases.acquire('k')
    state.stalls = stalls
    await env.advance(11_000)
    assert.deepEqual([lease.held, state.queue.length, wanted()], [true, stalls, 0])
  })
}

test('a late copy of a grant does not release the lease ahead of its holder', async () => {
  const env = virtualEnvironment(1)
  const memory = memoryStore({ environment: env })
  const delays = { acquire: [2_500, 100], release: [1_000, 0] }
  const store = {
    ...memory,
    acquire: (claim, call) => memory.acquire(claim, call).finally(() => sleep(env.clock, delays.acquire.shift() ?? 0)),
    release: (ref, call) => sleep(env.clock, delays.release.shift() ?? 0).then(() => memory.release(ref, call)),
  } as Store
  const leases = createLeases(store, { environment: env, onWarning() {} })
  const lease = await env.runUntil(leases.acquire('k'))
  assert.equal(await env.runUntil(lease.release()), 'released')
})

test('the renewals of a lost lease are cancelled', async () => {
  const { env, state, wanted, leases } = stallingStore()
  const lease = await leases.acquire('k')
  state.stalls = 100
  await env.advance(9_900)
  assert.deepEqual([lease.held, wanted()], [false, 0])
})

test('a caller that cannot reach the store is not told that the key is held', async () => {
  const { env, state, leases } = stallingStore()
  await (await leases.acquire('k', { minHoldMs: 1_000 })).release()
  void leases.acquire('k').catch(() => {})
  await env.advance(100)
  state.stalls = 100
  void leases.tryAcquire('other').catch(() => {})
  await env.advance(1_000)
  await assert.rejects(env.runUntil(leases.once('k', { slot: 'a', waitMs: 100 }, assert.fail)), {
    code: 'ERR_LEASE_UNAVAILABLE',
  })
})
