/** An explicit connection timeout covers the first call, and the first after a long pause. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, StoreError, sleep } from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { silenceError } from '../../../src/util/timeout-error.js'

const EXPLICIT = { option: 'connectTimeoutMs', ms: 30_000 }

function sleepingStore(wakesAt: number, connectTimeout: object | null = EXPLICIT) {
  const env = virtualEnvironment(1)
  const inner = memoryServer({ environment: env }).connect()
  const server = { wakesAt, calls: [] as string[] }
  const store = {
    ...inner,
    traits: { ...inner.traits, scope: 'network' },
    tuning: { ...(connectTimeout && { connectTimeout }) },
  }
  for (const method of ['acquire', 'inspect', 'probe', 'peekRecord', 'revoke'])
    store[method] = async (...args) => {
      server.calls.push(method)
      await sleep(env.clock, Math.max(server.wakesAt - env.clock.now(), 60))
      return inner[method](...args)
    }
  return { env, server, store, leases: createLeases(store, { ttlMs: 3_000, environment: env }) }
}

const work = (lease) => lease.held
for (const [name, call] of Object.entries({
  'a long wait': (leases) => leases.run('k', { waitMs: 600_000 }, work),
  'a short wait': (leases) => leases.run('k', { waitMs: 1 }, work),
  tryRun: async (leases) => (await leases.tryRun('k', work)).value,
  once: async (leases) => (await leases.once('k', { slot: 'a' }, work)).value,
  runAll: (leases) => leases.runAll(['a', 'b'], { waitMs: 10 }, work),
  permit: (leases) => leases.semaphore('k', { limit: 2 }).run({ waitMs: 10 }, work),
  runMany: (leases) => leases.semaphore('k', { limit: 2 }).runMany(2, { waitMs: 10 }, work),
  write: (leases) => leases.readWrite('k').write.run({ waitMs: 0 }, work),
  read: (leases) => leases.readWrite('k').read.run({ waitMs: 0 }, work),
  'a fenced read': (leases) => leases.readWrite('k', { fencedReads: true }).read.run({ waitMs: 0 }, work),
  history: async (leases) => (await leases.history('k')) === null,
  revoke: async (leases) => (await leases.revoke('k')).kind === 'absent',
}))
  test(`${name} outlasts a wake-up that is longer than the TTL`, async () => {
    const { env, leases } = sleepingStore(8_000)
    assert.equal(await env.runUntil(call(leases)), true)
  })

test('the lease counts from its own request, and only a pause causes another probe', async () => {
  const { env, leases, server } = sleepingStore(8_000)
  const remaining = async () => (await env.runUntil(leases.tryRun('k', (lease) => lease.remainingMs))).value
  const first = await remaining()
  server.calls = []
  assert.equal(await remaining(), first)
  assert.deepEqual(server.calls, ['acquire'])
  await env.advance(300_000)
  server.wakesAt = env.clock.now() + 8_000
  assert.equal(await remaining(), first)
})

test('a store that stays silent fails at the connection timeout, and was never asked for a lease', async () => {
  const { env, leases, server } = sleepingStore(1e6)
  await assert.rejects(env.runUntil(leases.acquire('k')), /within 30000 ms.*raise the store's connectTimeoutMs/)
  assert.deepEqual([Math.round(env.clock.now() / 1_000), new Set(server.calls)], [30, new Set(['probe'])])
})

test('a refusal is reported at once', async () => {
  const { env, leases, store } = sleepingStore(0)
  store.probe = store.acquire = () => Promise.reject(new StoreError('wrong password', 'none'))
  await assert.rejects(env.runUntil(leases.acquire('k'), 10), /wrong password$/)
})

test('close() ends the wait and the probes', async () => {
  const { env, leases, server } = sleepingStore(1e6)
  const refused = assert.rejects(leases.acquire('k'), { code: 'ERR_LEASE_CLOSED' })
  await env.runUntil(Promise.all([leases.close(), refused]), 10)
  await env.advance(10_000)
  assert.deepEqual([server.calls, env.clock.keptAliveBy], [['probe'], 0])
})

test('without an explicit timeout, nothing is probed and the error names the remedy', async () => {
  for (const [timeout, remedy] of [
    [{ option: 'connectTimeoutMs' }, /set the store's connectTimeoutMs/],
    [null, /set waitForStore and waitMs/],
  ]) {
    const { env, leases, server } = sleepingStore(8_000, timeout)
    await assert.rejects(env.runUntil(leases.acquire('k')), remedy)
    assert.ok(!server.calls.includes('probe'))
  }
})

test('a timeout and its explanation are recognised in any wording', async () => {
  const { env, leases, store } = sleepingStore(0)
  store.probe = () => Promise.reject(new StoreError('nothing came', 'none', { cause: silenceError('quiet') }))
  await assert.rejects(env.runUntil(leases.acquire('k')), /nothing came.*raise the store's connectTimeoutMs/)
  const explained = sleepingStore(1e6)
  explained.store.explainTimeout = () => 'all lines are busy'
  await assert.rejects(explained.env.runUntil(explained.leases.acquire('k')), /all lines are busy$/)
})

test('behind the full pool of a store that is awake, a short wait ends and a long one succeeds', async () => {
  const { env, leases, store } = sleepingStore(15_000)
  store.probe = async () => ({})
  await assert.rejects(env.runUntil(leases.acquire('k', { waitMs: 200 }), 3_000), /timed out/)
  assert.equal(await env.runUntil(leases.run('k', { waitMs: 60_000 }, work)), true)
})

for (const wakesAt of [2_500, 8_000])
  test(`a shard that wakes up ${wakesAt} ms after the others still has the connection timeout`, async () => {
    const { env, leases, store } = sleepingStore(wakesAt)
    store.probe = async () => ({ partial: true })
    const [run, history] = await env.runUntil(Promise.all([leases.tryRun('k', work), leases.history('k')]))
    assert.deepEqual([run.value, history], [true, null])
  })

test('a call that joins a wake-up fails with it, and does not begin another', async () => {
  const { env, leases } = sleepingStore(600_000)
  const first = leases.acquire('a').catch(() => 'failed')
  await env.advance(1_000)
  const second = leases.acquire('b').catch(() => 'failed')
  assert.deepEqual(await env.runUntil(Promise.all([first, second]), 35_000), ['failed', 'failed'])
})
