/** `leases.check()` on memory and custom stores, in virtual time. */
import assert from 'node:assert/strict'
import { subscribe, unsubscribe } from 'node:diagnostics_channel'
import { describe, test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, type LeaseWarning, StoreError, StoreUnsafeError, sleep } from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { observedStore } from '../../../src/stores/observed.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { StoreWarnings } from '../../../src/util/warnings.js'
import { faultyStore } from '../../../src/verification/faults/index.js'
import { casWorld } from '../../support/cas/server.js'
import { onFixture, settling } from '../../support/core/fixture.js'

const PASSED = { findings: [], readyInMs: 0 }
const UNAVAILABLE = 'ERR_LEASE_UNAVAILABLE'
const listAll = async (leases) => {
  const keys = []
  for await (const { key } of leases.list()) keys.push(key)
  return keys
}

/** A custom store that has only the required members, some of which `replace` supplies. */
function custom(replace = (_inner, _clock) => ({}), options = {}) {
  const env = virtualEnvironment('check')
  const inner = memoryServer({ environment: env }).connect()
  const methods = ['acquire', 'renew', 'release', 'inspect', 'probe', 'close'].map((name) => [
    name,
    inner[name].bind(inner),
  ])
  const store = { name: 'custom', traits: inner.traits, ...Object.fromEntries(methods), ...replace(inner, env.clock) }
  const warnings: LeaseWarning[] = []
  const leases = createLeases(store, { ...options, environment: env, onWarning: (warning) => warnings.push(warning) })
  const check = (given?) => env.runUntil(leases.check(given))
  return { env, leases, check, warnings, codes: () => warnings.map(({ code }) => code) }
}
const finding =
  (...findings) =>
  (inner) => ({ probe: async (call) => ({ ...(await inner.probe(call)), findings }) })
const never = () => new Promise(() => {})

describe('a store that works', () => {
  onFixture(
    'passes without events, and leaves nothing held',
    async ({ leases, store, events, runUntil }) => {
      const onEvent = (event) => events.push(event)
      subscribe('holdfast:acquired', onEvent)
      const results = await runUntil(
        leases.run('job', () => Promise.all(Array.from({ length: 50 }, () => leases.check()))),
      )
      unsubscribe('holdfast:acquired', onEvent)
      assert.deepEqual(results, Array(50).fill(PASSED))
      assert.deepEqual([...new Set(events.map(({ key }) => key))], ['job'])
      assert.deepEqual([store.count('probe'), store.count('renew')], [50, 50])
      assert.deepEqual([leases.heldKeys(), await runUntil(listAll(leases))], [[], []])
    },
    { reentrant: true, lockDelayMs: 5_000 },
  )

  test('needs only the required members', async () => {
    const { check, warnings } = custom()
    assert.deepEqual([await check(), warnings], [PASSED, []])
  })

  test('a later check prunes the entries of earlier ones', async () => {
    const { env, server, client } = casWorld()
    await env.runUntil(Promise.all(Array.from({ length: 50 }, () => client().check())))
    const trials = () => [...server.entries.values()].filter(({ value }) => value.includes('holdfast-check')).length
    assert.equal(trials(), 50)
    await env.advance(2 * 3_600_000)
    await env.runUntil(client().check())
    await env.advance(10_000)
    assert.equal(trials(), 1)
  })

  test('refuses invalid options', async () => {
    const { check } = custom()
    for (const options of [5_000, null, { timeout: 1 }, { timeoutMs: '1' }, { signal: {} }])
      await assert.rejects(check(options), TypeError)
    for (const timeoutMs of [0, -1, 2 ** 31]) await assert.rejects(check({ timeoutMs }), RangeError)
    assert.deepEqual(await check({ timeoutMs: undefined, signal: undefined }), PASSED)
  })
})

describe('a store that fails', () => {
  for (const step of ['probe', 'acquire', 'renew', 'release'] as const) {
    onFixture(`a refused ${step} rejects at once`, async ({ leases, store, runUntil }) => {
      store.fail('none', step)
      const message = step === 'probe' ? /could not be checked/ : new RegExp(`could not ${step} a trial lease`)
      await assert.rejects(runUntil(leases.check()), { code: UNAVAILABLE, message })
      assert.equal(store.count('probe'), 1)
      if (step !== 'release') assert.deepEqual(await runUntil(listAll(leases)), [])
    })

    onFixture(`a ${step} that hangs ends at the time limit`, async ({ leases, store, advance }) => {
      store.hang(step)
      const checking = settling(leases.check({ timeoutMs: 2_000 }))
      await advance(1_999)
      assert.equal(checking.state, 'pending')
      await advance(2)
      assert.equal(checking.error.code, UNAVAILABLE)
    })

    test(`a ${step} that throws or returns nothing is not a pass`, async () => {
      const cause = new Error('broken')
      const throwing = custom(() => ({ [step]: () => assert.fail(cause) }))
      await assert.rejects(throwing.check(), { code: UNAVAILABLE, message: /broken/, cause })
      await assert.rejects(custom(() => ({ [step]: async () => {} })).check(), /invalid response/)
    })
  }

  test('a new key that is held, or a lease that vanishes, is not a pass', async () => {
    await assert.rejects(custom(() => ({ acquire: async () => ({ kind: 'held', queued: false }) })).check(), /as held/)
    await assert.rejects(
      custom(() => ({ renew: async () => ({ kind: 'lost', reason: 'missing' }) })).check(),
      /lost it/,
    )
    await assert.rejects(custom(() => ({ release: async () => ({ kind: 'absent' }) })).check(), /lost it/)
  })

  onFixture(
    'a TTL that is too short for the distance is named',
    async ({ leases, store, runUntil }) => {
      store.delayReplies(1_100)
      await assert.rejects(runUntil(leases.check()), /increase the TTL/)
    },
    { onWarning() {} },
  )

  test('an unsafe store rejects with its findings or its error', async () => {
    const unsafe = custom(finding({ level: 'unsafe', message: 'evicts keys; turn that off' }))
    await assert.rejects(unsafe.check(), { code: 'ERR_LEASE_UNSAFE', message: 'evicts keys; turn that off' })
    const error = new StoreUnsafeError('damaged')
    await assert.rejects(
      custom(() => ({ acquire: () => Promise.reject(error) }), { waitForStore: true }).check(),
      error,
    )
  })

  test('one dropped connection is tolerated, and a refusal only with waitForStore', async () => {
    const failing = (effect, times) => (inner) => ({
      probe: (call) =>
        times-- > 0 ? Promise.reject(new StoreError('connect ECONNREFUSED', effect)) : inner.probe(call),
    })
    assert.deepEqual(await custom(failing('unknown', 1)).check(), PASSED)
    await assert.rejects(custom(failing('none', 1)).check(), /Start the server/)
    assert.deepEqual(await custom(failing('none', 10), { waitForStore: true }).check(), PASSED)
  })
})

describe('time', () => {
  test('a store that is always slower than the call timeout is a warning, and one slow response is not', async () => {
    const slow = (times: number) => (inner, clock) => {
      const delayed = (name: string) => async (ref, call) => {
        if (times-- > 0) await sleep(clock, 600, { signal: call.signal })
        return inner[name](ref, call)
      }
      return { acquire: delayed('acquire'), renew: delayed('renew') }
    }
    const { env, leases, check, warnings } = custom(slow(Number.POSITIVE_INFINITY), { callTimeoutMs: 500 })
    await check()
    assert.match(warnings.map(({ message }) => message).join('\n'), /^custom: .* 600 ms.* only 500 ms.*Raise ttlMs.*$/)
    await assert.rejects(env.runUntil(leases.tryAcquire('k')), { code: UNAVAILABLE })
    assert.deepEqual(await custom(slow(2), { callTimeoutMs: 500 }).check(), PASSED)
  })

  test('a TTL that is enough for leases is enough for the trial, which takes more steps', async () => {
    const slow = (inner, clock, name) => async (ref, call) => {
      await sleep(clock, 450)
      return inner[name](ref, call)
    }
    const { env, leases, check } = custom(
      (inner, clock) => ({
        traits: { ...inner.traits, order: 'fifo' },
        acquire: slow(inner, clock, 'acquire'),
        release: slow(inner, clock, 'release'),
      }),
      { ttlMs: 1_200, callTimeoutMs: 500 },
    )
    await env.runUntil(leases.run('k', () => sleep(env.clock, 5_000)))
    assert.deepEqual(await check(), PASSED)
  })

  test('a server that is still loading its data is waited for', async () => {
    const loading = new StoreError('the server is still loading its data; retry later', 'none')
    const { check } = custom((inner, clock) => {
      const readyAt = clock.now() + 10_000
      return {
        acquire: (claim, call) => (clock.now() < readyAt ? Promise.reject(loading) : inner.acquire(claim, call)),
      }
    })
    assert.deepEqual(await check(), PASSED)
  })

  const waking =
    (ms: number, more = {}) =>
    (inner, clock) => {
      const awake = sleep(clock, ms)
      return { probe: (call) => awake.then(() => inner.probe(call)), ...more }
    }

  test('a store may take 30 s to wake up, and the wait is explained after 3 s', async () => {
    const { env, leases, codes } = custom(waking(25_000))
    const checking = leases.check()
    await env.advance(3_001)
    assert.deepEqual(codes(), ['HOLDFAST_STORE_UNREACHABLE'])
    assert.deepEqual(await env.runUntil(checking), PASSED)
    await assert.rejects(custom(waking(31_000)).check(), /no response.*gave up after 30000 ms/)
  })

  test('a connection timeout sets the default limit', async () => {
    const tuning = (ms) => ({ tuning: { connectTimeout: { option: 'connectTimeoutMs', ms } } })
    assert.deepEqual(await custom(waking(60_000, tuning(60_000))).check(), PASSED)
    await assert.rejects(custom(waking(13_000, tuning(2_000))).check(), /gave up after 12000 ms/)
  })

  test("a timeout includes the store's explanation", async () => {
    const { check } = custom(() => ({ probe: never, explainTimeout: () => 'the pool is full' }))
    await assert.rejects(check({ timeoutMs: 100 }), /the pool is full$/)
  })

  onFixture(
    'a signal cancels the check, and a late grant is released',
    async ({ leases, store, advance, runUntil }) => {
      await assert.rejects(leases.check({ signal: AbortSignal.abort('early') }), (reason) => reason === 'early')
      assert.equal(store.count('probe'), 0)
      store.delayRequests(100, 'acquire')
      const controller = new AbortController()
      const checking = leases.check({ signal: controller.signal })
      await advance(50)
      controller.abort('late')
      await assert.rejects(checking, (reason) => reason === 'late')
      await advance(100)
      assert.deepEqual(await runUntil(listAll(leases)), [])
    },
  )

  onFixture(
    'close() cancels the check and releases its lease',
    async ({ leases, others, store, advance, runUntil }) => {
      store.hang('renew')
      const checking = settling(leases.check())
      await advance(10)
      assert.equal((await runUntil(listAll(others))).length, 1)
      await runUntil(leases.close())
      assert.equal(checking.error.code, 'ERR_LEASE_CLOSED')
      assert.deepEqual(await runUntil(listAll(others)), [])
      await assert.rejects(leases.check(), { code: 'ERR_LEASE_CLOSED' })
    },
  )
})

describe('warnings', () => {
  const notReady = (more) => () => ({
    acquire: async () => ({ kind: 'not-ready', why: 'restarted', retryAfterMs: 20_000, ...more }),
  })

  test('a grace period resolves, says what was not tried, and is warned of once', async () => {
    const { env, leases, check, codes } = custom(notReady({ restartGrace: true }))
    const { readyInMs, findings } = await check()
    assert.equal(readyInMs, 20_000)
    assert.match(findings.map(({ message }) => message).join(), /restarted.*no lease could be tried/)
    await check()
    await assert.rejects(env.runUntil(leases.tryAcquire('k')), { code: 'ERR_LEASE_NOT_READY' })
    assert.deepEqual(codes(), ['HOLDFAST_RESTART_GRACE', 'HOLDFAST_CHECK'])
  })

  test('a store that stays not ready for another reason rejects', async () => {
    await assert.rejects(custom(notReady({})).check(), { code: 'ERR_LEASE_NOT_READY', why: 'restarted' })
  })

  test('each finding of level warning is reported once, unless the store has warned of it', async () => {
    const own = new StoreWarnings()
    own.warn('HOLDFAST_OWN', 'custom: clocks differ.')
    const findings = [
      { level: 'info', message: 'custom: a detail' },
      { level: 'warning', message: 'custom: clocks differ' },
      { level: 'warning', message: 'custom: risky' },
    ]
    const { check, warnings } = custom((inner) => ({ ...finding(...findings)(inner), onWarning: own.subscribe }))
    await check()
    assert.deepEqual(await check(), { findings, readyInMs: 0 })
    assert.deepEqual(
      warnings.map(({ code, message }) => `${code} ${message}`),
      ['HOLDFAST_OWN custom: clocks differ.', 'HOLDFAST_CHECK custom: risky'],
    )
  })
})

describe('a wrapped quorum', () => {
  function quorum(wrap = (store) => observedStore(store, () => {})) {
    const env = virtualEnvironment('quorum')
    const members = [1, 2, 3].map(() => faultyStore(memoryServer({ environment: env }).connect(), { clock: env.clock }))
    const store = wrap(quorumStore(members, { environment: env, allowLocalMembers: true }))
    const leases = createLeases(store, { environment: env, onWarning() {} })
    const withoutVote = async (options?) =>
      (await env.runUntil(leases.check(options))).findings.filter(({ message }) => /no vote/.test(message))
    return { members, withoutVote }
  }

  for (const method of ['probe', 'acquire'])
    test(`a wrapper that replaces the options of ${method} neither invents nor hides a missing vote`, async () => {
      const wrap = (store) => ({
        ...store,
        acquire: (claim, { signal }) => store.acquire(claim, { signal }),
        ...(method === 'probe' && { probe: ({ signal }) => store.probe({ signal }) }),
      })
      assert.deepEqual(await quorum(wrap).withoutVote(), [])
      const { members, withoutVote } = quorum(wrap)
      members[0].fail('none', 'probe')
      assert.equal((await withoutVote()).length, 1)
    })

  for (const step of ['probe', 'acquire', 'renew', 'release'] as const)
    test(`a member whose ${step} fails or hangs is one warning, even after it has worked`, async () => {
      const { members, withoutVote } = quorum()
      assert.deepEqual(await withoutVote(), [])
      members[0].fail('none', step)
      assert.equal((await withoutVote()).length, 1)
      members[0].hang(step)
      assert.equal((await withoutVote({ timeoutMs: 4_000 })).length, 1)
      members[1].fail('none', step)
      await assert.rejects(withoutVote(), { code: UNAVAILABLE })
    })
})
