/** How a semaphore finds a free permit, with and without `Store.findFree`. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, StoreError } from '../../../src/index.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { permitKey } from '../../../src/util/derived-keys.js'
import { faultyStore } from '../../../src/verification/faults/index.js'
import { searchByInspection } from '../../support/core/find-free.js'

const range = (length: number) => Array.from({ length }, (_, n) => n)

/** Others hold the permits for which `isHeld` is true. A round trip takes 10 ms. */
async function setUp(limit: number, isHeld: (index: number) => boolean, findFree?) {
  const environment = virtualEnvironment(1)
  const server = memoryServer({ environment })
  const options = { environment, ttlMs: 600_000 }
  const others = createLeases(server.connect(), options)
  const held = range(limit).filter(isHeld)
  const permits = await environment.runUntil(Promise.all(held.map((index) => others.acquire(permitKey('k', index)))))
  const client = server.connect()
  const store = faultyStore(
    { ...client, ...(findFree && { findFree: findFree(client) }) },
    { clock: environment.clock },
  )
  store.delayReplies(10)
  const semaphore = createLeases(store, options).semaphore('k', { limit })
  const timed = async (call) => {
    const startedAt = environment.clock.now()
    const result = await environment.runUntil(call)
    return [result, Math.round((environment.clock.now() - startedAt) / 10)]
  }
  return { environment, others, permits, store, semaphore, timed }
}

for (const [name, findFree] of [['has no search'], ['declines the search', () => async () => undefined]] as const)
  test(`if the store ${name}, an uncontended call inspects nothing`, async () => {
    const { store, semaphore, timed } = await setUp(1_000, () => false, findFree)
    await timed(Promise.all(range(50).map(() => semaphore.run(() => {}))))
    // A search counts as one inspection.
    assert.deepEqual([store.count('acquire'), store.count('inspect')], [50, findFree ? 1 : 0])
  })

test('a caller whose guesses have been right stops searching, until one is wrong', async () => {
  let searches = 0
  const counted = (client) => (search, call) => {
    searches++
    return searchByInspection(client)(search, call)
  }
  const { others, semaphore, timed } = await setUp(20, (index) => index > 0, counted)
  for (let call = 0; call < 30; call++) await timed(semaphore.run(() => {}))
  assert.equal(searches, 8)
  await timed(others.acquire('k'))
  assert.deepEqual(await timed(semaphore.tryAcquire()), [null, 2])
  assert.deepEqual(await timed(semaphore.tryAcquire()), [null, 1])
})

for (const [limit, trips] of [
  [1, 1],
  [5, 2],
  [20, 3],
  [1_000, 7],
])
  test(`without a search, ${limit} permits refuse in ${trips} round trips, with one request each`, async () => {
    const { store, semaphore, timed } = await setUp(limit, () => true)
    assert.deepEqual(await timed(semaphore.tryAcquire()), [null, trips])
    assert.equal(store.count('acquire') + store.count('inspect'), limit)
  })

const WRONG_SEARCHES = {
  'numbers beyond the limit': () => async () => [20, 21, -1, 1.5, Number.NaN],
  'held permits': () => async (search) => range(Math.min(search.count, search.size)),
  'one permit many times': () => async (search) => range(search.count).fill(3),
}

for (const [name, findFree] of Object.entries(WRONG_SEARCHES))
  test(`a search that names ${name} grants nothing`, async () => {
    const { semaphore, timed } = await setUp(20, () => true, findFree)
    assert.equal((await timed(semaphore.tryAcquire()))[0], null)
  })

test('a failed search does not fail a good guess, and is not reported as a full semaphore', async () => {
  const failing = () => () => Promise.reject(new StoreError('no search', 'none'))
  const { semaphore, timed } = await setUp(20, (index) => index > 0, failing)
  assert.equal((await timed(semaphore.tryAcquire()))[0].key, 'k')
  await assert.rejects(timed(semaphore.tryAcquire()), { code: 'ERR_LEASE_UNAVAILABLE', message: /"k".*no search/ })
})

for (const findFree of [undefined, searchByInspection])
  test(`${findFree ? 'with' : 'without'} a search, callers get all the scattered permits, and no more`, async () => {
    const { store, semaphore, timed } = await setUp(300, (index) => index % 7 !== 3, findFree)
    const [permits] = await timed(Promise.all(range(60).map(() => semaphore.tryAcquire())))
    const free = range(300).filter((index) => index % 7 === 3)
    const keys = permits.flatMap((permit) => permit?.key ?? [])
    assert.deepEqual(keys.toSorted(), free.map((index) => permitKey('k', index)).toSorted())
    assert.equal(store.count('release'), 0)
  })

for (const findFree of [undefined, searchByInspection])
  test(`${findFree ? 'with' : 'without'} a search, waiters soon notice that a run of permits is free`, async () => {
    for (const [from, to] of [
      [0, 1_000],
      [1_000, 2_000],
    ]) {
      const { environment, permits, semaphore, timed } = await setUp(2_000, () => true, findFree)
      const waiters = Promise.all(range(200).map(() => semaphore.acquire()))
      await environment.advance(10_000)
      await Promise.all(permits.slice(from, to).map((permit) => permit.release()))
      const [, trips] = await timed(waiters)
      // The polls of so large a semaphore are up to 200 round trips apart.
      assert.ok(trips <= 50, `${trips} round trips`)
    }
  })
