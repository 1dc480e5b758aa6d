/** Those who wait for a quorum stand in line at one member; here the members keep a line of one. */
import assert from 'node:assert/strict'
import test from 'node:test'
import { virtualEnvironment } from '../../../src/simulation/index.js'
import type { AcquireOutcome, Store } from '../../../src/store.js'
import { memoryServer } from '../../../src/stores/memory.js'
import { quorumStore } from '../../../src/stores/quorum.js'
import { plainClaim } from '../../support/claims.js'

const call = { signal: new AbortController().signal }

function fixture() {
  const environment = virtualEnvironment(1)
  const servers = [1, 2, 3].map((i) => memoryServer({ environment: environment.machine(`${i}`) }))
  const asked = [0, 0, 0]
  let isReady = true
  const members = servers.map((server, i): Store => {
    const store = server.connect()
    return {
      ...store,
      async acquire(claim, how): Promise<AcquireOutcome> {
        asked[i] = (asked[i] ?? 0) + 1
        if (!isReady) return { kind: 'not-ready', why: 'it restarted', retryAfterMs: 100 }
        const outcome = await store.acquire(claim, how)
        return outcome.kind === 'held' && claim.queue ? { ...outcome, queued: true } : outcome
      },
    }
  })
  const store = quorumStore(members, { allowLocalMembers: true, environment })
  const restart = () => {
    isReady = false
  }
  const questions = () => asked.splice(0, 3, 0, 0, 0)
  return { store, restart, questions }
}

async function inLine() {
  const { store, ...rest } = fixture()
  assert.equal((await store.acquire(plainClaim('holder'), call)).kind, 'granted')
  await store.watch?.(plainClaim('first'), () => {}, call)
  const waiter = plainClaim('waiter', { queue: true })
  const outcome = await store.acquire(waiter, call)
  assert.ok(outcome.kind === 'held' && outcome.queued)
  rest.questions()
  return { store, waiter, ...rest }
}

test('who waits asks one member, and all of them when it is its turn there', async () => {
  const { store, waiter, questions } = await inLine()
  assert.equal((await store.acquire(waiter, call)).kind, 'held')
  assert.deepEqual(questions().sort(), [0, 0, 1])
  await store.release(plainClaim('holder'), call)
  assert.equal((await store.acquire(waiter, call)).kind, 'granted')
  assert.deepEqual(questions(), [1, 1, 1])
})

test('a place that was given up since nobody is ready is told as such: its owner must not be used again', async () => {
  const { store, waiter, restart } = await inLine()
  restart()
  await assert.rejects(store.acquire(waiter, call), { effect: 'released', message: /it restarted/ })
})
