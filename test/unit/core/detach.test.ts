import assert from 'node:assert/strict'
import test from 'node:test'
import { createLeases, type Store, StoreError, sleep } from '../../../src/index.js'
import { MAX_TTL_ADVICE } from '../../../src/stores/shared/options.js'
import { delayReply, pass } from '../../../src/verification/faults/index.js'
import { type Fixture, fixture } from '../../support/core/fixture.js'

const onFixture = (name: string, body: (fixture: Fixture) => Promise<void>) =>
  test(name, async () => {
    const detachable = fixture({}, 1, true)
    await body(detachable)
    await detachable.end()
  })

onFixture('a detached lease survives its instance and is adopted once', async ({ leases, others, advance, events }) => {
  const { token, lease } = await leases.run('k', async (lease) => ({ lease, token: await lease.detach() }))
  assert.equal(lease.held, false)
  await assert.rejects(lease.detach(), { code: 'ERR_LEASE_LOST' })
  await leases.close()
  await advance(900)
  assert.equal(await others.tryAcquire('k'), null)
  const adopted = await others.adopt(token)
  await assert.rejects(others.adopt(token), { code: 'ERR_LEASE_LOST', message: /already adopted/ })
  await advance(5000)
  assert.deepEqual([adopted.fence, await adopted.release()], [lease.fence, 'released'])
  assert.deepEqual(
    events.map(({ type }) => type),
    ['attempt', 'acquired', 'renewed', 'released'],
  )
})

onFixture('a detached lease is not renewed', async ({ leases, advance }) => {
  const token = await (await leases.acquire('k')).detach()
  await advance(1001)
  await assert.rejects(leases.adopt(token), { code: 'ERR_LEASE_LOST' })
})

onFixture('bad input leaves the token usable', async ({ leases, server, env }) => {
  const token = await (await leases.acquire('k')).detach()
  const changed = [...token].map((char, i) => token.slice(0, i) + (char === 'A' ? 'B' : 'A') + token.slice(i + 1))
  for (const damaged of [undefined, '', token.slice(0, -1), ...changed])
    await assert.rejects(leases.adopt(damaged as string), /TypeError: invalid lease token/)
  for (const options of [{ namespace: 'other' }, { lockDelayMs: 5 }])
    await assert.rejects(createLeases(server.connect(), { ...options, environment: env }).adopt(token), RangeError)
  assert.ok((await leases.adopt(token)).held)
})

onFixture('a lease that cannot be detached stays held', async ({ server, env }) => {
  const store = server.connect()
  for (const [traits, options, error] of [
    [{ detachable: false }, {}, { code: 'ERR_LEASE_UNSUPPORTED' }],
    [{ ttlMaxMs: 30_000, longTtlMaxMs: 90_000 }, { ttlMs: 60_000 }, /maxTtlMs to 60,?000/],
    [{}, { minHoldMs: 100 }, /minHoldMs/],
  ] as const) {
    const limited = { ...store, traits: { ...store.traits, ...traits }, ttlAdvice: MAX_TTL_ADVICE }
    await using lease = await createLeases(limited, { environment: env, onWarning() {} }).acquire('k', options)
    await assert.rejects(lease.detach(), error)
    assert.ok(lease.held)
  }
})

onFixture('the lease is released if the store cannot detach it', async ({ server, env, ownerOf }) => {
  const store = { ...server.connect(), detach: () => Promise.reject(new StoreError('reset', 'unknown')) }
  const lease = await createLeases(store, { environment: env }).acquire('k')
  await assert.rejects(lease.detach(), { code: 'ERR_LEASE_UNAVAILABLE' })
  assert.equal(ownerOf('k'), null)
})

onFixture('after a lost response, the TTL counts from the first request', async ({ leases, server, env }) => {
  const store = server.connect() as Required<Store>
  let calls = 0
  const adopt: Store['adopt'] = (...args) =>
    store.adopt(...args).then((outcome) => (calls++ ? outcome : new Promise(() => {})))
  const token = await (await leases.acquire('k')).detach()
  await using lease = await env.runUntil(createLeases({ ...store, adopt }, { environment: env }).adopt(token))
  assert.deepEqual([calls, env.clock.now() + lease.remainingMs], [2, 988])
})

onFixture('close() during an adoption leaves nothing held', async ({ leases, others, ownerOf }) => {
  const adoption = others.adopt(await (await leases.acquire('k')).detach())
  await Promise.all([assert.rejects(adoption, { code: 'ERR_LEASE_CLOSED' }), others.close()])
  assert.equal(ownerOf('k'), null)
})

onFixture('adopt() ignores whitespace around the token', async ({ leases }) => {
  const lease = await leases.acquire('k')
  const adopted = await leases.adopt(` ${await lease.detach()}\r\n`)
  assert.equal(adopted.fence, lease.fence)
  await adopted.release()
})

onFixture('an adoption that was sent joins the drain, or ends with it', async ({ leases, store, others, ...f }) => {
  const tokens = await Promise.all(['a', 'b'].map(async (key) => (await others.acquire(key)).detach()))
  store.plan((_operation, _nth, key, _owner, method) => (method ? delayReply(key?.name === 'a' ? 50 : 150) : pass))
  const job = leases.adopt(tokens[0]).then((lease) => sleep(f.env.clock, 30).then(() => lease.release()))
  const tooLate = assert.rejects(leases.adopt(tokens[1]), { code: 'ERR_LEASE_CLOSED' })
  const [outcome] = await f.runUntil(Promise.all([job, tooLate, leases.close({ drainMs: 100 })]))
  assert.deepEqual([outcome, f.ownerOf('a'), f.ownerOf('b')], ['released', null, null])
})

onFixture('the TTL of an adoption replaces that of the detached lease', async ({ leases, others, advance }) => {
  const token = await (await leases.acquire('k', { ttlMs: 3_600_000 })).detach()
  for (const ttlMs of [0, null, '5s']) await assert.rejects(others.adopt(token, { ttlMs }), /ttlMs must be/)
  const adopted = await others.adopt(token, { ttlMs: 600 })
  await advance(5_000)
  const next = await others.adopt(await adopted.detach(), { ttlMs: 2_000, heartbeat: false })
  await advance(1_900)
  assert.deepEqual([adopted.ttlMs, next.held, await leases.tryAcquire('k')], [600, true, null])
  await (await others.adopt(await next.detach())).detach()
  await advance(2_001)
  assert.equal(await leases.inspect('k'), null)
})

onFixture('an adoption with a shorter TTL has time to connect', async ({ leases, others, store, runUntil }) => {
  const token = await (await others.acquire('k', { ttlMs: 3_600_000 })).detach()
  store.plan((_operation, _nth, _key, _owner, method) => (method === 'adopt' ? delayReply(1_000) : pass))
  assert.ok((await runUntil(leases.adopt(token, { ttlMs: 3_000 }))).held)
})
