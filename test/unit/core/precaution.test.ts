/** A store that pauses as a precaution makes every kind of call wait, and fails none. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases } from '../../../src/index.js'
import { schedule } from '../../../src/jobs/schedule/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { settling } from '../../support/core/fixture.js'

const PAUSE_MS = 11_000

/** The first request for a key starts the pause, as it does on a server whose promotion has no date. */
function scene({ waitOut = true, maxWaitersPerKey = 64, startsAtMs = 0, isEndless = false } = {}) {
  const env = virtualEnvironment(1)
  const server = memoryServer({ environment: env })
  const origin = env.clock.now()
  const now = () => env.clock.now() - origin
  const pause = (ms) => new Promise((resolve) => env.clock.timer(ms, resolve))
  const state = { endsAt: undefined, requests: 0, failsAt: undefined }
  const open = () => {
    const store = server.connect()
    const acquire = async (claim, call) => {
      state.requests++
      await pause(30)
      if (state.failsAt <= now()) {
        state.failsAt = undefined
        throw new Error('connection reset')
      }
      if (now() >= startsAtMs) state.endsAt ??= now() + PAUSE_MS
      if (isEndless) state.endsAt = now() + PAUSE_MS
      const retryAfterMs = state.endsAt - now()
      if (!(retryAfterMs > 0)) return store.acquire(claim, call)
      return { kind: 'not-ready', why: 'promoted', retryAfterMs, restartGrace: true, waitOut }
    }
    const changed = { acquire, tuning: { ...store.tuning, maxWaitersPerKey } }
    const get = (_, name) => changed[name] ?? (store[name]?.bind ? store[name].bind(store) : store[name])
    return createLeases(new Proxy(store, { get }), { environment: env, onWarning() {} })
  }
  return { env, open, now, pause, state }
}

const CALLS = {
  tryRun: (leases, work) => leases.tryRun('k', work),
  'run with a short wait': (leases, work) => leases.run('k', { waitMs: 5 }, work),
  once: (leases, work) => leases.once('k', { slot: 'monday' }, work),
  runAll: (leases, work) => leases.runAll(['a', 'b', 'c', 'd', 'e', 'f'], { waitMs: 0 }, work),
  'a permit': (leases, work) => leases.semaphore('k', { limit: 3 }).tryRun(work),
  'a permit with a short wait': (leases, work) => leases.semaphore('k', { limit: 3 }).run({ waitMs: 100 }, work),
  'several permits': (leases, work) => leases.semaphore('k', { limit: 3 }).runMany(2, { waitMs: 0 }, work),
  'a reader': (leases, work) => leases.readWrite('k').read.tryRun(work),
  'a writer': (leases, work) => leases.readWrite('k').write.tryRun(work),
}

for (const [name, call] of Object.entries(CALLS)) {
  test(`${name} waits until the precaution has ended, and then does its work`, async () => {
    const { env, open, now } = scene()
    const leases = open()
    const startedAt = []
    await env.runUntil(call(leases, () => void startedAt.push(now())))
    assert.equal(startedAt.length, 1)
    assert.ok(startedAt[0] >= PAUSE_MS && startedAt[0] < PAUSE_MS + 500, `started after ${startedAt[0]} ms`)
    await env.runUntil(leases.close())
  })

  test(`${name} fails in the end if the precaution keeps starting again`, async () => {
    const { env, open, now } = scene({ isEndless: true, maxWaitersPerKey: 1 })
    const leases = open()
    const calls = [1, 2, 3].map(() => call(leases, () => assert.fail('it ran')))
    const results = await env.runUntil(Promise.allSettled(calls), 800_000)
    for (const { reason } of results) assert.equal(reason.code, 'ERR_LEASE_NOT_READY')
    assert.ok(now() >= 360_000)
    await env.runUntil(leases.close())
  })
}

test("a precaution does not prolong a pattern's wait for another key, or its next wait", async () => {
  const { env, open, now, pause } = scene({ startsAtMs: 1_000 })
  const leases = open()
  const full = leases.semaphore('full', { limit: 1 })
  await env.runUntil(full.acquire())
  await env.runUntil(pause(1_000))
  const other = leases.semaphore('k', { limit: 1 })
  const first = other.acquire({ waitMs: 500 })
  for (const semaphore of [full, other]) {
    const from = now()
    await assert.rejects(env.runUntil(semaphore.acquire({ waitMs: 500 })), { code: 'ERR_LEASE_HELD' })
    assert.ok(now() - from < 700, `ended after ${now() - from} ms`)
    await env.runUntil(first)
  }
})

test('a call that does not wait still fails in a grace period whose cause is certain', async () => {
  const { env, open, now } = scene({ waitOut: false })
  await assert.rejects(env.runUntil(open().tryAcquire('k')), { code: 'ERR_LEASE_NOT_READY' })
  assert.equal(now(), 30)
})

test('of several calls that do not wait, one gets the key and the others learn at once that it is held', async () => {
  const { env, open, now, state } = scene()
  const calls = [open().tryAcquire('k')]
  await env.advance(4_000)
  calls.push(open().tryAcquire('k'), open().tryAcquire('k'))
  const results = await env.runUntil(Promise.all(calls))
  assert.equal(results.filter(Boolean).length, 1)
  assert.ok(now() < PAUSE_MS + 200)
  assert.ok(state.requests < 200, `${state.requests} requests`)
})

for (const waitMs of [10, 1_000]) {
  test(`calls that queue inside the process keep their wait of ${waitMs} ms`, async () => {
    const { env, open, now, pause } = scene({ maxWaitersPerKey: 1 })
    const leases = open()
    const calls = Array.from({ length: 5 }, () => leases.run('k', { waitMs }, () => pause(100)))
    const results = await env.runUntil(Promise.allSettled(calls))
    const later = waitMs === 10 ? 'ERR_LEASE_HELD' : undefined
    assert.deepEqual(
      results.map(({ reason }) => reason?.code),
      [undefined, later, later, later, later],
    )
    assert.ok(now() > PAUSE_MS)
  })
}

const RIVALS = {
  groups: (leases, options, work, n) => leases.runAll([`a${n}`, 'b'], options, work),
  'callers of a permit': (leases, options, work) => leases.semaphore('one', { limit: 1 }).run(options, work),
  'callers of several permits': (leases, options, work) =>
    leases.semaphore('three', { limit: 3 }).runMany(2, options, work),
  'readers and writers': (leases, options, work, n) =>
    leases.readWrite('k')[n % 2 ? 'write' : 'read'].run(options, work),
  'fenced readers': (leases, options, work) => leases.readWrite('k', { fencedReads: true }).read.run(options, work),
}

for (const [name, call] of Object.entries(RIVALS)) {
  for (const instances of [1, 4]) {
    test(`${name} in ${instances} instances still have their waitMs for each other after the precaution`, async () => {
      const { env, open, pause } = scene()
      const all = Array.from({ length: instances }, open)
      const calls = [0, 1, 2, 3].map((n) => call(all[n % instances], { waitMs: 5_000 }, () => pause(400), n))
      const results = await env.runUntil(Promise.allSettled(calls))
      assert.deepEqual(
        results.flatMap(({ reason }) => reason?.message ?? []),
        [],
      )
    })
  }

  test(`${name} give up once the precaution and their waitMs have passed`, async () => {
    const { env, open, now } = scene({ startsAtMs: 1_000 })
    const holder = open()
    for (const key of ['b', 'k']) await env.runUntil(holder.acquire(key))
    await env.runUntil(holder.semaphore('one', { limit: 1 }).acquire())
    await env.runUntil(holder.semaphore('three', { limit: 3 }).acquireMany(3))
    await env.advance(1_000 - now())
    await assert.rejects(env.runUntil(call(open(), { waitMs: 5_000 }, assert.fail, 0)), { code: 'ERR_LEASE_HELD' })
    assert.ok(Math.abs(now() - 6_000 - PAUSE_MS) < 500, `ended after ${now()} ms`)
  })
}

test('fenced readers that do not wait never refuse each other after the precaution', async () => {
  const { env, open } = scene()
  const read = () =>
    open()
      .readWrite('k', { fencedReads: true })
      .read.tryRun(() => {})
  const results = await env.runUntil(Promise.all([read(), read(), read(), read()]))
  assert.deepEqual(
    results.map(({ ran }) => ran),
    [true, true, true, true],
  )
})

test('a drain does not wait for a job that the precaution has kept from starting', async () => {
  const { env, open, now } = scene()
  const leases = open()
  schedule(leases, 'tick', { cron: '* * * * * *' }, assert.fail)
  const call = settling(leases.once('k', { slot: 'monday' }, assert.fail))
  await env.advance(3_000)
  await env.runUntil(leases.close({ drainMs: 60_000 }))
  assert.equal(call.error.code, 'ERR_LEASE_CLOSED')
  assert.ok(now() < PAUSE_MS, `closed after ${now()} ms`)
})

test('a schedule runs the time at which it met the precaution', async () => {
  const { env, open } = scene({ startsAtMs: 3_600_000 })
  const [leases, runs, errors] = [open(), [], []]
  schedule(
    leases,
    'job',
    { cron: '0 * * * *', onError: (error) => errors.push(error) },
    (_, run) => void runs.push(run),
  )
  await env.advance(3 * 3_600_000)
  const gaps = runs.slice(1).map(({ plannedAt }, index) => plannedAt - runs[index].plannedAt)
  assert.deepEqual([new Set(gaps), runs.length >= 3, errors], [new Set([3_600_000]), true, []])
  await env.runUntil(leases.close())
})

test('only the precaution is added to a wait that began before it', async () => {
  const { env, open, now } = scene({ startsAtMs: 3_000 })
  await env.runUntil(open().acquire('k'))
  await assert.rejects(env.runUntil(open().acquire('k', { waitMs: 8_000 })), { code: 'ERR_LEASE_HELD' })
  assert.ok(Math.abs(now() - 8_000 - PAUSE_MS) < 200, `ended after ${now()} ms`)
})

test('a failed request does not end the wait', async () => {
  const { env, open, state } = scene()
  const call = open().tryAcquire('k')
  for (let failures = 0; failures < 50; failures++) {
    await env.advance(20)
    if (failures > 2) state.failsAt = 0
  }
  assert.ok(await env.runUntil(call))
})

test('a signal or close() ends the wait', async () => {
  const { env, open } = scene()
  const [leases, stop] = [open(), new AbortController()]
  const [aborted, closed] = [leases.tryAcquire('a', { signal: stop.signal }), leases.tryAcquire('b')].map(settling)
  await env.advance(2_000)
  stop.abort('enough')
  await env.advance(1)
  assert.deepEqual([aborted.error, closed.state], ['enough', 'pending'])
  await env.runUntil(leases.close(), 1_000)
  assert.equal(closed.error.code, 'ERR_LEASE_CLOSED')
})
