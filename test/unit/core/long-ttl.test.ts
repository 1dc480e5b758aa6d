import assert from 'node:assert/strict'
import test from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import {
  createLeases,
  type LeasesOptions,
  type LeaseWarning,
  type Store,
  type StoreTraits,
} from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { commonTtlLimits, MAX_TTL_ADVICE, ttlLimits } from '../../../src/stores/shared/options.js'

const HOUR = 3_600_000

function setup(options: LeasesOptions = {}, traits: Partial<StoreTraits> = ttlLimits(), size = 1) {
  const environment = virtualEnvironment(1)
  const servers = Array.from({ length: size }, () => memoryServer({ environment }))
  const link = { isDown: false }
  const members = servers.map((server): Store => {
    const inner = server.connect()
    return {
      ...inner,
      traits: { ...inner.traits, ...traits },
      ttlAdvice: MAX_TTL_ADVICE,
      renew: (held, call) => (link.isDown ? new Promise(() => {}) : inner.renew(held, call)),
    }
  })
  const store = size === 1 ? (members[0] as Store) : quorumStore(members, { allowLocalMembers: true, environment })
  const warnings: LeaseWarning[] = []
  const leases = createLeases(store, { ttlMs: HOUR, environment, onWarning: (each) => warnings.push(each), ...options })
  const inspect = () => environment.runUntil(leases.inspect('k'))
  const acquire = () => environment.runUntil(leases.acquire('k'))
  return { environment, leases, link, warnings, inspect, acquire }
}

for (const size of [1, 3]) {
  for (const lockDelayMs of [0, 15_000]) {
    test(`the deadline and a lock delay of ${lockDelayMs} fit the restart grace period (${size} servers)`, async () => {
      const { environment, link, inspect, acquire } = setup({ lockDelayMs }, ttlLimits(), size)
      const lease = await acquire()
      assert.equal(lease.ttlMs, HOUR)
      for (let second = 0; second < 60; second++) {
        assert.ok(lease.held && lease.remainingMs + lockDelayMs <= 30_000)
        assert.ok(((await inspect())?.remainingMs ?? 0) >= HOUR + lockDelayMs - 10_000)
        await environment.advance(1_000)
      }
      link.isDown = true
      await environment.advance(30_000 - lockDelayMs)
      assert.equal(lease.signal.reason?.reason, 'expired')
      await environment.advance(HOUR - 60_000)
      assert.ok(await inspect(), 'the key stays locked for the whole TTL')
      await environment.advance(61_000)
      assert.equal(await inspect(), null)
    })
  }
}

test('a release frees the key immediately, even after a loss', async () => {
  const { environment, link, inspect, acquire } = setup()
  assert.equal(await environment.runUntil((await acquire()).release()), 'released')
  assert.equal(await inspect(), null)
  const lease = await acquire()
  link.isDown = true
  await environment.advance(30_000)
  assert.equal(await environment.runUntil(lease.release()), 'lost')
  assert.equal(await inspect(), null)
})

test('a longer renewEveryMs still renews every 10 s', async () => {
  const { environment, leases, acquire } = setup({ renewEveryMs: HOUR / 3 })
  let renewals = 0
  leases.observe(({ type }) => type === 'renewed' && renewals++)
  await acquire()
  await environment.advance(61_000)
  assert.equal(renewals, 6)
})

test('a session store receives only its maximum TTL, and minHoldMs points to the table stores', async () => {
  const { leases, inspect, acquire } = setup({}, { ...ttlLimits(), lockDelay: false, expiry: 'session' })
  assert.equal((await acquire()).ttlMs, 30_000)
  assert.equal((await inspect())?.remainingMs, 30_000)
  await assert.rejects(leases.acquire('other', { minHoldMs: 1 }), /use .*postgresTableStore or mysqlTableStore/)
})

test('warns once, and only about a long TTL', async () => {
  const { leases, warnings } = setup({ ttlMs: 30_000 })
  await leases.acquire('a')
  assert.equal(warnings.length, 0)
  await leases.acquire('b', { ttlMs: 30_001 })
  await leases.acquire('c', { ttlMs: 24 * HOUR })
  assert.deepEqual(
    warnings.map(({ code }) => code),
    ['HOLDFAST_LONG_TTL'],
  )
  assert.match(warnings[0]?.message ?? '', /need not cover the job.*postgresTableStore.*maxTtlMs to \d+/)
})

test('refusals name the maxTtlMs to set, and where to set it', async () => {
  await assert.rejects(setup().leases.acquire('k', { heartbeat: false }), /without a heartbeat.*maxTtlMs to 3600000/)
  assert.throws(() => setup({}, ttlLimits(30_000)), /and 30000 on memory.*maxTtlMs to 3600000/)
  assert.throws(() => setup({ lockDelayMs: 20_001 }), /maxTtlMs to 3620001/)
  assert.throws(() => setup({ ttlMs: 24 * HOUR + 1 }), /and 86400000 on memory.*cover the job$/)
  assert.throws(
    () => setup({ maxTtlMs: HOUR } as LeasesOptions),
    /"maxTtlMs"\. .* If it is an option of the store, set it/,
  )
})

test('an explicit maxTtlMs makes the whole TTL valid, and limits a quorum', async () => {
  const { acquire, warnings } = setup({}, ttlLimits(HOUR))
  assert.ok((await acquire()).remainingMs > 0.98 * HOUR)
  assert.deepEqual(warnings, [])
  assert.deepEqual(commonTtlLimits([ttlLimits(), ttlLimits(20_000)]), { ttlMaxMs: 20_000 })
  assert.deepEqual(commonTtlLimits([ttlLimits(), ttlLimits(HOUR)]), { ttlMaxMs: 30_000, longTtlMaxMs: HOUR })
})

for (const [options, expected] of [
  [{}, 6],
  [{ ttlMs: 15_000 }, 12],
  [{ renewEveryMs: 30_000 }, 2],
] as const)
  test(`a store limits only the default interval of a long TTL: ${JSON.stringify(options)}`, async () => {
    const environment = virtualEnvironment(1)
    const inner = memoryServer({ environment }).connect()
    let renewals = 0
    const renew: Store['renew'] = (held, call) => {
      renewals++
      return inner.renew(held, call)
    }
    const store = { ...inner, renew, tuning: { maxRenewEveryMs: 10_000 } }
    await environment.runUntil(createLeases(store, { ttlMs: HOUR, environment, ...options }).acquire('k'))
    await environment.advance(61_000)
    assert.equal(renewals, expected)
  })
