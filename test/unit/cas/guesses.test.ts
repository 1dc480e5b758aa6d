/** Writes that go without a read, and the handovers that they make fast. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { StoreError } from '../../../src/errors.js'
import { type CasReport, casStore, keyHash } from '../../../src/stores/cas.js'
import { deferred } from '../../../src/util/async.js'
import { casWorld } from '../../support/cas/server.js'
import { plainClaim } from '../../support/core/claims.js'

const call = { signal: new AbortController().signal }
const key = { namespace: 'default', name: 'k' }
const claim = (owner: string, more = {}) => plainClaim(owner, { key, ttlMs: 10_000, ...more })
const claimOf = (name: string) => claim(name, { key: { ...key, name } })

/** A store after one write. `freeze` lets time pass without its clocks, and `faults` replace its next writes. */
async function usedStore(resolutionMs = 0) {
  const world = casWorld('guesses', resolutionMs)
  const { env, server } = world
  let frozenMs = 0
  let suspendedMs = 0
  const clock = {
    now: () => env.clock.now() - frozenMs - suspendedMs,
    wall: () => env.clock.wall() - frozenMs,
    timer: env.clock.timer.bind(env.clock),
  }
  const backend = server.connect()
  const faults: ((write: () => Promise<boolean>, report: CasReport<string>) => Promise<boolean>)[] = []
  const write = (...args) => faults.shift()?.(() => backend.write(...args), args[4]) ?? backend.write(...args)
  const environment = { clock, host: env.host, random: env.random }
  const store = casStore({ ...backend, write, list: undefined }, { environment })
  const requests = () =>
    server.requests
      .splice(0)
      .map(({ method, conflict }) => (conflict ? 'conflict' : method))
      .join(' ')
  const hold = async (wanted = claim('a')) => ({ ...wanted, fence: (await store.acquire(wanted, call)).fence })
  const freeze = (ms: number) => env.advance(ms).then(() => (frozenMs += ms))
  const suspend = (ms: number) => env.advance(ms).then(() => (suspendedMs += ms))
  await hold(claimOf('first'))
  assert.equal(requests(), 'read write')
  return { env, server, store, other: world.store(0, { list: undefined }), faults, requests, hold, freeze, suspend }
}

const loseReply = (write) => write().then(() => Promise.reject(new Error('reset')))

for (const resolutionMs of [0, 1_000])
  test(`a new key, a renewal and a release take one write each, at a resolution of ${resolutionMs} ms`, async () => {
    const { env, store, requests, hold } = await usedStore(resolutionMs)
    const held = await hold()
    assert.equal(requests(), 'write')
    for (let n = 0; n < 20; n++) {
      await env.advance(3_333)
      assert.deepEqual([(await store.renew(held, call)).kind, requests()], ['renewed', 'write'])
    }
    assert.deepEqual([(await store.release(held, call)).kind, requests()], ['released', 'write'])
  })

test('a backend that does not report its writes gets a read before each', async () => {
  const { server, client, run } = casWorld()
  const { write } = server.connect()
  const leases = client(0, {}, { list: undefined, write: (...args) => write(...args.slice(0, 4)) })
  for (const name of ['a', 'a', 'b']) await run(() => leases.run(name, () => {}))
  assert.equal(server.requests.map(({ method }) => method[0]).join(''), 'rw'.repeat(6))
})

for (const [name, fault] of Object.entries({ once: (write) => write(), twice: (write) => write().then(write) }))
  test(`after a freeze, a write that arrives ${name} is corrected to the full duration`, async () => {
    for (const step of ['acquire', 'renew', 'writeRecord']) {
      const { env, server, store, faults, hold, freeze } = await usedStore()
      const wanted = claim('a', { lockDelayMs: 500 })
      const held = step === 'acquire' ? wanted : await hold(wanted)
      await freeze(5_000)
      faults.push(fault)
      if (step === 'writeRecord') await store.writeRecord(held, { value: 'v', retainMs: 10_500 }, call)
      else await store[step](held, call)
      const { freeAt, record } = JSON.parse(server.entries.get(keyHash(key)).value)
      assert.equal((record?.until ?? freeAt) - env.clock.wall(), 11_500, step)
    }
  })

test('a lease that has expired, or was revoked or taken, is not renewed from memory', async () => {
  for (const [reason, released, disturb] of [
    ['missing', 'absent', ({ env }) => env.advance(11_100)],
    ['missing', 'absent', ({ freeze }) => freeze(11_100)],
    ['revoked', 'released', ({ other }) => other.revoke(key, { force: false }, call)],
    [
      'taken',
      'absent',
      ({ other }) => other.revoke(key, { force: true }, call).then(() => other.acquire(claim('b'), call)),
    ],
  ] as const) {
    const world = await usedStore()
    const held = await world.hold()
    await disturb(world)
    assert.deepEqual(await world.store.renew(held, call), { kind: 'lost', reason })
    assert.equal((await world.store.release(held, call)).kind, released)
  }
})

for (const resolutionMs of [0, 1_000])
  test(`a renewal that arrives after the expiry is taken back, at a resolution of ${resolutionMs} ms`, async () => {
    for (const cause of ['freeze', 'delay', 'copy']) {
      const { env, store, other, faults, hold, freeze } = await usedStore(resolutionMs)
      const held = await hold(claim('a', { lockDelayMs: 500 }))
      await env.advance(8_000)
      if (cause === 'delay') faults.push((write) => env.advance(6_000).then(write))
      else await freeze(6_000)
      if (cause === 'copy') faults.push((write) => write().then(write))
      assert.deepEqual(await store.renew(held, call), { kind: 'lost', reason: 'missing' }, cause)
      assert.equal((await other.acquire(claim('b'), call)).kind, 'granted')
    }
  })

test('after a suspend, nothing is written for a lease that has expired', async () => {
  for (const step of ['renew', 'release', 'writeRecord']) {
    const { store, requests, hold, suspend } = await usedStore()
    const held = await hold()
    await suspend(12_000)
    requests()
    if (step === 'writeRecord') await store.writeRecord(held, { value: 'v', retainMs: 60_000 }, call)
    else await store[step](held, call)
    assert.equal(requests(), 'read', step)
  }
})

test('one absurd reading does not reach the expiries and tokens of other keys', async () => {
  const { env, server, store, faults, hold } = await usedStore()
  const held = await hold()
  faults.push((write, report) => write().finally(() => report.written('version', env.clock.wall() + 1e10)))
  await store.release(held, call)
  await Promise.all(Array.from({ length: 50 }, (_, n) => hold(claimOf(`${n}`))))
  for (const { value } of server.entries.values()) {
    const { freeAt, counter } = JSON.parse(value)
    assert.ok(Math.max(freeAt, counter / 1_000) < env.clock.wall() + 100_000, value)
  }
})

test('a wrong guess that a key is new neither changes its token nor reserves a turn', async (t) => {
  for (const owner of ['a', 'b'])
    await t.test(`owner ${owner}`, async () => {
      const { env, server, store, other } = await usedStore()
      const { fence } = await other.acquire(claim('a'), call)
      await env.advance(100)
      const outcome = await store.acquire(claim(owner, { queue: true }), call)
      assert.deepEqual([outcome.fence, server.entries.size], [owner === 'a' ? fence : undefined, 2])
    })
})

for (const isReplyLost of [false, true])
  test(`a token exceeds those pruned during a freeze${isReplyLost ? ', even after a lost reply' : ''}`, async () => {
    const { server, other, faults, hold, freeze } = await usedStore()
    await freeze(60_000)
    const { fence } = await other.acquire(claim('b'), call)
    await freeze(7_200_000)
    server.entries.clear()
    const wanted = claim('a', { ttlMs: 36_000_000 })
    if (isReplyLost) {
      faults.push(loseReply)
      await assert.rejects(hold(wanted), { effect: 'unknown' })
    }
    const held = await hold(wanted)
    assert.ok(held.fence > fence)
    assert.equal((await hold(wanted)).fence, held.fence)
  })

test('a token exceeds that of an entry that was deleted just before a freeze ended', async () => {
  const { server, other, hold, freeze } = await usedStore()
  await freeze(60_000)
  const { fence } = await other.acquire(claim('b'), call)
  await freeze(10)
  server.entries.clear()
  assert.ok((await hold(claim('a', { ttlMs: 600_000 }))).fence > fence)
})

for (const cause of ['a freeze', 'a lost reply'])
  test(`a token that is ahead of the clock is not lowered when its write is repeated after ${cause}`, async () => {
    const { store, faults, hold, freeze } = await usedStore()
    const former = await hold(claim('former', { fenceFloor: 2n ** 60n }))
    await store.release(former, call)
    if (cause === 'a freeze') await freeze(5_000)
    else {
      faults.push(loseReply)
      await assert.rejects(hold(), { effect: 'unknown' })
    }
    assert.equal((await hold()).fence, former.fence + 1n)
  })

test('a store stops expecting new keys when one exists, even if it may not create entries', async () => {
  for (const mayCreate of [true, false]) {
    const { other, faults, requests, hold } = await usedStore()
    for (const name of ['x', 'y'])
      await other.acquire(claimOf(name), call).then(() => other.release(claimOf(name), call))
    requests()
    if (!mayCreate) faults.push(() => Promise.reject(new StoreError('forbidden', 'none')))
    for (const name of ['x', 'y']) assert.ok((await hold(claimOf(name))).fence)
    assert.equal(requests(), `${mayCreate ? 'conflict ' : ''}read write read write`)
  }
})

test('versions are forgotten after a failure, and when they take too much memory', async () => {
  const { store, faults, requests, hold } = await usedStore()
  const held = await hold()
  const renew = async () => requests() && (await store.renew(held, call)).kind === 'renewed' && requests()
  faults.push(loseReply)
  await assert.rejects(hold(claimOf('x')))
  assert.equal(await renew(), 'read write')
  const record = { value: 'v'.repeat(50_000), retainMs: 1_000 }
  for (let n = 0; n < 100; n++) await store.writeRecord(await hold(claimOf(`${n}`)), record, call)
  assert.equal(await renew(), 'read write')
})

test('a release that finds another holder reports a loss, unless its own copy may have freed the key', async () => {
  for (const isRepeated of [false, true]) {
    const { store, other, faults, hold } = await usedStore()
    const held = await hold()
    faults.push(async (write, report) => {
      await (isRepeated ? write().then(report.repeated) : other.revoke(key, { force: true }, call))
      return other.acquire(claim('b'), call).then(write)
    })
    assert.equal((await store.release(held, call)).kind, isRepeated ? 'released' : 'absent')
  }
})

test('either call of a handover can be cancelled alone', async () => {
  for (const cancelled of ['release', 'acquire']) {
    const { store, hold } = await usedStore()
    const held = await hold()
    const signalOf = (name: string) => (name === cancelled ? AbortSignal.abort() : call.signal)
    const results = await Promise.allSettled([
      store.release(held, { signal: signalOf('release'), hasSuccessor: true }),
      store.acquire(claim('b'), { signal: signalOf('acquire') }),
    ])
    const expected = cancelled === 'release' ? ['none', 'held'] : ['released', 'none']
    assert.deepEqual(
      results.map(({ value, reason }) => value?.kind ?? reason.effect),
      expected,
    )
  }
})

// After a long hold, the next holder also reads the reservation.
for (const [holdMs, roundTrips] of [
  [20, 2],
  [2_500, 3],
])
  test(`holds of ${holdMs} ms are ${roundTrips} round trips apart, and another process gets its turn`, async () => {
    const { client, run, pause, now } = casWorld()
    const leases = client()
    const starts: number[] = []
    await run(async () => {
      const work = () => starts.push(now()) && pause(holdMs)
      const all = Promise.all(Array.from({ length: 60 }, () => leases.run('k', work)))
      await pause(1_000)
      await client().run('k', { waitMs: 3_000 + 2 * holdMs }, () => assert.ok(starts.length < 60))
      await all
    })
    const gaps = starts.slice(1).map((at, n) => Math.round(at - starts[n] - holdMs))
    assert.ok(gaps.filter((ms) => ms <= roundTrips * 60).length > 45, `${gaps}`)
  })

for (const first of ['reply', 'write'])
  test(`a late grant does not return a token that its retry replaces, if the ${first} arrives first`, async () => {
    const { env, store, faults } = await usedStore()
    const gates = { reply: deferred(), write: deferred() }
    faults.push(
      (write) => write().finally(() => gates.reply.promise),
      (write) => gates.write.promise.then(write),
    )
    const late = assert.rejects(store.acquire(claim('a'), call), { name: 'StoreError', effect: 'unknown' })
    await env.advance(1_700)
    const retry = store.acquire(claim('a'), call)
    for (const gate of [gates[first], gates.reply, gates.write]) await env.advance(1).then(() => gate.resolve())
    await late
    assert.equal((await store.renew({ ...claim('a'), fence: (await retry).fence }, call)).kind, 'renewed')
  })

test('a clock of whole seconds never makes the remaining time exceed the TTL', async () => {
  const { env, store, other, hold } = await usedStore(1_000)
  const held = await hold()
  for (let n = 0; n < 20; n++) {
    const { remainingMs } = await other.inspect(key, call)
    assert.ok(remainingMs > 9_000 && remainingMs <= 10_000, `${remainingMs} ms remain`)
    await env.advance(330)
    await store.renew(held, call)
  }
})

test('where a failed creation counts against a quota, a store risks one in five minutes', async () => {
  const { server, client, run, pause } = casWorld()
  const [a, b] = [4, 4].map((ms) => client(ms, {}, { chargesFailedCreations: true }))
  await run(async () => {
    for (const round of [1, 2]) {
      for (let n = 0; n < 20; n++) {
        await b.run(`b ${round} ${n}`, () => {})
        for (const name of 'ab') await a.run(`${name} ${round} ${n}`, () => {})
      }
      assert.equal(server.requests.filter(({ conflict }) => conflict).length, round)
      if (round === 1) await pause(300_000)
    }
  })
})
