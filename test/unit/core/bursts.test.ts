import assert from 'node:assert/strict'
import test from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, type Store, StoreError, type StoreTuning, sleep } from '../../../src/index.js'
import { memoryStore } from '../../../src/stores/memory.js'
import { settling } from '../../support/core/fixture.js'

const times = <T>(length: number, each: (index: number) => T) => Array.from({ length }, (_, index) => each(index))
const codesOf = (calls: { state: string; error?: unknown }[]) => [
  ...new Set(calls.map(({ state, error }) => (error as { code?: string })?.code ?? state)),
]

/** A server that takes 1 ms for each call, one call at a time. The TTL is 1 s, so calls time out after 166 ms. */
function slowServer(tuning: StoreTuning = {}) {
  const env = virtualEnvironment(1)
  const memory = memoryStore({ environment: env })
  const server = { calls: [] as string[], peak: 0, watches: 0, hangs: (_key: string) => false, refuses: false }
  let busyUntil = 0
  const serve = (operation: 'acquire' | 'renew' | 'release') => async (ref, call) => {
    server.calls.push(`${operation} ${ref.key.name}`)
    if (server.refuses) throw new StoreError('connection refused', 'none')
    if (server.hangs(ref.key.name)) await new Promise(() => {})
    busyUntil = Math.max(busyUntil, env.clock.now()) + 1
    server.peak = Math.max(server.peak, busyUntil - env.clock.now())
    await sleep(env.clock, busyUntil - env.clock.now())
    return memory[operation](ref, call)
  }
  const store = {
    ...memory,
    tuning: { maxCalls: 8, maxRenewals: 8, maxWaitersPerKey: 1, ...tuning },
    acquire: serve('acquire'),
    renew: serve('renew'),
    release: serve('release'),
    watch(...args) {
      server.watches++
      return memory.watch?.(...args)
    },
  } as Store
  const warnings: string[] = []
  const open = () =>
    createLeases(store, { environment: env, ttlMs: 1000, onWarning: ({ code }) => warnings.push(code) })
  return { env, server, open, warnings, leases: open() }
}

test('a burst that takes several TTLs is served within the call limit, and held leases survive it', async () => {
  const { env, server, leases, open } = slowServer()
  const held = await env.runUntil(Promise.all(times(100, (i) => leases.acquire(`held ${i}`))))
  const instances = times(10, open)
  const burst = times(1500, async (i) => (await instances[i % 10].tryAcquire(`key ${i}`))?.release())
  assert.deepEqual(new Set(await env.runUntil(Promise.all(burst))), new Set(['released']))
  assert.ok(env.clock.now() > 3000 && held.every((lease) => lease.held))
  assert.ok(server.peak <= 3 * 8, `${server.peak} calls in flight`)
})

test('more leases than the store can renew cause one warning, and the held ones survive', async () => {
  const { env, leases, warnings } = slowServer()
  const calls = times(2000, (i) => settling(leases.acquire(`key ${i}`)))
  await env.advance(25_000)
  assert.deepEqual(codesOf(calls), ['resolved', 'pending'])
  assert.ok(calls.every(({ state, value }) => state === 'pending' || value.held))
  assert.equal(warnings.filter((code) => code === 'HOLDFAST_RENEWAL_OVERLOAD').length, 1)
})

test('brief peaks of renewals cause no overload warning', async () => {
  const { env, leases, warnings } = slowServer()
  const held = await env.runUntil(Promise.all(times(50, (i) => leases.acquire(`held ${i}`))))
  for (const key of ['first', 'second']) {
    await env.runUntil(Promise.all([...held.map((lease) => lease.renew()), leases.acquire(key)]))
    await env.advance(11_000)
  }
  assert.deepEqual(warnings, [])
})

test('queued releases go before a later acquisition and do not time out in the queue', async () => {
  const { env, leases } = slowServer()
  const options = { heartbeat: false }
  const held = await env.runUntil(Promise.all(times(450, (i) => leases.acquire(`key ${i}`, options))))
  const releases = Promise.all(held.map((lease) => lease.release()))
  assert.ok(await env.runUntil(leases.tryAcquire('key 449')))
  assert.deepEqual(new Set(await releases), new Set(['released']))
})

test('a queued renewal is not sent after its release', async () => {
  const { env, server, leases } = slowServer({ maxRenewals: 1 })
  const [a, b] = await env.runUntil(Promise.all([leases.acquire('a'), leases.acquire('b')]))
  const renewals = [a.renew(), b.renew()].map(settling)
  await env.runUntil(b.release())
  assert.deepEqual(server.calls.slice(2), ['renew a', 'release b'])
  assert.deepEqual(codesOf(renewals), ['resolved', 'ERR_LEASE_LOST'])
})

test('hung renewals do not block the renewals of other keys', async () => {
  const { env, server, leases } = slowServer()
  const keys = [...times(100, (i) => `hung ${i}`), 'healthy']
  await env.runUntil(Promise.all(keys.map((key) => leases.acquire(key))))
  server.hangs = (key) => key !== 'healthy'
  await env.advance(2000)
  assert.deepEqual(leases.heldKeys(), ['healthy'])
})

test('waitMs includes the time in the local queue', async () => {
  const { env, server, leases } = slowServer()
  times(200, (i) => leases.acquire(`key ${i}`))
  await assert.rejects(env.runUntil(leases.acquire('last', { waitMs: 50 })), { waitedMs: 50, attempts: 0 })
  await env.advance(300)
  assert.ok(!server.calls.some((call) => call.endsWith('last')))
})

for (const [keys, keyOf] of Object.entries({ 'many keys': (i: number) => `key ${i}`, 'one key': () => 'key' })) {
  test(`${keys}: a hung store fails queued callers with the first ones`, async () => {
    const { env, server, leases } = slowServer()
    server.hangs = () => true
    const brief = times(300, (i) => settling(leases.acquire(keyOf(i), { waitMs: i % 2 ? 0 : 50 })))
    await env.advance(340)
    assert.deepEqual(codesOf(brief), ['ERR_LEASE_UNAVAILABLE'])
    const unlimited = times(300, (i) => settling(leases.acquire(keyOf(i))))
    await env.advance(6000)
    assert.deepEqual(codesOf(unlimited), ['ERR_LEASE_UNAVAILABLE'])
  })

  test(`${keys}: queued callers wait through an outage`, async () => {
    const { env, server, leases } = slowServer()
    await env.runUntil(leases.run('first', () => {}))
    server.refuses = true
    const runs = Promise.all(times(100, (i) => leases.run(keyOf(i), () => i)))
    await env.advance(2000)
    server.refuses = false
    assert.deepEqual(
      await env.runUntil(runs),
      times(100, (i) => i),
    )
  })

  test(`${keys}: cancelled callers never reach the store`, async () => {
    const { env, server, leases } = slowServer({ maxWaitersPerKey: 8 })
    const controller = new AbortController()
    const calls = times(100, (i) => settling(leases.acquire(keyOf(i), { signal: controller.signal })))
    controller.abort({ code: 'cancelled' })
    await env.advance(100)
    assert.deepEqual(codesOf(calls), ['cancelled'])
    assert.equal(server.calls.filter((call) => call.startsWith('acquire')).length, 8)
    assert.ok(await env.runUntil(leases.acquire(keyOf(0), { waitMs: 10 })))
  })
}

test('callers that are admitted just as their wait ends are told that the key is held', async () => {
  const { env, leases, open } = slowServer({ maxWaitersPerKey: 64 })
  await env.runUntil(open().acquire('key'))
  const calls = times(2000, (i) => settling(leases.acquire('key', { waitMs: i < 64 ? 500 : 500 + (i % 200) })))
  await env.advance(2000)
  assert.deepEqual(codesOf(calls), ['ERR_LEASE_HELD'])
  assert.ok(calls.every(({ error }) => error.holder !== undefined))
})

for (const maxWaitersPerKey of [1, 64]) {
  test(`waits that end before the first reply name the holder, with ${maxWaitersPerKey} admitted`, async () => {
    const { env, leases } = slowServer({ maxWaitersPerKey })
    for (const key of ['a', 'b']) void leases.acquire(key)
    const first = settling(leases.acquire('key', { label: 'first' }))
    const calls = times(200, () => settling(leases.acquire('key', { waitMs: 1 })))
    await env.advance(20)
    assert.deepEqual([first.state, codesOf(calls)], ['resolved', ['ERR_LEASE_HELD']])
    assert.ok(calls.every(({ error }) => error.holder === 'first'))
  })
}

test('local waiters are served in order, each with its own grant and a bounded number of calls', async () => {
  const { env, server, leases, warnings } = slowServer()
  const fences = await env.runUntil(Promise.all(times(500, () => leases.run('key', ({ fence }) => fence))))
  assert.ok(fences.every((fence, i) => i === 0 || fence > fences[i - 1]))
  assert.ok(server.calls.length <= 500 * 4, `${server.calls.length} calls`)
  assert.deepEqual(warnings, [])
})

test('a local waiter that times out names the holder', async () => {
  const { env, leases } = slowServer()
  await env.runUntil(leases.acquire('key', { label: 'holder' }))
  void leases.acquire('key')
  await assert.rejects(env.runUntil(leases.acquire('key', { waitMs: 50 })), { holder: 'holder', waitedMs: 50 })
})

test('waiting one TTL for a lease of the same instance warns about a self-deadlock', async () => {
  const { env, leases, open, warnings } = slowServer()
  await env.runUntil(leases.acquire('key'))
  void open().acquire('key')
  await env.advance(3000)
  void leases.acquire('key')
  await env.advance(990)
  assert.deepEqual(warnings, [])
  await env.advance(20)
  assert.deepEqual(warnings, ['HOLDFAST_SELF_DEADLOCK'])
})

test('watches start late only in a busy instance whose store replays hints', async () => {
  for (const replaysHints of [true, false]) {
    const { env, server, leases } = slowServer({ replaysHints })
    await env.runUntil(Promise.all(times(5, (i) => leases.acquire(`key ${i}`))))
    assert.equal(server.watches, replaysHints ? 1 : 5)
    await env.advance(45)
    assert.equal(server.watches, 5)
  }
})

test('a stream of acquisitions on a synchronous store lets timers run', async () => {
  await using leases = createLeases(memoryStore())
  let hasFired = false
  setTimeout(() => {
    hasFired = true
  })
  for (let i = 0; i < 200_000 && !hasFired; i++) await leases.run('key', () => {})
  assert.ok(hasFired)
})
