/** A store that releases the owner token on its own, in a request that the core has already retried. */
import assert from 'node:assert/strict'
import { test } from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import { createLeases, type Store, StoreError } from '../../../src/index.js'
import { sleep } from '../../../src/runtime/environment.js'
import { memoryServer } from '../../../src/stores/memory.js'

const background = { signal: new AbortController().signal }

/** The first request times out after 100 ms. `releaseAt` is when it fails, and `replyAt` when the retry returns. */
function setUp(releaseAt: number, replyAt: number) {
  const environment = virtualEnvironment(1)
  const server = memoryServer({ environment })
  // A watch would tell the holder of the release.
  const { watch: _, ...right } = server.connect()
  const until = (ms: number) => sleep(environment.clock, ms - environment.clock.now())
  const owners: string[] = []
  const store: Store = {
    ...right,
    async acquire(claim, call) {
      const count = owners.push(claim.owner)
      const outcome = await right.acquire(claim, call)
      if (count === 2) await until(replyAt)
      if (count > 1) return outcome
      await until(releaseAt)
      void right.release(claim, background)
      throw new StoreError('not replicated, so the lease was released', 'released')
    },
  }
  const options = { environment, ttlMs: 10_000, callTimeoutMs: 100, waitForStore: true }
  return { environment, owners, leases: createLeases(store, options), rival: createLeases(server.connect(), options) }
}

test('the grant of a retry is not accepted after the first request has reported a release', async () => {
  const { environment, owners, leases, rival } = setUp(140, 160)
  const lease = await environment.runUntil(leases.acquire('k', { waitMs: 5_000 }))
  await environment.advance(100)
  assert.equal((await environment.runUntil(rival.tryAcquire('k')))?.fence, undefined)
  assert.ok(lease.held)
  assert.notEqual(lease.owner, owners[0])
})

test('a lease is lost as soon as an earlier request reports a release', async () => {
  const { environment, leases, rival } = setUp(300, 120)
  const lease = await environment.runUntil(leases.acquire('k', { waitMs: 5_000 }))
  assert.ok(lease.held)
  await environment.advance(300 - environment.clock.now())
  assert.ok(await environment.runUntil(rival.tryAcquire('k')))
  assert.equal(lease.held, false)
  assert.equal(lease.signal.reason.reason, 'missing')
})

test('a queued waiter changes its token after an earlier request reports a release', async () => {
  const environment = virtualEnvironment(1)
  const right = memoryServer({ environment }).connect()
  const owners: string[] = []
  const store: Store = {
    ...right,
    async acquire(claim, call) {
      if (owners.push(claim.owner) > 1)
        return environment.clock.now() < 500 ? { kind: 'held', queued: true } : right.acquire(claim, call)
      await sleep(environment.clock, 300)
      throw new StoreError('released', 'released')
    },
  }
  const leases = createLeases(store, { environment, ttlMs: 10_000, callTimeoutMs: 100 })
  const lease = await environment.runUntil(leases.acquire('k', { waitMs: 20_000 }))
  assert.notEqual(lease.owner, owners[0])
})
