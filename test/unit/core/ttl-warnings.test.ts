import assert from 'node:assert/strict'
import { beforeEach, test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, type LeaseLostError, type LeasesOptions, type StoreTraits } from '../../../src/index.js'
import { PAUSE_RESOLUTION_MS, PauseLog } from '../../../src/runtime/pause-log.js'
import { memoryServer, memoryStore } from '../../../src/stores/memory.js'
import { TTL_ADVICE } from '../../../src/stores/zookeeper/options.js'
import { faultyStore } from '../../../src/verification/faults/index.js'

beforeEach(() => void delete process.env.HOLDFAST_TTL_WARNINGS)

/** Holds a lease in virtual time, on a clock that measures pauses as the system clock does. */
async function holder(options: LeasesOptions = {}, traits: Partial<StoreTraits> = {}) {
  const env = virtualEnvironment(1)
  const { clock } = env
  const pauses = new PauseLog()
  Object.assign(clock, { longestPauseSince: (since: number) => pauses.longest(since, clock.now()) })
  const block = (ms: number) => {
    pauses.tick(clock.now() - PAUSE_RESOLUTION_MS / 2)
    clock.block(ms)
    pauses.tick(clock.now())
    pauses.stop()
  }
  const store = faultyStore(memoryServer({ environment: env }).connect(), { clock })
  Object.defineProperty(store, 'traits', { value: { ...store.traits, ...traits } })
  const warnings: string[] = []
  const leases = createLeases(store, {
    ...options,
    environment: env,
    onWarning: ({ code, message }) => warnings.push(`${code} ${message}`),
  })
  const lease = await env.runUntil(leases.acquire('k'))
  const renew = async (count: number, latencyMs: number) => {
    store.heal()
    store.delayReplies(latencyMs, 'renew')
    for (let i = 0; i < count; i++) await env.runUntil(lease.renew())
  }
  return { env, store, leases, lease, warnings, block, renew }
}

const advisedTtl = (warnings: string[]) => Number(/set ttlMs to (\d+)/.exec(warnings.join())?.[1])

test('slow heartbeats warn once, and not with the TTL that the warning names', async () => {
  const slow = await holder()
  await slow.renew(40, 1_200)
  assert.match(slow.warnings.join('\n'), /^HOLDFAST_SLOW_HEARTBEAT .* 1200 ms.*$/)
  const tuned = await holder({ ttlMs: advisedTtl(slow.warnings) })
  await tuned.renew(120, 1_200)
  assert.deepEqual(tuned.warnings, [])
})

test('a few slow heartbeats warn only once there are enough samples, and only above 1%', async () => {
  const [early, rare] = [await holder(), await holder()]
  await early.renew(3, 1_200)
  await early.renew(96, 1)
  assert.equal(early.warnings.length, 0)
  await early.renew(1, 1)
  assert.equal(early.warnings.length, 1)
  await rare.renew(300, 1)
  await rare.renew(3, 1_200)
  assert.deepEqual(rare.warnings, [])
})

test('a healthy past does not hide a change', async () => {
  const { renew, warnings } = await holder()
  await renew(2_000, 300)
  await renew(12, 1_200)
  assert.equal(warnings.length, 1)
})

test('one stall of the store does not warn, however many leases it delays', async () => {
  const { env, store, leases, warnings } = await holder()
  await env.runUntil(Promise.all(Array.from({ length: 200 }, (_, i) => leases.acquire(`k${i}`))))
  store.delayReplies(1_500, 'renew')
  await env.advance(5_000)
  store.heal()
  await env.advance(10_000)
  assert.deepEqual(warnings, [])
})

test('short pauses neither warn nor count as latency of the store', async () => {
  const { env, store, lease, block, warnings } = await holder()
  store.delayReplies(10, 'renew')
  for (let i = 0; i < 20; i++) {
    const renewal = lease.renew()
    await env.advance(1)
    block(3_000)
    await env.runUntil(renewal)
  }
  assert.deepEqual(warnings, [])
})

test('a long pause names a TTL that survives it at any point between heartbeats', async () => {
  const paused = await holder()
  paused.block(8_000)
  await paused.env.advance(100)
  assert.match(paused.warnings.join(), /^HOLDFAST_LONG_PAUSE .*about 8000 ms/)
  const { env, lease, block, warnings } = await holder({ ttlMs: advisedTtl(paused.warnings) })
  for (let idleMs = 1; idleMs < 9_000; idleMs += 250) {
    await env.advance(idleMs)
    block(8_000)
  }
  assert.deepEqual([lease.held, warnings], [true, []])
})

test("a pause before the release warns, and the advice covers the store's limit and the lock delay", async () => {
  for (const [ttlAdvice, expected] of [
    [{ limit: { option: 'longest', caveat: 'mind the gap' } }, "Also set the store's longest to 31000; mind the gap."],
    [undefined, 'That needs a store that accepts a TTL of 31000.'],
  ] as const) {
    const { env, store, lease, block, warnings } = await holder({ lockDelayMs: 6_000 }, { ttlMaxMs: 30_000 })
    Object.assign(store, { ttlAdvice })
    block(8_000)
    assert.equal(await env.runUntil(lease.release()), 'released')
    assert.ok(warnings.join().includes(`set ttlMs to 25000. ${expected}`), warnings.join())
  }
})

test('the advised session timeout is one and a half TTLs, and the servers must allow it', async () => {
  for (const [ttlMaxMs, expected] of [
    [15_000, /set ttlMs to 25000\. Also set the store's sessionTimeoutMs to 38000; .*maxSessionTimeout/],
    [30_000, /set ttlMs to 25000\. Also set the store's sessionTimeoutMs to 38000; .*maxSessionTimeout/],
    [60_000, /set ttlMs to 25000\. That needs a session timeout of at least 38000 ms; .*maxSessionTimeout/],
  ] as const) {
    const { env, store, leases, lease, block, warnings } = await holder({}, { ttlMaxMs })
    Object.assign(store, { ttlAdvice: TTL_ADVICE })
    block(8_000)
    await env.runUntil(lease.release())
    assert.match(warnings.join(), expected)
    await assert.rejects(leases.acquire('k', { ttlMs: 70_000 }), /sessionTimeoutMs to 105000; /)
    await assert.rejects(leases.acquire('k', { ttlMs: 80_000_000 }), /sessionTimeoutMs to 86400000; /)
  }
})

test('HOLDFAST_TTL_WARNINGS=0 turns both warnings off', async () => {
  process.env.HOLDFAST_TTL_WARNINGS = '0'
  const { block, renew, warnings } = await holder()
  block(5_000)
  await renew(20, 1_200)
  assert.deepEqual(warnings, [])
})

test('on the system clock, a loss reports the whole block and not just its end', async () => {
  const codes: string[] = []
  await using leases = createLeases(memoryStore(), { ttlMs: 1_200, onWarning: ({ code }) => codes.push(code) })
  const block = () => Atomics.wait(new Int32Array(new SharedArrayBuffer(4)), 0, 0, 1_300)
  const startedAt = performance.now()
  await assert.rejects(leases.run('k', block), ({ blockedMs = 0, message }: LeaseLostError) => {
    assert.match(message, /blocked or paused for about \d+ ms/)
    return blockedMs >= 1_299 && blockedMs <= performance.now() - startedAt
  })
  assert.deepEqual(codes, ['HOLDFAST_LONG_PAUSE'])
})
