/** Requests that share a script call keep their own parameters and outcomes. */
import assert from 'node:assert/strict'
import { after, describe, test } from 'node:test'
import type { Claim, Store } from '../../../src/store.js'
import { hold, plainClaim } from '../../support/core/claims.js'
import { inOneBatch } from '../../support/redis/batch.js'
import { type OpenOptions, RedisContext } from '../../support/redis/context.js'
import { redisServer } from '../../support/servers/redis.js'
import { MINIMUM_ACL } from '../../support/servers/redis-acl.js'
import { until } from '../../support/waiting/until.js'

const call = () => ({ signal: new AbortController().signal })
const claim = (name: string, overrides: Partial<Claim> = {}): Claim =>
  plainClaim(`owner of ${name}`, { key: { namespace: 'n', name }, ttlMs: 30_000, ...overrides })
const kindsOf = (results: readonly PromiseSettledResult<{ kind: string }>[]) =>
  results.map((result) => (result.status === 'fulfilled' ? result.value.kind : result.reason.effect))

describe('Redis batches', async () => {
  const redis = new RedisContext(await redisServer())
  const { server } = redis
  after(() => redis.end())
  async function open(options?: OpenOptions) {
    await server.send('FLUSHALL')
    const store = (await redis.store(options)) as Required<Store>
    await store.probe(call())
    return store
  }

  test('free, held, repeated, foreign and cancelled requests share a batch', async () => {
    const store = await open()
    await hold(store, claim('held', { owner: 'other' }))
    await server.send('RPUSH', 'holdfast:lease:n:foreign', 'x')
    const controller = new AbortController()
    const claims = [
      claim('a'),
      claim('held'),
      claim('foreign'),
      claim('b', { label: 'é\n b', minHoldMs: 900_000 }),
      claim('c'),
    ]
    const pending = inOneBatch(store, () => [
      store.acquire(claim('cancelled'), { signal: controller.signal }),
      ...claims.map((each) => store.acquire(each, call())),
    ])
    controller.abort()
    assert.deepEqual(kindsOf(await Promise.allSettled(pending)), [
      'none',
      'granted',
      'held',
      'none',
      'granted',
      'granted',
    ])
    const [b, c, cancelled] = await Promise.all(
      ['b', 'c', 'cancelled'].map((name) => store.inspect(claim(name).key, call())),
    )
    assert.deepEqual([b?.label, c?.label, cancelled], ['é\n b', undefined, null])
    assert.ok(Number(b?.remainingMs) > 30_000 && Number(c?.remainingMs) <= 30_000)

    const rivals = inOneBatch(store, () => ['x', 'y', 'x'].map((owner) => store.acquire(claim('d', { owner }), call())))
    assert.deepEqual(kindsOf(await Promise.allSettled(rivals)), ['granted', 'held', 'granted'])
  })

  test('each request gets its own floor above 2^53, and the counter covers them all', async () => {
    const store = await open()
    const base = 2n ** 62n
    await server.send('SET', 'holdfast:fence', `${base}`)
    const floors = [0n, base + 3n, base + 9n, base, base + 5n]
    const held = await inOneBatch(store, () =>
      Promise.all(floors.map((fenceFloor, i) => hold(store, claim(`${i}`, { fenceFloor })))),
    )
    assert.deepEqual(
      held.map(({ fence }) => fence - base),
      [1n, 3n, 9n, 1n, 5n],
    )
    assert.equal((await hold(store, claim('next'))).fence, base + 10n)
  })

  test("a quorum's proposed tokens are granted and stored, unless the counter has passed them", async () => {
    const store = await open()
    const base = BigInt(Date.now() + 3_600_000) * 1000n
    const cases = [
      { floors: [2, 2, 7], tokens: [2, 2, 7] },
      { floors: [-5, 0, 1, 4], tokens: [1, 1, 1, 4] },
      { floors: [-5, -4], tokens: [1, 1] },
      { floors: [9, -1, 3], tokens: [9, 1, 3] },
      // The repeated key ends the shortcut in the middle of the batch.
      { floors: [-1, 3, 4, 6], tokens: [1, 3, 3, 6], names: 'abbc' },
    ]
    for (const [index, { floors, tokens, names = 'abcd' }] of cases.entries()) {
      await server.send('SET', 'holdfast:fence', `${base}`)
      const claims = floors.map((floor, i) => claim(index + names[i], { fenceFloor: base + BigInt(floor) }))
      const held = await inOneBatch(store, () => Promise.all(claims.map((each) => hold(store, each))))
      const stored = await Promise.all(claims.map(({ key }) => store.inspect(key, call())))
      const offsets = (all) => all.map(({ fence }) => Number(fence - base))
      assert.deepEqual([offsets(held), offsets(stored)], [tokens, tokens])
      assert.deepEqual(offsets([await hold(store, claim(`next ${index}`))]), [Math.max(...tokens) + 1])
    }
  })

  for (const term of ['ttlMs', 'lockDelayMs', 'minHoldMs']) {
    test(`requests that differ only in ${term} each get their own expiry`, async () => {
      const store = await open()
      const longer = { [term]: 900_000 }
      const assertExpiries = async (short: Claim, long: Claim) => {
        const [first, second] = await Promise.all([short, long].map(({ key }) => store.inspect(key, call())))
        assert.ok(Number(first?.remainingMs) <= 30_000, `the short lease has ${first?.remainingMs} ms`)
        assert.ok(Number(second?.remainingMs) > 800_000, `the long lease has ${second?.remainingMs} ms`)
      }
      await hold(store, claim('creates the counter'))
      await inOneBatch(store, () => Promise.all([hold(store, claim('a')), hold(store, claim('b', longer))]))
      await assertExpiries(claim('a'), claim('b'))
      if (term === 'minHoldMs') return

      const [c, d] = [await hold(store, claim('c')), await hold(store, claim('d'))]
      await inOneBatch(store, () => Promise.all([store.renew(c, call()), store.renew({ ...d, ...longer }, call())]))
      await assertExpiries(claim('c'), claim('d'))
    })
  }

  test("a former holder's release spares the successor, wherever it is in the batch", async () => {
    const store = await open()
    for (const position of [0, 1, 2]) {
      const held = await Promise.all(['a', 'b', 'c'].map((name) => hold(store, claim(name + position))))
      const refs = held.with(position, { ...held[position], owner: 'former' })
      const releases = inOneBatch(store, () => refs.map((ref) => store.release(ref, call())))
      const expected = ['released', 'released', 'released'].with(position, 'absent')
      assert.deepEqual(kindsOf(await Promise.allSettled(releases)), expected)
      assert.equal((await store.renew(held[position], call())).kind, 'renewed')
    }
  })

  test("a successor's attempt does not overtake its release by joining an older batch", async () => {
    const store = await open()
    await store.release(await hold(store, claim('loads the scripts')), call())
    const holder = await hold(store, claim('k'))
    const calls = inOneBatch(store, () => [
      store.acquire(claim('other'), call()),
      store.release(holder, { ...call(), hasSuccessor: true }),
      store.acquire(claim('k', { owner: 'next' }), call()),
    ])
    assert.deepEqual(kindsOf(await Promise.allSettled(calls)), ['granted', 'released', 'granted'])
  })

  for (const rule of ['+mget', '-mget']) {
    test(`releases check each owner and wake unqueued waiters, with ${rule}`, async () => {
      await server.send('ACL', 'SETUSER', rule, 'on', '>secret', ...MINIMUM_ACL, rule)
      const store = await open({ client: { username: rule, password: 'secret' } })
      for (const name of ['a', 'b', 'kept']) await hold(store, claim(name))
      let hints = 0
      await store.watch(claim('a', { owner: 'waiter' }), () => hints++, call())
      await server.send('ACL', 'LOG', 'RESET')
      const releases = inOneBatch(store, () => [
        store.release(claim('a'), call()),
        store.release(claim('a'), call()),
        store.release(claim('b', { owner: 'owner' }), call()),
        store.release(claim('kept'), { ...call(), keepMs: 30_000 }),
      ])
      assert.deepEqual(kindsOf(await Promise.allSettled(releases)), ['released', 'absent', 'absent', 'released'])
      const left = await Promise.all(['a', 'b', 'kept'].map((name) => store.inspect(claim(name).key, call())))
      assert.deepEqual(
        left.map((holding) => holding?.state),
        [undefined, 'held', 'kept'],
      )
      await until('the waiter is woken', async () => hints > 0)

      // Without a tombstone or a wrong owner, the leases are deleted together.
      for (const name of ['a', 'c']) await hold(store, claim(name))
      const releaseAll = async (...refs: Claim[]) =>
        kindsOf(await inOneBatch(store, () => Promise.allSettled(refs.map((ref) => store.release(ref, call())))))
      assert.deepEqual(await releaseAll(claim('c'), claim('b', { owner: 'owner' })), ['released', 'absent'])
      assert.deepEqual(await releaseAll(claim('a'), claim('b'), claim('a')), ['released', 'released', 'absent'])
      assert.equal(await store.inspect(claim('b').key, call()), null)
      await until('the waiter is woken again', async () => hints > 1)
      assert.doesNotMatch(String(await server.send('ACL', 'LOG')), /object,mget/)
    })
  }

  test('late watches report any number of revocations, before and after subscribing', async () => {
    const store = await open()
    for (const round of ['before', 'after']) {
      const held = await Promise.all(Array.from({ length: 400 }, (_, i) => hold(store, claim(`${round} ${i}`))))
      await Promise.all(held.slice(1).map(({ key }, i) => store.revoke(key, { force: i % 2 === 0 }, call())))
      const hinted = new Set<number>()
      await Promise.all(held.map((each, i) => store.watch(each, () => hinted.add(i), call())))
      await until('every revoked holder has a hint', async () => hinted.size >= 399)
      assert.ok(!hinted.has(0))
    }
  })

  test('adoption and records respect the grace period, waitReplicas and foreign data', async () => {
    const store = await open()
    const held = await hold(store, claim('k'))
    const adoption = { ...held, newOwner: held.owner, life: 'outlives-process', state: '' } as const
    const record = { value: '["100%"]', retainMs: 2 ** 38 }
    const cautious = await redis.store({ store: { trustRestart: false, maxTtlMs: 3_600_000 } })
    await assert.rejects(async () => cautious.adopt?.(adoption, call()), { effect: 'none', message: /grace period/ })
    const replicated = await redis.store({ store: { waitReplicas: 1 } })
    const unconfirmed = { effect: 'unknown', message: /only 0 of 1 replicas/ }
    await assert.rejects(async () => replicated.adopt?.({ ...adoption, ttlMs: 1_000 }, call()), unconfirmed)
    await assert.rejects(async () => replicated.writeRecord?.(held, record, call()), unconfirmed)
    assert.deepEqual(await store.readRecord(held, call()), { kind: 'read', values: [record.value] })
    await server.send('SET', 'holdfast:record:n:k', 'foreign')
    await assert.rejects(store.writeRecord(held, record, call()), /does not contain a valid record/)
    assert.equal(await server.send('GET', 'holdfast:record:n:k'), 'foreign')
  })
})
