/** Waiters queue at the arbiter. The members in these tests only pretend to keep a queue. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { virtualEnvironment } from '../../../lab/simulation/index.js'
import type { AcquireOutcome, Store } from '../../../src/store.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { plainClaim } from '../../support/core/claims.js'

const call = { signal: new AbortController().signal }

function fixture() {
  const environment = virtualEnvironment(1)
  const servers = [1, 2, 3].map((i) => memoryServer({ environment: environment.machine(`${i}`) }))
  const requestCounts = [0, 0, 0]
  let isReady = true
  const members = servers.map((server, i): Store => {
    const store = server.connect()
    return {
      ...store,
      async acquire(claim, options): Promise<AcquireOutcome> {
        requestCounts[i] = (requestCounts[i] ?? 0) + 1
        if (!isReady) return { kind: 'not-ready', why: 'it restarted', retryAfterMs: 100 }
        const outcome = await store.acquire(claim, options)
        return outcome.kind === 'held' && claim.queue ? { ...outcome, queued: true } : outcome
      },
    }
  })
  const store = quorumStore(members, { allowLocalMembers: true, environment })
  const restart = () => {
    isReady = false
  }
  const takeRequestCounts = () => requestCounts.splice(0, 3, 0, 0, 0)
  return { store, restart, takeRequestCounts }
}

async function withQueuedWaiter() {
  const { store, ...rest } = fixture()
  assert.equal((await store.acquire(plainClaim('holder'), call)).kind, 'granted')
  await store.watch?.(plainClaim('first'), () => {}, call)
  const waiter = plainClaim('waiter', { queue: true })
  const outcome = await store.acquire(waiter, call)
  assert.ok(outcome.kind === 'held' && outcome.queued)
  rest.takeRequestCounts()
  return { store, waiter, ...rest }
}

test('a waiter contacts only the arbiter until it is granted there, and then the other members', async () => {
  const { store, waiter, takeRequestCounts } = await withQueuedWaiter()
  assert.equal((await store.acquire(waiter, call)).kind, 'held')
  assert.deepEqual(takeRequestCounts().sort(), [0, 0, 1])
  await store.release(plainClaim('holder'), call)
  assert.equal((await store.acquire(waiter, call)).kind, 'granted')
  assert.deepEqual(takeRequestCounts(), [1, 1, 1])
})

test('a queue entry dropped after not-ready is reported as released, so its token is not reused', async () => {
  const { store, waiter, restart } = await withQueuedWaiter()
  restart()
  await assert.rejects(store.acquire(waiter, call), { effect: 'released', message: /it restarted/ })
})
