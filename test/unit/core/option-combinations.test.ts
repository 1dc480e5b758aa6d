import assert from 'node:assert/strict'
import test from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { type AcquireOptions, createLeases, DEFAULTS, type LeasesOptions, type Store } from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'

const environment = virtualEnvironment(1)
const store = memoryServer({ environment }).connect()
const withTraits = (overrides: Partial<Store['traits']>): Store => ({
  ...store,
  traits: { ...store.traits, ...overrides },
})
const create = (options: object, on = store) => createLeases(on, { environment, ...options } as LeasesOptions)
const acquire = (options: object, on = store) => create({}, on).acquire('k', options as AcquireOptions)

test('the heartbeat interval plus the call timeout must fit before the deadline', async () => {
  assert.throws(() => create({ ttlMs: 1000, renewEveryMs: 1000 }), {
    name: 'RangeError',
    message:
      /^renewEveryMs \+ callTimeoutMs must be less .*\(988 ms for a ttlMs of 1000\), but got 1000 \+ 166\. Increase/,
  })
  assert.throws(() => create({ ttlMs: 1000, renewEveryMs: 822, callTimeoutMs: 166 }), RangeError)
  assert.ok(create({ ttlMs: 1000, renewEveryMs: 821, callTimeoutMs: 166 }))
  await assert.rejects(
    create({ renewEveryMs: 3000 }).acquire('k', { ttlMs: 3000 }),
    /renewEveryMs \+ callTimeoutMs must be less/,
  )
  assert.throws(() => create({ ttlMs: 1000, driftRatio: 0.5 }), RangeError)
})

test('the TTL plus the lock delay must be within the limits of the store', async () => {
  const bounded = withTraits({ ttlMinMs: 2000, ttlMaxMs: 30_000 })
  const rangeError = (got: string) => ({
    name: 'RangeError',
    message: new RegExp(`^ttlMs .* must be between 2000 and 30000 on memory, but got ${got.replace('+', '\\+')}\\b`),
  })
  assert.throws(() => create({ ttlMs: 1999 }, bounded), rangeError('1999'))
  assert.throws(() => create({ ttlMs: 1 }, bounded), rangeError('1'), 'the TTL is checked before derived options')
  assert.throws(() => create({ ttlMs: 30_001 }, bounded), rangeError('30001'))
  assert.throws(() => create({ ttlMs: 20_000, lockDelayMs: 10_001 }, bounded), rangeError('20000 + 10001'))
  assert.ok(create({ ttlMs: 20_000, lockDelayMs: 10_000 }, bounded))
  await assert.rejects(acquire({ ttlMs: 1999 }, bounded), rangeError('1999'))
})

test('options that the store does not support are rejected', async () => {
  const plain = withTraits({ lockDelay: false, fenceFloor: false, detachable: false })
  const unsupported = (option: string, trait: string) => ({
    name: 'RangeError',
    message: `${option} is not supported by memory (traits.${trait} is false)`,
  })
  assert.throws(() => create({ lockDelayMs: 1 }, plain), unsupported('lockDelayMs', 'lockDelay'))
  assert.throws(() => create({ fenceFloor: 1n }, plain), unsupported('fenceFloor', 'fenceFloor'))
  await assert.rejects(acquire({ minHoldMs: 1 }, plain), unsupported('minHoldMs', 'lockDelay'))
  await assert.rejects(
    acquire({ life: 'outlives-process' }, plain),
    unsupported('life: "outlives-process"', 'detachable'),
  )
  assert.ok(create({ lockDelayMs: 0, fenceFloor: 0n }, plain))
})

test('the default heartbeat is a third of the TTL, and the call timeout a sixth, at most 5 s', () => {
  assert.deepEqual(
    [DEFAULTS.ttlMs, DEFAULTS.driftRatio, DEFAULTS.marginMs, DEFAULTS.lockDelayMs, DEFAULTS.fenceFloor],
    [10_000, 0.01, 2, 0, 0n],
  )
  assert.deepEqual(
    [
      DEFAULTS.renewEveryMs(10_000),
      DEFAULTS.renewEveryMs(1000),
      DEFAULTS.callTimeoutMs(10_000),
      DEFAULTS.callTimeoutMs(60_000),
    ],
    [3333, 333, 1666, 5000],
  )
  assert.match(DEFAULTS.label(), new RegExp(`:${process.pid}$`))
})

test('the defaults are valid for every TTL from 25 ms, and never give a heartbeat interval of 0', () => {
  for (let ttlMs = 1; ttlMs < 2000; ttlMs++) {
    let accepted = true
    try {
      create({ ttlMs })
    } catch (error) {
      assert.ok(error instanceof RangeError)
      accepted = false
    }
    if (accepted) assert.ok(DEFAULTS.renewEveryMs(ttlMs) >= 1 && DEFAULTS.callTimeoutMs(ttlMs) >= 1)
    else assert.ok(ttlMs < 25, `ttlMs ${ttlMs}`)
  }
  assert.ok(create({ ttlMs: 2 ** 31 - 1 }))
})

test('changing the options object later has no effect', async () => {
  const options = { environment, ttlMs: 1000 }
  const leases = createLeases(store, options)
  options.ttlMs = 5
  const lease = await environment.runUntil(leases.acquire('taken once'))
  assert.equal(lease.ttlMs, 1000)
  await environment.runUntil(lease.release())
})
