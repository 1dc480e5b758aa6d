import assert from 'node:assert/strict'
import test from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { TRY_OPTIONS } from '../../../src/core/options.js'
import { OptionsResolver, resolveSettings } from '../../../src/core/resolve-options.js'
import { type AcquireOptions, createLeases, type LeasesOptions } from '../../../src/index.js'
import { SCHEDULE_OPTIONS } from '../../../src/jobs/schedule/options.js'
import { ELECT_OPTIONS } from '../../../src/patterns/election/election.js'
import { memoryServer } from '../../../src/stores/memory.js'

const environment = virtualEnvironment(1)
const store = memoryServer({ environment }).connect()
const create = (options: object) => createLeases(store, { environment, ...options } as LeasesOptions)
const acquire = (options: object) => create({}).acquire('k', options as AcquireOptions)

const NON_NUMBERS = ['500', '', true, {}, [], 5n, () => 1, Symbol('s')]
const INVALID_DURATIONS = [
  Number.NaN,
  0.5,
  123.45,
  -1,
  -0.5,
  Number.POSITIVE_INFINITY,
  Number.NEGATIVE_INFINITY,
  1e21,
  2 ** 53,
  2 ** 31,
]

/** Invalid values for each option, and the expectation that the error message must state. */
const INVALID: Record<
  string,
  { readonly at: 'create' | 'acquire'; readonly values: readonly unknown[]; readonly expectation: RegExp }
> = {
  namespace: {
    at: 'create',
    values: [5, '', 'a\ud800', 'x'.repeat(256), {}],
    expectation: /a string|non-empty|well-formed|at most 255 bytes/,
  },
  'ttlMs ': {
    at: 'create',
    values: [...NON_NUMBERS, ...INVALID_DURATIONS, 0],
    expectation: /a whole number of milliseconds between 1 and 2147483647/,
  },
  renewEveryMs: {
    at: 'create',
    values: [...NON_NUMBERS, ...INVALID_DURATIONS, 0],
    expectation: /a whole number of milliseconds between 1 and 2147483647/,
  },
  callTimeoutMs: {
    at: 'create',
    values: [...NON_NUMBERS, ...INVALID_DURATIONS, 0],
    expectation: /a whole number of milliseconds between 1 and 2147483647/,
  },
  marginMs: {
    at: 'create',
    values: [...NON_NUMBERS, ...INVALID_DURATIONS],
    expectation: /a whole number of milliseconds between 0 and 2147483647/,
  },
  lockDelayMs: {
    at: 'create',
    values: [...NON_NUMBERS, ...INVALID_DURATIONS],
    expectation: /a whole number of milliseconds between 0 and 2147483647/,
  },
  driftRatio: {
    at: 'create',
    values: [...NON_NUMBERS, Number.NaN, -0.01, 0.51, 1, Number.POSITIVE_INFINITY],
    expectation: /a number from 0 to 0.5/,
  },
  fenceFloor: {
    at: 'create',
    values: [5, '5', -1n, 2n ** 62n + 1n, Number.NaN],
    expectation: /a bigint|between 0n and 4611686018427387904n/,
  },
  label: {
    at: 'create',
    values: [5, '', 'a\udc00', 'x'.repeat(256)],
    expectation: /a string|non-empty|well-formed|at most 255 bytes/,
  },
  observe: { at: 'create', values: [5, 'x', {}], expectation: /a function/ },
  ttlMs: {
    at: 'acquire',
    values: [...NON_NUMBERS, ...INVALID_DURATIONS, 0],
    expectation: /a whole number of milliseconds between 1 and 2147483647/,
  },
  waitMs: {
    at: 'acquire',
    values: [...NON_NUMBERS, ...INVALID_DURATIONS.filter((ms) => ms !== Number.POSITIVE_INFINITY)],
    expectation: /a whole number of milliseconds between 0 and 2147483647, or Infinity/,
  },
  signal: { at: 'acquire', values: [5, {}, new AbortController()], expectation: /an AbortSignal/ },
  'label ': {
    at: 'acquire',
    values: [5, '', 'a\udc00', 'x'.repeat(256)],
    expectation: /a string|non-empty|well-formed|at most 255 bytes/,
  },
  heartbeat: { at: 'acquire', values: [0, 1, 'false', {}], expectation: /true or false/ },
  minHoldMs: {
    at: 'acquire',
    values: [...NON_NUMBERS, ...INVALID_DURATIONS],
    expectation: /a whole number of milliseconds between 0 and 2147483647/,
  },
  maxHoldMs: {
    at: 'acquire',
    values: [...NON_NUMBERS, ...INVALID_DURATIONS, 0],
    expectation: /a whole number of milliseconds between 1 and 2147483647/,
  },
  life: {
    at: 'acquire',
    values: ['forever', {}, { pids: [] }, { pids: [0] }, { pids: [1.5] }, { pids: ['1'] }, 5],
    expectation: /"outlives-process" or \{ pids: \[positive whole numbers\] \}/,
  },
}

/** Returns a pattern for how an error message displays the value. */
const valuePattern = (value: unknown): RegExp => {
  if (typeof value === 'string') return /but got ("|\d+$)/
  if (typeof value === 'bigint') return new RegExp(`but got ${value}n$`)
  if (typeof value === 'object') return /but got an (array|object)$/
  return new RegExp(`but got ${RegExp.escape(String(value))}$`)
}

for (const [name, { at, values, expectation }] of Object.entries(INVALID)) {
  const option = name.trim()
  test(`B012: ${at} rejects invalid values of ${option}, naming the option, expectation and value`, async () => {
    for (const value of values) {
      const call = async () => (at === 'create' ? create({ [option]: value }) : acquire({ [option]: value }))
      await assert.rejects(call, (error: Error) => {
        assert.ok(error instanceof TypeError || error instanceof RangeError, String(error))
        const isNumberOption = /Ms$|Ratio$/.test(option)
        if (isNumberOption)
          assert.equal(error.name, typeof value === 'number' ? 'RangeError' : 'TypeError', error.message)
        assert.match(error.message, new RegExp(`^${option} must be `))
        assert.match(error.message, expectation)
        assert.match(error.message, valuePattern(value))
        return true
      })
    }
  })
}

test('B012: every method rejects unknown options and lists the valid ones', async () => {
  const leases = create({})
  assert.throws(() => create({ ttl: 5 }), {
    name: 'TypeError',
    message: /^createLeases: unknown option "ttl"\. Did you mean ttlMs\? Valid options: namespace, /,
  })
  assert.throws(() => create({ retryCount: 3 }), /unknown option "retryCount"/)
  await assert.rejects(leases.acquire('k', { wait: 5 } as never), {
    name: 'TypeError',
    message: /^acquire: unknown option "wait"\. Did you mean waitMs\? Valid options: [\w, ]*waitMs$/,
  })
  await assert.rejects(leases.tryAcquire('k', { waitMs: 5 } as never), {
    message: /^tryAcquire: unknown option "waitMs"/,
  })
  await assert.rejects(
    leases.run('k', { timeout: 5 } as never, () => 1),
    /unknown option "timeout"/,
  )
  await assert.rejects(
    leases.revoke('k', { forced: true } as never),
    /^TypeError: revoke: unknown option "forced"\. Did you mean force\? Valid options: force, fence$/,
  )
  await assert.rejects(leases.revoke('k', { force: 1 } as never), /^TypeError: force must be true or false, but got 1$/)
  for (const options of [5, 'x', null]) {
    await assert.rejects(leases.acquire('k', options as never), {
      name: 'TypeError',
      message: /^options of acquire must be an object, but got/,
    })
    assert.throws(() => createLeases(store, options as never), {
      name: 'TypeError',
      message: /^options of createLeases must be an object, but got/,
    })
  }
  await assert.rejects(leases.run('k', {}, 5 as never), {
    name: 'TypeError',
    message: 'work must be a function, but got 5',
  })
})

/** Two valid values for each option that acquisitions share. */
const SAMPLES = {
  ttlMs: [5_000, 6_000],
  heartbeat: [true, false],
  minHoldMs: [1, 2],
  maxHoldMs: [1_000, 2_000],
  life: [{ pids: [1] }, { pids: [2] }],
}

test("a call never receives an earlier call's option", () => {
  const settings = resolveSettings(store, { environment }, new Set())
  const resolver = new OptionsResolver(store, settings, {})
  for (const [name, values] of Object.entries(SAMPLES)) {
    const usual = resolver.resolve('try', {}).options[name]
    for (const value of [...values, undefined, ...values])
      assert.deepEqual(resolver.resolve('try', { [name]: value }).options[name], value ?? usual, name)
  }
})

test('elect() and schedule() accept every lease option except heartbeat', () => {
  for (const accepted of [ELECT_OPTIONS, SCHEDULE_OPTIONS])
    assert.deepEqual(
      TRY_OPTIONS.filter((name) => !accepted.includes(name)),
      ['heartbeat'],
    )
})

test('a call that nobody awaited before close() names the missing await', async () => {
  const leases = create({})
  const forgotten = assert.rejects(
    leases.run('k', () => 1),
    { code: 'ERR_LEASE_CLOSED', message: /Await every call/ },
  )
  await Promise.all([leases.close(), forgotten])
})
